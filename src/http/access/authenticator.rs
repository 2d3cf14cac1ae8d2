//! Finds out who asks, and counts what he asks for. Each server has one authenticator, or none if everybody may use it.

use std::fmt;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock};
use std::time::{Duration, Instant};

use actix_web::http::header::HeaderValue;
use actix_web::web::Query;
use moka::Expiry;
use moka::future::Cache;

use crate::http::access::link::{Link, LinkSecret};
use crate::http::access::signatures;
use crate::http::access::tokens::{self, Holder, KnownIssuer, NoHolder};
use crate::ids::SessionId;
use crate::policy::access::{Caller, Right, Rights, Tenant};
use crate::policy::quota::{Exceeded, Ledger, Limit, Limits, Quota, Standing, Subject};
use crate::protocol::access_file::{AccessFault, AccessSettings, KEY_START, KeyHash, KeyHolder};
use crate::protocol::problem::{More, Problem, ProblemKind};
use crate::runtime::clock::Clock;
use crate::runtime::file_version::FileVersion;
use crate::runtime::moment::Moment;

/// What was found out about a token is believed for so long (plan 6.2),
const BELIEVED: Duration = Duration::from_secs(300);
/// and that it is not valid, or cannot be checked, for less: it may be soon.
const DOUBTED: Duration = Duration::from_secs(3);
/// Tokens about which something is remembered.
const TOKENS_MAX: u64 = 100_000;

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
    pub fn of(authorization: Option<&HeaderValue>, query: &str) -> Result<Option<Self>, Problem> {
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
pub struct Pass {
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
pub enum KeySourceFault {
    #[error("it cannot be read: {0}")]
    Unreadable(#[from] std::io::Error),
    #[error(transparent)]
    Content(#[from] AccessFault),
    #[error("it names no key, no issuer and no introspection, so nobody could use the server")]
    Nobody,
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
    known: RwLock<Seen>,
    link_secret: LinkSecret,
    ledger: Mutex<Ledger>,
    clock: Clock,
}

/// What the file says.
struct Seen {
    /// As it was read last; `None` where it has to be read again.
    version: Option<FileVersion>,
    known: Arc<Known>,
    /// Why what was read last is not used.
    fault: Option<String>,
}

/// The settings, with all that was found out by them.
struct Known {
    text: String,
    settings: AccessSettings,
    issuers: Vec<KnownIssuer>,
    /// By the hashes of tokens.
    tokens: Cache<KeyHash, Result<Pass, NoHolder>>,
}

impl Known {
    fn of(text: String, key: Option<&String>) -> Result<Self, KeySourceFault> {
        let mut settings = AccessSettings::from_yaml(&text)?;
        key.into_iter().for_each(|key| settings.add_operator(key));
        let issuers = settings.issuers.iter().cloned().map(KnownIssuer::from).collect();
        let tokens =
            Cache::builder().max_capacity(TOKENS_MAX).expire_after(AsLongAsItHolds).build();
        Ok(Self { text, settings, issuers, tokens })
    }
}

struct AsLongAsItHolds;

impl Expiry<KeyHash, Result<Pass, NoHolder>> for AsLongAsItHolds {
    fn expire_after_create(
        &self,
        _: &KeyHash,
        found: &Result<Pass, NoHolder>,
        _: Instant,
    ) -> Option<Duration> {
        let Ok(pass) = found else { return Some(DOUBTED) };
        let left =
            pass.expires_s.map(|at| at.saturating_sub(jsonwebtoken::get_current_timestamp()));
        Some(left.map_or(BELIEVED, |left| BELIEVED.min(Duration::from_secs(left))))
    }
}

impl Authenticator {
    /// # Errors
    /// The file cannot be used, or nobody could use the server.
    pub fn new(
        source: KeySource,
        link_secret: LinkSecret,
        clock: Clock,
    ) -> Result<Self, KeySourceFault> {
        signatures::install();
        let known = Arc::new(Known::of(source.read()?, source.key.as_ref())?);
        if known.settings.knows_nobody() {
            return Err(KeySourceFault::Nobody);
        }
        let known = RwLock::new(Seen { version: None, known, fault: None });
        Ok(Self { source, known, link_secret, ledger: Mutex::default(), clock })
    }

    /// What is known at present. The file is read again if it has changed. One that cannot be used changes nothing.
    fn known(&self) -> Arc<Known> {
        // Nothing that could panic leaves it half changed.
        let seen = self.known.read().unwrap_or_else(PoisonError::into_inner);
        let Some(file) = &self.source.file else { return Arc::clone(&seen.known) };
        let version = FileVersion::of(file, &self.clock);
        if version.is_some() && seen.version == version {
            return Arc::clone(&seen.known);
        }
        drop(seen);
        let read = self.source.read();
        let mut seen = self.known.write().unwrap_or_else(PoisonError::into_inner);
        seen.version = version;
        let known = match read {
            Ok(text) if text == seen.known.text => Ok(Arc::clone(&seen.known)),
            Ok(text) => Known::of(text, self.source.key.as_ref()).map(Arc::new),
            Err(error) => Err(error.into()),
        };
        let fault = known.as_ref().err().map(ToString::to_string);
        let file = file.display();
        if let Some(fault) = fault.as_ref().filter(|_| seen.fault != fault) {
            tracing::warn!(
                "{file} cannot be used, so what it said before still holds, also for keys that were taken out: {fault}"
            );
        }
        seen.fault = fault;
        if let Ok(known) = known
            && !Arc::ptr_eq(&known, &seen.known)
        {
            tracing::info!("{file} has changed, and holds from now on");
            if known.settings.limits != seen.known.settings.limits {
                self.ledger().begin_anew();
            }
            seen.known = known;
        }
        Arc::clone(&seen.known)
    }

    /// Who shows this.
    ///
    /// # Errors
    /// 401 where nobody does, 503 where that cannot be found out.
    pub async fn identify(&self, credential: &Credential) -> Result<Pass, Problem> {
        let known = self.known();
        let found = match self.recall(&known, credential).await {
            Some(found) => found,
            None => self.find_out(&known, credential).await,
        };
        found.map_err(problem_of)
    }

    /// Who is known to show this, without anybody being asked.
    async fn recall(
        &self,
        known: &Known,
        credential: &Credential,
    ) -> Option<Result<Pass, NoHolder>> {
        let token = match credential {
            Credential::Link(text) => return Some(self.follow(known, text)),
            Credential::Bearer(token) => token,
        };
        let hash = KeyHash::of(token);
        if let Some(KeyHolder { caller, limit }) = known.settings.keys.get(&hash) {
            let (caller, limit) = (Arc::clone(caller), *limit);
            return Some(Ok(Pass { caller, limit, expires_s: None, key: Some(hash) }));
        }
        if token.starts_with(KEY_START) {
            return Some(Err(NoHolder::Refused("the server does not know this key".to_owned())));
        }
        let found = known.tokens.get(&hash).await?;
        // Kept to the second, and it may end within one.
        let ended = |pass: &Pass| pass.expires_s.is_some_and(|at| at <= self.unix_s());
        match found.as_ref().is_ok_and(ended) {
            true => Some(Err(NoHolder::Refused("it has expired".to_owned()))),
            false => Some(found),
        }
    }

    /// Asks whoever gave a token out. However many show one token at a time, he is asked once.
    async fn find_out(&self, known: &Known, credential: &Credential) -> Result<Pass, NoHolder> {
        let Credential::Bearer(token) = credential else {
            return Err(NoHolder::Refused("it is no link of this server".to_owned()));
        };
        let limit = known.settings.limits.user;
        let asking = async {
            let named = tokens::issuer_of(token).unwrap_or_default();
            let issuer = known.issuers.iter().find(|issuer| issuer.is(&named));
            let Holder { caller, expires_s } = match (issuer, &known.settings.introspection) {
                (Some(issuer), _) => issuer.holder(token, &self.clock).await?,
                (None, Some(asked)) => tokens::introspect(asked, token, &self.clock).await?,
                (None, None) => {
                    let reason = "the server takes no tokens of its issuer";
                    return Err(NoHolder::Refused(reason.to_owned()));
                }
            };
            Ok(Pass { caller: Arc::new(caller), limit, expires_s, key: None })
        };
        known.tokens.get_with(KeyHash::of(token), asking).await
    }

    fn follow(&self, known: &Known, text: &str) -> Result<Pass, NoHolder> {
        let refused = |reason: &str| NoHolder::Refused(reason.to_owned());
        let Link { session, expires_s, tenant, name, key } = Link::read(text, &self.link_secret)
            .ok_or_else(|| refused("it is no link of this server"))?;
        if expires_s <= self.unix_s() {
            return Err(refused("the link has expired"));
        }
        let tenant = Tenant::new(&tenant);
        let limit = match key {
            None => known.settings.limits.user,
            Some(key) => {
                let holder =
                    known.settings.keys.get(&key).filter(|KeyHolder { caller, .. }| {
                        caller.may(Right::Read) && caller.sees(session, &tenant)
                    });
                holder
                    .ok_or_else(|| refused("the key that it was made with is no longer valid"))?
                    .limit
            }
        };
        let rights = Rights::from_iter([Right::Read]);
        let caller = Arc::new(Caller { name: name.into(), tenant, rights, only: Some(session) });
        Ok(Pass { caller, limit, expires_s: Some(expires_s), key })
    }

    /// A link to a session of this tenant for `valid`, or for as long as the token of its maker, and when it ends in
    /// seconds since 1970.
    pub fn link(
        &self,
        session: SessionId,
        tenant: &Tenant,
        valid: Duration,
        by: &Pass,
    ) -> (String, u64) {
        let expires_s = self.unix_s() + valid.as_secs();
        let expires_s = by.expires_s.map_or(expires_s, |ends| ends.min(expires_s));
        // Whoever uses it does not use up what its maker may ask for.
        let name = match by.caller.only {
            Some(_) => by.caller.name.to_string(),
            None => format!("link of {}", by.caller.name),
        };
        let tenant = tenant.as_str().to_owned();
        let link = Link { session, expires_s, tenant, name, key: by.key };
        (link.sign(&self.link_secret), expires_s)
    }

    fn unix_s(&self) -> u64 {
        u64::try_from(self.clock.wall().unix_microseconds / 1_000_000).unwrap_or(0)
    }

    /// Lets a request in, and counts it: who asks, and how he and others stand with their quotas then.
    ///
    /// # Errors
    /// 401, 429 or 503. A token that nobody knows yet is asked about only if its address has something left. Whoever is
    /// not let in is always counted.
    pub async fn admit(
        &self,
        credential: Option<&Credential>,
        address: Option<&Subject>,
        is_counted: bool,
    ) -> (Result<Pass, Problem>, Vec<Standing>) {
        let known = self.known();
        let found = match credential {
            Some(credential) => self.recall(&known, credential).await,
            None => None,
        };
        let pass = found.as_ref().and_then(|found| found.as_ref().ok());
        if let Some(pass) = pass.filter(|_| !is_counted) {
            return (Ok(pass.clone()), vec![]);
        }
        let limits = known.settings.limits;
        let mut standing = match self.count_by(limits, pass, address) {
            Ok(standing) => standing,
            Err(exceeded) => return (Err(exceeded), vec![]),
        };
        let Some(credential) = credential else {
            let detail = "the request has neither key nor token";
            let problem = Problem::new(ProblemKind::AuthenticationRequired, detail);
            return (Err(problem.with_way_out("send `Authorization: Bearer KEY`")), standing);
        };
        if let Some(found) = found {
            return (found.map_err(problem_of), standing);
        }
        let found = self.find_out(&known, credential).await.map_err(problem_of);
        let counted = found.and_then(|pass| match self.count_by(limits, Some(&pass), address) {
            Ok(own) => {
                standing = own;
                Ok(pass)
            }
            Err(exceeded) => Err(exceeded),
        });
        (counted, standing)
    }

    /// Counts a request, and tells how those stand with their quotas whose it is.
    ///
    /// # Errors
    /// 429 where one of them is used up.
    fn count_by(
        &self,
        limits: Limits,
        pass: Option<&Pass>,
        address: Option<&Subject>,
    ) -> Result<Vec<Standing>, Problem> {
        let of = whose(limits, pass, address).into_iter();
        let quotas = of.filter_map(|(subject, limit)| Some((subject, limit.requests?)));
        let quotas: Vec<(Subject, Quota)> = quotas.collect();
        let now = self.clock.now().since(Moment::default());
        self.ledger().count(&quotas, now).map_err(|Exceeded { policies, retry_after }| {
            exceeded("the quota of requests is used up", policies, retry_after)
        })
    }

    /// Counts one more request of somebody who was let in.
    ///
    /// # Errors
    /// 429 where a quota is used up.
    pub fn count(&self, pass: &Pass, address: Option<&Subject>) -> Result<(), Problem> {
        self.count_by(self.known().settings.limits, Some(pass), address).map(drop)
    }

    /// A place for a stream, which lasts until it is dropped.
    ///
    /// # Errors
    /// 429 where there is none.
    pub fn enter(
        self: &Arc<Self>,
        pass: &Pass,
        address: Option<&Subject>,
    ) -> Result<StreamPlace, Problem> {
        let of = whose(self.known().settings.limits, Some(pass), address).into_iter();
        let places = of.filter_map(|(subject, limit)| Some((subject, limit.streams?)));
        let places: Vec<(Subject, u32)> = places.collect();
        self.ledger().enter(&places).map_err(|policies| {
            exceeded("as many streams are open as may be", policies, Duration::from_secs(1))
        })?;
        Ok(StreamPlace { authenticator: Arc::clone(self), places })
    }

    fn ledger(&self) -> MutexGuard<'_, Ledger> {
        // Nothing that could panic leaves it half changed.
        self.ledger.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Whose limits hold for a request or stream: those of nobody where the caller has none.
fn whose(limits: Limits, pass: Option<&Pass>, address: Option<&Subject>) -> Vec<(Subject, Limit)> {
    if pass.is_some_and(|pass| pass.caller.may(Right::Admin)) {
        return vec![];
    }
    let Some(pass) = pass else {
        // Others at the address are not to suffer from them.
        let stranger = address.cloned().map(Subject::of_stranger);
        return stranger.map(|stranger| (stranger, limits.address)).into_iter().collect();
    };
    let user = {
        let Caller { tenant, name, .. } = &*pass.caller;
        (Subject::User(tenant.clone(), Arc::clone(name)), pass.limit)
    };
    let address = address.map(|address| (address.clone(), limits.address));
    [user].into_iter().chain(address).chain([(Subject::All, limits.all)]).collect()
}

/// A stream's place among those that its caller, its address and all together may have.
pub struct StreamPlace {
    authenticator: Arc<Authenticator>,
    places: Vec<(Subject, u32)>,
}

impl fmt::Debug for StreamPlace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("StreamPlace").field(&self.places).finish()
    }
}

impl Drop for StreamPlace {
    fn drop(&mut self) {
        self.authenticator.ledger().leave(&self.places);
    }
}

fn exceeded(what: &str, policies: Vec<&'static str>, retry_after: Duration) -> Problem {
    let detail = format!("{what}, by the limits `{}`", policies.join("` and `"));
    let problem = Problem::new(ProblemKind::QuotaExceeded, detail).with_retry_after(retry_after);
    let problem = problem.with_way_out("`limits` in the server's access.yaml sets others");
    let more = More { violated_policies: policies, ..More::default() };
    Problem { more: Some(Box::new(more)), ..problem }
}

fn problem_of(no_holder: NoHolder) -> Problem {
    match no_holder {
        NoHolder::Refused(reason) => Problem::new(ProblemKind::InvalidCredentials, reason),
        NoHolder::Unavailable(reason) => {
            Problem::new(ProblemKind::IssuerUnavailable, reason).with_retry_after(DOUBTED)
        }
    }
}
