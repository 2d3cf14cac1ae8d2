//! Finds the sessions in the store: those of this node, those of dead nodes, or all of them.
//!
//! Each node has a set of the sessions that it has written, and the released sessions have one too.
//! These sets are only hints, so their members are checked against the sessions' stored states.

use std::net::SocketAddr;

use ::redis::{Cmd, cmd};
use weir_policy::ids::SessionId;

use super::connection::{parse_reply, script};
use super::leases::Nodes;
use super::records::SessionHash;
use super::scan::scan_keys;
use super::scripts::ADD_MEMBER;
use super::{MAX_COMMANDS, RedisStorage};
use crate::StorageError;

impl RedisStorage {
    /// Stops tracking sessions that this node no longer owns, and removes them from its set.
    pub(super) fn disown(&mut self, sessions: &[SessionId]) {
        for session in sessions {
            self.claims.remove(session);
        }
        let commands: Vec<Cmd> =
            sessions.iter().map(|session| unregister(self.identity.address, *session)).collect();
        // After a failure, `prune_own` removes them.
        let _ = self.connection.query_all(&commands);
        self.publish_count();
    }

    /// Removes the sessions that have ended or have another owner from this node's set, and returns
    /// the rest. Removals do not wait for replicas, so a failover can undo them.
    pub(super) fn prune_own(&mut self) -> Result<Vec<SessionId>, StorageError> {
        let address = self.identity.address;
        let listed = self.connection.query(cmd("SMEMBERS").arg(sessions_key(address)))?;
        let (mut remaining, unclaimed): (Vec<_>, Vec<_>) = parse_sessions(listed)?
            .into_iter()
            .partition(|session| self.claims.contains_key(session));

        let is_gone = |hash: SessionHash| {
            hash.state.is_deleted || hash.owner.is_some_and(|owner| owner.address != address)
        };
        let mut removals = vec![];
        for (state, session) in self.read_states(&unclaimed)?.into_iter().zip(unclaimed) {
            if state.is_none_or(is_gone) {
                removals.push(unregister(address, session));
            } else {
                remaining.push(session);
            }
        }

        self.connection.query_all(&removals)?;
        Ok(remaining)
    }

    /// Removes deleted sessions from the set of the released ones, which no node maintains.
    pub(super) fn prune_released(&mut self) -> Result<(), StorageError> {
        let listed = self.connection.query(cmd("SMEMBERS").arg(sessions_key(None)))?;
        let listed = parse_sessions(listed)?;
        for (state, session) in self.read_states(&listed)?.into_iter().zip(listed) {
            if state.is_none_or(|hash| hash.state.is_deleted) {
                self.connection.query(&unregister(None, session))?;
            }
        }
        Ok(())
    }

    /// Returns up to `limit` sessions from the set of the node at `address`, which has no
    /// lease. Only the sessions that can be taken over stay in that set. Once it is empty, the expired
    /// lease is removed.
    pub(super) fn find_orphans(
        &mut self,
        address: SocketAddr,
        limit: usize,
    ) -> Result<Vec<SessionId>, StorageError> {
        let sample =
            self.connection.query(cmd("SRANDMEMBER").arg(sessions_key(address)).arg(limit))?;
        let sample = parse_sessions(sample)?;

        let mut cleanup = vec![];
        if sample.is_empty() {
            cleanup.push(Nodes::forget_command(address));
        }

        let is_orphaned =
            |hash: SessionHash| hash.owner.is_some_and(|owner| owner.address == address);
        let mut orphans = vec![];
        for (state, session) in self.read_states(&sample)?.into_iter().zip(sample) {
            if state.is_some_and(is_orphaned) {
                orphans.push(session);
            } else {
                cleanup.push(unregister(address, session));
            }
        }
        self.connection.query_all(&cleanup)?;
        Ok(orphans)
    }

    /// Returns all sessions that have not ended, in ascending order. Scans the keys of every primary,
    /// because the nodes' sets are only hints.
    pub(super) fn scan_sessions(&mut self) -> Result<Vec<SessionId>, StorageError> {
        let keys = scan_keys(&mut self.connection, "weir:session:{*}")?;
        let ids = keys.iter().filter_map(|key| key.split(['{', '}']).nth(1)?.parse().ok());
        let found: Vec<SessionId> = ids.collect();

        let mut sessions = vec![];
        for page in found.chunks(MAX_COMMANDS) {
            for (state, &session) in self.read_states(page)?.into_iter().zip(page) {
                if state.is_some_and(|hash| !hash.state.is_deleted) {
                    sessions.push(session);
                }
            }
        }
        sessions.sort_unstable();
        Ok(sessions)
    }
}

/// Returns the key of a node's set of sessions, or with `None` that of the released sessions.
fn sessions_key(address: impl Into<Option<SocketAddr>>) -> String {
    address.into().map_or("weir:owned:none".to_owned(), |address| format!("weir:owned:{address}"))
}

/// Returns the command that adds `session` to a node's set, even if Redis is out of memory.
pub(super) fn register(address: impl Into<Option<SocketAddr>>, session: SessionId) -> Cmd {
    let mut command = script(&ADD_MEMBER, &[sessions_key(address)]);
    command.arg(session.to_string());
    command
}

pub(super) fn unregister(address: impl Into<Option<SocketAddr>>, session: SessionId) -> Cmd {
    let mut command = cmd("SREM");
    command.arg(sessions_key(address)).arg(session.to_string());
    command
}

fn parse_sessions(reply: ::redis::Value) -> Result<Vec<SessionId>, StorageError> {
    Ok(parse_reply::<Vec<String>>(reply)?.iter().filter_map(|id| id.parse().ok()).collect())
}
