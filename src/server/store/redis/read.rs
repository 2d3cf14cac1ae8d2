//! Reads the records of a session.

use weir_policy::ids::SessionId;

use super::RedisStorage;
use super::acquire::Holder;
use super::connection::parse_reply;
use super::leases::Nodes;
use super::records::{SessionHash, read_log_command, state_command};
use crate::history::split_log;
use crate::{StorageError, StoredSession};

impl RedisStorage {
    /// Returns the records of a session that no other node runs, without acquiring it.
    pub(super) fn read_unowned(
        &mut self,
        session: SessionId,
    ) -> Result<Option<StoredSession>, StorageError> {
        let found = SessionHash::parse(self.connection.write(&state_command(session)))?;
        let nodes = Nodes::parse(self.connection.query(&Nodes::read_command()))?;
        let Some(hash) = found.filter(|hash| !hash.state.is_deleted) else { return Ok(None) };
        match self.holder(&hash, &nodes) {
            Holder::OtherNode(_) | Holder::LateNode => Ok(None),
            Holder::Unopposed | Holder::FailedNode => {
                self.read_records(session, &hash, hash.state.epoch, hash.state.sequence)
            }
        }
    }

    /// Returns the records of the session that has `hash`, or `None` unless it stays at write `sequence`
    /// of `epoch`.
    pub(super) fn read_records(
        &mut self,
        session: SessionId,
        hash: &SessionHash,
        epoch: u64,
        sequence: u64,
    ) -> Result<Option<StoredSession>, StorageError> {
        let mut log = vec![];
        let mut parts_read = 0;
        let mut has_more = hash.state.is_complete;
        while has_more {
            let reply =
                self.connection.query(&read_log_command(session, epoch, sequence, parts_read))?;
            let page: Option<(usize, Vec<Vec<u8>>)> = parse_reply(reply)?;
            let Some((total_parts, parts)) = page else { return Ok(None) };

            parts_read += parts.len();
            for part in &parts {
                log.extend_from_slice(part);
            }
            has_more = parts_read < total_parts;
        }

        let mut records = split_log(&log);
        Ok(Some(StoredSession {
            epoch,
            checkpoint: records.next().unwrap_or_default(),
            updates: records.collect(),
            is_truncated: false,
            is_behind: hash.is_behind,
            is_takeover: false,
            previous_owner: None,
        }))
    }
}
