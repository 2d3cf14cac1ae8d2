//! [`LeaseState`]: when a node that shares its store may serve its sessions, and take over others.
//!
//! Writes need no lease to be safe, because the store rejects those of a former owner (see `claim`).
//! Reads do, because they come from the owner's memory. A node therefore takes over a session only after
//! its owner's lease has expired, and that owner has stopped serving it by then.
//!
//! Only the store decides whether a lease has expired. A node uses its own clock only to restrict itself
//! further. After an expiry, it serves its sessions again once it has *confirmed* in the store that it
//! still owns them.
//!
//! Authority is as durable as data. With `replicas=N`, a renewal, a takeover, a confirmation, a name and a
//! deletion count only once N replicas have them, like any write. A node that is cut off together with
//! the primary therefore loses its lease, and a failover loses nothing that has counted.

use std::ops::Range;
use std::time::Duration;

/// The lease of a node, unless its operator or a simulated scenario sets another. The manual's page of
/// benchmarks has the measurement, under "Availability".
pub const DEFAULT_LEASE: Duration = Duration::from_millis(500);

/// Returns the time between two renewals of a lease that lasts for `lease`.
pub fn renewal_interval(lease: Duration) -> Duration {
    lease / 3
}

/// What a lease renewal has found.
#[derive(Debug, Clone, Copy, Default)]
pub struct StoreView {
    /// Whether the store may have lost writes since the previous renewal, or another node has found that.
    pub has_changed: bool,
    /// Whether the store had this node's lease as expired or revoked, or lacked it.
    pub had_expired: bool,
}

/// A node's view of its lease in the shared store. Times are measured from any fixed origin on the node's
/// clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LeaseState {
    lease: Duration,
    /// Time at which the node sent its last successful renewal.
    renewed_at: Duration,
    /// Time since which the lease has been held without an interruption.
    held_since: Duration,
    /// Time at which the lease expired, if the node has not confirmed its sessions since.
    unconfirmed_since: Option<Duration>,
    /// Whether the node's sessions must be compared with the store.
    is_verification_due: bool,
}

impl LeaseState {
    /// Creates the state of a node that has just acquired its first lease and owns no sessions yet.
    pub fn new(lease: Duration, now: Duration) -> Self {
        Self {
            lease,
            renewed_at: now,
            held_since: now,
            unconfirmed_since: None,
            is_verification_due: false,
        }
    }

    /// Creates the state of a node that has run without a lease since `started`, and acquired its first
    /// one `during` this time. It may have restored sessions, which others may have taken over since.
    pub fn acquired_late(lease: Duration, started: Duration, during: Range<Duration>) -> Self {
        Self {
            lease,
            renewed_at: during.start,
            held_since: during.end,
            unconfirmed_since: Some(started),
            is_verification_due: true,
        }
    }

    /// Records a successful renewal, from its request to its response.
    pub fn renew(&mut self, during: Range<Duration>, store: StoreView) {
        // The store may have received the request at any time up to the response.
        let has_expired = store.had_expired || self.has_expired(during.end);
        if has_expired {
            self.unconfirmed_since.get_or_insert(during.end.min(self.renewed_at + self.lease));
        }
        if has_expired || store.has_changed {
            self.held_since = during.end;
            self.is_verification_due = true;
        }
        self.renewed_at = during.start;
    }

    /// Returns whether the node must verify its sessions: because of a renewal since the last call, or
    /// to confirm its ownership.
    pub fn take_verification_due(&mut self, now: Duration) -> bool {
        let is_confirmation_due = self.unconfirmed_since.is_some() && !self.has_expired(now);
        std::mem::take(&mut self.is_verification_due) || is_confirmation_due
    }

    /// Records a verification that began while the lease was valid. Has no effect if a renewal has
    /// required another verification in the meantime.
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
    /// also holds for a node that was alone, because another may have started since. A renewal alone
    /// does not end that state; [`confirm_ownership`](Self::confirm_ownership) does.
    pub fn stale_for(&self, now: Duration) -> Option<Duration> {
        now.checked_sub(self.unconfirmed_since.unwrap_or(self.renewed_at + self.lease))
    }

    /// Returns whether this node may treat the nodes without a lease as failed.
    ///
    /// After an outage of the store, all leases have expired. The first node to return gives the others
    /// one renewal interval. A takeover would be safe, but would interrupt their clients for nothing.
    pub fn may_take_over(&self, now: Duration) -> bool {
        !self.has_expired(now) && now >= self.held_since + renewal_interval(self.lease)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEASE: Duration = Duration::from_secs(3);
    const UNCHANGED: StoreView = StoreView { has_changed: false, had_expired: false };
    const FAILED_OVER: StoreView = StoreView { has_changed: true, ..UNCHANGED };

    fn at(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    /// Renews at `now`, and returns whether the sessions must be verified.
    fn renew(state: &mut LeaseState, now: u64, view: StoreView) -> bool {
        state.renew(at(now)..at(now), view);
        state.take_verification_due(at(now))
    }

    /// Returns the state of a node that has last renewed at 1 s.
    fn established() -> LeaseState {
        let mut state = LeaseState::new(LEASE, at(0));
        assert!(!state.may_take_over(at(0)));
        assert!(!renew(&mut state, 1, UNCHANGED));
        assert!(state.may_take_over(at(1)));
        state
    }

    #[test]
    fn expired_lease_needs_a_confirmation_and_gives_the_others_time_to_return() {
        let mut state = established();
        assert_eq!(state.stale_for(at(6)), Some(at(2)));

        assert!(renew(&mut state, 6, UNCHANGED));
        assert_eq!(state.stale_for(at(6)), Some(at(2)));
        state.confirm_ownership();
        assert_eq!(state.stale_for(at(6)), None);

        assert!(!state.may_take_over(at(6)));
        assert!(state.may_take_over(at(7)));
    }

    #[test]
    fn first_lease_that_comes_late_needs_a_confirmation() {
        let mut state = LeaseState::acquired_late(LEASE, at(0), at(2)..at(2));
        assert_eq!(state.stale_for(at(2)), Some(at(2)));
        assert!(state.take_verification_due(at(2)));
        state.confirm_ownership();
        assert_eq!(state.stale_for(at(2)), None);
    }

    #[test]
    fn failover_within_the_lease_is_verified_without_an_interruption() {
        let mut state = established();
        assert!(renew(&mut state, 2, FAILED_OVER));
        assert_eq!(state.stale_for(at(2)), None);
        assert!(!state.may_take_over(at(2)));
    }

    #[test]
    fn lease_ends_early_if_the_store_has_it_as_expired() {
        let mut state = established();
        renew(&mut state, 2, StoreView { had_expired: true, ..UNCHANGED });
        assert_eq!(state.stale_for(at(2)), Some(Duration::ZERO));
    }

    #[test]
    fn late_response_counts_as_an_expiry_and_overrides_a_verification_in_progress() {
        let mut state = LeaseState::new(LEASE, at(0));
        state.renew(at(2)..at(4), UNCHANGED);
        state.confirm_ownership();
        assert_eq!(state.stale_for(at(4)), Some(at(1)));
    }
}
