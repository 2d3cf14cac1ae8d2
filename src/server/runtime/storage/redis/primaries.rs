//! Identifies the primaries, so that a node notices when one has lost data.
//!
//! In a Redis Cluster, each primary is asked through a key `weir:run:{N}` in its first slot, which
//! holds the time of its first write. A request for a key follows a failover even if the former
//! primary still runs, and the key reveals an erasure of its shard.

use std::collections::BTreeMap;
use std::time::Duration;

use ::redis::cluster_routing::Slot;
use ::redis::{Value, cmd};

use super::connection::{RedisConnection, parse_reply, script};
use crate::storage::StorageError;

/// Returns the server's run ID and the marker, which is set first if there is none, even if Redis is full.
const IDENTIFY: &str = "
if redis.call('EXISTS', KEYS[1]) == 0 then
  local time = redis.call('TIME')
  redis.call('DEL', KEYS[1])
  redis.call('SET', KEYS[1], time[1] .. '.' .. time[2])
end
return {redis.call('INFO', 'server'):match('run_id:(%x+)'), redis.call('GET', KEYS[1])}
";

/// What changes when a primary loses data.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PrimaryId {
    /// Changes in a restart or a failover.
    pub run_id: String,
    /// Changes in an erasure. It is empty outside a cluster, where the leases reveal that.
    pub created: String,
}

/// The primaries of a deployment, by their marker keys.
pub(crate) type PrimaryIds = BTreeMap<String, PrimaryId>;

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
        if connection.single_run_id()?.is_some() {
            return Ok(vec![marker_key(0)]);
        }
        let replies =
            connection.query_within(timeout, vec![cmd("CLUSTER").arg("SLOTS").clone()])?;
        let malformed = || StorageError::new("unexpected reply to `CLUSTER SLOTS`");
        let mut first_slots = BTreeMap::new();
        // Each range is its first and last slot, followed by its nodes as host, port and more.
        for range in
            parse_reply::<Vec<Vec<Value>>>(replies.into_iter().next().ok_or_else(malformed)?)?
        {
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
    ) -> Result<PrimaryIds, StorageError> {
        if let Some(run_id) = connection.single_run_id()? {
            return Ok([(marker_key(0), PrimaryId { run_id, created: String::new() })].into());
        }
        let keys = self.list(connection, timeout)?;
        let commands = keys.iter().map(|key| script(IDENTIFY, std::slice::from_ref(key)));
        let replies = connection.query_within(timeout, commands.collect())?;
        let parse = |(key, reply)| {
            let (run_id, created) = parse_reply(reply)?;
            Ok((key, PrimaryId { run_id, created }))
        };
        keys.into_iter().zip(replies).map(parse).collect()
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
