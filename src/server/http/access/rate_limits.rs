//! The limits on the rate of requests and on the number of open streams.
//!
//! A request of an authenticated caller counts against its user and against all callers together. A
//! request without a valid credential counts against its client address.

use std::fmt;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use weir_policy::access::{Caller, Permission};
use weir_policy::quota::{Limit, Limits, Quota, QuotaExceeded, QuotaState, RateLimiter, Subject};
use weir_protocol::problem::{Problem, ProblemExtensions, ProblemKind};
use weir_runtime::clock::Clock;
use weir_runtime::moment::Moment;

use crate::access::credential::Identity;

/// Time between two introspections for an address whose quota is exhausted.
const INTROSPECTION_INTERVAL: Duration = Duration::from_millis(100);
/// Maximum number of tokens from such an address that wait for their introspection.
const MAX_QUEUED_INTROSPECTIONS: u32 = 50;
/// The `Retry-After` of a request that would open too many streams.
const STREAM_RETRY_AFTER: Duration = Duration::from_secs(1);

/// The usage of all quotas, shared by the HTTP threads.
pub(super) struct RateLimits {
    limiter: Mutex<RateLimiter>,
    clock: Clock,
}

impl RateLimits {
    pub(super) fn new(clock: Clock) -> Self {
        Self { limiter: Mutex::default(), clock }
    }

    /// Charges one request to each of `quotas`, and returns their states.
    ///
    /// # Errors
    /// 429 if one of them is exhausted.
    pub(super) fn charge(&self, quotas: &[(Subject, Quota)]) -> Result<Vec<QuotaState>, Problem> {
        let now = self.clock.now().since(Moment::default());
        self.lock().try_acquire(quotas, now).map_err(|QuotaExceeded { policies, retry_after }| {
            quota_problem("request rate limit exceeded", policies, retry_after)
        })
    }

    /// Takes back one request that was charged to `quotas`.
    pub(super) fn refund(&self, quotas: &[(Subject, Quota)]) {
        self.lock().refund(quotas);
    }

    pub(super) fn reset(&self) {
        self.lock().reset();
    }

    /// Reserves the next introspection for an address whose quota is exhausted, and returns the
    /// time until it is due. Returns `None` if too many are waiting.
    pub(super) fn reserve_introspection(&self, address: IpAddr) -> Option<Duration> {
        // The queue is a quota that regains one request per interval. The time until it is full
        // again is that of all waiting introspections, including this one.
        let requests = MAX_QUEUED_INTROSPECTIONS;
        let quota = Quota { requests, window: INTROSPECTION_INTERVAL * requests };
        let mut states = self.charge(&[(Subject::Introspection(address), quota)]).ok()?;
        let queue = states.pop()?;
        Some(queue.full_after.saturating_sub(INTROSPECTION_INTERVAL))
    }

    /// Acquires a permit for one open stream of an authenticated caller.
    ///
    /// # Errors
    /// 429 if a limit on concurrent streams is reached.
    pub(super) fn acquire_stream_permit(
        self: &Arc<Self>,
        limits: Limits,
        identity: &Identity,
    ) -> Result<StreamPermit, Problem> {
        let stream_limits: Vec<(Subject, u32)> = applicable_limits(limits, identity)
            .into_iter()
            .filter_map(|(subject, limit)| Some((subject, limit.streams?)))
            .collect();

        self.lock().acquire_stream(&stream_limits).map_err(|policies| {
            quota_problem("too many open streams", policies, STREAM_RETRY_AFTER).with_hint(
                "close a stream, retry later, or ask the operator to raise `limits` in the access \
                 file",
            )
        })?;
        Ok(StreamPermit { rate_limits: Arc::clone(self), stream_limits })
    }

    fn lock(&self) -> MutexGuard<'_, RateLimiter> {
        // Ignoring poison is safe: no panic can leave the limiter partially updated.
        self.limiter.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns the rate and stream limits of an authenticated caller: those of its user, and those of
/// all callers together. Administrators are exempt.
fn applicable_limits(limits: Limits, identity: &Identity) -> Vec<(Subject, Limit)> {
    if identity.caller.has_permission(Permission::Admin) {
        return vec![];
    }
    let Caller { tenant, name, .. } = &*identity.caller;
    let user = Subject::User(tenant.clone(), Arc::clone(name));
    vec![(user, identity.limit), (Subject::All, limits.all)]
}

/// Returns the quotas to which a request of an authenticated caller is charged.
pub(super) fn caller_quotas(limits: Limits, identity: &Identity) -> Vec<(Subject, Quota)> {
    let subjects = applicable_limits(limits, identity).into_iter();
    subjects.filter_map(|(subject, limit)| Some((subject, limit.requests?))).collect()
}

/// Returns the quota, if any, to which a request without a valid credential is charged.
pub(super) fn address_quotas(limits: Limits, address: Option<&Subject>) -> Vec<(Subject, Quota)> {
    match (address, limits.address) {
        (Some(address), Some(quota)) => vec![(address.clone(), quota)],
        _ => vec![],
    }
}

/// Counts one open stream against the per-user and global limits until it is dropped.
pub struct StreamPermit {
    rate_limits: Arc<RateLimits>,
    stream_limits: Vec<(Subject, u32)>,
}

impl fmt::Debug for StreamPermit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("StreamPermit").field(&self.stream_limits).finish()
    }
}

impl Drop for StreamPermit {
    fn drop(&mut self) {
        self.rate_limits.lock().release_stream(&self.stream_limits);
    }
}

fn quota_problem(reason: &str, policies: Vec<&'static str>, retry_after: Duration) -> Problem {
    let detail = format!("{reason} (policy `{}`)", policies.join("`, `"));
    let problem = Problem::new(ProblemKind::QuotaExceeded, detail).with_retry_after(retry_after);
    let problem =
        problem.with_hint("retry later, or ask the operator to raise `limits` in the access file");
    let extensions =
        ProblemExtensions { violated_policies: policies, ..ProblemExtensions::default() };
    Problem { extensions: Some(Box::new(extensions)), ..problem }
}
