//! What the output of `INFO` says about a Redis server.

use crate::storage::StorageError;

/// Oldest supported Redis version, which introduced `LMOVE`.
const MIN_VERSION: (u32, u32) = (6, 2);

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
        self.eviction_policy().is_none() && (1..used).contains(&self.number("maxmemory"))
    }

    fn eviction_policy(&self) -> Option<&str> {
        let is_limited = self.number("maxmemory") > 0;
        self.field("maxmemory_policy").filter(|policy| is_limited && *policy != "noeviction")
    }

    /// Returns a warning if a restart or a failover can lose acknowledged writes. `is_synced` is false
    /// unless `appendfsync` may be `always`, and writes wait for so many `replicas`.
    pub(crate) fn durability_warning(&self, is_synced: bool, replicas: u32) -> Option<String> {
        let (event, hint) = match () {
            // Replicas do not help: they follow a primary that restarts without its latest writes.
            () if self.number("aof_enabled") == 0 || !is_synced => {
                ("restart", "set `appendonly yes` and `appendfsync always` in Redis")
            }
            () if replicas == 0 && self.number("connected_slaves") > 0 => {
                ("failover", "add `?replicas=N` to the `--store` URL")
            }
            () => return None,
        };
        Some(format!("a {event} of Redis can lose acknowledged writes; {hint}"))
    }

    /// Checks that the server is supported, and returns warnings about its configuration.
    pub(crate) fn check(&self) -> Result<Vec<String>, StorageError> {
        let version = self.field("redis_version").unwrap_or("(unknown version)");
        let mut parts = version.split('.').map(|part| part.parse::<u32>().unwrap_or(0));
        if (parts.next().unwrap_or(0), parts.next().unwrap_or(0)) < MIN_VERSION {
            let message = format!("Redis {version} is not supported; upgrade to 6.2 or later");
            return Err(StorageError::Failed(message));
        }
        let warning = |policy| {
            format!(
                "Redis may evict sessions when its memory is full (maxmemory-policy is {policy}); \
                 set it to noeviction"
            )
        };
        Ok(self.eviction_policy().map(warning).into_iter().collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_servers_are_rejected_and_eviction_policies_warn() {
        let warnings = |info: &str| ServerInfo(info.to_owned()).check().map(|it| it.len()).ok();
        let usual = "redis_version:7.0.15\r\nmaxmemory:0\r\nmaxmemory_policy:noeviction";
        let evicting = usual.replace("noeviction", "allkeys-lru");
        assert_eq!(warnings(usual), Some(0));
        assert_eq!(warnings(&evicting), Some(0));
        assert_eq!(warnings(&evicting.replace(":0\r", ":99\r")), Some(1));
        assert_eq!(warnings("redis_version:6.2.0"), Some(0));
        assert_eq!(warnings("redis_version:6.0.16"), None);
        assert_eq!(warnings(""), None);
    }
}
