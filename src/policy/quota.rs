//! How much a caller may ask for: so many requests in a window, and so many streams at a time.
//!
//! Requests are counted by the generic cell rate algorithm: a quota of 100 in 5 minutes is full at first, and 3 s bring
//! one request back. All that it keeps of somebody is one point in time.
//!
//! Times are those since some beginning, by a clock that never goes back.

use core::net::{IpAddr, Ipv6Addr};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crate::policy::access::Tenant;

/// Whose requests and streams are remembered at most; beyond that some of them begin anew.
const MAX_SUBJECTS: usize = 1 << 16;

/// So many requests in each window, at least one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Quota {
    pub requests: u32,
    pub window: Duration,
}

impl Quota {
    /// How long it takes until a quota that is full at `full_at` is full again after one more request now. That request
    /// is one too many where it takes longer than the window.
    pub fn refill_time_after_request(self, full_at: Duration, now: Duration) -> Duration {
        full_at.saturating_sub(now) + self.window / self.requests.max(1)
    }
}

/// What somebody may ask for; what is absent has no limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limit {
    pub requests: Option<Quota>,
    /// Streams at a time.
    pub streams: Option<u32>,
}

/// Limits of each user, each address, and all together.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    pub user: Limit,
    pub address: Limit,
    pub all: Limit,
}

impl Default for Limits {
    /// The plan's figures (6.3). Its 100 requests a minute (4.1) never decide beside 100 in 5 minutes.
    fn default() -> Self {
        let limit = |requests, minutes: u64, streams| Limit {
            requests: Some(Quota { requests, window: Duration::from_secs(60 * minutes) }),
            streams: Some(streams),
        };
        Self {
            user: limit(1_000, 60, 10),
            address: limit(100, 5, 5),
            all: Limit { requests: None, streams: None },
        }
    }
}

/// Whom a limit is for.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Subject {
    User(Tenant, Arc<str>),
    Address(IpAddr),
    /// Whoever asks from an address and is not let in.
    Unauthenticated(IpAddr),
    All,
}

impl Subject {
    /// An address of IPv6 stands for its network of 64 bits, which one client has to itself.
    pub fn from_address(address: IpAddr) -> Self {
        const NETWORK_MASK: u128 = !(u64::MAX as u128);
        Self::Address(match address.to_canonical() {
            IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() & NETWORK_MASK).into(),
            address => address,
        })
    }

    /// Strangers at this address, which is to be one.
    pub fn into_unauthenticated(self) -> Self {
        match self {
            Self::Address(address) => Self::Unauthenticated(address),
            other => other,
        }
    }

    /// What the limit of requests is called in answers.
    pub fn policy(&self) -> &'static str {
        match self {
            Self::User(..) => "user",
            Self::Address(_) | Self::Unauthenticated(_) => "address",
            Self::All => "all",
        }
    }

    /// What the limit of streams is called.
    pub fn stream_policy(&self) -> &'static str {
        match self {
            Self::User(..) => "user-streams",
            Self::Address(_) | Self::Unauthenticated(_) => "address-streams",
            Self::All => "all-streams",
        }
    }
}

/// How somebody stands with his quota.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct QuotaState {
    pub policy: &'static str,
    pub quota: Quota,
    pub remaining: u32,
    /// Until all of the quota is there again.
    pub full_after: Duration,
}

/// What is not there, and when it will be.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QuotaExceeded {
    pub policies: Vec<&'static str>,
    pub retry_after: Duration,
}

/// Who has asked for how much.
#[derive(Debug, Default)]
pub struct RateLimiter {
    /// When the quota of each is full again.
    full_at: BTreeMap<Subject, Duration>,
    /// Streams that are open.
    streams: BTreeMap<Subject, u32>,
}

impl RateLimiter {
    /// Counts a request under all of these quotas, or under none of them if one is used up.
    ///
    /// # Errors
    /// The quotas that are used up, and when the last of them lets a request through.
    pub fn try_acquire(
        &mut self,
        quotas: &[(Subject, Quota)],
        now: Duration,
    ) -> Result<Vec<QuotaState>, QuotaExceeded> {
        let mut exceeded = QuotaExceeded { policies: vec![], retry_after: Duration::ZERO };
        let mut refill_times = Vec::with_capacity(quotas.len());
        for (subject, quota) in quotas {
            let full_at = self.full_at.get(subject).copied().unwrap_or_default();
            let full_after = quota.refill_time_after_request(full_at, now);
            if full_after > quota.window {
                exceeded.policies.push(subject.policy());
                exceeded.retry_after = exceeded.retry_after.max(full_after - quota.window);
            }
            refill_times.push(full_after);
        }
        if !exceeded.policies.is_empty() {
            return Err(exceeded);
        }
        self.prune(now);
        let states = quotas.iter().zip(refill_times).map(|((subject, quota), full_after)| {
            self.full_at.insert(subject.clone(), now + full_after);
            let interval = (quota.window / quota.requests.max(1)).max(Duration::from_nanos(1));
            let left = (quota.window - full_after).as_nanos() / interval.as_nanos();
            let remaining = u32::try_from(left).unwrap_or(u32::MAX).min(quota.requests);
            QuotaState { policy: subject.policy(), quota: *quota, remaining, full_after }
        });
        Ok(states.collect())
    }

    /// All quotas are full again. Those of before say nothing under other limits.
    pub fn reset(&mut self) {
        self.full_at.clear();
    }

    /// Makes room where there is none: whose quota is full needs no place, and of the others every second one loses his.
    fn prune(&mut self, now: Duration) {
        if self.full_at.len() < MAX_SUBJECTS {
            return;
        }
        self.full_at.retain(|_, full_at| *full_at > now);
        if self.full_at.len() >= MAX_SUBJECTS / 2 {
            let mut retain = false;
            self.full_at.retain(|_, _| {
                retain = !retain;
                retain
            });
        }
    }

    /// Notes one more stream of all of these, which may have so many each, or of none of them if one has as many as he
    /// may. [`release_stream`](Self::release_stream) gives the places back.
    ///
    /// # Errors
    /// The policies by which there is no place.
    pub fn acquire_stream(&mut self, limits: &[(Subject, u32)]) -> Result<(), Vec<&'static str>> {
        let open = |subject: &Subject| self.streams.get(subject).copied().unwrap_or(0);
        let full = limits.iter().filter(|(subject, max)| open(subject) >= *max);
        let full: Vec<&'static str> = full.map(|(subject, _)| subject.stream_policy()).collect();
        if !full.is_empty() {
            return Err(full);
        }
        for (subject, _) in limits {
            *self.streams.entry(subject.clone()).or_default() += 1;
        }
        Ok(())
    }

    /// A stream has ended that had entered with these.
    pub fn release_stream(&mut self, limits: &[(Subject, u32)]) {
        for (subject, _) in limits {
            if let Some(open) = self.streams.get_mut(subject) {
                *open -= 1;
                if *open == 0 {
                    self.streams.remove(subject);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn user(name: &str) -> Subject {
        Subject::User(Tenant::default(), name.into())
    }

    const fn quota(requests: u32, seconds: u64) -> Quota {
        Quota { requests, window: Duration::from_secs(seconds) }
    }

    #[test]
    fn quota_starts_full_and_refills_gradually() {
        let (mut limiter, quotas) = (RateLimiter::default(), [(user("a"), quota(100, 300))]);
        let start = Duration::from_secs(7);
        for left in (0..100).rev() {
            let states = limiter.try_acquire(&quotas, start).unwrap();
            assert_eq!(states[0].remaining, left);
        }
        let exceeded = limiter.try_acquire(&quotas, start).unwrap_err();
        assert_eq!(exceeded.policies, ["user"]);
        assert_eq!(exceeded.retry_after, Duration::from_secs(3));
        assert!(limiter.try_acquire(&quotas, start + Duration::from_millis(2_999)).is_err());
        assert!(limiter.try_acquire(&quotas, start + exceeded.retry_after).is_ok());
        assert!(limiter.try_acquire(&[(user("b"), quota(100, 300))], start).is_ok());
    }

    #[test]
    fn strictest_quota_applies_and_rejected_requests_are_not_charged() {
        let mut limiter = RateLimiter::default();
        let address = Subject::from_address("10.0.0.7".parse().unwrap());
        let both = [(user("a"), quota(1_000, 3_600)), (address, quota(2, 10))];
        let now = Duration::ZERO;
        assert!(limiter.try_acquire(&both, now).is_ok() && limiter.try_acquire(&both, now).is_ok());
        for _ in 0..50 {
            assert_eq!(limiter.try_acquire(&both, now).unwrap_err().policies, ["address"]);
        }
        assert_eq!(limiter.try_acquire(&both[..1], now).unwrap()[0].remaining, 997);
    }

    #[test]
    fn stream_slots_are_released() {
        let mut limiter = RateLimiter::default();
        let limits = [(user("a"), 2), (Subject::All, 3)];
        assert!(limiter.acquire_stream(&limits).is_ok() && limiter.acquire_stream(&limits).is_ok());
        assert_eq!(limiter.acquire_stream(&limits), Err(vec!["user-streams"]));
        let other = [(user("b"), 2), (Subject::All, 3)];
        assert!(limiter.acquire_stream(&other).is_ok());
        assert_eq!(limiter.acquire_stream(&limits), Err(vec!["user-streams", "all-streams"]));
        limiter.release_stream(&limits);
        assert!(limiter.acquire_stream(&other).is_ok());
        for limits in [&limits, &other, &other] {
            limiter.release_stream(limits);
        }
        assert!(limiter.streams.is_empty());
    }

    #[test]
    fn ipv6_is_keyed_by_prefix_and_mapped_addresses_by_ipv4() {
        let subject = |address: &str| Subject::from_address(address.parse().unwrap());
        assert_eq!(subject("2001:db8:1:2::1"), subject("2001:db8:1:2:ffff::9"));
        assert_ne!(subject("2001:db8:1:2::1"), subject("2001:db8:1:3::1"));
        assert_eq!(subject("::ffff:10.0.0.7"), subject("10.0.0.7"));
        assert_ne!(subject("10.0.0.7"), subject("10.0.0.8"));
    }

    #[test]
    fn tracked_subjects_are_bounded() {
        let mut limiter = RateLimiter::default();
        for address in 0..3 * MAX_SUBJECTS as u32 {
            let subject = Subject::Address(core::net::Ipv4Addr::from_bits(address).into());
            limiter.try_acquire(&[(subject, quota(100, 300))], Duration::ZERO).unwrap();
            assert!(limiter.full_at.len() <= MAX_SUBJECTS);
        }
    }

    proptest! {
        /// However they are spread, no window has more requests than two quotas, and a patient client is never refused.
        #[test]
        fn no_window_has_more_than_twice_the_quota(
            pauses in prop::collection::vec(0_u64..400, 1..400), requests in 1_u32..20,
        ) {
            let (mut limiter, mut now, mut served) = (RateLimiter::default(), Duration::ZERO, vec![]);
            let quotas = [(user("a"), quota(requests, 2))];
            for pause in pauses {
                now += Duration::from_millis(pause);
                match limiter.try_acquire(&quotas, now) {
                    Ok(_) => served.push(now),
                    Err(exceeded) => {
                        let mut retry_at = now + exceeded.retry_after;
                        retry_at += Duration::from_nanos(1);
                        prop_assert!(limiter.try_acquire(&quotas, retry_at).is_ok());
                        (now, served) = (retry_at, vec![]);
                        limiter = RateLimiter::default();
                    }
                }
                let window = served.iter().filter(|at| now - **at < Duration::from_secs(2));
                prop_assert!(window.count() <= 2 * requests as usize);
            }
        }
    }
}
