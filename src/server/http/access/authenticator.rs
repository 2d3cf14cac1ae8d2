//! Authentication and rate limiting of requests. A server has one [`Authenticator`], or none if
//! authentication is disabled.

use std::fmt;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock};
use std::time::{Duration, Instant};

use actix_web::http::header::HeaderValue;
use actix_web::web::Query;
use moka::Expiry;
use moka::future::Cache;
use weir_policy::access::{Caller, Permission, Permissions, Tenant};
use weir_policy::ids::SessionId;
use weir_policy::quota::{Limit, Limits, Quota, QuotaExceeded, QuotaState, RateLimiter, Subject};
use weir_policy::tenant_quota::SharedQuotas;
use weir_protocol::access_file::{
    AccessDefaults, AccessFileError, AccessSettings, ApiKeyEntry, KEY_PREFIX, KeyHash,
};
use weir_protocol::problem::{Problem, ProblemExtensions, ProblemKind};
use weir_runtime::clock::Clock;
use weir_runtime::file_version::FileVersion;
use weir_runtime::moment::Moment;
use weir_runtime::storage::SharedSecret;

use crate::access::signatures;
use crate::access::signed_link::SignedLink;
use crate::access::tokens::{self, AuthError, JwtValidator, VerifiedToken};

/// Maximum time for which a successful token verification is cached.
const TOKEN_CACHE_TTL: Duration = Duration::from_secs(300);
/// Time for which a failed token verification is cached. Short, because a retry may soon succeed.
const NEGATIVE_CACHE_TTL: Duration = Duration::from_secs(3);
/// Maximum number of bearer tokens whose verification result, successful or not, is cached.
const MAX_CACHED_TOKENS: u64 = 100_000;
/// Time between two introspections for an address whose quota is exhausted.
const INTROSPECTION_INTERVAL: Duration = Duration::from_millis(100);
/// Maximum number of tokens from such an address that wait for their introspection.
const MAX_QUEUED_INTROSPECTIONS: u32 = 50;

/// What an HTTP request presents to identify its caller: a bearer API key or token, or a signed
/// link in the query string.
#[derive(Clone, PartialEq, Eq)]
pub enum Credential {
    /// An API key or an access token, sent in the `Authorization: Bearer` header.
    Bearer(String),
    Link(String),
}

impl Credential {
    /// Extracts the credential of a request, if it has one. The `Authorization` header takes
    /// precedence over the `link` query parameter.
    ///
    /// # Errors
    /// 401 if the header is not `Bearer` followed by a token (RFC 6750 §2.1).
    pub fn from_request_parts(
        authorization: Option<&HeaderValue>,
        query: &str,
    ) -> Result<Option<Self>, Problem> {
        let Some(header) = authorization else {
            let link = Query::<LinkParameter>::from_query(query).ok();
            return Ok(link.map(|link| Self::Link(link.into_inner().link)));
        };
        let parts = header.to_str().ok().and_then(|text| text.split_once(' '));
        let is_token = |token: &str| !token.is_empty() && !token.contains([' ', ',']);
        match parts.map(|(scheme, token)| (scheme, token.trim())) {
            Some((scheme, token)) if scheme.eq_ignore_ascii_case("bearer") && is_token(token) => {
                Ok(Some(Self::Bearer(token.to_owned())))
            }
            _ => {
                let detail = "malformed `Authorization` header; send `Authorization: Bearer KEY`";
                Err(Problem::new(ProblemKind::InvalidCredentials, detail))
            }
        }
    }
}

#[derive(serde::Deserialize)]
struct LinkParameter {
    link: String,
}

/// An authenticated caller with its rate limit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Identity {
    pub caller: Arc<Caller>,
    pub limit: Limit,
    /// Expiry of the credential, in Unix seconds.
    pub expires_s: Option<u64>,
    /// Hash of the API key that was presented, or that created the presented link.
    key: Option<KeyHash>,
}

/// Where the server gets the credentials that it accepts: an access file, a single API key with all
/// permissions, or both.
#[derive(Clone, Default)]
pub struct KeySource {
    /// Path of the access file (`access.yaml`).
    pub file: Option<PathBuf>,
    /// An API key with all permissions.
    pub key: Option<String>,
    pub defaults: AccessDefaults,
}

/// Why the server's API keys and token issuers cannot be loaded: the access file is unreadable or
/// invalid, or configures no credentials.
#[derive(Debug, thiserror::Error)]
pub enum KeySourceError {
    #[error("cannot read the file: {0}; check that `--access` names a readable, non-empty file")]
    Unreadable(#[from] std::io::Error),
    #[error(transparent)]
    Invalid(#[from] AccessFileError),
    #[error(
        "no credentials are configured; add an API key, a token issuer or an introspection endpoint"
    )]
    NoCredentials,
}

impl KeySource {
    fn read(&self) -> Result<String, std::io::Error> {
        let Some(file) = &self.file else { return Ok(String::new()) };
        // A pipe cannot be reread, and reading it would block all requests.
        if !std::fs::metadata(file)?.is_file() {
            return Err(std::io::Error::other("not a regular file"));
        }
        let text = std::fs::read_to_string(file)?;
        if text.trim().is_empty() {
            // The file is briefly empty while another one is copied over it.
            Err(std::io::Error::other("the file is empty"))
        } else {
            Ok(text)
        }
    }
}

/// Authenticates callers and enforces their rate limits. Reloads the access file when it changes.
pub struct Authenticator {
    source: KeySource,
    state: RwLock<ReloadState>,
    link_secret: SharedSecret,
    rate_limiter: Mutex<RateLimiter>,
    quotas: SharedQuotas,
    clock: Clock,
}

/// The API keys, token issuers and limits currently in force, with the access file's version and
/// the error, if any, from its last reload.
struct ReloadState {
    /// Version of the access file when it was last read, used to detect changes, or `None` to force
    /// a reload.
    version: Option<FileVersion>,
    config: Arc<AccessConfig>,
    /// Why the last reload of the access file failed, if it did. Saved so that the same warning is
    /// not logged repeatedly.
    last_error: Option<String>,
}

/// The API keys, token issuers and rate limits parsed from the access file, with the caches of
/// signing keys and verified tokens that are valid only for these settings.
struct AccessConfig {
    text: String,
    settings: AccessSettings,
    issuers: Vec<Arc<JwtValidator>>,
    /// The caller identity or the error that verifying each recent bearer token produced, cached by
    /// the token's hash.
    tokens: Cache<KeyHash, Result<Identity, AuthError>>,
}

impl AccessConfig {
    fn parse(text: String, source: &KeySource) -> Result<Self, KeySourceError> {
        let mut settings = AccessSettings::with_defaults(&text, source.defaults)?;
        if let Some(key) = &source.key {
            settings.add_admin_key(key);
        }
        let issuers = JwtValidator::for_entries(&settings.issuers);
        let tokens =
            Cache::builder().max_capacity(MAX_CACHED_TOKENS).expire_after(TokenExpiry).build();
        Ok(Self { text, settings, issuers, tokens })
    }

    /// Returns the validator for a JWT that claims to come from a trusted issuer.
    fn validator_for(&self, token: &str) -> Option<&Arc<JwtValidator>> {
        let url = tokens::unverified_issuer(token)?;
        self.issuers.iter().find(|issuer| issuer.url() == url)
    }

    fn needs_introspection(&self, credential: &Credential) -> bool {
        self.settings.introspection.is_some()
            && matches!(credential, Credential::Bearer(token) if self.validator_for(token).is_none())
    }
}

struct TokenExpiry;

impl Expiry<KeyHash, Result<Identity, AuthError>> for TokenExpiry {
    fn expire_after_create(
        &self,
        _: &KeyHash,
        found: &Result<Identity, AuthError>,
        _: Instant,
    ) -> Option<Duration> {
        let Ok(identity) = found else { return Some(NEGATIVE_CACHE_TTL) };
        let remaining =
            identity.expires_s.map(|at| at.saturating_sub(jsonwebtoken::get_current_timestamp()));
        Some(remaining.map_or(TOKEN_CACHE_TTL, |remaining| {
            TOKEN_CACHE_TTL.min(Duration::from_secs(remaining))
        }))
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
        let state = Arc::new(AccessConfig::parse(source.read()?, &source)?);
        if state.settings.has_no_credentials() {
            return Err(KeySourceError::NoCredentials);
        }
        let quotas = SharedQuotas::default();
        quotas.set(state.settings.quotas.clone());
        let state = RwLock::new(ReloadState { version: None, config: state, last_error: None });
        Ok(Self { source, state, link_secret, rate_limiter: Mutex::default(), quotas, clock })
    }

    /// Returns the tenants' quotas, which follow the access file as it is reloaded.
    pub fn quotas(&self) -> SharedQuotas {
        self.quotas.clone()
    }

    /// Reloads the access file if it has changed.
    pub fn reload(&self) {
        self.config();
    }

    /// Returns whether an issuer or an introspection endpoint is in use.
    pub fn has_identity_provider(&self) -> bool {
        let settings = &self.config().settings;
        !settings.issuers.is_empty() || settings.introspection.is_some()
    }

    pub fn issuers(&self) -> Vec<String> {
        self.config().issuers.iter().map(|issuer| issuer.url().to_owned()).collect()
    }

    /// Returns the API keys, token issuers and limits in force, reloading the access file if it has
    /// changed. If the reload fails, the previous configuration stays active.
    fn config(&self) -> Arc<AccessConfig> {
        // Ignoring poison is safe: no panic can leave the state partially updated.
        let state = self.state.read().unwrap_or_else(PoisonError::into_inner);
        let Some(file) = &self.source.file else { return Arc::clone(&state.config) };

        let version = FileVersion::read(file, &self.clock);
        if version.is_some() && state.version == version {
            return Arc::clone(&state.config);
        }
        drop(state);

        let contents = self.source.read();
        let mut state = self.state.write().unwrap_or_else(PoisonError::into_inner);
        state.version = version;
        let config = match contents {
            Ok(text) if text == state.config.text => Ok(Arc::clone(&state.config)),
            Ok(text) => AccessConfig::parse(text, &self.source).map(Arc::new),
            Err(error) => Err(error.into()),
        };

        let error = config.as_ref().err().map(ToString::to_string);
        let file = file.display();
        if let Some(error) = error.as_ref().filter(|_| state.last_error != error) {
            tracing::warn!(
                event = "access_reload_failed",
                "cannot reload {file}; the previous settings stay active, including any removed \
                 keys, until the file is fixed: {error}"
            );
        }
        state.last_error = error;

        if let Ok(config) = config
            && !Arc::ptr_eq(&config, &state.config)
        {
            tracing::info!(event = "access_reloaded", "reloaded the access settings from {file}");
            if config.settings.limits != state.config.settings.limits {
                self.rate_limiter().reset();
            }
            self.quotas.set(config.settings.quotas.clone());
            state.config = config;
        }
        Arc::clone(&state.config)
    }

    /// Returns the identity behind `credential`, without charging any quota.
    ///
    /// # Errors
    /// 401 if the credential is invalid, 503 if its issuer is unavailable.
    pub async fn identify(&self, credential: &Credential) -> Result<Identity, Problem> {
        let config = self.config();
        let found = match self.identify_locally(&config, credential).await {
            Some(found) => found,
            None => self.verify_token(&config, credential).await,
        };
        found.map_err(auth_problem)
    }

    /// Resolves a credential from the API keys, the link secret or the token cache. Returns `None`
    /// if it is a token that still has to be verified.
    async fn identify_locally(
        &self,
        config: &AccessConfig,
        credential: &Credential,
    ) -> Option<Result<Identity, AuthError>> {
        let token = match credential {
            Credential::Link(text) => return Some(self.verify_link(config, text)),
            Credential::Bearer(token) => token,
        };

        let hash = KeyHash::from_key(token);
        if let Some(ApiKeyEntry { caller, limit }) = config.settings.keys.get(&hash) {
            let caller = Arc::clone(caller);
            let limit = *limit;
            return Some(Ok(Identity { caller, limit, expires_s: None, key: Some(hash) }));
        }
        if token.starts_with(KEY_PREFIX) {
            return Some(Err(AuthError::Invalid(
                "unknown API key; check the key, or ask the operator for a new one".to_owned(),
            )));
        }

        let found = config.tokens.get(&hash).await?;
        // Cache lifetimes are whole seconds, so an entry can outlive its token by up to one second.
        let is_expired =
            |identity: &Identity| identity.expires_s.is_some_and(|at| at <= self.unix_seconds());
        if found.as_ref().is_ok_and(is_expired) {
            Some(Err(AuthError::Invalid("the token has expired; get a new one".to_owned())))
        } else {
            Some(found)
        }
    }

    /// Verifies a token as a JWT or by introspection, and caches the result. Concurrent requests
    /// with the same token share one verification.
    async fn verify_token(
        &self,
        config: &AccessConfig,
        credential: &Credential,
    ) -> Result<Identity, AuthError> {
        let Credential::Bearer(token) = credential else {
            return Err(AuthError::Invalid(
                "the link is not signed by this server; create a new link".to_owned(),
            ));
        };
        let limit = config.settings.limits.user;
        let verification = async {
            let issuer = config.validator_for(token);
            let VerifiedToken { caller, expires_s } = match (issuer, &config.settings.introspection)
            {
                (Some(issuer), _) => issuer.validate(token, &self.clock).await?,
                (None, Some(introspection)) => {
                    tokens::introspect(introspection, token, &self.clock).await?
                }
                (None, None) => {
                    let reason = "the token's issuer is not trusted; use an API key or a token from an \
                         issuer in the access file";
                    return Err(AuthError::Invalid(reason.to_owned()));
                }
            };
            Ok(Identity { caller: Arc::new(caller), limit, expires_s, key: None })
        };
        config.tokens.get_with(KeyHash::from_key(token), verification).await
    }

    fn verify_link(&self, config: &AccessConfig, text: &str) -> Result<Identity, AuthError> {
        let invalid = |reason: &str| AuthError::Invalid(reason.to_owned());
        let SignedLink { session, expires_s, tenant, name, key } =
            SignedLink::verify(text, &self.link_secret.get()).ok_or_else(|| {
                invalid("the link is not signed by this server; create a new link")
            })?;

        if expires_s <= self.unix_seconds() {
            return Err(invalid("the link has expired; create a new link"));
        }

        let tenant = Tenant::new(&tenant);
        let limit = match key {
            None => config.settings.limits.user,
            Some(key) => {
                let key_holder =
                    config.settings.keys.get(&key).filter(|ApiKeyEntry { caller, .. }| {
                        caller.has_permission(Permission::Read)
                            && caller.can_access(session, &tenant)
                    });
                key_holder
                    .ok_or_else(|| invalid("the API key that created the link no longer has access; create a new link"))?
                    .limit
            }
        };

        let permissions = Permissions::from_iter([Permission::Read]);
        let caller = Arc::new(Caller {
            name: name.into(),
            tenant,
            permissions,
            session_scope: Some(session),
        });
        Ok(Identity { caller, limit, expires_s: Some(expires_s), key })
    }

    /// Creates a signed link to `session`, and returns it with its expiry in Unix seconds. The link
    /// expires after `lifetime`, or with the creator's token if that is earlier.
    pub fn create_link(
        &self,
        session: SessionId,
        tenant: &Tenant,
        lifetime: Duration,
        creator: &Identity,
    ) -> (String, u64) {
        let expires_s = self.unix_seconds() + lifetime.as_secs();
        let expires_s =
            creator.expires_s.map_or(expires_s, |token_expiry| token_expiry.min(expires_s));
        // A separate name keeps users of the link from consuming the creator's quota.
        let name = match creator.caller.session_scope {
            Some(_) => creator.caller.name.to_string(),
            None => format!("link of {}", creator.caller.name),
        };
        let tenant = tenant.as_str().to_owned();
        let link = SignedLink { session, expires_s, tenant, name, key: creator.key };
        (link.sign(&self.link_secret.get()), expires_s)
    }

    fn unix_seconds(&self) -> u64 {
        u64::try_from(self.clock.wall().unix_microseconds / 1_000_000).unwrap_or(0)
    }

    /// Authenticates a request and charges it to the applicable quotas. Returns the identity and
    /// the state of those quotas.
    ///
    /// A valid credential is charged to its user, if `is_rate_limited`. A missing or invalid one is
    /// always charged to the client address. An uncached token is verified even if that address has
    /// no quota left, because other clients may share the address.
    ///
    /// # Errors
    /// 401 if the credential is missing or invalid, 429 if a quota is exhausted, 503 if the issuer
    /// is unavailable.
    pub async fn authenticate(
        &self,
        credential: Option<&Credential>,
        address: Option<&Subject>,
        is_rate_limited: bool,
    ) -> (Result<Identity, Problem>, Vec<QuotaState>) {
        let config = self.config();
        let found = match credential {
            Some(credential) => self.identify_locally(&config, credential).await,
            None => None,
        };

        let identity = match found {
            Some(Ok(identity)) => identity,
            unverified => {
                let rejection = unverified.and_then(Result::err);
                match self.authenticate_unknown(&config, credential, rejection, address).await {
                    Ok(identity) => identity,
                    Err((problem, quota_states)) => return (Err(problem), quota_states),
                }
            }
        };

        let charged = if is_rate_limited {
            self.charge_caller(config.settings.limits, &identity)
        } else {
            Ok(vec![])
        };
        match charged {
            Ok(quota_states) => (Ok(identity), quota_states),
            Err(problem) => (Err(problem), vec![]),
        }
    }

    /// Charges a request without a known valid credential to its address, and verifies its token
    /// unless there already is a `rejection`. A valid token gets the charge refunded.
    async fn authenticate_unknown(
        &self,
        config: &AccessConfig,
        credential: Option<&Credential>,
        rejection: Option<AuthError>,
        address: Option<&Subject>,
    ) -> Result<Identity, (Problem, Vec<QuotaState>)> {
        let quotas = Vec::from_iter(address.cloned().zip(config.settings.limits.address));
        let charged = self.charge(&quotas);

        let found = match (credential, rejection) {
            (None, _) => Err(missing_credential()),
            (Some(_), Some(error)) => Err(auth_problem(error)),
            (Some(token), None) => {
                if let (Err(exceeded), Some(Subject::Address(address))) = (&charged, address)
                    && config.needs_introspection(token)
                {
                    let delay = self.reserve_introspection(*address);
                    self.clock.sleep(delay.ok_or_else(|| (exceeded.clone(), vec![]))?).await;
                }
                self.verify_token(config, token).await.map_err(auth_problem)
            }
        };

        match (found, charged) {
            (Ok(identity), charged) => {
                if charged.is_ok() {
                    self.rate_limiter().refund(&quotas);
                }
                Ok(identity)
            }
            (Err(problem), Ok(quota_states)) => Err((problem, quota_states)),
            (Err(_), Err(exceeded)) => Err((exceeded, vec![])),
        }
    }

    /// Reserves the next introspection for an address whose quota is exhausted, and returns the
    /// time until it is due. Returns `None` if too many are waiting.
    fn reserve_introspection(&self, address: IpAddr) -> Option<Duration> {
        let requests = MAX_QUEUED_INTROSPECTIONS;
        let quota = Quota { requests, window: INTROSPECTION_INTERVAL * requests };
        let state = self.charge(&[(Subject::Introspection(address), quota)]).ok()?.pop()?;
        Some(state.full_after.saturating_sub(INTROSPECTION_INTERVAL))
    }

    /// Charges one request to each of `quotas`, and returns their states.
    ///
    /// # Errors
    /// 429 if one of them is exhausted.
    fn charge(&self, quotas: &[(Subject, Quota)]) -> Result<Vec<QuotaState>, Problem> {
        let now = self.clock.now().since(Moment::default());
        self.rate_limiter().try_acquire(quotas, now).map_err(
            |QuotaExceeded { policies, retry_after }| {
                quota_problem("request rate limit exceeded", policies, retry_after)
            },
        )
    }

    fn charge_caller(
        &self,
        limits: Limits,
        identity: &Identity,
    ) -> Result<Vec<QuotaState>, Problem> {
        self.charge(&request_quotas(limits, identity))
    }

    /// Charges one request to the quotas of an authenticated caller.
    ///
    /// # Errors
    /// 429 if a quota is exhausted.
    pub fn check_rate_limit(&self, identity: &Identity) -> Result<(), Problem> {
        self.charge_caller(self.config().settings.limits, identity).map(drop)
    }

    /// Returns the request that [`check_rate_limit`](Self::check_rate_limit) has charged.
    pub(crate) fn refund_request(&self, identity: &Identity) {
        let quotas = request_quotas(self.config().settings.limits, identity);
        self.rate_limiter().refund(&quotas);
    }

    /// Acquires a permit for one open stream. Dropping the permit releases it.
    ///
    /// # Errors
    /// 429 if a limit on concurrent streams is reached.
    pub fn acquire_stream_permit(
        self: &Arc<Self>,
        identity: &Identity,
    ) -> Result<StreamPermit, Problem> {
        let subjects = applicable_limits(self.config().settings.limits, identity).into_iter();
        let stream_limits = subjects.filter_map(|(subject, limit)| Some((subject, limit.streams?)));
        let stream_limits: Vec<(Subject, u32)> = stream_limits.collect();
        self.rate_limiter().acquire_stream(&stream_limits).map_err(|policies| {
            quota_problem("too many open streams", policies, Duration::from_secs(1)).with_hint(
                "close a stream, retry later, or ask the operator to raise `limits` in the access \
                 file",
            )
        })?;
        Ok(StreamPermit { authenticator: Arc::clone(self), stream_limits })
    }

    fn rate_limiter(&self) -> MutexGuard<'_, RateLimiter> {
        // Ignoring poison is safe: no panic can leave the limiter partially updated.
        self.rate_limiter.lock().unwrap_or_else(PoisonError::into_inner)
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

fn request_quotas(limits: Limits, identity: &Identity) -> Vec<(Subject, Quota)> {
    let subjects = applicable_limits(limits, identity).into_iter();
    subjects.filter_map(|(subject, limit)| Some((subject, limit.requests?))).collect()
}

/// Counts one open stream against the per-user and global limits until it is dropped.
pub struct StreamPermit {
    authenticator: Arc<Authenticator>,
    stream_limits: Vec<(Subject, u32)>,
}

impl fmt::Debug for StreamPermit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("StreamPermit").field(&self.stream_limits).finish()
    }
}

impl Drop for StreamPermit {
    fn drop(&mut self) {
        self.authenticator.rate_limiter().release_stream(&self.stream_limits);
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

fn missing_credential() -> Problem {
    Problem::new(ProblemKind::AuthenticationRequired, "the request has no API key or token")
        .with_hint("send `Authorization: Bearer KEY`")
}

fn auth_problem(error: AuthError) -> Problem {
    match error {
        AuthError::Invalid(reason) => Problem::new(ProblemKind::InvalidCredentials, reason),
        AuthError::Unavailable(reason) => Problem::new(ProblemKind::IssuerUnavailable, reason)
            .with_retry_after(NEGATIVE_CACHE_TTL),
    }
}
