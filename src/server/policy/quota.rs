//! Rate limiting: quotas of requests per time window, and limits on concurrent streams.
//!
//! Requests are limited by the generic cell rate algorithm (GCRA), which stores one timestamp per
//! subject. A quota of 100 requests in 5 minutes starts full and regains one request every 3 s.
//!
//! Times are measured from an arbitrary origin on a monotonic clock.

use core::net::{IpAddr, Ipv6Addr};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crate::access::Tenant;

/// Maximum number of users and IP addresses whose requests are tracked. Beyond it, some of their
/// quotas are reset.
const MAX_SUBJECTS: usize = 1 << 16;

/// A number of requests (at least one) allowed per time window.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Quota {
    pub requests: u32,
    pub window: Duration,
}

impl Quota {
    /// Returns the time in which the quota regains one request.
    fn interval(self) -> Duration {
        self.window / self.requests.max(1)
    }

    /// Returns the number of requests that are allowed now, if the quota is full after `full_after`.
    fn remaining(self, full_after: Duration) -> u32 {
        let interval = self.interval().max(Duration::from_nanos(1));
        let regained = (self.window - full_after).as_nanos() / interval.as_nanos();
        u32::try_from(regained).unwrap_or(u32::MAX).min(self.requests)
    }

    /// Returns the time until the quota is full again if a request is made at `now`. `full_at` is
    /// when it would be full without that request.
    ///
    /// The request exceeds the quota if the result is longer than the window.
    pub(crate) fn refill_time_after_request(self, full_at: Duration, now: Duration) -> Duration {
        full_at.saturating_sub(now) + self.interval()
    }
}

/// The request and stream limits for one user or the whole server. `None` means unlimited.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limit {
    pub requests: Option<Quota>,
    /// Maximum number of concurrent streams.
    pub streams: Option<u32>,
}

/// The limits on authenticated callers, per user and for the whole server, and the quota of
/// unauthenticated requests per IP address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    pub user: Limit,
    pub address: Option<Quota>,
    pub all: Limit,
}

impl Default for Limits {
    /// Returns the default limits: 6,000 requests per minute and 100 streams per user, 100
    /// unauthenticated requests per 5 minutes per IP address, and no server-wide limit.
    fn default() -> Self {
        let quota = |requests, minutes: u64| {
            Some(Quota { requests, window: Duration::from_secs(60 * minutes) })
        };
        Self {
            user: Limit { requests: quota(6_000, 1), streams: Some(100) },
            address: quota(100, 5),
            all: Limit { requests: None, streams: None },
        }
    }
}

/// The user, IP address or whole server that a limit applies to.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Subject {
    User(Tenant, Arc<str>),
    /// The requests from this address that have no valid credential.
    Address(IpAddr),
    /// The opaque tokens from this address that arrive while its quota is exhausted.
    Introspection(IpAddr),
    All,
}

impl Subject {
    /// Returns the subject for a client address. An IPv6 address is reduced to its /64 prefix,
    /// because one client typically controls the whole prefix.
    pub fn from_address(address: IpAddr) -> Self {
        const NETWORK_MASK: u128 = !(u64::MAX as u128);
        Self::Address(match address.to_canonical() {
            IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() & NETWORK_MASK).into(),
            address => address,
        })
    }

    /// Returns the name of the request rate limit policy, as used in responses.
    pub fn policy(&self) -> &'static str {
        match self {
            Self::User(..) => "user",
            Self::Address(_) | Self::Introspection(_) => "address",
            Self::All => "all",
        }
    }
}

/// How many more requests one user, IP address or the whole server may make under its rate limit,
/// and when its quota is full again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct QuotaState {
    pub policy: &'static str,
    pub quota: Quota,
    pub remaining: u32,
    /// Time until the quota is completely refilled.
    pub full_after: Duration,
}

/// The rate limit policies that a request exceeded, and when to retry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QuotaExceeded {
    pub policies: Vec<&'static str>,
    pub retry_after: Duration,
}

/// Enforces the limits on request rate and concurrent streams by tracking the usage of each user,
/// each IP address and the whole server.
#[derive(Debug, Default)]
pub struct RateLimiter {
    /// Time at which the request quota of each user, IP address or the whole server is completely
    /// refilled.
    full_at: BTreeMap<Subject, Duration>,
    /// Number of open streams of each user and of the whole server.
    streams: BTreeMap<Subject, u32>,
}

impl RateLimiter {
    /// Charges one request to all of `quotas`, or to none if any is exhausted.
    ///
    /// # Errors
    /// Returns the exhausted policies and the time until all of them allow a request.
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
        let mut states = Vec::with_capacity(quotas.len());
        for ((subject, quota), full_after) in quotas.iter().zip(refill_times) {
            self.full_at.insert(subject.clone(), now + full_after);
            let remaining = quota.remaining(full_after);
            states.push(QuotaState {
                policy: subject.policy(),
                quota: *quota,
                remaining,
                full_after,
            });
        }
        Ok(states)
    }

    /// Returns the request that [`try_acquire`](Self::try_acquire) charged to the same `quotas`.
    pub fn refund(&mut self, quotas: &[(Subject, Quota)]) {
        for (subject, quota) in quotas {
            if let Some(full_at) = self.full_at.get_mut(subject) {
                *full_at = full_at.saturating_sub(quota.interval());
            }
        }
    }

    /// Refills all request quotas. Call this when the limits change, which invalidates the recorded
    /// usage.
    pub fn reset(&mut self) {
        self.full_at.clear();
    }

    /// Shrinks the table if it is full: drops subjects whose quota has refilled and, if it is still
    /// at least half full, every second remaining subject.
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

    /// Takes a stream slot from every subject in `limits`, or from none if any is at its limit.
    /// [`release_stream`](Self::release_stream) returns the slots.
    ///
    /// # Errors
    /// Returns the policies whose limit is reached.
    pub fn acquire_stream(&mut self, limits: &[(Subject, u32)]) -> Result<(), Vec<&'static str>> {
        let mut reached = Vec::new();
        for (subject, limit) in limits {
            let open = self.streams.get(subject).copied().unwrap_or(0);
            if open >= *limit {
                reached.push(if *subject == Subject::All { "all-streams" } else { "user-streams" });
            }
        }
        if !reached.is_empty() {
            return Err(reached);
        }

        for (subject, _) in limits {
            *self.streams.entry(subject.clone()).or_default() += 1;
        }
        Ok(())
    }

    /// Releases the slots that [`acquire_stream`](Self::acquire_stream) took for the same `limits`.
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
        let mut limiter = RateLimiter::default();
        let quotas = [(user("a"), quota(100, 300))];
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
        assert!(limiter.try_acquire(&both, now).is_ok());
        assert!(limiter.try_acquire(&both, now).is_ok());
        for _ in 0..50 {
            assert_eq!(limiter.try_acquire(&both, now).unwrap_err().policies, ["address"]);
        }
        assert_eq!(limiter.try_acquire(&both[..1], now).unwrap()[0].remaining, 997);
    }

    #[test]
    fn stream_slots_are_released() {
        let mut limiter = RateLimiter::default();
        let limits = [(user("a"), 2), (Subject::All, 3)];
        assert!(limiter.acquire_stream(&limits).is_ok());
        assert!(limiter.acquire_stream(&limits).is_ok());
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
        /// For any arrival pattern, a window admits at most twice the quota, and a client that
        /// waits for `retry_after` is admitted.
        #[test]
        fn no_window_has_more_than_twice_the_quota(
            pauses in prop::collection::vec(0_u64..400, 1..400), requests in 1_u32..20,
        ) {
            let mut limiter = RateLimiter::default();
            let mut now = Duration::ZERO;
            let mut served = vec![];
            let quotas = [(user("a"), quota(requests, 2))];
            for pause in pauses {
                now += Duration::from_millis(pause);
                match limiter.try_acquire(&quotas, now) {
                    Ok(_) => served.push(now),
                    Err(exceeded) => {
                        let mut retry_at = now + exceeded.retry_after;
                        retry_at += Duration::from_nanos(1);
                        prop_assert!(limiter.try_acquire(&quotas, retry_at).is_ok());
                        now = retry_at;
                        served = vec![];
                        limiter = RateLimiter::default();
                    }
                }
                let window = served.iter().filter(|at| now - **at < Duration::from_secs(2));
                prop_assert!(window.count() <= 2 * requests as usize);
            }
        }
    }
}
