//! Lease rules for nodes that share a store: when a node may take over sessions, and when it may
//! acknowledge writes as durable.
//!
//! Each node holds a lease in the store, and only the store decides whether a lease has expired. A
//! node uses its own clock only to restrict itself further.
//!
//! Sessions have fencing tokens, so the store rejects writes from a former owner. Fencing fails if
//! the store itself has lost the latest takeovers. A node therefore waits one lease period in two
//! cases: before it takes over sessions from other nodes, and before it acknowledges writes as
//! durable after its own lease has expired. This gives the live nodes time to rewrite what the
//! store has lost.

use std::time::Duration;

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
    has_peers: bool,
    /// Whether this node has ever seen another node hold a lease in the store.
    has_seen_peers: bool,
}

impl LeaseState {
    /// Creates the state of a node that has just acquired its first lease and owns no sessions yet.
    pub fn new(lease: Duration, now: Duration, has_peers: bool) -> Self {
        Self {
            lease,
            renewed_at: now,
            held_since: now,
            quarantined_until: now,
            unconfirmed_since: None,
            has_peers,
            has_seen_peers: has_peers,
        }
    }

    /// Records a successful renewal that was sent at `sent_at`. `store_was_reset` means that the
    /// store may have lost data.
    ///
    /// Returns whether the node must verify its sessions against the store.
    pub fn renew(&mut self, sent_at: Duration, store_was_reset: bool, has_peers: bool) -> bool {
        let has_expired = self.has_expired(sent_at);
        if has_expired && (self.has_peers || has_peers) {
            self.unconfirmed_since.get_or_insert(self.renewed_at + self.lease);
        }
        if self.unconfirmed_since.is_some() && (has_expired || store_was_reset) {
            self.quarantined_until = sent_at + self.lease;
        }
        if has_expired || store_was_reset {
            self.held_since = sent_at;
        }
        (self.renewed_at, self.has_peers) = (sent_at, has_peers);
        self.has_seen_peers |= has_peers;
        has_expired || store_was_reset
    }

    /// Records that this node's sessions were verified in the store, or are being rewritten to it,
    /// after the waiting period that follows an expired lease.
    pub fn confirm_ownership(&mut self) {
        self.unconfirmed_since = None;
    }

    /// Returns whether the lease may have expired.
    pub fn has_expired(&self, now: Duration) -> bool {
        now >= self.renewed_at + self.lease
    }

    /// Returns the time since the lease expired, if another node may have taken over this node's
    /// sessions. A renewal alone does not end that state;
    /// [`confirm_ownership`](Self::confirm_ownership) does.
    pub fn stale_for(&self, now: Duration) -> Option<Duration> {
        let expiry = self.has_peers.then_some(self.renewed_at + self.lease);
        now.checked_sub(self.unconfirmed_since.or(expiry)?)
    }

    /// Returns how long the node must still wait before it acknowledges writes as durable.
    pub fn quarantine_remaining(&self, now: Duration) -> Duration {
        self.quarantined_until.saturating_sub(now)
    }

    /// Returns whether the node may take over sessions whose owners have no lease.
    pub fn can_take_over(&self, now: Duration) -> bool {
        !self.has_expired(now) && now >= self.held_since + self.lease
    }

    /// Returns whether a session that is absent from the store may be reported as nonexistent.
    pub fn can_report_missing(&self, now: Duration) -> bool {
        !self.has_seen_peers || self.can_take_over(now)
    }

    /// Returns whether other nodes held leases in the shared store when this node last renewed its
    /// own.
    pub fn has_peers(&self) -> bool {
        self.has_peers
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEASE: Duration = Duration::from_secs(3);

    fn at(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    #[test]
    fn takeover_requires_holding_the_lease_for_a_full_period() {
        let mut state = LeaseState::new(LEASE, at(10), true);
        assert!(!state.can_take_over(at(10)) && state.quarantine_remaining(at(10)).is_zero());
        assert!((11..=13).all(|now| !state.renew(at(now), false, true)));
        assert!(!state.can_take_over(at(12)) && state.can_take_over(at(13)));
        // The store was briefly unavailable, or has lost the lease.
        assert!(state.renew(at(14), true, true));
        assert!(!state.can_take_over(at(16)) && state.quarantine_remaining(at(14)).is_zero());
    }

    #[test]
    fn expired_lease_quarantines_the_node_unless_it_has_no_peers() {
        for (had_peers, has_peers) in [(true, false), (false, true), (false, false)] {
            let mut state = LeaseState::new(LEASE, at(0), had_peers);
            assert_eq!(state.stale_for(at(2)), None);
            assert_eq!(state.stale_for(at(8)), had_peers.then_some(at(5)));
            assert!(!state.can_take_over(at(8)));
            assert!(state.renew(at(8), false, has_peers));
            let quarantine = if had_peers || has_peers { LEASE } else { Duration::ZERO };
            assert_eq!(state.quarantine_remaining(at(8)), quarantine);
            assert_eq!(state.stale_for(at(9)), (had_peers || has_peers).then_some(at(6)));
            state.confirm_ownership();
            assert_eq!(state.stale_for(at(9)), None);
        }
    }
}
