//! Lease rules for nodes that share a store: when a node may take over sessions, and when it may
//! acknowledge writes as durable.
//!
//! Each node holds a lease in the store, and only the store decides whether a lease has expired. A
//! node uses its own clock only to restrict itself further.
//!
//! Sessions have fencing tokens, so the store rejects writes from a former owner. Fencing fails if
//! the store itself has lost the latest takeovers. A node therefore waits one lease period in two
//! cases: before it takes over a session or reports it as missing, and before it acknowledges writes
//! as durable after its own lease has expired. This gives the live nodes time to rewrite what the
//! store has lost.

use std::ops::Range;
use std::time::Duration;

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
}

impl LeaseState {
    /// Creates the state of a node that has just acquired its first lease and owns no sessions yet.
    pub fn new(lease: Duration, now: Duration) -> Self {
        Self {
            lease,
            renewed_at: now,
            held_since: now,
            quarantined_until: now,
            unconfirmed_since: None,
            is_verification_due: false,
            is_first_lease: true,
        }
    }

    /// Records a successful renewal, from its request to its response. `store_was_reset` means that
    /// the store may have lost data.
    pub fn renew(&mut self, during: Range<Duration>, store_was_reset: bool) {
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

    /// Returns how long the node must still wait before it acknowledges writes as durable.
    pub fn quarantine_remaining(&self, now: Duration) -> Duration {
        self.quarantined_until.saturating_sub(now)
    }

    /// Returns whether the node may take over sessions whose owners have no lease, and report those
    /// that the store lacks as missing.
    pub fn can_take_over(&self, now: Duration) -> bool {
        !self.has_expired(now) && now >= self.held_since + self.lease
    }

    /// Returns whether the node may take over a session that its owner has offered to it. A new node
    /// need not wait, because it would have noticed any loss of data since the offer.
    pub fn can_accept_offer(&self, now: Duration) -> bool {
        self.can_take_over(now) || self.is_first_lease && !self.has_expired(now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEASE: Duration = Duration::from_secs(3);

    fn at(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    /// Renews at `now`, and returns whether the sessions must be verified.
    fn renew(state: &mut LeaseState, now: u64, store_was_reset: bool) -> bool {
        state.renew(at(now)..at(now), store_was_reset);
        state.take_verification_due()
    }

    #[test]
    fn takeover_requires_holding_the_lease_for_a_full_period() {
        let mut state = LeaseState::new(LEASE, at(10));
        assert!(!state.can_take_over(at(10)) && state.quarantine_remaining(at(10)).is_zero());
        assert!((11..=13).all(|now| !renew(&mut state, now, false)));
        assert!(!state.can_take_over(at(12)) && state.can_take_over(at(13)));
        // The store was briefly unavailable, or has lost the lease.
        assert!(renew(&mut state, 14, true));
        assert!(!state.can_take_over(at(16)) && state.quarantine_remaining(at(14)).is_zero());
    }

    #[test]
    fn expired_lease_quarantines_even_a_node_without_peers() {
        let mut state = LeaseState::new(LEASE, at(0));
        assert_eq!((state.stale_for(at(2)), state.stale_for(at(8))), (None, Some(at(5))));
        assert!(!state.can_take_over(at(8)) && renew(&mut state, 8, false));
        assert_eq!(
            (state.quarantine_remaining(at(8)), state.stale_for(at(9))),
            (LEASE, Some(at(6)))
        );
        state.confirm_ownership();
        assert_eq!(state.stale_for(at(9)), None);
    }

    #[test]
    fn late_response_counts_as_an_expiry_and_overrides_a_verification_in_progress() {
        let mut state = LeaseState::new(LEASE, at(0));
        state.renew(at(2)..at(4), false);
        state.confirm_ownership();
        assert_eq!(state.stale_for(at(4)), Some(at(1)));
    }
}
