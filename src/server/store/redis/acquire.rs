//! Takes ownership of a stored session.
//!
//! A node reads the session's state and all leases, and then starts the next epoch on the condition that
//! the state has not changed. If another node was faster, it starts again.

use weir_policy::history::History;
use weir_policy::ids::SessionId;

use super::connection::parse_reply;
use super::leases::{NodeLease, Nodes};
use super::listing::{register, unregister};
use super::records::{self, Claim, StoredState};
use super::{OwnedSession, RedisStorage};
use crate::{AcquireOutcome, NodeAddress, Storage, StorageError, StoredSession};

/// Who may be running a stored session.
pub(super) enum Holder {
    /// The session is stored under this node's address, and no other node can have taken it over.
    ThisNode,
    /// No owner with a valid lease is known. Redis may have lost a takeover, so the session may be
    /// running elsewhere even if it is stored as released, or under this node's address.
    Unknown,
    /// The owner has missed a renewal, so it is either down or about to renew.
    LateNode,
    /// The owner renews its lease.
    OtherNode(NodeAddress),
}

impl RedisStorage {
    pub(super) fn acquire_session(
        &mut self,
        session: SessionId,
        allow_takeover: bool,
    ) -> Result<AcquireOutcome, StorageError> {
        let connects_at_start = self.connection.connects;

        loop {
            let commands = [StoredState::command(session), Nodes::read_command()];
            let mut replies = self.connection.query_all(&commands)?;
            let nodes = Nodes::parse(replies.remove(1))?;
            let state = StoredState::parse(replies.remove(0))?;

            // The caller has not seen the leases of a primary that this call has moved to.
            let may_take_over = allow_takeover && connects_at_start == self.connection.connects;
            if let Some(state) = &state {
                match self.holder(session, state, &nodes) {
                    Holder::OtherNode(address) => return Ok(AcquireOutcome::OwnedBy(address)),
                    Holder::LateNode => return Ok(AcquireOutcome::RetryLater),
                    Holder::Unknown if state.is_complete && !may_take_over => {
                        return Ok(AcquireOutcome::RetryLater);
                    }
                    Holder::Unknown | Holder::ThisNode => {}
                }
            }

            let Some(state) = state.filter(|state| state.is_complete) else {
                self.disown(&[session]);
                return Ok(AcquireOutcome::Missing);
            };
            if let Some(stored) = self.start_epoch(session, &state, &nodes)? {
                return Ok(AcquireOutcome::Acquired(stored));
            }
        }
    }

    /// Determines from its stored `state` and the leases who may be running `session`.
    pub(super) fn holder(&self, session: SessionId, state: &StoredState, nodes: &Nodes) -> Holder {
        let Some(owner) = state.owner else { return Holder::Unknown };

        if owner.address == self.identity.address {
            let is_alone = nodes.leases.keys().all(|address| *address == owner.address);
            let is_claimed =
                self.owned.get(&session).is_some_and(|owned| owned.claim.epoch == state.epoch);
            return if is_alone || is_claimed { Holder::ThisNode } else { Holder::Unknown };
        }

        // A lease of another run belongs to another process at the owner's address.
        let owner_lease = nodes.valid(owner.address).filter(|node| node.lease.run == owner.run);
        let Some(NodeLease { lease, remaining }) = owner_lease else { return Holder::Unknown };
        if 2 * remaining.as_millis() < u128::from(lease.lease_ms) {
            return Holder::LateNode;
        }
        Holder::OtherNode(NodeAddress { socket: owner.address, is_encrypted: lease.is_encrypted })
    }

    /// Claims `session` for the epoch after that of `state`, and returns its records. Returns `None` if
    /// another node was faster, or the session has ended.
    fn start_epoch(
        &mut self,
        session: SessionId,
        state: &StoredState,
        nodes: &Nodes,
    ) -> Result<Option<StoredSession>, StorageError> {
        let epoch = state.epoch + 1;
        let term = self.next_term();
        let history = state.history.acquired(self.history(session), term, self.sequence);
        let claim = Claim { session, epoch, owner: self.identity.owner(), history };

        let Some(log) = self.claim_and_read_log(&claim, &state.history)? else { return Ok(None) };
        self.owned.insert(session, OwnedSession::new(claim));
        self.publish_count();

        let former_address = state.owner.map(|owner| owner.address);
        let is_takeover = former_address != Some(self.identity.address);
        let mut previous_owner = None;
        if is_takeover {
            let _ = self.connection.query(&unregister(former_address, session));
            let former_node = former_address.and_then(|address| nodes.leases.get(&address));
            previous_owner = former_node.map(|node| node.lease.name.clone());
        }

        let (checkpoint, updates) = records::split_log(&log);
        Ok(Some(StoredSession {
            epoch,
            checkpoint,
            updates,
            is_truncated: false,
            is_takeover,
            previous_owner,
        }))
    }

    /// Stores `claim` if the session still has the history `parent`, and reads its log page by page.
    /// Returns `None` if the claim fails, or is lost meanwhile.
    fn claim_and_read_log(
        &mut self,
        claim: &Claim,
        parent: &History,
    ) -> Result<Option<Vec<u8>>, StorageError> {
        let mut log = vec![];
        let mut parts_read = 0;
        // Registering first makes sure that a session is found if this node dies now.
        let mut commands = vec![register(claim.owner.address, claim.session)];

        loop {
            commands.push(claim.acquire_command(parent, parts_read));
            let replies = self.connection.write_all(&std::mem::take(&mut commands))?;
            let mut replies = replies.into_iter().collect::<Result<Vec<_>, _>>()?;
            let page: Option<(usize, Vec<Vec<u8>>)> =
                parse_reply(replies.pop().expect("each command has a reply"))?;
            let Some((total_parts, parts)) = page else { return Ok(None) };

            parts_read += parts.len();
            for part in &parts {
                log.extend_from_slice(part);
            }
            if parts_read >= total_parts {
                return Ok(Some(log));
            }
        }
    }
}
