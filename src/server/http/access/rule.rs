//! The access requirements of an endpoint.

use actix_web::HttpRequest;
use actix_web::http::Method;
use weir_policy::access::Permission;

/// The authentication, permission and rate limiting of an endpoint. Ignored if authentication is
/// disabled.
#[derive(Debug, Clone, Copy)]
pub struct AccessRule {
    pub is_authenticated: bool,
    /// Whether a request without any credential gets a reduced response instead of 401.
    pub allows_anonymous: bool,
    pub permission: Option<Permission>,
    /// A lesser permission that also admits a request. The node decides what that request may do.
    pub lesser_permission: Option<Permission>,
    pub is_rate_limited: bool,
}

impl AccessRule {
    /// No credential is needed. The handler takes no [`Access`](super::Access).
    pub(crate) const PUBLIC: Self = Self {
        is_authenticated: false,
        allows_anonymous: false,
        permission: None,
        lesser_permission: None,
        is_rate_limited: false,
    };
    /// The rule for a rate-limited endpoint that accepts any valid credential and requires no
    /// particular permission.
    pub const AUTHENTICATED: Self = Self {
        is_authenticated: true,
        allows_anonymous: false,
        permission: None,
        lesser_permission: None,
        is_rate_limited: true,
    };

    pub const fn requires(permission: Permission) -> Self {
        Self { permission: Some(permission), ..Self::AUTHENTICATED }
    }

    /// Also admits a caller that has only the lesser `permission`.
    pub(crate) const fn or(self, permission: Permission) -> Self {
        Self { lesser_permission: Some(permission), ..self }
    }

    /// Exempts the endpoint from the rate limit. Used for updates and for reads of solutions and
    /// outputs, which the session throttles by backpressure.
    pub const fn without_rate_limit(self) -> Self {
        Self { is_rate_limited: false, ..self }
    }

    /// Makes the credential optional. The handler calls
    /// [`Access::optional`](super::Access::optional).
    pub(crate) const fn or_anonymous(self) -> Self {
        Self { allows_anonymous: true, ..self }
    }

    /// Returns the authentication, permission and rate limit requirements of the endpoint that a
    /// request was routed to.
    pub(super) fn for_request(request: &HttpRequest) -> Self {
        Self::find(request).expect("the router stores a rule for every endpoint")
    }

    /// Like [`for_request`](Self::for_request), but also for a request that matches no endpoint.
    pub(super) fn find(request: &HttpRequest) -> Option<Self> {
        let mut rules = request.app_data::<AccessRules>()?.by_method.iter();
        rules.find(|(method, _)| method == request.method()).map(|(_, rule)| *rule)
    }
}

/// The access rules of one path by HTTP method, stored as the resource's app data.
pub struct AccessRules {
    pub path: &'static str,
    pub by_method: Vec<(Method, AccessRule)>,
}
