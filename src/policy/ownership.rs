//! What a node may do with the sessions of a store that other nodes share. Each node holds a lease there, and only the
//! store judges whether it has run out: its own clock makes a node more careful, and never bolder.
//!
//! Sessions have fencing tokens, so the store refuses what a former owner writes. It cannot do that when it has lost the
//! latest takeovers itself. That is why a node waits for the length of a lease in two cases: before it takes over from
//! others, and before it calls anything kept after its own lease had run out. Until then the living have written again
//! what the store has lost.

use std::time::Duration;

/// What a node knows of its lease. Times count from any fixed moment of its own clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LeaseState {
    lease: Duration,
    /// When the last renewal that succeeded was sent.
    renewed_at: Duration,
    /// Since then the lease has neither run out nor been forgotten.
    held_since: Duration,
    /// Nothing may be called kept before.
    quarantined_until: Duration,
    /// When the lease expired, if the ownership of this node's sessions has not been confirmed since.
    unconfirmed_since: Option<Duration>,
    has_peers: bool,
    /// There were others at some time.
    has_seen_peers: bool,
}

impl LeaseState {
    /// That of a node that has its first lease, and nothing from before.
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

    /// A renewal that was sent at `sent` has succeeded. `store_was_reset` says that the store may have forgotten what it had.
    /// Returns whether it has to be looked at what the store has of this node's sessions.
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

    /// After the silence, the store has this node's sessions as they should be, or is given them again.
    pub fn confirm_ownership(&mut self) {
        self.unconfirmed_since = None;
    }

    /// Whether the lease may have run out.
    pub fn has_expired(&self, now: Duration) -> bool {
        now >= self.renewed_at + self.lease
    }

    /// Returns the time since the lease expired, if another node may have taken over this node's sessions. A renewal
    /// alone does not end that state; [`confirm_ownership`](Self::confirm_ownership) does.
    pub fn stale_for(&self, now: Duration) -> Option<Duration> {
        let expiry = self.has_peers.then_some(self.renewed_at + self.lease);
        now.checked_sub(self.unconfirmed_since.or(expiry)?)
    }

    /// How long it has to wait before it calls anything kept.
    pub fn quarantine_remaining(&self, now: Duration) -> Duration {
        self.quarantined_until.saturating_sub(now)
    }

    /// Whether it may take up sessions whose owners have no lease.
    pub fn can_take_over(&self, now: Duration) -> bool {
        !self.has_expired(now) && now >= self.held_since + self.lease
    }

    /// Whether a session of which the store has nothing may be said not to be there.
    pub fn can_report_missing(&self, now: Duration) -> bool {
        !self.has_seen_peers || self.can_take_over(now)
    }

    /// Whether other nodes were there at the last renewal.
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
        // The store was away for a moment, or has forgotten the lease.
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
