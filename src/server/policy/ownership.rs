//! Ownership rules for nodes that share a store: when a node may serve a session, take one over, or
//! rewrite one.
//!
//! **Rule 1: authority is as durable as data.** With `replicas=N`, a lease renewal, a takeover, the
//! confirmation of an owner, a name and a deletion count only once N replicas have them, like any write.
//! A node that is cut off together with the primary therefore loses its lease, and a failover loses
//! nothing that has counted.
//!
//! **Rule 2: a repair only extends history.** A node writes a session only if the stored state is an
//! ancestor of its own ([`History`]). Otherwise the store wins, and the node
//! reports the versions that it discards. Clocks never decide between two histories. This rule holds
//! with any settings.
//!
//! Each node holds a lease in the store, and only the store decides whether a lease has expired. A
//! node uses its own clock only to restrict itself further. After an expiry, it serves its sessions
//! again once it has *confirmed* in the store that it still owns them.
//!
//! The remaining rules apply only after the store may have lost writes that had counted: in an
//! erasure, or in a failover or restart that its settings do not cover. Each node then *repairs* the
//! store: it claims its sessions, and repeats its deletions and the bindings of its names. Its lease
//! states the run of the store that it has repaired. The store is *complete* once every valid lease
//! names the current run, and one lease period has passed, because leases can be lost too. Until then
//! a node takes over no session, reports none as missing and gives no name to a new one. If its own
//! lease has expired, it is also in *quarantine*, and confirms nothing.
//!
//! A node that returns after the store has become complete may repeat the deletion of a session that
//! another node has taken over. That owner notices it at its next renewal, and serves the session
//! under its name until then. So no node gives a name to a new session while a peer is in quarantine.

use std::ops::Range;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::history::History;

/// Number of lease periods after which a node that has not repaired the store stops renewing its
/// lease, so that the others can continue without it.
const REPAIR_LEASES: u32 = 3;

/// Returns the time between two renewals of a lease that lasts for `lease`.
pub fn renewal_interval(lease: Duration) -> Duration {
    lease / 3
}

/// Identifies a period in which a shared store has lost no data. A restart, a failover and an erasure
/// each begin a new one.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreRun(pub u64);

/// What a node's lease states about its repair of the store.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct RepairStatus {
    /// The run that the node has repaired.
    pub run: StoreRun,
    /// Whether the node is in quarantine, or may enter it with this renewal.
    pub is_quarantined: bool,
}

/// What a lease renewal has found.
#[derive(Debug, Clone, Copy)]
pub struct StoreView {
    pub run: StoreRun,
    /// Whether the connection was replaced since the previous renewal.
    pub has_reconnected: bool,
    /// Whether the store had this node's lease as expired or revoked.
    pub had_expired: bool,
    /// Whether the store may have lost writes that had counted, since the previous renewal.
    pub may_have_lost_writes: bool,
    /// Whether no other valid lease names an earlier run.
    pub have_peers_repaired: bool,
    /// Whether a peer has finished a repair since the previous renewal. It may have deleted one of this
    /// node's sessions, or taken its name.
    pub has_new_repair: bool,
}

/// Whether a node knows that no other node is serving its sessions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ownership {
    /// Its lease has expired since its last confirmation. No client learns of what it writes now, so
    /// the writes do not extend its history, and cannot diverge from a takeover that the store has lost.
    InDoubt,
    /// Each write extends its history, and so fences any owner that started from an earlier write.
    Confirmed,
}

impl Ownership {
    /// Returns what `history` is after the write or verification with this `number`.
    pub fn extend(self, history: History, number: u64) -> History {
        match self {
            Self::InDoubt => history,
            Self::Confirmed => history.with_write(number),
        }
    }
}

/// A node's view of its lease in the shared store, which decides when it may take over sessions and
/// acknowledge writes as durable. Times are measured from any fixed origin on the node's clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LeaseState {
    lease: Duration,
    /// Time at which the node sent its last successful lease renewal to the store.
    renewed_at: Duration,
    /// Time since which the lease has been held continuously, without expiring or being lost by the
    /// store.
    held_since: Duration,
    /// Whether the store may have lost writes, and has not been complete since.
    is_loss_possible: bool,
    /// Time at which the lease expired, if the ownership of this node's sessions has not been
    /// confirmed since.
    unconfirmed_since: Option<Duration>,
    /// Whether the node's sessions must be verified against the store.
    is_verification_due: bool,
    /// Whether the node has held its lease without interruption since it started.
    is_first_lease: bool,
    /// The run of the store at the last renewal.
    run: StoreRun,
    repaired_run: StoreRun,
    /// Time by which this node must have repaired `run`, unless it has.
    repair_deadline: Option<Duration>,
    have_peers_repaired: bool,
}

impl LeaseState {
    /// Creates the state of a node that has just acquired its first lease and owns no sessions yet.
    pub fn new(lease: Duration, now: Duration, run: StoreRun) -> Self {
        Self {
            lease,
            renewed_at: now,
            held_since: now,
            // The node does not know what happened just before it started.
            is_loss_possible: true,
            unconfirmed_since: None,
            is_verification_due: false,
            is_first_lease: true,
            run,
            repaired_run: run,
            repair_deadline: None,
            have_peers_repaired: false,
        }
    }

    /// Records a successful renewal, from its request to its response.
    pub fn renew(&mut self, during: Range<Duration>, store: StoreView) {
        let is_interrupted = store.has_reconnected || store.run != self.run;
        self.run = store.run;
        self.have_peers_repaired = store.have_peers_repaired;
        self.is_verification_due |= store.has_new_repair;
        if self.run != self.repaired_run {
            self.repair_deadline.get_or_insert(during.end + REPAIR_LEASES * self.lease);
        }

        // The store may have received the request at any time up to the response.
        let has_expired = store.had_expired || self.has_expired(during.end);
        if has_expired {
            self.unconfirmed_since.get_or_insert(during.end.min(self.renewed_at + self.lease));
        }
        if has_expired || is_interrupted || store.may_have_lost_writes {
            self.held_since = during.end;
            self.is_verification_due = true;
            self.is_first_lease = false;
        }
        self.renewed_at = during.start;

        self.is_loss_possible |= store.may_have_lost_writes;
        self.is_loss_possible = self.awaits_repairs(during.end);
    }

    /// Returns the run of the store at the last renewal.
    pub fn run(&self) -> StoreRun {
        self.run
    }

    /// Returns what a renewal at `now` must state.
    pub fn repair_status(&self, now: Duration) -> RepairStatus {
        // Only the response tells whether an expiry leads to a quarantine, and the repair follows at once.
        let is_quarantined = self.has_expired(now) || self.is_quarantined(now);
        RepairStatus { run: self.repaired_run, is_quarantined }
    }

    /// Records a repair that began during `run`. Returns whether the lease states another run so far.
    pub fn record_repair(&mut self, run: StoreRun) -> bool {
        if run == self.run {
            self.repair_deadline = None;
        }
        std::mem::replace(&mut self.repaired_run, run) != run
    }

    /// Returns whether this node must not renew its lease until it has repaired the store.
    pub fn is_repair_overdue(&self, now: Duration) -> bool {
        self.repair_deadline.is_some_and(|deadline| now >= deadline)
    }

    /// Returns whether the store may lack writes that a node with a lease has yet to repeat.
    fn awaits_repairs(&self, now: Duration) -> bool {
        let is_repaired = self.run == self.repaired_run && self.have_peers_repaired;
        self.is_loss_possible && !(is_repaired && now >= self.held_since + self.lease)
    }

    /// Returns whether the node must verify its sessions: because of a renewal since the last call, or
    /// to confirm its ownership.
    pub fn take_verification_due(&mut self, now: Duration) -> bool {
        let is_confirmation_due = self.unconfirmed_since.is_some() && self.can_confirm(now);
        std::mem::take(&mut self.is_verification_due) || is_confirmation_due
    }

    /// Returns whether a verification now proves that no other node serves this node's sessions.
    pub fn can_confirm(&self, now: Duration) -> bool {
        !self.has_expired(now) && !self.is_quarantined(now)
    }

    /// Records a verification that began while the node [could confirm](Self::can_confirm). Has no
    /// effect if a renewal has required another verification in the meantime.
    pub fn confirm_ownership(&mut self) {
        if !self.is_verification_due {
            self.unconfirmed_since = None;
        }
    }

    /// Returns whether the lease may have expired.
    pub fn has_expired(&self, now: Duration) -> bool {
        now >= self.renewed_at + self.lease
    }

    /// Returns the time since the lease expired, after which another node may have taken over. This
    /// also holds for a node that was alone, because another may have started since. Meanwhile, the
    /// node acknowledges no write as durable. A renewal alone does not end that state;
    /// [`confirm_ownership`](Self::confirm_ownership) does.
    pub fn stale_for(&self, now: Duration) -> Option<Duration> {
        now.checked_sub(self.unconfirmed_since.unwrap_or(self.renewed_at + self.lease))
    }

    /// Returns whether the node cannot confirm its ownership despite a renewal, because its lease had
    /// expired and a takeover may not be visible in the store yet.
    fn is_quarantined(&self, now: Duration) -> bool {
        self.unconfirmed_since.is_some() && self.awaits_repairs(now)
    }

    /// Returns the minimum time for which the quarantine continues.
    pub fn quarantine_remaining(&self, now: Duration) -> Duration {
        if self.is_quarantined(now) {
            (self.held_since + self.lease).saturating_sub(now)
        } else {
            Duration::ZERO
        }
    }

    /// Returns whether the store has all that the nodes with a lease know, so that this node may take
    /// over the other sessions, and treat what the store lacks as missing.
    ///
    /// After any interruption, the other nodes get one renewal interval to return. A takeover would
    /// be safe, but would lose their pending updates.
    pub fn is_store_complete(&self, now: Duration) -> bool {
        !self.has_expired(now)
            && now >= self.held_since + renewal_interval(self.lease)
            && !self.awaits_repairs(now)
    }

    /// Returns whether the node may take over a session that its owner has offered to it. A new node
    /// need not wait, because it would have noticed any loss of data since the offer.
    pub fn can_accept_offer(&self, now: Duration) -> bool {
        self.is_store_complete(now) || (self.is_first_lease && !self.has_expired(now))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEASE: Duration = Duration::from_secs(3);

    fn at(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    const UNCHANGED: StoreView = StoreView {
        run: StoreRun(1),
        has_reconnected: false,
        had_expired: false,
        may_have_lost_writes: false,
        have_peers_repaired: true,
        has_new_repair: false,
    };
    const FAILED_OVER: StoreView = StoreView { run: StoreRun(2), ..UNCHANGED };
    const LOST_WRITES: StoreView = StoreView { may_have_lost_writes: true, ..FAILED_OVER };

    /// Renews at `now`, and returns whether the sessions must be verified.
    fn renew(state: &mut LeaseState, now: u64, view: StoreView) -> bool {
        state.renew(at(now)..at(now), view);
        state.take_verification_due(at(now))
    }

    /// Returns the state of a node that has last renewed at 3 s, after its first lease period.
    fn established() -> LeaseState {
        let mut state = LeaseState::new(LEASE, at(0), UNCHANGED.run);
        for now in 1..=3 {
            assert!(!state.is_store_complete(at(now - 1)));
            assert!(!renew(&mut state, now, UNCHANGED));
        }
        assert!(state.is_store_complete(at(3)));
        state
    }

    #[test]
    fn store_is_incomplete_until_every_lease_names_the_current_run() {
        let mut state = LeaseState::new(LEASE, at(0), UNCHANGED.run);
        // The lease has expired, so the same condition ends the quarantine.
        for now in 4..10 {
            state.renew(at(now)..at(now), StoreView { have_peers_repaired: false, ..FAILED_OVER });
            assert_eq!(state.record_repair(FAILED_OVER.run), now == 4);
            assert!(!state.is_store_complete(at(now)));
            assert!(state.is_quarantined(at(now)));
        }
        state.renew(at(10)..at(10), FAILED_OVER);
        assert!(state.is_store_complete(at(10)));
        assert!(!state.is_quarantined(at(10)));
    }

    #[test]
    fn repair_is_overdue_after_three_leases_unless_it_covers_the_current_run() {
        let mut state = LeaseState::new(LEASE, at(0), UNCHANGED.run);
        for now in 1..10 {
            state.renew(at(now)..at(now), FAILED_OVER);
        }
        assert!(!state.is_store_complete(at(9)));
        assert!(!state.is_repair_overdue(at(9)));
        state.record_repair(UNCHANGED.run);
        assert!(state.is_repair_overdue(at(10)));
        state.record_repair(FAILED_OVER.run);
        assert!(state.is_store_complete(at(10)));
        assert!(!state.is_repair_overdue(at(10)));
    }

    #[test]
    fn expired_lease_can_be_confirmed_at_once_if_nothing_was_lost() {
        for view in [UNCHANGED, StoreView { have_peers_repaired: false, ..FAILED_OVER }] {
            let mut state = established();
            assert_eq!(state.stale_for(at(8)), Some(at(2)));
            assert!(!state.can_confirm(at(8)));

            assert!(renew(&mut state, 8, view));
            assert!(state.can_confirm(at(8)));
            state.confirm_ownership();
            assert_eq!(state.stale_for(at(8)), None);

            // The other nodes get time to renew theirs.
            assert!(!state.is_store_complete(at(8)));
            assert!(state.is_store_complete(at(9)));
        }
    }

    #[test]
    fn lease_states_a_quarantine_from_before_the_repair_until_one_lease_after_the_return() {
        let mut state = established();
        assert!(!state.repair_status(at(4)).is_quarantined);

        for now in 8..=10 {
            assert!(state.repair_status(at(now)).is_quarantined, "at {now} s");
            renew(&mut state, now, if now == 8 { LOST_WRITES } else { FAILED_OVER });
            state.record_repair(FAILED_OVER.run);
        }
        assert!(!state.repair_status(at(11)).is_quarantined);
    }

    #[test]
    fn expired_lease_and_a_possible_loss_quarantine_even_a_node_without_peers() {
        let mut state = established();
        assert!(renew(&mut state, 8, LOST_WRITES));
        state.record_repair(LOST_WRITES.run);
        assert_eq!(state.quarantine_remaining(at(8)), LEASE);

        assert!(!renew(&mut state, 10, FAILED_OVER));
        assert!(!state.can_confirm(at(10)));
        assert!(state.take_verification_due(at(11)));
        assert!(state.can_confirm(at(11)));
    }

    #[test]
    fn possible_loss_delays_takeovers_for_a_lease_but_not_the_owner() {
        let mut state = established();
        assert!(renew(&mut state, 4, LOST_WRITES));
        state.record_repair(LOST_WRITES.run);
        assert!(state.can_confirm(at(4)));

        renew(&mut state, 6, FAILED_OVER);
        assert!(!state.is_store_complete(at(6)));
        assert!(state.is_store_complete(at(7)));
    }

    #[test]
    fn lease_of_a_former_primary_ends_when_the_new_one_has_it_as_expired() {
        let mut state = established();
        renew(&mut state, 4, StoreView { had_expired: true, ..LOST_WRITES });
        assert_eq!(state.stale_for(at(4)), Some(Duration::ZERO));
    }

    #[test]
    fn late_response_counts_as_an_expiry_and_overrides_a_verification_in_progress() {
        let mut state = LeaseState::new(LEASE, at(0), UNCHANGED.run);
        state.renew(at(2)..at(4), UNCHANGED);
        state.confirm_ownership();
        assert_eq!(state.stale_for(at(4)), Some(at(1)));
    }
}
