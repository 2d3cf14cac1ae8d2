//! Reads the records of a session without acquiring it.

use weir_policy::ids::SessionId;

use super::RedisStorage;
use super::acquire::Holder;
use super::connection::{ROUND_TRIP_BYTES, parse_reply, script};
use super::leases::Nodes;
use super::records::{StoredState, split_log, state_key};
use crate::{StorageError, StoredSession};

/// Returns what identifies the last write, the number of parts, and a page of them. Returns nil if
/// the log is incomplete.
const READ: &str = "
local found = redis.call('HMGET', KEYS[1], 'epoch', 'sequence', 'parts')
local parts, from, budget, page = tonumber(found[3]), tonumber(ARGV[1]), tonumber(ARGV[2]), {}
if redis.call('LLEN', KEYS[2]) ~= parts then return false end
while budget > 0 and from + #page < parts do
  page[#page + 1] = redis.call('LRANGE', KEYS[2], from + #page, from + #page)[1]
  budget = budget - #page[#page] - 512
end
return {found[1] .. ' ' .. found[2], parts, page}
";

impl RedisStorage {
    pub(super) fn read_unowned(
        &mut self,
        session: SessionId,
    ) -> Result<Option<StoredSession>, StorageError> {
        let state = StoredState::parse(self.connection.query(&StoredState::command(session)))?;
        let nodes = Nodes::parse(self.connection.query(&Nodes::read_command()))?;
        let Some(state) = state else { return Ok(None) };
        match self.holder(session, &state, &nodes) {
            Holder::OtherNode(_) | Holder::LateNode => return Ok(None),
            Holder::ThisNode | Holder::Unknown => {}
        }

        let log = if state.is_lost() { Some(vec![]) } else { self.read_unchanged_log(session)? };
        let Some(log) = log else { return Ok(None) };
        let (checkpoint, updates) = split_log(&log);
        Ok(Some(StoredSession {
            epoch: state.epoch,
            checkpoint,
            updates,
            is_truncated: false,
            is_takeover: false,
            previous_owner: None,
        }))
    }

    /// Returns a session's log, or `None` if it is incomplete or a node writes to it meanwhile.
    fn read_unchanged_log(&mut self, session: SessionId) -> Result<Option<Vec<u8>>, StorageError> {
        let keys = [state_key(session), format!("{}:log", state_key(session))];
        let mut log = vec![];
        let mut count = 0;
        let mut first_write = None;
        loop {
            let reply =
                self.connection.query(script(READ, &keys).arg(count).arg(ROUND_TRIP_BYTES / 2));
            let page: Option<(String, usize, Vec<Vec<u8>>)> = parse_reply(reply?)?;
            let Some((write, total, parts)) = page else { return Ok(None) };
            if *first_write.get_or_insert_with(|| write.clone()) != write {
                return Ok(None);
            }

            count += parts.len();
            for part in &parts {
                log.extend_from_slice(part);
            }
            if count >= total {
                return Ok(Some(log));
            }
        }
    }
}
