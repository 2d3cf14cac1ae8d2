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
pub struct Tenure {
    lease: Duration,
    /// When the last renewal that succeeded was sent.
    renewed: Duration,
    /// Since then the lease has neither run out nor been forgotten.
    unbroken_since: Duration,
    /// Nothing may be called kept before.
    silent_until: Duration,
    /// When the lease expired, if the ownership of this node's sessions has not been confirmed since.
    doubtful_since: Option<Duration>,
    has_others: bool,
    /// There were others at some time.
    has_known_others: bool,
}

impl Tenure {
    /// That of a node that has its first lease, and nothing from before.
    pub fn begin(lease: Duration, now: Duration, has_others: bool) -> Self {
        Self {
            lease,
            renewed: now,
            unbroken_since: now,
            silent_until: now,
            doubtful_since: None,
            has_others,
            has_known_others: has_others,
        }
    }

    /// A renewal that was sent at `sent` has succeeded. `is_anew` says that the store may have forgotten what it had.
    /// Returns whether it has to be looked at what the store has of this node's sessions.
    pub fn renew(&mut self, sent: Duration, is_anew: bool, has_others: bool) -> bool {
        let has_lapsed = self.has_lapsed(sent);
        if has_lapsed && (self.has_others || has_others) {
            self.doubtful_since.get_or_insert(self.renewed + self.lease);
        }
        if self.doubtful_since.is_some() && (has_lapsed || is_anew) {
            self.silent_until = sent + self.lease;
        }
        if has_lapsed || is_anew {
            self.unbroken_since = sent;
        }
        (self.renewed, self.has_others) = (sent, has_others);
        self.has_known_others |= has_others;
        has_lapsed || is_anew
    }

    /// After the silence, the store has this node's sessions as they should be, or is given them again.
    pub fn settle(&mut self) {
        self.doubtful_since = None;
    }

    /// Whether the lease may have run out.
    pub fn has_lapsed(&self, now: Duration) -> bool {
        now >= self.renewed + self.lease
    }

    /// Returns the time since the lease expired, if another node may have taken over this node's sessions. A renewal
    /// alone does not end that state; [`settle`](Self::settle) does.
    pub fn outdated_for(&self, now: Duration) -> Option<Duration> {
        let expiry = self.has_others.then_some(self.renewed + self.lease);
        now.checked_sub(self.doubtful_since.or(expiry)?)
    }

    /// How long it has to wait before it calls anything kept.
    pub fn silence_left(&self, now: Duration) -> Duration {
        self.silent_until.saturating_sub(now)
    }

    /// Whether it may take up sessions whose owners have no lease.
    pub fn may_take_over(&self, now: Duration) -> bool {
        !self.has_lapsed(now) && now >= self.unbroken_since + self.lease
    }

    /// Whether a session of which the store has nothing may be said not to be there.
    pub fn may_deny(&self, now: Duration) -> bool {
        !self.has_known_others || self.may_take_over(now)
    }

    /// Whether other nodes were there at the last renewal.
    pub fn has_others(&self) -> bool {
        self.has_others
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
    fn who_has_held_its_lease_for_its_length_may_take_over() {
        let mut tenure = Tenure::begin(LEASE, at(10), true);
        assert!(!tenure.may_take_over(at(10)) && tenure.silence_left(at(10)).is_zero());
        assert!((11..=13).all(|now| !tenure.renew(at(now), false, true)));
        assert!(!tenure.may_take_over(at(12)) && tenure.may_take_over(at(13)));
        // The store was away for a moment, or has forgotten the lease.
        assert!(tenure.renew(at(14), true, true));
        assert!(!tenure.may_take_over(at(16)) && tenure.silence_left(at(14)).is_zero());
    }

    #[test]
    fn who_has_slept_too_long_is_silent_first_unless_it_was_alone() {
        for (had_others, has_others) in [(true, false), (false, true), (false, false)] {
            let mut tenure = Tenure::begin(LEASE, at(0), had_others);
            assert_eq!(tenure.outdated_for(at(2)), None);
            assert_eq!(tenure.outdated_for(at(8)), had_others.then_some(at(5)));
            assert!(!tenure.may_take_over(at(8)));
            assert!(tenure.renew(at(8), false, has_others));
            let silence = if had_others || has_others { LEASE } else { Duration::ZERO };
            assert_eq!(tenure.silence_left(at(8)), silence);
            assert_eq!(tenure.outdated_for(at(9)), (had_others || has_others).then_some(at(6)));
            tenure.settle();
            assert_eq!(tenure.outdated_for(at(9)), None);
        }
    }
}
