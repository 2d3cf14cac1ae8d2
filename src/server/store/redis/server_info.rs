//! What the output of `INFO` says about a Redis server.

use crate::StorageError;

/// Oldest supported Redis version, which introduced `LMOVE`.
const MIN_VERSION: (u32, u32) = (6, 2);

/// The settings that decide which failures of Redis can lose writes.
#[derive(Debug, Clone, Copy)]
pub(crate) struct DurabilitySettings {
    /// Number of replicas for which each write waits.
    pub replicas: u32,
    /// Whether `appendfsync` is `always`, or `None` if the server does not permit `CONFIG`.
    pub syncs_every_write: Option<bool>,
    /// The largest number of replicas that any primary has had. One that is disconnected can still be
    /// promoted.
    pub known_replicas: u64,
}

impl DurabilitySettings {
    /// Returns whether each write waits for a majority of a primary and its replicas.
    fn waits_for_majority(self) -> bool {
        2 * (1 + u64::from(self.replicas)) > 1 + self.known_replicas
    }
}

/// The output of `INFO`.
pub(crate) struct ServerInfo(pub String);

impl ServerInfo {
    fn field(&self, name: &str) -> Option<&str> {
        self.0.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':')).map(str::trim)
    }

    fn number(&self, name: &str) -> u64 {
        self.field(name).and_then(|value| value.parse().ok()).unwrap_or(0)
    }

    /// Returns the ID of the server process, which changes when it restarts.
    pub(crate) fn run_id(&self) -> &str {
        self.field("run_id").unwrap_or_default()
    }

    /// Returns the ID of the server's replication history, which changes when it is promoted.
    pub(crate) fn replication_id(&self) -> &str {
        self.field("master_replid").unwrap_or_default()
    }

    fn is_append_only(&self) -> bool {
        self.number("aof_enabled") == 1
    }

    pub(crate) fn replicas(&self) -> u64 {
        self.number("connected_slaves")
    }

    pub(crate) fn is_cluster(&self) -> bool {
        self.number("cluster_enabled") == 1
    }

    /// Returns the host and port of the server's primary, if it is a replica.
    pub(crate) fn primary(&self) -> Option<(String, u16)> {
        Some((self.field("master_host")?.to_owned(), self.field("master_port")?.parse().ok()?))
    }

    /// Returns whether the server rejects commands that allocate memory.
    pub(crate) fn is_full(&self) -> bool {
        let used =
            self.number("used_memory").saturating_sub(self.number("mem_not_counted_for_evict"));
        let limit = self.number("maxmemory");
        self.eviction_policy().is_none() && limit > 0 && used > limit
    }

    fn eviction_policy(&self) -> Option<&str> {
        let is_limited = self.number("maxmemory") > 0;
        self.field("maxmemory_policy").filter(|policy| is_limited && *policy != "noeviction")
    }

    /// Returns warnings about settings with which this primary can lose acknowledged writes.
    pub(crate) fn warnings(&self, settings: DurabilitySettings) -> Vec<String> {
        let mut warnings = vec![];
        if let Some(policy) = self.eviction_policy() {
            warnings.push(format!(
                "Redis may evict sessions when its memory is full (maxmemory-policy is {policy}); \
                 set it to noeviction"
            ));
        }

        // Replicas do not help: they follow a primary that restarts without its latest writes.
        if !self.is_append_only() || settings.syncs_every_write == Some(false) {
            let warning = "a restart of Redis can lose acknowledged writes; set `appendonly yes` \
                           and `appendfsync always` in Redis";
            warnings.push(warning.to_owned());
        }

        if !settings.waits_for_majority() {
            let servers = 1 + settings.known_replicas;
            let copies = 1 + settings.replicas;
            warnings.push(format!(
                "a failover of Redis can lose acknowledged writes, because each waits for only \
                 {copies} of {servers} servers, which is no majority; put `?replicas={}` in the \
                 `--store` URL",
                servers / 2
            ));
        }
        warnings
    }

    /// Checks that the server stores data, and that its version is supported.
    pub(crate) fn check_supported(&self) -> Result<(), StorageError> {
        if self.field("redis_mode") == Some("sentinel") {
            return Err(StorageError::new(
                "the server is a Sentinel; use redis+sentinel://HOSTS/NAME?replicas=N",
            ));
        }

        let version = self.field("redis_version").unwrap_or("(unknown version)");
        let mut parts = version.split('.').map(|part| part.parse::<u32>().unwrap_or(0));
        if (parts.next().unwrap_or(0), parts.next().unwrap_or(0)) < MIN_VERSION {
            let message = format!("Redis {version} is not supported; upgrade to 6.2 or later");
            return Err(StorageError::Failed(message));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn info(fields: &str) -> ServerInfo {
        ServerInfo(fields.replace(' ', "\r\n"))
    }

    fn synced(replicas: u32) -> DurabilitySettings {
        DurabilitySettings { replicas, syncs_every_write: Some(true), known_replicas: 0 }
    }

    #[test]
    fn old_servers_are_rejected() {
        assert!(info("redis_version:6.2.0").check_supported().is_ok());
        assert!(info("redis_version:6.0.16").check_supported().is_err());
        assert!(info("").check_supported().is_err());
    }

    #[test]
    fn eviction_policy_warns_only_with_a_memory_limit() {
        for (limit, policy, expected) in [(0, "lru", 0), (99, "lru", 1), (99, "noeviction", 0)] {
            let info = info(&format!("aof_enabled:1 maxmemory:{limit} maxmemory_policy:{policy}"));
            assert_eq!(info.warnings(synced(0)).len(), expected);
        }
    }

    #[test]
    fn replicas_that_are_no_majority_warn() {
        for (connected, required) in [(0, 0), (1, 1), (2, 1), (3, 2), (4, 2)] {
            for replicas in 0..=connected {
                let known_replicas = connected.into();
                let settings = DurabilitySettings { known_replicas, ..synced(replicas) };
                let warnings = info("aof_enabled:1").warnings(settings);
                assert_eq!(warnings.is_empty(), replicas >= required);
            }
        }
    }
}
