//! What a request may reach. Every handler that has to do with sessions gets an [`Access`], and there is no other way to
//! the node: its caller's rights, tenant and limits hold for whatever is asked through it.

mod authenticator;
mod link;
mod proxies;
mod rule;
mod signatures;
mod tokens;

use std::future::pending;
use std::ops::Deref;
use std::rc::Rc;
use std::sync::{Arc, Once};
use std::time::Duration;

use actix_web::body::MessageBody;
use actix_web::dev::{Payload, ServiceRequest, ServiceResponse};
use actix_web::http::header::{AUTHORIZATION, HeaderMap, HeaderName, HeaderValue};
use actix_web::middleware::Next;
use actix_web::web::Data;
use actix_web::{Error, FromRequest, HttpMessage, HttpRequest};
use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;

pub use authenticator::{Authenticator, Credential, KeySource, KeySourceFault, StreamPlace};
pub use link::LinkSecret;
pub use proxies::Proxy;
pub use rule::{AccessRule, AccessRules};

use crate::http::access::authenticator::Pass;
use crate::http::access::proxies::client_address;
use crate::http::error::HttpProblem;
use crate::http::shared::Shared;
use crate::ids::{SessionId, SystemVersion};
use crate::node::{Node, NodeError};
use crate::policy::access::Tenant;
use crate::policy::quota::{Standing, Subject};
use crate::protocol::frame::{End, EndReason};
use crate::protocol::problem::{Problem, ProblemKind};
use crate::runtime::moment::Moment;

/// How often it is looked whether whoever has a stream open may still have it.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// How long a stream goes on while the issuer of its token does not answer.
const UNCONFIRMED_MAX: Duration = Duration::from_secs(300);

/// The way to the node. Only an [`Access`] leads through it.
pub struct Door {
    node: Node,
    /// None where everybody may do everything.
    authenticator: Option<Arc<Authenticator>>,
    proxies: Vec<Proxy>,
}

impl Door {
    pub fn new(node: Node, authenticator: Option<Arc<Authenticator>>, proxies: Vec<Proxy>) -> Self {
        Self { node, authenticator, proxies }
    }

    /// Whether everybody may do everything.
    pub fn is_open(&self) -> bool {
        self.authenticator.is_none()
    }

    /// What anybody may know of the node.
    pub async fn is_ready(&self) -> bool {
        self.node.outdated_ms().is_none()
            && self.node.health().await.is_ok_and(|status| !status.draining)
    }
}

/// What the caller of a request may reach; cheap to clone.
#[derive(Clone)]
pub struct Access {
    /// The node as this caller may use it.
    pub node: Node,
    pub shared: Data<Shared>,
    rule: AccessRule,
    visitor: Option<Rc<Visitor>>,
}

/// A caller who had to say who he is.
struct Visitor {
    authenticator: Arc<Authenticator>,
    credential: Credential,
    pass: Pass,
    address: Option<Subject>,
    came: Moment,
}

impl Deref for Access {
    type Target = Shared;

    fn deref(&self) -> &Shared {
        &self.shared
    }
}

impl FromRequest for Access {
    type Error = HttpProblem;
    type Future = LocalBoxFuture<'static, Result<Self, HttpProblem>>;

    fn from_request(request: &HttpRequest, _: &mut Payload) -> Self::Future {
        let request = request.clone();
        async move { Ok(Self::of(&request).await?) }.boxed_local()
    }
}

impl Access {
    /// Checks the permission that the endpoint's [`AccessRule`] states. A handler calls it after it has validated the
    /// URL and headers, and before it reads the body or uses the node.
    ///
    /// # Errors
    /// 403.
    pub fn authorize(&self) -> Result<(), NodeError> {
        self.rule.right.map_or(Ok(()), |right| self.node.require(right))
    }

    /// Makes reads and updates fail unless their session contains `version`.
    #[must_use]
    pub fn at_least(self, version: Option<SystemVersion>) -> Self {
        Self { node: self.node.at_least(version), ..self }
    }

    async fn of(request: &HttpRequest) -> Result<Self, Problem> {
        let (door, shared) = (request.app_data::<Data<Door>>(), request.app_data::<Data<Shared>>());
        let (door, shared) = door.zip(shared).expect("every server has both");
        let (shared, rule) = (shared.clone(), AccessRule::of(request));
        let Some(authenticator) = &door.authenticator else {
            if request.headers().contains_key("x-forwarded-for") {
                static TOLD: Once = Once::new();
                TOLD.call_once(|| {
                    tracing::warn!(
                        "requests come through a proxy, and everybody who reaches it may do everything: \
                         start with --access to know who asks"
                    );
                });
            }
            return Ok(Self { node: door.node.clone(), shared, rule, visitor: None });
        };
        let header = request.headers().get(AUTHORIZATION);
        let credential = Credential::of(header, request.query_string());
        let address = client_address(request, &door.proxies).map(Subject::of_address);
        let shown = credential.as_ref().ok().and_then(Option::as_ref);
        let (admitted, standing) =
            authenticator.admit(shown, address.as_ref(), rule.is_rate_limited).await;
        request.extensions_mut().insert(standing);
        let (credential, pass) = (credential?, admitted?);
        let authenticator = Arc::clone(authenticator);
        let node = door.node.for_caller(Arc::clone(&pass.caller));
        let came = shared.clock.now();
        let credential = credential.expect("whoever shows nothing is not let in");
        let visitor = Some(Rc::new(Visitor { authenticator, credential, pass, address, came }));
        Ok(Self { node, shared, rule, visitor })
    }

    /// The same caller with his next token, which takes the place of the one that is about to end.
    ///
    /// # Errors
    /// It is not valid, or is somebody else's.
    pub async fn renewed(&self, token: String) -> Result<Self, Problem> {
        let Some(visitor) = &self.visitor else { return Ok(self.clone()) };
        let Visitor { authenticator, pass: before, address, .. } = &**visitor;
        let credential = Credential::Bearer(token);
        let (admitted, _) = authenticator.admit(Some(&credential), address.as_ref(), true).await;
        let pass = admitted?;
        let (now, then) = (&pass.caller, &before.caller);
        let is_same = match then.only {
            // Whoever came by a link shows his own key afterwards.
            Some(session) => now.sees(session, &then.tenant),
            None => (&now.tenant, &now.name) == (&then.tenant, &then.name),
        };
        if !is_same || !now.rights.include(then.rights) {
            let detail = "the token is somebody else's, or allows less than the one before";
            return Err(Problem::new(ProblemKind::InvalidCredentials, detail)
                .with_way_out("open a socket of its own for it"));
        }
        let node = self.node.for_caller(Arc::clone(&pass.caller));
        let (authenticator, address) = (Arc::clone(authenticator), address.clone());
        let came = self.clock.now();
        let visitor = Some(Rc::new(Visitor { authenticator, credential, pass, address, came }));
        Ok(Self { node, shared: self.shared.clone(), rule: self.rule, visitor })
    }

    /// To be asked before something is done that was asked for long ago: a body may take its time, and so may a solution
    /// that is waited for.
    ///
    /// # Errors
    /// 401 where the caller may no longer do what he could do when he came.
    pub async fn confirm(&self) -> Result<(), Problem> {
        let Some(visitor) = &self.visitor else { return Ok(()) };
        if self.clock.now().since(visitor.came) < CHECK_INTERVAL {
            return Ok(());
        }
        let found = visitor.authenticator.identify(&visitor.credential).await?;
        match found.caller == visitor.pass.caller {
            true => Ok(()),
            false => Err(changed_rights()),
        }
    }

    /// Counts a request that came over a connection of this caller.
    ///
    /// # Errors
    /// 429.
    pub fn count(&self) -> Result<(), Problem> {
        let Some(visitor) = &self.visitor else { return Ok(()) };
        visitor.authenticator.count(&visitor.pass, visitor.address.as_ref())
    }

    /// A place for something that stays open.
    ///
    /// # Errors
    /// 429 where the caller has as many open as he may.
    pub fn enter(&self) -> Result<Option<StreamPlace>, Problem> {
        let Some(visitor) = &self.visitor else { return Ok(None) };
        visitor.authenticator.enter(&visitor.pass, visitor.address.as_ref()).map(Some)
    }

    /// Resolves when the caller may no longer do what he could do when he came: his token has ended or was revoked, his
    /// key was taken out, or his rights have changed.
    pub async fn ended(self) -> Problem {
        let Some(visitor) = &self.visitor else { return pending().await };
        let Visitor { authenticator, credential, pass, .. } = &**visitor;
        let (mut expires_s, mut confirmed) = (pass.expires_s, self.clock.now());
        loop {
            let now = Duration::from_micros(self.clock.wall().unix_microseconds.unsigned_abs());
            let left = expires_s.map(|at| Duration::from_secs(at).saturating_sub(now));
            self.clock.sleep(left.map_or(CHECK_INTERVAL, |left| left.min(CHECK_INTERVAL))).await;
            match authenticator.identify(credential).await {
                Ok(found) if found.caller == pass.caller => {
                    (expires_s, confirmed) = (found.expires_s, self.clock.now());
                }
                Ok(_) => return changed_rights(),
                // Whoever cannot be asked for a while ends nothing.
                Err(unknown) if unknown.kind == ProblemKind::IssuerUnavailable => {
                    let is_over = left.is_some_and(|left| left.is_zero());
                    if is_over || self.clock.now().since(confirmed) > UNCONFIRMED_MAX {
                        return unknown;
                    }
                }
                Err(refused) => return refused,
            }
        }
    }

    /// Resolves to the end of a stream when the caller may no longer follow it; none where everybody may.
    pub fn end_of_stream(&self, session: SessionId) -> Option<LocalBoxFuture<'static, End>> {
        self.visitor.as_ref()?;
        let access = self.clone();
        let ended = async move {
            let problem = access.clone().ended().await;
            // He could still ask for it a moment ago.
            let status = access.node.status(session).await.ok();
            End {
                reason: EndReason::AccessEnded,
                detail: problem.detail,
                iterations: status.as_ref().map_or(0, |status| status.iteration),
                residual_norm: status.as_ref().and_then(|status| status.residual_norm),
                relative_residual: status.as_ref().and_then(|status| status.relative_residual),
                elapsed_ms: status.as_ref().map_or(0.0, |status| status.elapsed_ms),
                flops: status.as_ref().map_or(0, |status| status.flops),
            }
        };
        Some(ended.boxed_local())
    }

    /// A link with which anybody may read this session, and when it ends, in seconds since 1970; none where nobody needs
    /// one.
    pub fn link(
        &self,
        session: SessionId,
        tenant: &Tenant,
        valid: Duration,
    ) -> Option<(String, u64)> {
        let Visitor { authenticator, pass, .. } = &**self.visitor.as_ref()?;
        Some(authenticator.link(session, tenant, valid, pass))
    }
}

fn changed_rights() -> Problem {
    let detail = "the rights of the key or token have changed";
    Problem::new(ProblemKind::InvalidCredentials, detail)
}

/// Tells callers how they stand with their quotas (IETF draft `ratelimit-headers`, revision 12).
pub async fn tell_quotas<B: MessageBody>(
    request: ServiceRequest,
    next: Next<B>,
) -> Result<ServiceResponse<B>, Error> {
    let mut response = next.call(request).await?;
    let standing = response.request().extensions_mut().remove::<Vec<Standing>>();
    write_quotas(response.headers_mut(), &standing.unwrap_or_default());
    Ok(response)
}

fn write_quotas(headers: &mut HeaderMap, standing: &[Standing]) {
    if standing.is_empty() {
        return;
    }
    let listed = |of: fn(&Standing) -> String| {
        let text = standing.iter().map(of).collect::<Vec<_>>().join(", ");
        HeaderValue::from_str(&text).expect("names and numbers")
    };
    let policies = listed(|Standing { policy, quota, .. }| {
        format!("\"{policy}\";q={};w={}", quota.requests, quota.window.as_secs())
    });
    let left = listed(|Standing { policy, remaining, full_after, .. }| {
        format!("\"{policy}\";r={remaining};t={}", full_after.as_secs_f64().ceil())
    });
    headers.insert(HeaderName::from_static("ratelimit-policy"), policies);
    headers.insert(HeaderName::from_static("ratelimit"), left);
}
