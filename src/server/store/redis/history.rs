//! The history of a session in Redis. A checkpoint renames the list that it replaces, which copies nothing.

use ::redis::cmd;
use weir_policy::history::Segment;
use weir_policy::ids::SessionId;

use super::connection::{RedisConnection, parse_reply, script};
use super::records::{PART_BYTES, log_key, segment_key, segments_key, state_key};
use super::scripts::READ_PAGE;
use crate::StorageError;
use crate::history::{History, parse_segments, split_log};

pub(super) struct RedisHistory {
    pub connection: RedisConnection,
    pub session: SessionId,
}

impl RedisHistory {
    /// Reads the parts that the list `key` has now. There are none if it becomes shorter meanwhile.
    fn read_list(&mut self, key: String) -> Result<Vec<Vec<u8>>, StorageError> {
        let keys = [key];
        let mut log = vec![];
        let mut parts_read = 0;
        let mut wanted = usize::MAX;
        while parts_read < wanted {
            let mut command = script(&READ_PAGE, &keys);
            command.arg(parts_read).arg(PART_BYTES);
            let (length, parts): (usize, Vec<Vec<u8>>) =
                parse_reply(self.connection.query(&command)?)?;
            if parts_read == 0 {
                wanted = length;
            } else if length < wanted {
                return Ok(vec![]);
            }

            // A later write can have many parts, and the page may end among them.
            for part in parts.iter().take(wanted - parts_read) {
                log.extend_from_slice(part);
            }
            parts_read += parts.len();
        }
        Ok(split_log(&log).collect())
    }
}

impl History for RedisHistory {
    fn segments(&mut self) -> Result<Vec<Segment>, StorageError> {
        read_segments(&mut self.connection, self.session)
    }

    fn read_segment(&mut self, segment: Segment) -> Result<Vec<Vec<u8>>, StorageError> {
        self.read_list(segment_key(self.session, segment))
    }

    fn current_bytes(&mut self) -> Result<u64, StorageError> {
        read_log_bytes(&mut self.connection, self.session)
    }

    fn read_current(&mut self) -> Result<Vec<Vec<u8>>, StorageError> {
        self.read_list(log_key(self.session))
    }
}

pub(super) fn read_segments(
    connection: &mut RedisConnection,
    session: SessionId,
) -> Result<Vec<Segment>, StorageError> {
    let names = connection.query(cmd("SMEMBERS").arg(segments_key(session)))?;
    parse_reply(names).map(parse_segments)
}

/// Returns the size of the current log. An earlier version has not recorded it, and that log has no history.
pub(super) fn read_log_bytes(
    connection: &mut RedisConnection,
    session: SessionId,
) -> Result<u64, StorageError> {
    let bytes = connection.query(cmd("HGET").arg(state_key(session)).arg("bytes"))?;
    parse_reply::<Option<u64>>(bytes).map(Option::unwrap_or_default)
}
