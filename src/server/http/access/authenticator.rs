//! Authentication of requests. A server has one [`Authenticator`], or none if authentication is
//! disabled.
//!
//! API keys, signed links and cached tokens are looked up locally. Any other token is verified with
//! its issuer. Every operation that uses the settings first reloads the access file if it has changed.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use weir_policy::access::Tenant;
use weir_policy::ids::SessionId;
use weir_policy::quota::{QuotaState, Subject};
use weir_policy::tenant_quota::SharedQuotas;
use weir_protocol::access_file::{KEY_PREFIX, KeyHash};
use weir_protocol::problem::{Problem, ProblemKind};
use weir_runtime::clock::Clock;
use weir_store::SharedSecret;

use crate::access::config::{AccessConfig, ConfigLoader, KeySource, KeySourceError};
use crate::access::credential::{Credential, Identity, unix_seconds};
use crate::access::rate_limits::{RateLimits, StreamPermit, address_quotas, caller_quotas};
use crate::access::rule::AccessRule;
use crate::access::signatures;
use crate::access::signed_link::{IssuedLink, SignedLink};
use crate::access::token_cache::NEGATIVE_CACHE_TTL;
use crate::access::tokens::{self, AuthError, VerifiedToken};

const UNKNOWN_KEY: &str = "unknown API key; check the key, or ask the operator for a new one";

/// Authenticates callers and enforces their rate limits. Reloads the access file when it changes.
pub struct Authenticator {
    loader: ConfigLoader,
    link_secret: SharedSecret,
    rate_limits: Arc<RateLimits>,
    clock: Clock,
}

/// The result of authenticating a request.
pub(super) struct Authentication {
    pub identity: Result<Identity, Problem>,
    /// The quotas to which the request was charged. A rejected request can have been charged too.
    pub quota_states: Vec<QuotaState>,
}

impl Authentication {
    fn uncharged(identity: Result<Identity, Problem>) -> Self {
        Self { identity, quota_states: vec![] }
    }

    /// Combines `identity` with the result of charging the request. An exhausted quota takes
    /// precedence over any other result.
    fn charged(
        identity: Result<Identity, Problem>,
        charge: Result<Vec<QuotaState>, Problem>,
    ) -> Self {
        match charge {
            Ok(quota_states) => Self { identity, quota_states },
            Err(exceeded) => Self::uncharged(Err(exceeded)),
        }
    }
}

/// What is known about a credential without asking an issuer.
enum Lookup<'c> {
    Accepted(Identity),
    Rejected(Problem),
    /// The access file is invalid, so the credential may still be valid.
    Suspended,
    /// A token that is not in the cache.
    Unverified(&'c str),
}

impl From<Result<Identity, AuthError>> for Lookup<'_> {
    fn from(result: Result<Identity, AuthError>) -> Self {
        match result {
            Ok(identity) => Self::Accepted(identity),
            Err(error) => Self::Rejected(auth_problem(error)),
        }
    }
}

impl Authenticator {
    /// Loads the access settings from `source`.
    ///
    /// # Errors
    /// Fails if the file is unreadable or invalid, or if no credentials are configured.
    pub fn new(
        source: KeySource,
        link_secret: SharedSecret,
        clock: Clock,
    ) -> Result<Self, KeySourceError> {
        signatures::install_crypto_provider();
        let rate_limits = Arc::new(RateLimits::new(clock.clone()));
        let loader = ConfigLoader::new(source, Arc::clone(&rate_limits), clock.clone())?;
        Ok(Self { loader, link_secret, rate_limits, clock })
    }

    /// Returns the tenants' quotas, which follow the access file as it is reloaded.
    pub fn quotas(&self) -> SharedQuotas {
        self.loader.quotas()
    }

    /// Reloads the access file if it has changed, and returns whether its credentials are suspended
    /// because it is invalid.
    pub(crate) fn is_suspended(&self) -> bool {
        self.loader.reload_if_changed().is_suspended
    }

    /// Returns whether an issuer or an introspection endpoint is in use.
    pub fn has_identity_provider(&self) -> bool {
        let config = self.loader.reload_if_changed();
        !config.settings.issuers.is_empty() || config.settings.introspection.is_some()
    }

    /// Returns the tenants that the access file names.
    pub(super) fn tenants(&self) -> BTreeSet<Tenant> {
        self.loader.reload_if_changed().settings.tenants()
    }

    /// Returns the URLs of the trusted token issuers.
    pub fn issuers(&self) -> Vec<String> {
        let config = self.loader.reload_if_changed();
        config.issuers.iter().map(|issuer| issuer.url().to_owned()).collect()
    }

    /// Returns the identity behind `credential`, without charging any quota.
    ///
    /// # Errors
    /// 401 if the credential is invalid, 403 if it has no permission, 503 if its issuer is
    /// unavailable or the access file is invalid.
    pub async fn identify(&self, credential: &Credential) -> Result<Identity, Problem> {
        let config = self.loader.reload_if_changed();
        let token = match self.look_up(&config, credential).await {
            Lookup::Accepted(identity) => return Ok(identity),
            Lookup::Rejected(problem) => return Err(problem),
            Lookup::Suspended => return Err(invalid_access_file()),
            Lookup::Unverified(token) => token,
        };
        self.verify_token(&config, token).await.map_err(auth_problem)
    }

    /// Authenticates a request and charges it to the applicable quotas.
    ///
    /// A valid credential is charged to its caller, if `rule` is rate limited. A missing or invalid
    /// one is always charged to the client's `address`.
    ///
    /// The request is rejected with 401 if the credential is missing or invalid, with 429 if a quota
    /// is exhausted, and with 503 if the issuer is unavailable or the access file is invalid.
    pub(super) async fn authenticate(
        &self,
        credential: Option<&Credential>,
        address: Option<&Subject>,
        rule: AccessRule,
    ) -> Authentication {
        let config = self.loader.reload_if_changed();
        let limits = config.settings.limits;
        let lookup = match credential {
            Some(credential) => self.look_up(&config, credential).await,
            None => Lookup::Rejected(missing_credential()),
        };

        let authentication = match lookup {
            Lookup::Accepted(identity) => Authentication::uncharged(Ok(identity)),
            Lookup::Rejected(problem) => {
                let charge = self.rate_limits.charge(&address_quotas(limits, address));
                Authentication::charged(Err(problem), charge)
            }
            Lookup::Suspended => Authentication::uncharged(Err(invalid_access_file())),
            Lookup::Unverified(token) => self.authenticate_new_token(&config, token, address).await,
        };

        if let Ok(identity) = &authentication.identity
            && rule.is_rate_limited
        {
            let charge = self.rate_limits.charge(&caller_quotas(limits, identity));
            return Authentication::charged(authentication.identity, charge);
        }
        authentication
    }

    /// Charges a request to its address, verifies its token, and refunds the charge if that is valid.
    ///
    /// The token is verified even if the address has no quota left, because other clients may share
    /// the address. An introspection must then wait for its turn.
    async fn authenticate_new_token(
        &self,
        config: &AccessConfig,
        token: &str,
        address: Option<&Subject>,
    ) -> Authentication {
        let quotas = address_quotas(config.settings.limits, address);
        let charge = self.rate_limits.charge(&quotas);

        if let Err(exceeded) = &charge
            && let Some(Subject::Address(address)) = address
            && config.needs_introspection(token)
        {
            let Some(delay) = self.rate_limits.reserve_introspection(*address) else {
                return Authentication::uncharged(Err(exceeded.clone()));
            };
            self.clock.sleep(delay).await;
        }

        match self.verify_token(config, token).await {
            Ok(identity) => {
                if charge.is_ok() {
                    self.rate_limits.refund(&quotas);
                }
                Authentication::uncharged(Ok(identity))
            }
            Err(error) => Authentication::charged(Err(auth_problem(error)), charge),
        }
    }

    /// Resolves a credential from the link secret, the API keys or the token cache.
    async fn look_up<'c>(&self, config: &AccessConfig, credential: &'c Credential) -> Lookup<'c> {
        let token = match credential {
            Credential::Link(_) if config.is_suspended => return Lookup::Suspended,
            Credential::Link(text) => return Lookup::from(self.verify_link(config, text)),
            // A WebSocket's `authorize` can have the final newline of a key file.
            Credential::Bearer(token) => token.trim(),
        };

        let hash = KeyHash::from_key(token);
        if let Some(entry) = config.settings.keys.get(&hash) {
            return Lookup::Accepted(Identity {
                caller: Arc::clone(&entry.caller),
                limit: entry.limit,
                expires_s: None,
                key: Some(hash),
            });
        }
        if config.is_suspended {
            return Lookup::Suspended;
        }
        if token.starts_with(KEY_PREFIX) {
            return Lookup::Rejected(auth_problem(AuthError::invalid(UNKNOWN_KEY)));
        }

        match config.tokens.get(&hash, &self.clock).await {
            Some(verification) => Lookup::from(verification),
            None => Lookup::Unverified(token),
        }
    }

    /// Verifies a token as a JWT or by introspection, and caches the result.
    async fn verify_token(
        &self,
        config: &AccessConfig,
        token: &str,
    ) -> Result<Identity, AuthError> {
        let verify = async {
            let verified = if let Some(issuer) = config.validator_for(token) {
                issuer.validate(token, &self.clock).await?
            } else if let Some(introspection) = &config.settings.introspection {
                tokens::introspect(introspection, token, &self.clock).await?
            } else {
                return Err(AuthError::invalid(describe_unknown(config, token)));
            };

            let VerifiedToken { caller, expires_s } = verified;
            let limit = config.settings.limits.user;
            Ok(Identity { caller: Arc::new(caller), limit, expires_s, key: None })
        };
        config.tokens.get_or_verify(token, verify).await
    }

    fn verify_link(&self, config: &AccessConfig, text: &str) -> Result<Identity, AuthError> {
        let Some(link) = SignedLink::verify(text, &self.link_secret.get()) else {
            let reason = "the link is not signed by this server; create a new link";
            return Err(AuthError::invalid(reason));
        };
        link.into_identity(&config.settings, unix_seconds(&self.clock))
    }

    /// Creates a signed link to `session`. It expires after `lifetime`, or with the creator's token
    /// if that is earlier.
    pub(super) fn create_link(
        &self,
        session: SessionId,
        tenant: &Tenant,
        lifetime: Duration,
        creator: &Identity,
    ) -> IssuedLink {
        let expires_s = unix_seconds(&self.clock) + lifetime.as_secs();
        let link = SignedLink::new(session, tenant, expires_s, creator);
        IssuedLink { text: link.sign(&self.link_secret.get()), expires_s: link.expires_s }
    }

    /// Charges one request to the quotas of an authenticated caller.
    ///
    /// # Errors
    /// 429 if a quota is exhausted.
    pub(super) fn charge_request(&self, identity: &Identity) -> Result<(), Problem> {
        let limits = self.loader.reload_if_changed().settings.limits;
        self.rate_limits.charge(&caller_quotas(limits, identity)).map(drop)
    }

    /// Takes back a request that [`charge_request`](Self::charge_request) has charged.
    pub(super) fn refund_request(&self, identity: &Identity) {
        let limits = self.loader.reload_if_changed().settings.limits;
        self.rate_limits.refund(&caller_quotas(limits, identity));
    }

    /// Acquires a permit for one open stream. Dropping the permit releases it.
    ///
    /// # Errors
    /// 429 if a limit on concurrent streams is reached.
    pub(super) fn acquire_stream_permit(
        &self,
        identity: &Identity,
    ) -> Result<StreamPermit, Problem> {
        let limits = self.loader.reload_if_changed().settings.limits;
        self.rate_limits.acquire_stream_permit(limits, identity)
    }
}

/// Explains the rejection of a `token` that is no known API key, and that no issuer can verify.
fn describe_unknown(config: &AccessConfig, token: &str) -> &'static str {
    if tokens::unverified_issuer(token).is_none() {
        UNKNOWN_KEY
    } else if config.issuers.is_empty() {
        "this server accepts API keys, but no tokens; ask the operator for a key"
    } else {
        "the token's issuer is not trusted; use an API key or a token from an issuer in the \
         access file"
    }
}

fn missing_credential() -> Problem {
    Problem::new(ProblemKind::AuthenticationRequired, "the request has no API key or token")
        .with_hint("send `Authorization: Bearer KEY`")
}

fn invalid_access_file() -> Problem {
    let detail = "the server's access file is invalid, so no credential can be checked";
    Problem::new(ProblemKind::AccessFileInvalid, detail)
        .with_hint("ask the operator to fix the file; the server's log has the error")
        .with_retry_after(Duration::from_secs(1))
}

fn auth_problem(error: AuthError) -> Problem {
    match error {
        AuthError::Invalid(reason) => Problem::new(ProblemKind::InvalidCredentials, reason),
        AuthError::Unavailable(reason) => Problem::new(ProblemKind::IssuerUnavailable, reason)
            .with_retry_after(NEGATIVE_CACHE_TTL),
        AuthError::NoPermission => Problem::new(
            ProblemKind::InsufficientPermissions,
            error.to_string(),
        )
        .with_hint(
            "get a token with a scope or role such as `weir:read`, or ask the operator to check \
                 `permissions` and `default_permissions` in the access file",
        ),
    }
}
