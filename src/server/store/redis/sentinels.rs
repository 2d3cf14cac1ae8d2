//! Asking the Sentinels for the primary. All are asked at once, so that a silent one delays nothing.
//!
//! After a partition they can disagree. The one with the latest configuration epoch is right, which
//! the client library does not consider.

use std::collections::BTreeMap;
use std::time::Duration;

use ::redis::aio::MultiplexedConnection;
use ::redis::{ConnectionInfo, RedisResult, cmd, pipe};

use super::connection::within;
use super::endpoint::open_connection;

/// Timeout for asking one Sentinel.
const SENTINEL_TIMEOUT: Duration = Duration::from_secs(1);

/// The primary according to one Sentinel. A later failover compares as greater.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct NamedPrimary {
    config_epoch: u64,
    pub address: (String, u16),
}

/// A connection to one Sentinel, which is opened on demand.
pub(super) struct Sentinel {
    host: ConnectionInfo,
    service: String,
    connection: Option<MultiplexedConnection>,
}

impl Sentinel {
    pub(super) fn new(host: ConnectionInfo, service: &str) -> Self {
        Self { host, service: service.to_owned(), connection: None }
    }

    /// Returns the primary that this Sentinel names.
    ///
    /// # Errors
    /// Fails if the Sentinel does not respond in time, or does not monitor the service.
    pub(super) async fn ask(&mut self) -> RedisResult<NamedPrimary> {
        within(SENTINEL_TIMEOUT, self.query()).await
    }

    async fn query(&mut self) -> RedisResult<NamedPrimary> {
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => open_connection(self.host.clone()).await?,
        };

        // The second command names a promoted replica before the first one does.
        let mut request = pipe();
        request.add_command(cmd("SENTINEL").arg("MASTER").arg(&self.service).clone());
        request.cmd("SENTINEL").arg("GET-MASTER-ADDR-BY-NAME").arg(&self.service);
        let (state, address): (BTreeMap<String, String>, _) =
            request.query_async(&mut connection).await?;
        self.connection = Some(connection);

        let config_epoch = state.get("config-epoch").and_then(|epoch| epoch.parse().ok());
        Ok(NamedPrimary { config_epoch: config_epoch.unwrap_or(0), address })
    }
}
