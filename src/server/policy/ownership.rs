//! Lease rules for nodes that share a store: when a node may take over sessions, and when it may
//! acknowledge writes as durable.
//!
//! Each node holds a lease in the store, and only the store decides whether a lease has expired. A
//! node uses its own clock only to restrict itself further.
//!
//! Sessions have fencing tokens, so the store rejects writes from a former owner. Fencing fails if
//! the store itself has lost the latest writes. Each node then *repairs* the store: it claims its
//! sessions, and repeats its deletions and the bindings of its names. Its lease states the run of the
//! store that it has repaired.
//!
//! The store is *complete* once every valid lease names the current run, and one lease period has
//! passed, because leases can be lost too. Until then a node takes over no session, reports none as
//! missing and gives no name to a new one. Nor does it acknowledge writes as durable, if its own lease
//! has expired.

use std::ops::Range;
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// The token of a deletion by a confirmed owner. It outranks any takeover of the deleted state. It is
/// the largest integer that a Lua script represents exactly.
pub const FINAL_TOKEN: u64 = (1 << 53) - 1;

/// Number of lease periods after which a node that has not repaired the store stops renewing its
/// lease, so that the others can continue without it.
const REPAIR_LEASES: u32 = 3;

/// Identifies a period in which a shared store has lost no data. A restart, a failover and an erasure
/// each begin a new one.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreRun(pub u64);

/// What a lease renewal has found.
#[derive(Debug, Clone, Copy)]
pub struct StoreView {
    pub run: StoreRun,
    /// Whether the store may have lost data since the previous renewal.
    pub was_reset: bool,
    /// Whether no other valid lease names an earlier run.
    pub have_peers_repaired: bool,
    /// Whether a peer has finished a repair since the previous renewal. It may have deleted one of this
    /// node's sessions, or taken its name.
    pub has_new_repair: bool,
}

/// Returns the fencing token that follows `previous` at time `now_ms` on the store's clock. A new
/// session has token 0.
///
/// A counter would not do: after the store has lost takeovers, it would issue their tokens again,
/// and an owner that was cut off meanwhile could return and displace the current one.
pub fn next_token(previous: u64, now_ms: u64) -> u64 {
    now_ms.max(previous + 1)
}

/// Whether a node knows that no other node is serving its sessions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ownership {
    /// Its lease has expired, and the quarantine is not over.
    InDoubt,
    /// Its sessions get new fencing tokens, which outrank any takeover that the store has lost.
    Confirmed,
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
    /// End of the quarantine that follows an expired lease. No write is acknowledged as durable
    /// before this time.
    quarantined_until: Duration,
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
            quarantined_until: now,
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
        let store_was_reset = store.was_reset || store.run != self.run;
        self.run = store.run;
        self.have_peers_repaired = store.have_peers_repaired;
        self.is_verification_due |= store.has_new_repair;
        if self.run != self.repaired_run {
            self.repair_deadline.get_or_insert(during.end + REPAIR_LEASES * self.lease);
        }
        // The store may have received the request at any time up to the response.
        let has_expired = self.has_expired(during.end);
        if has_expired {
            self.unconfirmed_since.get_or_insert(self.renewed_at + self.lease);
        }
        if has_expired || store_was_reset {
            (self.held_since, self.is_verification_due) = (during.end, true);
            self.is_first_lease = false;
            if self.unconfirmed_since.is_some() {
                self.quarantined_until = during.end + self.lease;
            }
        }
        self.renewed_at = during.start;
    }

    /// Returns the run of the store at the last renewal.
    pub fn run(&self) -> StoreRun {
        self.run
    }

    /// Returns the run that this node's lease must state.
    pub fn repaired_run(&self) -> StoreRun {
        self.repaired_run
    }

    /// Records a repair that began during `run`. Returns whether the lease states another run so far.
    pub fn record_repair(&mut self, run: StoreRun) -> bool {
        self.repair_deadline.take_if(|_| run == self.run);
        std::mem::replace(&mut self.repaired_run, run) != run
    }

    /// Returns whether this node must not renew its lease until it has repaired the store.
    pub fn is_repair_overdue(&self, now: Duration) -> bool {
        self.repair_deadline.is_some_and(|deadline| now >= deadline)
    }

    fn is_store_repaired(&self) -> bool {
        self.run == self.repaired_run && self.have_peers_repaired
    }

    /// Returns whether a renewal since the last call requires the node to verify its sessions.
    pub fn take_verification_due(&mut self) -> bool {
        std::mem::take(&mut self.is_verification_due)
    }

    /// Records that this node's sessions were verified in the store, or are being rewritten to it,
    /// after the waiting period that follows an expired lease. Has no effect if a renewal has
    /// required another verification in the meantime.
    pub fn confirm_ownership(&mut self) {
        self.unconfirmed_since.take_if(|_| !self.is_verification_due);
    }

    /// Returns whether the lease may have expired.
    pub fn has_expired(&self, now: Duration) -> bool {
        now >= self.renewed_at + self.lease
    }

    /// Returns the time since the lease expired, after which another node may have taken over. This
    /// also holds for a node that was alone, because another may have started since. A renewal alone does not end that state;
    /// [`confirm_ownership`](Self::confirm_ownership) does.
    pub fn stale_for(&self, now: Duration) -> Option<Duration> {
        now.checked_sub(self.unconfirmed_since.unwrap_or(self.renewed_at + self.lease))
    }

    /// Returns whether the node must acknowledge no write as durable, because its lease has expired
    /// and a takeover may not be visible in the store yet.
    pub fn is_quarantined(&self, now: Duration) -> bool {
        now < self.quarantined_until
            || self.unconfirmed_since.is_some() && !self.is_store_repaired()
    }

    /// Returns the minimum time for which the quarantine continues.
    pub fn quarantine_remaining(&self, now: Duration) -> Duration {
        self.quarantined_until.saturating_sub(now)
    }

    /// Returns whether the store has all that the nodes with a lease know, so that this node may take
    /// over the other sessions, and treat what the store lacks as missing.
    pub fn is_store_complete(&self, now: Duration) -> bool {
        !self.has_expired(now) && now >= self.held_since + self.lease && self.is_store_repaired()
    }

    /// Returns whether the node may take over a session that its owner has offered to it. A new node
    /// need not wait, because it would have noticed any loss of data since the offer.
    pub fn can_accept_offer(&self, now: Duration) -> bool {
        self.is_store_complete(now) || self.is_first_lease && !self.has_expired(now)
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
        was_reset: false,
        have_peers_repaired: true,
        has_new_repair: false,
    };
    const FAILED_OVER: StoreView = StoreView { run: StoreRun(2), ..UNCHANGED };

    /// Renews at `now`, and returns whether the sessions must be verified.
    fn renew(state: &mut LeaseState, now: u64, was_reset: bool) -> bool {
        state.renew(at(now)..at(now), StoreView { was_reset, ..UNCHANGED });
        state.take_verification_due()
    }

    #[test]
    fn store_is_incomplete_until_every_lease_names_the_current_run() {
        let mut state = LeaseState::new(LEASE, at(0), UNCHANGED.run);
        // The lease has expired, so the same condition ends the quarantine.
        for now in 4..10 {
            state.renew(at(now)..at(now), StoreView { have_peers_repaired: false, ..FAILED_OVER });
            assert_eq!(state.record_repair(FAILED_OVER.run), now == 4);
            assert!(!state.is_store_complete(at(now)) && state.is_quarantined(at(now)));
        }
        state.renew(at(10)..at(10), FAILED_OVER);
        assert!(state.is_store_complete(at(10)) && !state.is_quarantined(at(10)));
    }

    #[test]
    fn repair_is_overdue_after_three_leases_unless_it_covers_the_current_run() {
        let mut state = LeaseState::new(LEASE, at(0), UNCHANGED.run);
        (1..10).for_each(|now| state.renew(at(now)..at(now), FAILED_OVER));
        assert!(!state.is_store_complete(at(9)) && !state.is_repair_overdue(at(9)));
        state.record_repair(UNCHANGED.run);
        assert!(state.is_repair_overdue(at(10)));
        state.record_repair(FAILED_OVER.run);
        assert!(state.is_store_complete(at(10)) && !state.is_repair_overdue(at(10)));
    }

    #[test]
    fn takeover_requires_holding_the_lease_for_a_full_period() {
        let mut state = LeaseState::new(LEASE, at(10), UNCHANGED.run);
        assert!(!state.is_store_complete(at(10)) && state.quarantine_remaining(at(10)).is_zero());
        assert!((11..=13).all(|now| !renew(&mut state, now, false)));
        assert!(!state.is_store_complete(at(12)) && state.is_store_complete(at(13)));
        // The store was briefly unavailable, or has lost the lease.
        assert!(renew(&mut state, 14, true));
        assert!(!state.is_store_complete(at(16)) && state.quarantine_remaining(at(14)).is_zero());
    }

    #[test]
    fn expired_lease_quarantines_even_a_node_without_peers() {
        let mut state = LeaseState::new(LEASE, at(0), UNCHANGED.run);
        assert_eq!((state.stale_for(at(2)), state.stale_for(at(8))), (None, Some(at(5))));
        assert!(!state.is_store_complete(at(8)) && renew(&mut state, 8, false));
        assert_eq!(
            (state.quarantine_remaining(at(8)), state.stale_for(at(9))),
            (LEASE, Some(at(6)))
        );
        state.confirm_ownership();
        assert_eq!(state.stale_for(at(9)), None);
    }

    #[test]
    fn late_response_counts_as_an_expiry_and_overrides_a_verification_in_progress() {
        let mut state = LeaseState::new(LEASE, at(0), UNCHANGED.run);
        state.renew(at(2)..at(4), UNCHANGED);
        state.confirm_ownership();
        assert_eq!(state.stale_for(at(4)), Some(at(1)));
    }
}
