//! Access control. A handler can reach the node only through an [`Access`], so the caller's
//! permissions, tenant and limits apply to everything it does.

mod auth_context;
mod authenticator;
mod config;
mod credential;
mod issuer_client;
pub mod local_user;
pub(crate) mod origins;
mod proxies;
mod rate_limit_headers;
mod rate_limits;
mod request_context;
mod rule;
mod signatures;
mod signed_link;
mod token_cache;
mod tokens;

use std::collections::BTreeSet;
use std::future::pending;
use std::ops::Deref;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use actix_web::dev::Payload;
use actix_web::http::header::AUTHORIZATION;
use actix_web::web::Data;
use actix_web::{FromRequest, HttpMessage, HttpRequest};
pub use authenticator::Authenticator;
pub use config::{KeySource, KeySourceError};
pub use credential::Credential;
use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;
pub use proxies::TrustedProxy;
pub(crate) use rate_limit_headers::add_rate_limit_headers;
pub use rate_limits::StreamPermit;
pub(crate) use request_context::REQUEST_ID;
pub use request_context::{RequestContext, RoutedRequest};
pub use rule::{AccessRule, AccessRules};
use weir_node::Node;
use weir_policy::access::{Caller, Permission, Tenant};
use weir_policy::ids::{SessionId, SessionName, SystemVersion};
use weir_policy::names::NameError;
use weir_protocol::costs::CurrentValues;
use weir_protocol::problem::{Problem, ProblemKind};
use weir_protocol::status::{Health, HealthStatus};
use weir_protocol::stream::frame::{End, EndReason};
use weir_runtime::event::Event;
use weir_runtime::measurement::Measurement;
use weir_runtime::origin::Scope;
use weir_session::error::NodeError;

use crate::access::auth_context::{AuthContext, cannot_replace};
use crate::access::local_user::check_local_user;
use crate::access::origins::AllowedOrigins;
use crate::access::proxies::client_address;
use crate::access::signed_link::IssuedLink;
use crate::error::HttpProblem;
use crate::request::decoder::RequestDecoder;
use crate::request::params::query;
use crate::state::AppState;
use crate::transport::connection::Connection;

/// The gate between HTTP handlers and the node: holds the node handle, the authenticator and the
/// trusted proxies, so that handlers reach the node only through an [`Access`].
pub struct AccessControl {
    node: Node,
    /// Checks the credentials and rate limits of requests. `None` if authentication is disabled.
    authenticator: Option<Arc<Authenticator>>,
    anonymous_clients: AnonymousClients,
    proxies: Vec<TrustedProxy>,
}

/// The clients that a server without authentication serves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AnonymousClients {
    /// The account that runs the server, and root, unless a proxy has forwarded the request.
    LocalUser,
    /// Every client that can connect.
    All,
}

impl AccessControl {
    pub fn new(
        node: Node,
        authenticator: Option<Arc<Authenticator>>,
        anonymous_clients: AnonymousClients,
        proxies: Vec<TrustedProxy>,
    ) -> Self {
        Self { node, authenticator, anonymous_clients, proxies }
    }

    /// Checks that a server without authentication may serve `request`.
    ///
    /// # Errors
    /// 403 if the request comes from a page of another origin, from a proxy or from another account.
    fn admit_anonymous(&self, request: &HttpRequest) -> Result<(), Problem> {
        let origins = request.app_data::<Data<AllowedOrigins>>();
        origins.expect("`AllowedOrigins` is registered at startup").check(request.head())?;

        match self.anonymous_clients {
            AnonymousClients::LocalUser => Ok(check_local_user(request)?),
            AnonymousClients::All => Ok(()),
        }
    }

    /// Returns whether authentication is disabled.
    pub(crate) fn is_disabled(&self) -> bool {
        self.authenticator.is_none()
    }

    /// Returns the URLs of the trusted token issuers.
    pub fn issuers(&self) -> Vec<String> {
        self.authenticator.as_ref().map_or_else(Vec::new, |authenticator| authenticator.issuers())
    }

    /// Completes the context of a request that has been routed.
    pub fn route<'c>(
        &self,
        request: &HttpRequest,
        context: &'c RequestContext,
    ) -> &'c RoutedRequest {
        context.route(|| {
            RoutedRequest::new(
                request,
                client_address(request, &self.proxies),
                self.node.telemetry(),
            )
        })
    }

    /// Adds an event to the node's event stream.
    pub fn record(&self, scope: &Scope, event: Event) {
        self.node.record(scope, event);
    }

    /// Returns whether requests wait until the node has restored its sessions.
    pub(crate) fn is_restoring(&self) -> bool {
        self.node.is_restoring()
    }

    /// Returns the node's health without its details. Needs no credential.
    ///
    /// # Errors
    /// [`NodeError::Stopped`].
    pub(crate) async fn public_health(&self) -> Result<Health, NodeError> {
        let health = self.health(&self.node).await?;
        Ok(Health { status: health.status, version: None, node: None })
    }

    /// Returns the health of a caller's `node`, which is degraded while the access file is invalid.
    ///
    /// # Errors
    /// [`NodeError::Forbidden`], [`NodeError::Stopped`].
    pub(crate) async fn health(&self, node: &Node) -> Result<Health, NodeError> {
        let mut health = Health::new(node.health().await?, node.outdated_ms());
        let is_suspended = self.authenticator.as_deref().is_some_and(Authenticator::is_suspended);
        if is_suspended && health.status == HealthStatus::Ok {
            health.status = HealthStatus::Degraded;
        }
        Ok(health)
    }
}

/// An extractor that authenticates a request and gives its handler access to the node. Cheap to
/// clone.
#[derive(Clone)]
pub struct Access {
    /// A node handle restricted to the caller's tenant and permissions.
    pub node: Node,
    /// Reads request bodies within the caller's share and quota.
    pub decoder: Rc<RequestDecoder>,
    pub state: Data<AppState>,
    rule: AccessRule,
    /// `None` if authentication is disabled.
    auth: Option<Rc<AuthContext>>,
    request: Rc<RequestContext>,
}

impl Deref for Access {
    type Target = AppState;

    fn deref(&self) -> &AppState {
        &self.state
    }
}

impl FromRequest for Access {
    type Error = HttpProblem;
    type Future = LocalBoxFuture<'static, Result<Self, HttpProblem>>;

    fn from_request(request: &HttpRequest, _: &mut Payload) -> Self::Future {
        let request = request.clone();
        async move { Ok(Self::authenticate(&request).await?) }.boxed_local()
    }
}

impl Access {
    /// Returns all permissions, for a client that has started this process.
    pub fn unrestricted(node: Node, state: Data<AppState>) -> Self {
        let decoder = decoder_for(&node, &state);
        Self {
            node,
            decoder,
            state,
            rule: AccessRule::AUTHENTICATED,
            auth: None,
            request: Rc::default(),
        }
    }

    /// Checks the permission that the endpoint's [`AccessRule`] requires. A handler calls this
    /// after it has validated the URL and headers, and before it reads the body or uses the node.
    ///
    /// # Errors
    /// 403 if the caller lacks the permission.
    pub fn authorize(&self) -> Result<(), NodeError> {
        if self.rule.lesser_permission.is_some_and(|lesser| self.node.require(lesser).is_ok()) {
            return Ok(());
        }
        self.rule.permission.map_or(Ok(()), |permission| self.node.require(permission))
    }

    /// Checks the endpoint's permission like [`authorize`](Self::authorize), and returns the
    /// internal ID of the session that has `name`.
    ///
    /// # Errors
    /// 403 if the caller lacks the permission, 404 if there is no such name, 503 if the store is
    /// unavailable.
    pub(crate) async fn authorize_session(
        &self,
        name: SessionName,
    ) -> Result<SessionId, HttpProblem> {
        let permission = self.rule.permission.unwrap_or(Permission::Read);
        self.node.resolve(permission, name).await.map_err(|error| {
            let is_administrator =
                self.auth.as_ref().is_some_and(|auth| auth.identity.caller.can_access_all());
            if is_administrator && error == NameError::Unknown(name).into() {
                not_in_tenant(name, self.node.tenant()).into()
            } else {
                error.into()
            }
        })
    }

    /// Returns whether the caller has presented a signed link.
    pub(crate) fn is_link_holder(&self) -> bool {
        self.auth.as_ref().is_some_and(|auth| auth.identity.caller.session_scope.is_some())
    }

    /// Returns whether the caller may learn values of `A` and `b` from a rejected update.
    pub(crate) fn current_values(&self) -> CurrentValues {
        match self.node.require(Permission::Read) {
            Ok(()) => CurrentValues::Shown,
            Err(_) => CurrentValues::Hidden,
        }
    }

    /// Makes reads and updates fail if system version `version` of their session has been lost (in
    /// a restart or failover) or has not been reached.
    #[must_use]
    pub fn at_least(self, version: Option<SystemVersion>) -> Self {
        Self { node: self.node.at_least(version), ..self }
    }

    /// Attributes the updates that name no sender to `sender`.
    pub(crate) fn with_sender(self, sender: Option<Arc<str>>) -> Self {
        Self { node: self.node.with_sender(sender), ..self }
    }

    /// Looks names up in the tenant of the query parameter `tenant`, if there is one.
    ///
    /// # Errors
    /// 403 without the `admin` permission.
    pub(crate) fn in_requested_tenant(self, request: &HttpRequest) -> Result<Self, NodeError> {
        let tenant = query(request).0.into_iter().rfind(|(name, _)| name == "tenant");
        let Some((_, tenant)) = tenant else { return Ok(self) };
        Ok(Self { node: self.node.for_tenant(Tenant::new(&tenant))?, ..self })
    }

    /// Prepares to send the request's next batch of updates, of which only a sample is traced.
    #[must_use]
    pub(crate) fn for_update_batch(self) -> Self {
        match self.request.next_batch_origin() {
            Some(origin) => Self { node: self.node.with_origin(origin), ..self },
            None => self,
        }
    }

    /// Waits until the request may send another batch of updates that needs the store. Without a limit,
    /// one stream of unknown or evicted sessions would delay the lookups of all other clients.
    pub(crate) async fn lookup_permit(&self) -> tokio::sync::SemaphorePermit<'_> {
        self.request.lookups.0.acquire().await.expect("the semaphore is never closed")
    }

    /// Logs and counts `problem` if it denies a message. The response to a request is counted anyway.
    pub fn record_denial(&self, problem: ProblemKind) {
        if matches!(problem.status(), 401 | 403 | 429) {
            self.node.record(
                &self.request.scope(),
                Event::MessageDenied(problem, self.request.requester()),
            );
        }
    }

    pub fn measure(&self, measurement: Measurement) {
        self.node.measure(measurement);
    }

    /// Authenticates a request to an endpoint that allows anonymous callers. Returns `None`, and
    /// charges no quota, if authentication is enabled and the request has no credential, or if it
    /// is disabled and the server does not serve this client.
    ///
    /// # Errors
    /// Fails like the extractor if a credential is present.
    pub async fn optional(
        request: &HttpRequest,
        control: &AccessControl,
    ) -> Result<Option<Self>, Problem> {
        if control.is_disabled() && control.admit_anonymous(request).is_err() {
            return Ok(None);
        }
        let header = request.headers().get(AUTHORIZATION);
        match Credential::from_request_parts(header, request.query_string()) {
            Ok(None) if !control.is_disabled() => Ok(None),
            Ok(_) | Err(_) => Self::authenticate(request).await.map(Some),
        }
    }

    async fn authenticate(request: &HttpRequest) -> Result<Self, Problem> {
        let access = Self::for_request(request).await?;
        if let Some(connection) = request.conn_data::<Connection>() {
            connection.mark_authenticated();
        }
        Ok(access)
    }

    async fn for_request(request: &HttpRequest) -> Result<Self, Problem> {
        let control = request.app_data::<Data<AccessControl>>();
        let state = request.app_data::<Data<AppState>>();
        let (control, state) =
            control.zip(state).expect("`AccessControl` and `AppState` are registered at startup");
        control.node.restored().await;

        let state = state.clone();
        let rule = AccessRule::for_request(request);
        let context = request.extensions().get::<Rc<RequestContext>>().cloned().unwrap_or_default();
        let routed = control.route(request, &context);
        let origin = Arc::clone(&routed.origin);
        let client = routed.client;

        let Some(authenticator) = &control.authenticator else {
            control.admit_anonymous(request)?;
            context.set_caller(&Caller::anonymous());
            let node = control.node.clone().with_origin(origin);
            let decoder = decoder_for(&node, &state);
            return Ok(Self { node, decoder, state, rule, auth: None, request: context });
        };

        let auth =
            AuthContext::for_request(authenticator, request, rule, client, &state.clock).await?;
        context.set_caller(&auth.identity.caller);
        let node = control.node.for_caller(Arc::clone(&auth.identity.caller)).with_origin(origin);
        let decoder = decoder_for(&node, &state);
        Ok(Self { node, decoder, state, rule, auth: Some(Rc::new(auth)), request: context })
    }

    /// Returns the same caller's access under a new token, which replaces one that is about to
    /// expire.
    ///
    /// # Errors
    /// Fails if the token is invalid, belongs to another caller or has fewer permissions.
    pub(crate) async fn reauthenticate(&self, token: String) -> Result<Self, Problem> {
        let Some(auth) = &self.auth else { return Ok(self.clone()) };
        let linked_session = auth.identity.caller.session_scope;
        let auth = auth.with_token(token, &self.clock).await?;
        let node = self.node.for_caller(Arc::clone(&auth.identity.caller));

        // A subscription to the link's session would continue. Only its owner knows its name.
        if let Some(session) = linked_session
            && auth.identity.caller.session_names.is_some()
        {
            node.status(session).await.map_err(|error| match error {
                NodeError::UnknownSession(_) => cannot_replace(),
                error => error.into(),
            })?;
        }

        let decoder = decoder_for(&node, &self.state);
        Ok(Self { node, decoder, auth: Some(Rc::new(auth)), ..self.clone() })
    }

    /// Checks that the credential is still valid, unless the request was authenticated less than
    /// `REVALIDATION_INTERVAL` ago. Call this after a step that can take long, such as reading a
    /// body or waiting for a solution.
    ///
    /// # Errors
    /// 401 if the credential has expired, was revoked or has different permissions now, 503 if its
    /// issuer is unavailable.
    pub async fn revalidate(&self) -> Result<(), Problem> {
        let Some(auth) = &self.auth else { return Ok(()) };
        auth.revalidate(&self.clock).await
    }

    /// Charges one request to the caller's quotas. Used for messages on an open WebSocket.
    ///
    /// # Errors
    /// 429 if a quota is exhausted.
    pub fn check_rate_limit(&self) -> Result<(), Problem> {
        let Some(auth) = &self.auth else { return Ok(()) };
        auth.authenticator.charge_request(&auth.identity)
    }

    /// Runs a `request` for the session `name` that is otherwise exempt from the rate limit, and
    /// charges it if there is no such session. Looking for one costs several calls to the store.
    ///
    /// # Errors
    /// Those of `request`, or 429 if the quota is exhausted and this node cannot locate the session.
    pub async fn charge_if_unknown<T>(
        &self,
        name: SessionName,
        request: impl Future<Output = Result<T, HttpProblem>>,
    ) -> Result<T, HttpProblem> {
        let Some(auth) = &self.auth else { return request.await };
        if self.node.can_locate(name).await {
            return request.await;
        }

        // Charge in advance, or any number of concurrent requests would reach the store.
        self.check_rate_limit()?;
        let result = request.await;
        let is_unknown = result
            .as_ref()
            .is_err_and(|HttpProblem(problem)| problem.kind == ProblemKind::UnknownSession);
        if !is_unknown {
            auth.authenticator.refund_request(&auth.identity);
        }
        result
    }

    /// Acquires a permit for one open stream. Returns `None` if authentication is disabled.
    ///
    /// # Errors
    /// 429 if a limit on concurrent streams is reached.
    pub fn acquire_stream_permit(&self) -> Result<Option<StreamPermit>, Problem> {
        let Some(auth) = &self.auth else { return Ok(None) };
        auth.authenticator.acquire_stream_permit(&auth.identity).map(Some)
    }

    /// Resolves when the caller loses access: its token or link has expired or was revoked, its API
    /// key was removed, its permissions have changed, or its issuer has been unavailable for too
    /// long. Checks every `REVALIDATION_INTERVAL`. Never resolves if authentication is disabled.
    pub async fn revoked(self) -> Problem {
        let Some(auth) = &self.auth else { return pending().await };
        auth.revoked(&self.clock).await
    }

    /// Returns a future that yields the stream's `end` frame when the caller loses access, or
    /// `None` if authentication is disabled.
    pub(crate) fn end_on_revocation(
        &self,
        session: SessionId,
    ) -> Option<LocalBoxFuture<'static, End>> {
        self.auth.as_ref()?;
        let access = self.clone();
        let end_frame = async move {
            let problem = access.clone().revoked().await;
            // The caller was allowed to read this status until a moment ago.
            let status = access.node.status(session).await.ok();
            End {
                reason: EndReason::AccessEnded,
                detail: problem.detail,
                iterations: status.as_ref().map_or(0, |status| status.iteration),
                residual_is_bound: status.as_ref().is_some_and(|status| status.residual_is_bound),
                residual_norm: status.as_ref().and_then(|status| status.residual_norm),
                relative_residual: status.as_ref().and_then(|status| status.relative_residual),
                elapsed_ms: status.as_ref().map_or(0.0, |status| status.elapsed_ms),
                flops: status.as_ref().map_or(0, |status| status.flops),
            }
        };
        Some(end_frame.boxed_local())
    }

    /// Returns the tenants that the access file names.
    pub(crate) fn configured_tenants(&self) -> BTreeSet<Tenant> {
        self.auth.as_ref().map_or_else(BTreeSet::new, |auth| auth.authenticator.tenants())
    }

    /// Creates a signed link that grants read access to `session`. Returns `None` if authentication
    /// is disabled.
    pub(crate) fn create_link(
        &self,
        session: SessionId,
        tenant: &Tenant,
        lifetime: Duration,
    ) -> Option<IssuedLink> {
        let auth = self.auth.as_ref()?;
        Some(auth.authenticator.create_link(session, tenant, lifetime, &auth.identity))
    }
}

fn decoder_for(node: &Node, state: &AppState) -> Rc<RequestDecoder> {
    Rc::new(RequestDecoder::new(Arc::clone(&state.decoder_pools), node.clone()))
}

/// Returns the error for an administrator, who may have seen `name` among another tenant's sessions.
fn not_in_tenant(name: SessionName, tenant: &Tenant) -> Problem {
    let detail = format!("session `{name}` not found in the tenant `{}`", tenant.as_str());
    Problem::new(ProblemKind::UnknownSession, detail).with_hint(
        "for another tenant's session, use its internal ID in place of the name; `weir status` and \
         `GET /api/v1/sessions` list it",
    )
}
