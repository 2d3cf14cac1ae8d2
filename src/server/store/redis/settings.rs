//! Checks that Redis keeps what it acknowledges: it syncs each write, evicts nothing, and has a majority of
//! its servers acknowledge each write. A node does not start otherwise, and repeats the check with each
//! renewal of its lease, because `CONFIG SET` and a failover can change the settings.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use weir_runtime::clock::Clock;
use weir_runtime::moment::Moment;

use super::connection::{REPLY_TIMEOUT, RedisConnection};
use super::primaries::{MarkerKeys, Primaries};
use super::server_info::ServerInfo;
use super::url::RedisUrl;
use crate::StorageError;

/// Time for which a disconnected replica still counts, because it can still be promoted. Sentinel rules one
/// out after about ten times `down-after-milliseconds`, whose default is 30 s.
const REPLICA_MEMORY: Duration = Duration::from_secs(300);

/// The warning of a node that makes no check.
const RISK_ACCEPTED: &str = "the Redis URL has `accept_data_loss=true`, so the settings of Redis \
                             are not checked, and it may lose acknowledged updates";

/// A change without which Redis can lose acknowledged writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Remedy {
    /// Replicas are no substitute for this and the next two: they follow a primary that restarts without
    /// its latest writes.
    EnableAppendOnlyFile,
    SyncEveryWrite,
    SyncDuringRewrites,
    PermitConfig,
    DisableEviction,
    WaitForMajority {
        replicas: usize,
    },
}

impl fmt::Display for Remedy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::EnableAppendOnlyFile => f.write_str("set `appendonly yes`"),
            Self::SyncEveryWrite => f.write_str("set `appendfsync always`"),
            Self::SyncDuringRewrites => f.write_str("set `no-appendfsync-on-rewrite no`"),
            Self::PermitConfig => f.write_str(
                "permit `CONFIG GET` (`+config|get` in an ACL), so that weir can check for \
                 `appendfsync always` and `no-appendfsync-on-rewrite no`",
            ),
            Self::DisableEviction => f.write_str("set `maxmemory-policy noeviction`"),
            Self::WaitForMajority { replicas } => write!(
                f,
                "put `replicas={}` in the query of the Redis URL, so that each write waits for a \
                 majority of the {} servers",
                replicas.div_ceil(2),
                replicas + 1
            ),
        }
    }
}

/// Returns the remedies that one primary's own settings need.
fn remedies_for(info: &ServerInfo, config: &BTreeMap<String, String>) -> Vec<Remedy> {
    let mut remedies = vec![];
    if !info.is_append_only() {
        remedies.push(Remedy::EnableAppendOnlyFile);
    }
    for (name, safe_value, remedy) in [
        ("appendfsync", "always", Remedy::SyncEveryWrite),
        ("no-appendfsync-on-rewrite", "no", Remedy::SyncDuringRewrites),
    ] {
        match config.get(name) {
            Some(value) if value == safe_value => {}
            Some(_) => remedies.push(remedy),
            None => remedies.push(Remedy::PermitConfig),
        }
    }
    if info.can_evict() {
        remedies.push(Remedy::DisableEviction);
    }
    remedies
}

/// The largest number of replicas that any primary has had within [`REPLICA_MEMORY`].
#[derive(Default)]
struct RecentReplicas {
    count: usize,
    seen_at: Moment,
}

impl RecentReplicas {
    /// Records that `connected` replicas are there `now`, and returns how many count.
    fn observe(&mut self, connected: usize, now: Moment) -> usize {
        if connected >= self.count || now.since(self.seen_at) > REPLICA_MEMORY {
            *self = Self { count: connected, seen_at: now };
        }
        self.count
    }
}

/// What a check has found.
pub(crate) enum Safety {
    Safe,
    /// The URL has `accept_data_loss=true`.
    RiskAccepted,
    /// Says what to change.
    Unsafe(String),
}

impl Safety {
    /// Returns what the health and the status of a running node show.
    pub(crate) fn warning(&self) -> Option<String> {
        match self {
            Self::Safe => None,
            Self::RiskAccepted => Some(RISK_ACCEPTED.to_owned()),
            Self::Unsafe(message) => Some(message.clone()),
        }
    }
}

/// One node's check of the settings.
pub(crate) struct SettingsCheck {
    recent_replicas: RecentReplicas,
    clock: Clock,
}

impl SettingsCheck {
    pub(crate) fn new() -> Self {
        Self { recent_replicas: RecentReplicas::default(), clock: Clock::system() }
    }

    /// Checks the `primaries` of the deployment at `url`.
    pub(crate) fn run(&mut self, url: &RedisUrl, primaries: &Primaries) -> Safety {
        if url.accepts_data_loss {
            return Safety::RiskAccepted;
        }

        let mut remedies: BTreeSet<Remedy> = primaries
            .iter()
            .flat_map(|primary| remedies_for(&primary.info, &primary.config))
            .collect();

        let connected = primaries.iter().map(|primary| primary.info.replicas()).max().unwrap_or(0);
        let replicas = self.recent_replicas.observe(connected, self.clock.now());
        if !is_majority(url.replicas.unwrap_or(0) as usize, replicas) {
            remedies.insert(Remedy::WaitForMajority { replicas });
        }

        if remedies.is_empty() {
            return Safety::Safe;
        }
        let remedies = Vec::from_iter(remedies.iter().map(Remedy::to_string)).join("; ");
        Safety::Unsafe(format!("Redis can lose acknowledged writes: {remedies}"))
    }
}

/// Returns the primaries, if a node may start on them.
///
/// # Errors
/// Says what to change if they can lose acknowledged writes. Also fails if one does not respond.
pub(crate) fn require_safe_settings(
    connection: &mut RedisConnection,
) -> Result<Primaries, StorageError> {
    let primaries = Primaries::read(connection, &mut MarkerKeys::default(), REPLY_TIMEOUT)?;
    match SettingsCheck::new().run(connection.url(), &primaries) {
        Safety::Safe | Safety::RiskAccepted => Ok(primaries),
        Safety::Unsafe(message) => Err(StorageError::Failed(format!(
            "{message}\nhint: change each Redis server, including the replicas, first with \
             `CONFIG SET` and then in its configuration file, so that a restart keeps the settings. \
             If they cannot be changed or read, as in a managed service, put \
             `accept_data_loss=true` in the query of the Redis URL to accept the risk"
        ))),
    }
}

/// Returns whether a primary and `awaited` of its `replicas` are more than half of those servers.
fn is_majority(awaited: usize, replicas: usize) -> bool {
    2 * (1 + awaited) > 1 + replicas
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn advised_number_of_replicas_is_the_smallest_majority() {
        for (replicas, required) in [(1, 1), (2, 1), (3, 2), (4, 2), (5, 3)] {
            assert!(is_majority(required, replicas) && !is_majority(required - 1, replicas));
            let advice = Remedy::WaitForMajority { replicas }.to_string();
            assert!(advice.contains(&format!("`replicas={required}`")), "{advice}");
        }
        assert!(is_majority(0, 0));
    }

    #[test]
    fn replica_that_stays_away_is_forgotten() {
        let at = |seconds| Moment::default().after(Duration::from_secs(seconds));
        let mut recent = RecentReplicas::default();
        let observations = [(3, 0), (3, 200), (2, 201), (2, 500), (2, 501), (3, 502)];
        let counts = observations.map(|(connected, time)| recent.observe(connected, at(time)));
        assert_eq!(counts, [3, 3, 3, 3, 2, 3]);
    }
}
