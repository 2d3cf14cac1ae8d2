//! What the output of `INFO` says about a Redis server.

use crate::StorageError;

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

    /// Returns the ID of the server's replication history, which changes when it is promoted.
    pub(crate) fn replication_id(&self) -> &str {
        self.field("master_replid").unwrap_or_default()
    }

    pub(crate) fn is_append_only(&self) -> bool {
        self.number("aof_enabled") == 1
    }

    /// Returns the number of connected replicas that a failover could promote.
    ///
    /// `connected_slaves` also counts `redis-cli --rdb`, which has no port, and the second connection
    /// through which a replica of Valkey can receive its first copy.
    pub(crate) fn replicas(&self) -> usize {
        let is_server = |connection: &&str| {
            !connection.split(',').any(|field| field == "port=0" || field == "type=rdb-channel")
        };
        let connections = (0..).map_while(|index| self.field(&format!("slave{index}")));
        connections.filter(is_server).count()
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
        !self.can_evict() && limit > 0 && used > limit
    }

    /// Returns whether the server deletes keys when its memory is full.
    pub(crate) fn can_evict(&self) -> bool {
        self.number("maxmemory") > 0 && self.field("maxmemory_policy") != Some("noeviction")
    }

    /// Checks that the server stores data, and that its version is supported.
    pub(crate) fn check_supported(&self) -> Result<(), StorageError> {
        // Valkey has renamed the field.
        if self.field("redis_mode").or(self.field("server_mode")) == Some("sentinel") {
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

    #[test]
    fn old_servers_are_rejected() {
        assert!(info("redis_version:6.2.0").check_supported().is_ok());
        assert!(info("redis_version:6.0.16").check_supported().is_err());
        assert!(info("").check_supported().is_err());
    }

    #[test]
    fn sentinels_of_redis_and_valkey_are_rejected() {
        for field in ["redis_mode", "server_mode"] {
            let check =
                |mode| info(&format!("redis_version:7.2.4 {field}:{mode}")).check_supported();
            assert!(check("standalone").is_ok());
            assert!(check("sentinel").unwrap_err().to_string().contains("redis+sentinel://"));
        }
    }

    #[test]
    fn eviction_policy_matters_only_with_a_memory_limit() {
        for (limit, policy, expected) in
            [(0, "lru", false), (99, "lru", true), (99, "noeviction", false)]
        {
            let info = info(&format!("maxmemory:{limit} maxmemory_policy:{policy}"));
            assert_eq!(info.can_evict(), expected);
        }
    }

    #[test]
    fn only_servers_count_as_replicas() {
        let info = info(
            "connected_slaves:4 slave0:ip=a,port=0,state=wait_bgsave slave1:ip=a,port=6379,state=online \
             slave2:ip=b,port=6379,type=rdb-channel slave3:ip=b,port=6379,type=main-channel",
        );
        assert_eq!(info.replicas(), 2);
    }
}
