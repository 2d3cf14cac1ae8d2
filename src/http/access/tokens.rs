//! Tokens that others have given out: signed ones, whose keys are found by discovery, and opaque ones, about which their
//! issuer is asked.

use std::pin::pin;
use std::sync::{PoisonError, RwLock};
use std::time::Duration;

use actix_web::error::PayloadError;
use actix_web::web::Bytes;
use awc::error::SendRequestError;
use awc::{Client, ClientResponse};
use futures_util::Stream;
use futures_util::future::{Either, select};
use jsonwebtoken::jwk::{Jwk, JwkSet, PublicKeyUse};
use jsonwebtoken::{Algorithm, AlgorithmFamily, DecodingKey, Header, Validation, dangerous};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::sync::Mutex;

use crate::policy::access::Caller;
use crate::policy::quota::Quota;
use crate::protocol::access_file::{Grant, Introspection, Issuer};
use crate::runtime::clock::Clock;
use crate::runtime::moment::Moment;

/// Whoever is asked about a token has this long to answer,
const ISSUER_TIMEOUT: Duration = Duration::from_secs(5);
/// in at most so many bytes.
const MAX_RESPONSE_BYTES: usize = 1 << 20;
/// Keys are asked for anew after this time, so that one which was withdrawn is not trusted for much longer.
const JWKS_CACHE_TTL: Duration = Duration::from_secs(300);
/// How often keys are asked for at most: a token may name one that nobody has.
const JWKS_FETCH_QUOTA: Quota = Quota { requests: 5, window: Duration::from_secs(60) };
/// How far the clock of an issuer may be ahead of ours.
const MAX_CLOCK_SKEW_S: u64 = 10;

/// Who holds a token, and until when, in seconds since 1970.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VerifiedToken {
    pub caller: Caller,
    pub expires_s: Option<u64>,
}

/// Why nobody is known to hold a token.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AuthError {
    #[error("{0}")]
    Invalid(String),
    /// It may be valid.
    #[error("{0}")]
    Unavailable(String),
}

impl AuthError {
    fn invalid(reason: impl ToString) -> Self {
        Self::Invalid(reason.to_string())
    }
}

/// An issuer, with the keys that it signs with at present.
#[derive(Debug)]
pub struct JwtValidator {
    issuer: Issuer,
    keys: RwLock<Option<(Moment, JwkSet)>>,
    /// Held by whoever fetches them; when the quota of fetches is full again.
    fetch_lock: Mutex<Duration>,
}

/// What every issuer says of itself (OpenID Connect Discovery 1.0 §3).
#[derive(Deserialize)]
struct DiscoveryDocument {
    issuer: String,
    jwks_uri: String,
}

impl From<Issuer> for JwtValidator {
    fn from(issuer: Issuer) -> Self {
        Self { issuer, keys: RwLock::default(), fetch_lock: Mutex::default() }
    }
}

/// What a signed token says, before anybody has verified it.
pub fn unverified_issuer(token: &str) -> Option<String> {
    let claims: Value = dangerous::insecure_decode_claims(token).ok()?;
    Some(claims.get("iss")?.as_str()?.to_owned())
}

impl JwtValidator {
    pub fn has_issuer(&self, issuer: &str) -> bool {
        self.issuer.url == issuer
    }

    /// Who holds a token of this issuer (RFC 7519, RFC 8725).
    ///
    /// # Errors
    /// It is not valid here and now, or its keys cannot be had.
    pub async fn validate(&self, token: &str, clock: &Clock) -> Result<VerifiedToken, AuthError> {
        let header = jsonwebtoken::decode_header(token).map_err(AuthError::invalid)?;
        if header.alg.family() == AlgorithmFamily::Hmac {
            return Err(AuthError::invalid("tokens with a shared secret are not taken"));
        }
        let keys = self.keys_for(&header, clock).await?;
        let mut validation = Validation::new(header.alg);
        validation.set_audience(&[&self.issuer.audience]);
        validation.set_issuer(&[&self.issuer.url]);
        validation.set_required_spec_claims(&["exp", "iss", "aud"]);
        validation.leeway = 0;
        let mut last_error = AuthError::invalid("its issuer has no key of this name and kind");
        for key in keys {
            match jsonwebtoken::decode::<Value>(token, &key, &validation) {
                Ok(token) => return validate_claims(&self.issuer.grant, &token.claims),
                Err(error) => last_error = AuthError::invalid(error),
            }
        }
        Err(last_error)
    }

    /// The keys that may have signed a token with this header.
    async fn keys_for(
        &self,
        header: &Header,
        clock: &Clock,
    ) -> Result<Vec<DecodingKey>, AuthError> {
        if let Some((true, found)) = self.cached_keys(header, clock) {
            return Ok(found);
        }
        // Tokens whose keys are known do not wait here.
        let mut full_at = self.fetch_lock.lock().await;
        let cached = self.cached_keys(header, clock);
        if let Some((true, found)) = cached {
            return Ok(found);
        }
        let now = clock.now();
        let since_start = now.since(Moment::default());
        let full_after = JWKS_FETCH_QUOTA.refill_time_after_request(*full_at, since_start);
        if full_after <= JWKS_FETCH_QUOTA.window {
            *full_at = since_start + full_after;
            match self.fetch_jwks(clock).await {
                Ok(set) => {
                    let found = matching_keys(&set, header);
                    *self.keys.write().unwrap_or_else(PoisonError::into_inner) = Some((now, set));
                    return Ok(found);
                }
                Err(error) => {
                    tracing::warn!("the keys of {} cannot be had: {error}", self.issuer.url);
                }
            }
        }
        // Keys that were there before are better than none.
        cached.map(|(_, found)| found).ok_or_else(|| {
            AuthError::Unavailable("the keys of the token's issuer cannot be had".to_owned())
        })
    }

    /// Those that are known, and whether they will do: they are there, and were fetched lately.
    fn cached_keys(&self, header: &Header, clock: &Clock) -> Option<(bool, Vec<DecodingKey>)> {
        // Nothing that could panic leaves them half changed.
        let keys = self.keys.read().unwrap_or_else(PoisonError::into_inner);
        let (fetched_at, set) = keys.as_ref()?;
        let found = matching_keys(set, header);
        let is_recent = clock.now().since(*fetched_at) < JWKS_CACHE_TTL;
        Some((is_recent && !found.is_empty(), found))
    }

    async fn fetch_jwks(&self, clock: &Clock) -> Result<JwkSet, String> {
        let url = &self.issuer.url;
        let discovery_url =
            format!("{}/.well-known/openid-configuration", url.trim_end_matches('/'));
        let DiscoveryDocument { issuer, jwks_uri } =
            receive_json(client().get(&discovery_url).send(), clock).await?;
        if issuer != *url {
            return Err(format!("it calls itself {issuer}"));
        }
        let set: Value = receive_json(client().get(&jwks_uri).send(), clock).await?;
        // One key that nobody here understands must not cost the others.
        let keys = set.get("keys").and_then(Value::as_array).into_iter().flatten();
        let keys = keys.filter_map(|key| Jwk::deserialize(key).ok()).collect();
        Ok(JwkSet { keys })
    }
}

/// Keys of a set for this header. Many sets name no algorithm, and some no key.
fn matching_keys(set: &JwkSet, header: &Header) -> Vec<DecodingKey> {
    let is_match = |key: &&Jwk| {
        let id_matches = header.kid.is_none() || key.common.key_id == header.kid;
        let is_signing_key = !matches!(key.common.public_key_use, Some(PublicKeyUse::Encryption));
        let algorithm = key.common.key_algorithm;
        let algorithm = algorithm.map(|algorithm| algorithm.to_string().parse::<Algorithm>().ok());
        id_matches
            && is_signing_key
            && algorithm.is_none_or(|algorithm| algorithm == Some(header.alg))
    };
    let keys = set.keys.iter().filter(is_match).filter_map(|key| DecodingKey::from_jwk(key).ok());
    keys.filter(|key| key.family() == header.alg.family()).collect()
}

/// What a server says of a token (RFC 7662 §2.2).
#[derive(Deserialize)]
struct IntrospectionResponse {
    active: bool,
    #[serde(flatten)]
    claims: serde_json::Map<String, Value>,
}

/// Asks who holds an opaque token.
///
/// # Errors
/// Nobody does any more, or the server does not say.
pub async fn introspect(
    config: &Introspection,
    token: &str,
    clock: &Clock,
) -> Result<VerifiedToken, AuthError> {
    let Introspection { url, client_id, client_secret, audience, grant } = config;
    let request = client().post(url).basic_auth(url_encode(client_id), url_encode(client_secret));
    let form = [("token", token), ("token_type_hint", "access_token")];
    let response = receive_json(request.send_form(&form), clock).await;
    let IntrospectionResponse { active, claims } = response.map_err(|error| {
        tracing::warn!("{url} does not say who holds a token: {error}");
        AuthError::Unavailable("whoever gave out the token does not answer".to_owned())
    })?;
    if !active {
        return Err(AuthError::invalid("whoever gave it out says that it is not valid"));
    }
    if let Some(audience) = audience
        && !has_audience(audience, claims.get("aud"))
    {
        return Err(AuthError::invalid("it is for somebody else"));
    }
    validate_claims(grant, &Value::Object(claims))
}

/// Whether a token is for `audience`, which may be one of several.
fn has_audience(audience: &str, claim: Option<&Value>) -> bool {
    let array_items = claim.and_then(Value::as_array).into_iter().flatten();
    claim.into_iter().chain(array_items).any(|value| value == audience)
}

/// Who holds a token that says this, if it is valid now.
fn validate_claims(grant: &Grant, claims: &Value) -> Result<VerifiedToken, AuthError> {
    let seconds = |name: &str| match claims.get(name) {
        None | Some(Value::Null) => Ok(None),
        Some(at) => match at.as_f64() {
            Some(at) => Ok(Some(at as u64)),
            None => Err(AuthError::Invalid(format!("its `{name}` is no number"))),
        },
    };
    let (now, expires_s) = (jsonwebtoken::get_current_timestamp(), seconds("exp")?);
    if seconds("nbf")?.is_some_and(|not_before| not_before > now + MAX_CLOCK_SKEW_S) {
        return Err(AuthError::invalid("it is not valid yet"));
    }
    if expires_s.is_some_and(|expiry| expiry <= now) {
        return Err(AuthError::invalid("it has expired"));
    }
    let caller = grant.caller(claims).map_err(AuthError::Invalid)?;
    Ok(VerifiedToken { caller, expires_s })
}

/// As RFC 6749 §2.3.1 wants names and secrets in a header.
fn url_encode(text: &str) -> String {
    let form = serde_urlencoded::to_string([("", text)]).unwrap_or_default();
    form.trim_start_matches('=').to_owned()
}

/// What is answered within [`ISSUER_TIMEOUT`], head and body.
async fn receive_json<T: DeserializeOwned, S: Stream<Item = Result<Bytes, PayloadError>>>(
    request: impl Future<Output = Result<ClientResponse<S>, SendRequestError>>,
    clock: &Clock,
) -> Result<T, String> {
    let received = async {
        let mut response = request.await.map_err(|error| error.to_string())?;
        if !response.status().is_success() {
            return Err(format!("status {}", response.status()));
        }
        // Whatever its type: a key set has one of its own.
        let body = response.body().limit(MAX_RESPONSE_BYTES).await;
        let body = body.map_err(|error| error.to_string())?;
        serde_json::from_slice(&body).map_err(|error| error.to_string())
    };
    match select(pin!(received), pin!(clock.sleep(ISSUER_TIMEOUT))).await {
        Either::Left((received, _)) => received,
        Either::Right(_) => Err(format!("no answer within {} s", ISSUER_TIMEOUT.as_secs())),
    }
}

/// That of this thread. It reads the certificates that the machine trusts when it is made.
fn client() -> Client {
    thread_local!(static CLIENT: Client = Client::builder().timeout(ISSUER_TIMEOUT).finish());
    CLIENT.with(Clone::clone)
}
