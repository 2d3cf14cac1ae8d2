//! Asks each primary for its identity, its memory and its settings.
//!
//! Each primary is reached through a key `weir:run:{N}`, which holds its marker. In a Redis Cluster the key
//! is in the primary's first slot. A request for a key follows a failover even if the former primary still
//! runs. `INFO` is a command of its own in the same pipeline, because some services forbid it in scripts.

use std::collections::BTreeMap;
use std::time::Duration;

use ::redis::cluster_routing::Slot;
use ::redis::{Value, cmd};

use super::connection::{KeyedPipeline, RedisConnection, Reply, parse_reply, script};
use super::scripts::PRIMARY_MARKER;
use super::server_info::ServerInfo;
use crate::StorageError;

/// Matches `appendfsync` and `no-appendfsync-on-rewrite`. Redis 6 accepts only one pattern.
const SYNC_SETTINGS: &str = "*appendfsync*";

/// One primary at one moment.
pub(crate) struct Primary {
    /// Changes in an erasure.
    marker: String,
    pub info: ServerInfo,
    /// The values of [`SYNC_SETTINGS`]. Empty if they were not asked for, or `CONFIG` is not permitted.
    pub config: BTreeMap<String, String>,
}

impl Primary {
    fn parse(replies: Vec<Reply>) -> Result<Self, StorageError> {
        let mut replies = replies.into_iter();
        let marker = parse_reply(replies.next().expect("the script has a reply")?)?;
        let info = ServerInfo(parse_reply(replies.next().expect("INFO has a reply")?)?);
        let config = match replies.next() {
            Some(Ok(config)) => parse_reply(config)?,
            Some(Err(error)) if error.is_partitioned() => return Err(error),
            Some(Err(_)) | None => BTreeMap::new(),
        };
        Ok(Self { marker, info, config })
    }

    /// Returns what changes in a restart or a failover.
    fn identity(&self) -> [&str; 2] {
        [self.info.run_id(), self.info.replication_id()]
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PrimaryChange {
    None,
    RestartOrFailover,
    /// A primary has lost all of its data.
    Erasure,
}

/// The primaries of a deployment at one moment, by their marker keys.
pub(crate) struct Primaries(BTreeMap<String, Primary>);

impl Primaries {
    /// Asks all primaries.
    ///
    /// # Errors
    /// Fails unless each of two round trips completes within `timeout`.
    pub(crate) fn read(
        connection: &mut RedisConnection,
        marker_keys: &mut MarkerKeys,
        timeout: Duration,
    ) -> Result<Self, StorageError> {
        let keys = marker_keys.list(connection, timeout)?;
        let mut pipelines = vec![];
        for key in &keys {
            let mut commands =
                vec![script(&PRIMARY_MARKER, std::slice::from_ref(key)), cmd("INFO")];
            // A service without `CONFIG` would count or log an error for every renewal.
            if !connection.url().accepts_data_loss {
                commands.push(cmd("CONFIG").arg("GET").arg(SYNC_SETTINGS).clone());
            }
            pipelines.push(KeyedPipeline { key: key.clone(), commands });
        }

        let replies = connection.query_primaries(timeout, pipelines)?;
        let parse = |(key, replies)| Ok((key, Primary::parse(replies)?));
        keys.into_iter().zip(replies).map(parse).collect::<Result<_, _>>().map(Self)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Primary> {
        self.0.values()
    }

    /// Returns the most serious change of any primary since `earlier`.
    pub(crate) fn change_since(&self, earlier: &Self) -> PrimaryChange {
        let was_erased = self.0.iter().any(|(key, primary)| {
            earlier.0.get(key).is_some_and(|before| before.marker != primary.marker)
        });
        if was_erased {
            PrimaryChange::Erasure
        } else if self.iter().map(Primary::identity).eq(earlier.iter().map(Primary::identity)) {
            PrimaryChange::None
        } else {
            PrimaryChange::RestartOrFailover
        }
    }

    /// Returns whether any primary rejects new data for lack of memory.
    pub(crate) fn is_any_full(&self) -> bool {
        self.iter().any(|primary| primary.info.is_full())
    }
}

/// A cache of the marker key of each slot that has been a primary's first.
#[derive(Default)]
pub(crate) struct MarkerKeys(BTreeMap<u16, String>);

impl MarkerKeys {
    /// Returns one key on each primary.
    ///
    /// # Errors
    /// Fails unless Redis responds within `timeout`.
    pub(crate) fn list(
        &mut self,
        connection: &mut RedisConnection,
        timeout: Duration,
    ) -> Result<Vec<String>, StorageError> {
        if !connection.is_cluster() {
            return Ok(vec![marker_key(0)]);
        }

        let reply = connection.query_within(timeout, cmd("CLUSTER").arg("SLOTS").clone())?;
        let malformed = || StorageError::new("unexpected reply to `CLUSTER SLOTS`");

        // Each range is its first and last slot, followed by its nodes as host, port, ID and more. The host
        // is nil with `cluster-preferred-endpoint-type unknown-endpoint`.
        let mut first_slots = BTreeMap::new();
        for range in parse_reply::<Vec<Vec<Value>>>(reply)? {
            let slot: u16 = parse_reply(range.first().ok_or_else(malformed)?.clone())?;
            let node_id = range.get(2).and_then(|primary| primary.as_sequence()?.get(2));
            let node_id: String = parse_reply(node_id.ok_or_else(malformed)?.clone())?;
            let first = first_slots.entry(node_id).or_insert(slot);
            *first = slot.min(*first);
        }
        first_slots.into_values().map(|slot| self.in_slot(slot).ok_or_else(malformed)).collect()
    }

    /// Returns the first marker key in `slot`, which takes about 16,384 attempts to find.
    fn in_slot(&mut self, slot: u16) -> Option<String> {
        let target = Slot::new(slot)?;
        let search = || {
            let found = (0..).map(marker_key).find(|key| Slot::for_key(key) == target);
            found.expect("numbers hash to every slot")
        };
        Some(self.0.entry(slot).or_insert_with(search).clone())
    }
}

fn marker_key(number: u32) -> String {
    format!("weir:run:{{{number}}}")
}
