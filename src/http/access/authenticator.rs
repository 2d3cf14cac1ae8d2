//! Finds out who asks, and counts what he asks for. Each server has one authenticator, or none if everybody may use it.

use std::fmt;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock};
use std::time::{Duration, Instant};

use actix_web::http::header::HeaderValue;
use actix_web::web::Query;
use moka::Expiry;
use moka::future::Cache;

use crate::http::access::signatures;
use crate::http::access::signed_link::{LinkSecret, SignedLink};
use crate::http::access::tokens::{self, AuthError, JwtValidator, VerifiedToken};
use crate::ids::SessionId;
use crate::policy::access::{Caller, Permission, Permissions, Tenant};
use crate::policy::quota::{Limit, Limits, Quota, QuotaExceeded, QuotaState, RateLimiter, Subject};
use crate::protocol::access_file::{
    AccessFileError, AccessSettings, ApiKeyEntry, KEY_PREFIX, KeyHash,
};
use crate::protocol::problem::{Problem, ProblemExtensions, ProblemKind};
use crate::runtime::clock::Clock;
use crate::runtime::file_version::FileVersion;
use crate::runtime::moment::Moment;

/// What was found out about a token is believed for so long (plan 6.2),
const TOKEN_CACHE_TTL: Duration = Duration::from_secs(300);
/// and that it is not valid, or cannot be checked, for less: it may be soon.
const NEGATIVE_CACHE_TTL: Duration = Duration::from_secs(3);
/// Tokens about which something is remembered.
const MAX_CACHED_TOKENS: u64 = 100_000;

/// What somebody shows to be let in.
#[derive(Clone, PartialEq, Eq)]
pub enum Credential {
    /// A key or a token.
    Bearer(String),
    Link(String),
}

impl Credential {
    /// What a request shows, if anything. The header decides where there is a link, too.
    ///
    /// # Errors
    /// 401 where the header is something else than `Bearer` and a token (RFC 6750 §2.1).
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
                let detail = "`Authorization` is not `Bearer` and a key";
                Err(Problem::new(ProblemKind::InvalidCredentials, detail))
            }
        }
    }
}

#[derive(serde::Deserialize)]
struct LinkParameter {
    link: String,
}

/// Somebody who was let in.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Identity {
    pub caller: Arc<Caller>,
    pub limit: Limit,
    /// When it ends, in seconds since 1970.
    pub expires_s: Option<u64>,
    /// The key that he showed, or with which his link was made.
    key: Option<KeyHash>,
}

/// Where keys come from.
#[derive(Clone, Default)]
pub struct KeySource {
    /// `access.yaml`.
    pub file: Option<PathBuf>,
    /// One key that may do everything.
    pub key: Option<String>,
}

/// Why a server does not know whom to let in.
#[derive(Debug, thiserror::Error)]
pub enum KeySourceError {
    #[error("it cannot be read: {0}")]
    Unreadable(#[from] std::io::Error),
    #[error(transparent)]
    Invalid(#[from] AccessFileError),
    #[error("it names no key, no issuer and no introspection, so nobody could use the server")]
    NoCredentials,
}

impl KeySource {
    fn read(&self) -> Result<String, std::io::Error> {
        let Some(file) = &self.file else { return Ok(String::new()) };
        // A pipe could not be read a second time, and would hold everybody up.
        if !std::fs::metadata(file)?.is_file() {
            return Err(std::io::Error::other("it is no regular file"));
        }
        let text = std::fs::read_to_string(file)?;
        match text.trim().is_empty() {
            // So it is for a moment when another file is copied there.
            true => Err(std::io::Error::other("it is empty")),
            false => Ok(text),
        }
    }
}

/// Lets callers in.
pub struct Authenticator {
    source: KeySource,
    state: RwLock<ReloadState>,
    link_secret: LinkSecret,
    rate_limiter: Mutex<RateLimiter>,
    clock: Clock,
}

/// What the file says.
struct ReloadState {
    /// As it was read last; `None` where it has to be read again.
    version: Option<FileVersion>,
    config: Arc<AccessConfig>,
    /// Why what was read last is not used.
    last_error: Option<String>,
}

/// The settings, with all that was found out by them.
struct AccessConfig {
    text: String,
    settings: AccessSettings,
    issuers: Vec<JwtValidator>,
    /// By the hashes of tokens.
    tokens: Cache<KeyHash, Result<Identity, AuthError>>,
}

impl AccessConfig {
    fn parse(text: String, key: Option<&String>) -> Result<Self, KeySourceError> {
        let mut settings = AccessSettings::from_yaml(&text)?;
        key.into_iter().for_each(|key| settings.add_admin_key(key));
        let issuers = settings.issuers.iter().cloned().map(JwtValidator::from).collect();
        let tokens =
            Cache::builder().max_capacity(MAX_CACHED_TOKENS).expire_after(TokenExpiry).build();
        Ok(Self { text, settings, issuers, tokens })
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
    /// # Errors
    /// The file cannot be used, or nobody could use the server.
    pub fn new(
        source: KeySource,
        link_secret: LinkSecret,
        clock: Clock,
    ) -> Result<Self, KeySourceError> {
        signatures::install_crypto_provider();
        let state = Arc::new(AccessConfig::parse(source.read()?, source.key.as_ref())?);
        if state.settings.has_no_credentials() {
            return Err(KeySourceError::NoCredentials);
        }
        let state = RwLock::new(ReloadState { version: None, config: state, last_error: None });
        Ok(Self { source, state, link_secret, rate_limiter: Mutex::default(), clock })
    }

    /// What is known at present. The file is read again if it has changed. One that cannot be used changes nothing.
    fn config(&self) -> Arc<AccessConfig> {
        // Nothing that could panic leaves it half changed.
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
            Ok(text) => AccessConfig::parse(text, self.source.key.as_ref()).map(Arc::new),
            Err(error) => Err(error.into()),
        };
        let error = config.as_ref().err().map(ToString::to_string);
        let file = file.display();
        if let Some(error) = error.as_ref().filter(|_| state.last_error != error) {
            tracing::warn!(
                "{file} cannot be used, so what it said before still holds, also for keys that were taken out: {error}"
            );
        }
        state.last_error = error;
        if let Ok(config) = config
            && !Arc::ptr_eq(&config, &state.config)
        {
            tracing::info!("{file} has changed, and holds from now on");
            if config.settings.limits != state.config.settings.limits {
                self.rate_limiter().reset();
            }
            state.config = config;
        }
        Arc::clone(&state.config)
    }

    /// Who shows this.
    ///
    /// # Errors
    /// 401 where nobody does, 503 where that cannot be found out.
    pub async fn identify(&self, credential: &Credential) -> Result<Identity, Problem> {
        let config = self.config();
        let found = match self.identify_locally(&config, credential).await {
            Some(found) => found,
            None => self.verify_token(&config, credential).await,
        };
        found.map_err(auth_problem)
    }

    /// Who is known to show this, without anybody being asked.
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
            let (caller, limit) = (Arc::clone(caller), *limit);
            return Some(Ok(Identity { caller, limit, expires_s: None, key: Some(hash) }));
        }
        if token.starts_with(KEY_PREFIX) {
            return Some(Err(AuthError::Invalid("the server does not know this key".to_owned())));
        }
        let found = config.tokens.get(&hash).await?;
        // Kept to the second, and it may end within one.
        let is_expired =
            |identity: &Identity| identity.expires_s.is_some_and(|at| at <= self.unix_seconds());
        match found.as_ref().is_ok_and(is_expired) {
            true => Some(Err(AuthError::Invalid("it has expired".to_owned()))),
            false => Some(found),
        }
    }

    /// Asks whoever gave a token out. However many show one token at a time, he is asked once.
    async fn verify_token(
        &self,
        config: &AccessConfig,
        credential: &Credential,
    ) -> Result<Identity, AuthError> {
        let Credential::Bearer(token) = credential else {
            return Err(AuthError::Invalid("it is no link of this server".to_owned()));
        };
        let limit = config.settings.limits.user;
        let verification = async {
            let issuer_url = tokens::unverified_issuer(token).unwrap_or_default();
            let issuer = config.issuers.iter().find(|issuer| issuer.has_issuer(&issuer_url));
            let VerifiedToken { caller, expires_s } = match (issuer, &config.settings.introspection)
            {
                (Some(issuer), _) => issuer.validate(token, &self.clock).await?,
                (None, Some(introspection)) => {
                    tokens::introspect(introspection, token, &self.clock).await?
                }
                (None, None) => {
                    let reason = "the server takes no tokens of its issuer";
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
            SignedLink::verify(text, &self.link_secret)
                .ok_or_else(|| invalid("it is no link of this server"))?;
        if expires_s <= self.unix_seconds() {
            return Err(invalid("the link has expired"));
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
                    .ok_or_else(|| invalid("the key that it was made with is no longer valid"))?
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

    /// A link to a session of this tenant for `valid`, or for as long as the token of its maker, and when it ends in
    /// seconds since 1970.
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
        // Whoever uses it does not use up what its maker may ask for.
        let name = match creator.caller.session_scope {
            Some(_) => creator.caller.name.to_string(),
            None => format!("link of {}", creator.caller.name),
        };
        let tenant = tenant.as_str().to_owned();
        let link = SignedLink { session, expires_s, tenant, name, key: creator.key };
        (link.sign(&self.link_secret), expires_s)
    }

    fn unix_seconds(&self) -> u64 {
        u64::try_from(self.clock.wall().unix_microseconds / 1_000_000).unwrap_or(0)
    }

    /// Lets a request in, and counts it: who asks, and how he and others stand with their quotas then.
    ///
    /// # Errors
    /// 401, 429 or 503. A token that nobody knows yet is asked about only if its address has something left. Whoever is
    /// not let in is always counted.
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
        let identity = found.as_ref().and_then(|found| found.as_ref().ok());
        if let Some(identity) = identity.filter(|_| !is_rate_limited) {
            return (Ok(identity.clone()), vec![]);
        }
        let limits = config.settings.limits;
        let mut quota_states = match self.charge_quotas(limits, identity, address) {
            Ok(quota_states) => quota_states,
            Err(problem) => return (Err(problem), vec![]),
        };
        let Some(credential) = credential else {
            let detail = "the request has neither key nor token";
            let problem = Problem::new(ProblemKind::AuthenticationRequired, detail);
            return (Err(problem.with_hint("send `Authorization: Bearer KEY`")), quota_states);
        };
        if let Some(found) = found {
            return (found.map_err(auth_problem), quota_states);
        }
        let found = self.verify_token(&config, credential).await.map_err(auth_problem);
        let result =
            found.and_then(|identity| match self.charge_quotas(limits, Some(&identity), address) {
                Ok(caller_states) => {
                    quota_states = caller_states;
                    Ok(identity)
                }
                Err(problem) => Err(problem),
            });
        (result, quota_states)
    }

    /// Counts a request, and tells how those stand with their quotas whose it is.
    ///
    /// # Errors
    /// 429 where one of them is used up.
    fn charge_quotas(
        &self,
        limits: Limits,
        identity: Option<&Identity>,
        address: Option<&Subject>,
    ) -> Result<Vec<QuotaState>, Problem> {
        let subjects = applicable_limits(limits, identity, address).into_iter();
        let quotas = subjects.filter_map(|(subject, limit)| Some((subject, limit.requests?)));
        let quotas: Vec<(Subject, Quota)> = quotas.collect();
        let now = self.clock.now().since(Moment::default());
        self.rate_limiter().try_acquire(&quotas, now).map_err(
            |QuotaExceeded { policies, retry_after }| {
                quota_problem("the quota of requests is used up", policies, retry_after)
            },
        )
    }

    /// Counts one more request of somebody who was let in.
    ///
    /// # Errors
    /// 429 where a quota is used up.
    pub fn check_rate_limit(
        &self,
        identity: &Identity,
        address: Option<&Subject>,
    ) -> Result<(), Problem> {
        self.charge_quotas(self.config().settings.limits, Some(identity), address).map(drop)
    }

    /// A place for a stream, which lasts until it is dropped.
    ///
    /// # Errors
    /// 429 where there is none.
    pub fn acquire_stream_permit(
        self: &Arc<Self>,
        identity: &Identity,
        address: Option<&Subject>,
    ) -> Result<StreamPermit, Problem> {
        let subjects =
            applicable_limits(self.config().settings.limits, Some(identity), address).into_iter();
        let stream_limits = subjects.filter_map(|(subject, limit)| Some((subject, limit.streams?)));
        let stream_limits: Vec<(Subject, u32)> = stream_limits.collect();
        self.rate_limiter().acquire_stream(&stream_limits).map_err(|policies| {
            quota_problem("as many streams are open as may be", policies, Duration::from_secs(1))
        })?;
        Ok(StreamPermit { authenticator: Arc::clone(self), stream_limits })
    }

    fn rate_limiter(&self) -> MutexGuard<'_, RateLimiter> {
        // Nothing that could panic leaves it half changed.
        self.rate_limiter.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Whose limits hold for a request or stream: those of nobody where the caller has none.
fn applicable_limits(
    limits: Limits,
    identity: Option<&Identity>,
    address: Option<&Subject>,
) -> Vec<(Subject, Limit)> {
    if identity.is_some_and(|identity| identity.caller.has_permission(Permission::Admin)) {
        return vec![];
    }
    let Some(identity) = identity else {
        // Others at the address are not to suffer from them.
        let anonymous = address.cloned().map(Subject::into_unauthenticated);
        return anonymous.map(|anonymous| (anonymous, limits.address)).into_iter().collect();
    };
    let user = {
        let Caller { tenant, name, .. } = &*identity.caller;
        (Subject::User(tenant.clone(), Arc::clone(name)), identity.limit)
    };
    let address = address.map(|address| (address.clone(), limits.address));
    [user].into_iter().chain(address).chain([(Subject::All, limits.all)]).collect()
}

/// A stream's place among those that its caller, its address and all together may have.
pub struct StreamPermit {
    authenticator: Arc<Authenticator>,
    stream_limits: Vec<(Subject, u32)>,
}

impl fmt::Debug for StreamPermit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("StreamPlace").field(&self.stream_limits).finish()
    }
}

impl Drop for StreamPermit {
    fn drop(&mut self) {
        self.authenticator.rate_limiter().release_stream(&self.stream_limits);
    }
}

fn quota_problem(reason: &str, policies: Vec<&'static str>, retry_after: Duration) -> Problem {
    let detail = format!("{reason}, by the limits `{}`", policies.join("` and `"));
    let problem = Problem::new(ProblemKind::QuotaExceeded, detail).with_retry_after(retry_after);
    let problem = problem.with_hint("`limits` in the server's access.yaml sets others");
    let extensions =
        ProblemExtensions { violated_policies: policies, ..ProblemExtensions::default() };
    Problem { extensions: Some(Box::new(extensions)), ..problem }
}

fn auth_problem(error: AuthError) -> Problem {
    match error {
        AuthError::Invalid(reason) => Problem::new(ProblemKind::InvalidCredentials, reason),
        AuthError::Unavailable(reason) => Problem::new(ProblemKind::IssuerUnavailable, reason)
            .with_retry_after(NEGATIVE_CACHE_TTL),
    }
}
