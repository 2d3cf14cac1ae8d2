//! Takes ownership of a stored session, and gives it up.
//!
//! A node reads the session's state and all leases, and then starts the next epoch on the condition that
//! the state has not changed. If another node was faster, it starts again.

use weir_policy::claim::{Claim, Verdict};
use weir_policy::ids::SessionId;

use super::RedisStorage;
use super::leases::{NodeLease, Nodes};
use super::listing::{register, unregister};
use super::records::{Outcome, SessionHash, state_command};
use crate::{AcquireOutcome, NodeAddress, StorageError, StoredSession};

/// Who may be running a stored session.
pub(super) enum Holder {
    /// No other node: the session was released, or is stored under this node's address.
    Unopposed,
    /// The owner has no lease.
    FailedNode,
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
            let found = self.read_state(session)?;
            self.give_up_unless_owned(session, found.as_ref())?;
            let Some(hash) = found.filter(|hash| !hash.state.is_deleted) else {
                return Ok(AcquireOutcome::Missing);
            };

            // The leases must be read after the state, which a Redis Cluster does not promise within one
            // round trip. Otherwise the owner could renew and confirm in between, unnoticed.
            let nodes = Nodes::parse(self.connection.query(&Nodes::read_command()))?;

            // The caller has not seen the leases of a primary that this call has moved to.
            let may_take_over = allow_takeover && connects_at_start == self.connection.connects;
            match self.holder(&hash, &nodes) {
                Holder::OtherNode(address) => return Ok(AcquireOutcome::OwnedBy(address)),
                Holder::LateNode => return Ok(AcquireOutcome::RetryLater),
                Holder::FailedNode if !may_take_over => return Ok(AcquireOutcome::RetryLater),
                Holder::FailedNode | Holder::Unopposed => {}
            }
            if let Some(stored) = self.start_epoch(session, &hash, &nodes)? {
                return Ok(AcquireOutcome::Acquired(stored));
            }
        }
    }

    /// Reads the state of `session`. Waits for the replicas if it is bad news, which a former primary can
    /// have too: that lacks the later sessions and writes, and a deletion may not be replicated yet.
    fn read_state(&mut self, session: SessionId) -> Result<Option<SessionHash>, StorageError> {
        let found = SessionHash::parse(self.connection.query(&state_command(session)))?;
        let claim = self.claims.get(&session);
        let is_expected = |hash: &SessionHash| {
            !hash.state.is_deleted
                && claim.is_none_or(|claim| claim.judge(Some(&hash.state)) == Verdict::Owned)
        };
        if found.as_ref().is_some_and(is_expected) {
            return Ok(found);
        }
        SessionHash::parse(self.connection.write(&state_command(session)))
    }

    /// Ends the claim to an evicted session, if there is one and `found` contradicts it.
    ///
    /// # Errors
    /// [`StorageError::Lost`] if a durable version is missing.
    fn give_up_unless_owned(
        &mut self,
        session: SessionId,
        found: Option<&SessionHash>,
    ) -> Result<(), StorageError> {
        if !self.claims.contains_key(&session) {
            return Ok(());
        }
        let checked = self.check_claim(session, found);
        if checked.as_ref().is_err_and(StorageError::ends_ownership) {
            self.disown(&[session]);
        }
        if checked == Err(StorageError::Fenced) { Ok(()) } else { checked }
    }

    /// Determines from its `hash` and the leases who may be running a session.
    pub(super) fn holder(&self, hash: &SessionHash, nodes: &Nodes) -> Holder {
        let other = hash.owner.filter(|owner| owner.address != self.identity.address);
        let Some(owner) = other else { return Holder::Unopposed };

        // A lease of another run belongs to another process at the owner's address.
        let owner_lease = nodes.valid(owner.address).filter(|node| node.lease.run == owner.run);
        let Some(NodeLease { lease, remaining, .. }) = owner_lease else {
            return Holder::FailedNode;
        };
        if 2 * remaining.as_millis() < u128::from(lease.lease_ms) {
            return Holder::LateNode;
        }
        Holder::OtherNode(NodeAddress { socket: owner.address, is_encrypted: lease.is_encrypted })
    }

    /// Claims `session` for the epoch after that of `hash`, and returns its records. Returns `None` if
    /// the session has changed.
    fn start_epoch(
        &mut self,
        session: SessionId,
        hash: &SessionHash,
        nodes: &Nodes,
    ) -> Result<Option<StoredSession>, StorageError> {
        let owner = self.identity.owner();
        // Registering first makes sure that the session is found if this node dies now.
        let commands =
            [register(owner.address, session), hash.start_epoch_command(session, Some(owner))];
        let mut replies = self.connection.write_all(&commands)?;
        let outcome = Outcome::parse(replies.remove(1))?;
        replies.remove(0)?;
        if !outcome.is_applied() {
            return Ok(None);
        }

        let claim = Claim::after(&hash.state, owner.process(), self.claims.get(&session));
        let Some(mut stored) = self.read_records(session, hash, claim.epoch(), 0)? else {
            return Ok(None);
        };
        self.claims.insert(session, claim);
        self.publish_count();

        let former_address = hash.owner.map(|owner| owner.address);
        stored.is_takeover = former_address != Some(owner.address);
        if stored.is_takeover {
            let _ = self.connection.query(&unregister(former_address, session));
            let former_node = former_address.and_then(|address| nodes.leases.get(&address));
            let name = former_node.map(|node| node.lease.name.clone());
            stored.previous_owner = name.filter(|name| !name.is_empty());
        }
        Ok(Some(stored))
    }

    /// Starts an epoch without an owner, if this process owns `session`.
    pub(super) fn release_session(&mut self, session: SessionId) -> Result<(), StorageError> {
        if !self.claims.contains_key(&session) {
            return Ok(());
        }
        let found = self.read_state(session)?;
        self.give_up_unless_owned(session, found.as_ref())?;
        let Some(hash) = found.filter(|_| self.claims.contains_key(&session)) else {
            return Ok(());
        };

        self.connection.query(&register(None, session))?;
        self.connection.write(&hash.start_epoch_command(session, None))?;
        self.disown(&[session]);
        Ok(())
    }
}
