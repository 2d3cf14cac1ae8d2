//! The credential of an authenticated request, and its revalidation while the request stays open.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use actix_web::http::header::AUTHORIZATION;
use actix_web::{HttpMessage, HttpRequest};
use weir_policy::access::Caller;
use weir_policy::quota::Subject;
use weir_protocol::problem::{Problem, ProblemKind};
use weir_runtime::clock::Clock;
use weir_runtime::moment::Moment;

use crate::access::authenticator::{Authentication, Authenticator};
use crate::access::credential::{Credential, Identity};
use crate::access::rule::AccessRule;

/// Interval at which the credential of an open stream or a long request is revalidated.
const REVALIDATION_INTERVAL: Duration = Duration::from_secs(5);

/// How long a stream stays open while the issuer of its token is unavailable.
const ISSUER_OUTAGE_GRACE_PERIOD: Duration = Duration::from_secs(300);

/// The credential, caller identity and client address of an authenticated request, saved so that a
/// long request or stream can be revalidated and rate limited later.
pub(super) struct AuthContext {
    pub authenticator: Arc<Authenticator>,
    credential: Credential,
    pub identity: Identity,
    address: Option<Subject>,
    authenticated_at: Moment,
}

impl AuthContext {
    /// Authenticates `request`. Stores the states of its quotas in its extensions, where
    /// [`add_rate_limit_headers`](super::add_rate_limit_headers) finds them.
    ///
    /// # Errors
    /// 401 if the credential is missing, malformed or invalid, 429 if a quota is exhausted, 503 if the
    /// issuer is unavailable.
    pub(super) async fn for_request(
        authenticator: &Arc<Authenticator>,
        request: &HttpRequest,
        rule: AccessRule,
        client: Option<IpAddr>,
        clock: &Clock,
    ) -> Result<Self, Problem> {
        let header = request.headers().get(AUTHORIZATION);
        let parsed = Credential::from_request_parts(header, request.query_string());
        let address = client.map(Subject::from_address);

        // A malformed header counts as a failed attempt, like a missing one.
        let presented = parsed.as_ref().ok().and_then(Option::as_ref);
        let Authentication { identity, quota_states } =
            authenticator.authenticate(presented, address.as_ref(), rule).await;
        request.extensions_mut().insert(quota_states);

        // An exhausted quota is reported first, then a malformed header, then any other failure.
        let identity = match identity {
            Err(problem) if problem.kind == ProblemKind::QuotaExceeded => return Err(problem),
            identity => identity,
        };
        let credential = parsed?;
        let identity = identity?;

        Ok(Self {
            authenticator: Arc::clone(authenticator),
            credential: credential.expect("authentication fails without a credential"),
            identity,
            address,
            authenticated_at: clock.now(),
        })
    }

    /// Authenticates the same caller with a new token.
    ///
    /// # Errors
    /// Fails if the token is invalid, belongs to another caller or has fewer permissions, or if a
    /// quota is exhausted.
    pub(super) async fn with_token(&self, token: String, clock: &Clock) -> Result<Self, Problem> {
        let credential = Credential::Bearer(token);
        let rule = AccessRule::AUTHENTICATED;
        let authentication =
            self.authenticator.authenticate(Some(&credential), self.address.as_ref(), rule).await;
        let identity = authentication.identity?;

        if !can_replace(&identity.caller, &self.identity.caller) {
            return Err(cannot_replace());
        }

        Ok(Self {
            authenticator: Arc::clone(&self.authenticator),
            credential,
            identity,
            address: self.address.clone(),
            authenticated_at: clock.now(),
        })
    }

    /// Checks that the credential still identifies the same caller, unless it was authenticated less
    /// than `REVALIDATION_INTERVAL` ago.
    pub(super) async fn revalidate(&self, clock: &Clock) -> Result<(), Problem> {
        if clock.now().since(self.authenticated_at) < REVALIDATION_INTERVAL {
            return Ok(());
        }
        let current = self.authenticator.identify(&self.credential).await?;
        if current.caller == self.identity.caller { Ok(()) } else { Err(permissions_changed()) }
    }

    /// Revalidates the credential periodically and at its expiry, and resolves when that fails.
    pub(super) async fn revoked(&self, clock: &Clock) -> Problem {
        let mut expires_s = self.identity.expires_s;
        let mut validated_at = clock.now();

        loop {
            let now = Duration::from_micros(clock.wall().unix_microseconds.unsigned_abs());
            let until_expiry = match expires_s {
                Some(expires_s) => Duration::from_secs(expires_s).saturating_sub(now),
                None => Duration::MAX,
            };
            clock.sleep(until_expiry.min(REVALIDATION_INTERVAL)).await;

            match self.authenticator.identify(&self.credential).await {
                Ok(current) if current.caller == self.identity.caller => {
                    expires_s = current.expires_s;
                    validated_at = clock.now();
                }
                Ok(_) => return permissions_changed(),
                // Tolerate an issuer outage for the grace period, unless the token expires.
                Err(unavailable) if unavailable.kind == ProblemKind::IssuerUnavailable => {
                    if until_expiry.is_zero()
                        || clock.now().since(validated_at) > ISSUER_OUTAGE_GRACE_PERIOD
                    {
                        return unavailable;
                    }
                }
                Err(problem) => return problem,
            }
        }
    }
}

/// Returns whether the caller `new` may continue a connection that `old` has opened.
fn can_replace(new: &Caller, old: &Caller) -> bool {
    // A caller that connected with a link may switch to any credential that can access the session.
    // `Access::reauthenticate` checks a credential that is limited to given sessions.
    let is_same_caller = if old.session_scope.is_some() {
        new.can_access_tenant(&old.tenant)
    } else {
        new.tenant == old.tenant && new.name == old.name && has_all_sessions_of(new, old)
    };
    is_same_caller && new.permissions.contains_all(old.permissions)
}

fn has_all_sessions_of(new: &Caller, old: &Caller) -> bool {
    match (&new.session_names, &old.session_names) {
        (None, _) => true,
        (Some(_), None) => false,
        (Some(new), Some(old)) => new.is_superset(old),
    }
}

pub(super) fn cannot_replace() -> Problem {
    let detail =
        "the token belongs to another caller or has fewer permissions than the previous one";
    Problem::new(ProblemKind::InvalidCredentials, detail)
        .with_hint("open a new WebSocket for this token")
}

fn permissions_changed() -> Problem {
    let detail =
        "the permissions of the API key or token have changed; send a new request or reconnect";
    Problem::new(ProblemKind::InvalidCredentials, detail)
}
