//! Identifies the primaries, so that a node notices when one may have lost data.
//!
//! Each primary is asked through a key `weir:run:{N}`, which holds the time of its first write. In a
//! Redis Cluster the key is in the primary's first slot. A request for a key follows a failover even
//! if the former primary still runs, and the key reveals an erasure.

use std::collections::BTreeMap;
use std::time::Duration;

use ::redis::cluster_routing::Slot;
use ::redis::{Value, cmd};

use super::connection::{RedisConnection, parse_reply, script};
use super::server_info::ServerInfo;
use crate::StorageError;

/// Returns the server's `INFO` and the marker, which is set first if there is none, even if Redis is full.
const IDENTIFY: &str = "
if redis.call('EXISTS', KEYS[1]) == 0 then
  local time = redis.call('TIME')
  redis.call('DEL', KEYS[1])
  redis.call('SET', KEYS[1], time[1] .. '.' .. time[2])
end
return {redis.call('INFO'), redis.call('GET', KEYS[1])}
";

struct Primary {
    info: ServerInfo,
    /// Changes in an erasure.
    marker: String,
}

/// The primaries of a deployment at one moment, by their marker keys.
#[derive(Default)]
pub(crate) struct Primaries(BTreeMap<String, Primary>);

impl Primaries {
    pub(crate) fn infos(&self) -> impl Iterator<Item = &ServerInfo> {
        self.0.values().map(|primary| &primary.info)
    }

    /// Returns a digest of what changes in a restart, a failover or an erasure of any primary.
    pub(crate) fn run(&self) -> blake3::Hash {
        let mut hasher = blake3::Hasher::new();
        for Primary { info, marker } in self.0.values() {
            for part in [info.run_id(), info.replication_id(), marker] {
                hasher.update(part.as_bytes());
            }
        }
        hasher.finalize()
    }

    /// Returns whether any primary has lost all of its data since `earlier`.
    pub(crate) fn was_erased_since(&self, earlier: &Self) -> bool {
        self.0.iter().any(|(key, primary)| {
            earlier.0.get(key).is_some_and(|before| before.marker != primary.marker)
        })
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

        let replies =
            connection.query_within(timeout, vec![cmd("CLUSTER").arg("SLOTS").clone()])?;
        let malformed = || StorageError::new("unexpected reply to `CLUSTER SLOTS`");
        let ranges: Vec<Vec<Value>> =
            parse_reply(replies.into_iter().next().ok_or_else(malformed)?)?;

        // Each range is its first and last slot, followed by its nodes as host, port and more.
        let mut first_slots = BTreeMap::new();
        for range in ranges {
            let slot: u16 = parse_reply(range.first().ok_or_else(malformed)?.clone())?;
            let primary = range.get(2).and_then(|node| node.as_sequence()?.get(..2));
            let primary = Value::Array(primary.ok_or_else(malformed)?.to_vec());
            let first = first_slots.entry(parse_reply::<(String, u16)>(primary)?).or_insert(slot);
            *first = slot.min(*first);
        }
        first_slots.into_values().map(|slot| self.in_slot(slot).ok_or_else(malformed)).collect()
    }

    /// Identifies all primaries.
    ///
    /// # Errors
    /// Fails unless each of two round trips completes within `timeout`.
    pub(crate) fn identify(
        &mut self,
        connection: &mut RedisConnection,
        timeout: Duration,
    ) -> Result<Primaries, StorageError> {
        let keys = self.list(connection, timeout)?;
        let commands = keys.iter().map(|key| script(IDENTIFY, std::slice::from_ref(key)));
        let replies = connection.query_within(timeout, commands.collect())?;
        let parse = |(key, reply)| {
            let (info, marker) = parse_reply(reply)?;
            Ok((key, Primary { info: ServerInfo(info), marker }))
        };
        keys.into_iter().zip(replies).map(parse).collect::<Result<_, _>>().map(Primaries)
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
