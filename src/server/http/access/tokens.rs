//! Verification of tokens from external issuers: JWTs, whose signing keys are found by OpenID
//! Connect discovery, and opaque tokens, which are checked by introspection.

use std::pin::pin;
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

use actix_web::error::PayloadError;
use actix_web::web::Bytes;
use awc::error::SendRequestError;
use awc::{Client, ClientResponse};
use futures_util::Stream;
use futures_util::future::{Either, select};
use jsonwebtoken::errors::{Error as JwtError, ErrorKind as JwtErrorKind};
use jsonwebtoken::jwk::{Jwk, JwkSet, PublicKeyUse};
use jsonwebtoken::{Algorithm, AlgorithmFamily, DecodingKey, Header, Validation, dangerous};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::sync::{Mutex, Semaphore};
use weir_policy::access::Caller;
use weir_protocol::access_file::{Grant, Introspection, Issuer};
use weir_runtime::clock::Clock;
use weir_runtime::moment::Moment;
use weir_telemetry::http_client::describe_error;

use crate::access::issuer_client;

/// Timeout for an HTTP request to a token issuer (identity provider), for its metadata, its signing
/// keys or a token introspection.
const ISSUER_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum size of a JSON response from a token issuer (identity provider), in bytes.
const MAX_RESPONSE_BYTES: usize = 1 << 20;
/// Time after which an issuer's key set is fetched again, so that a revoked key soon stops being
/// trusted.
const JWKS_CACHE_TTL: Duration = Duration::from_secs(300);
/// Minimum time between two fetches of an issuer's key set. A token with an unknown key ID waits for
/// the next fetch, so forged tokens can neither flood the issuer nor hide a new key.
const JWKS_FETCH_INTERVAL: Duration = Duration::from_secs(1);
/// Time after a failed fetch of a key set during which tokens do not wait for another attempt.
const JWKS_FAILURE_BACKOFF: Duration = Duration::from_secs(5);
/// Limits the concurrent introspection requests of this process, each of which takes a socket.
static INTROSPECTION_SLOTS: Semaphore = Semaphore::const_new(32);
/// How far an issuer's clock may be ahead of the local clock, in seconds.
const MAX_CLOCK_SKEW_S: u64 = 10;

/// The claims and values by which issuers mark an access token.
const ACCESS_TOKEN_KINDS: [(&str, &str); 3] =
    [("typ", "Bearer"), ("token_type", "Bearer"), ("token_use", "access")];
/// The claims and values by which issuers mark ID tokens and refresh tokens.
const OTHER_TOKEN_KINDS: [(&str, &str); 5] = [
    ("typ", "ID"),
    ("typ", "Refresh"),
    ("typ", "Offline"),
    ("token_use", "id"),
    ("token_use", "refresh_token"),
];

/// The caller that a token identifies, and the token's expiry in Unix seconds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct VerifiedToken {
    pub caller: Caller,
    pub expires_s: Option<u64>,
}

/// Why an API key, token or signed link was not accepted: it is invalid, it has no permission, or
/// the token's issuer could not be reached to verify it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum AuthError {
    #[error("{0}")]
    Invalid(String),
    /// The issuer is unavailable, so the token may still be valid.
    #[error("{0}")]
    Unavailable(String),
    /// The token is valid. It is not accepted, because some endpoints are open to every caller.
    #[error("the token has no permission on this server")]
    NoPermission,
}

impl AuthError {
    pub(super) fn invalid(reason: impl ToString) -> Self {
        Self::Invalid(reason.to_string())
    }

    fn wrong_audience() -> Self {
        Self::invalid("the token has the wrong audience (`aud`); get a token for this server")
    }

    fn not_an_access_token(evidence: &str) -> Self {
        Self::invalid(format!(
            "the token is not an access token ({evidence}); send an access token"
        ))
    }

    /// Describes why a JWT was rejected, and what the caller can do.
    fn from_jwt(error: JwtError) -> Self {
        match error.into_kind() {
            JwtErrorKind::ExpiredSignature => Self::invalid("the token has expired; get a new one"),
            JwtErrorKind::InvalidSignature => {
                Self::invalid("the token's signature is invalid; get a new token from the issuer")
            }
            JwtErrorKind::MissingRequiredClaim(claim) => Self::invalid(format!(
                "the token lacks a valid `{claim}` claim; configure the issuer to include it"
            )),
            other => Self::invalid(format!(
                "the token is not a valid JWT ({}); get a new token from the issuer",
                JwtError::from(other)
            )),
        }
    }
}

/// Validates the JWTs of one issuer and caches its signing keys (JWKS).
#[derive(Debug)]
pub(crate) struct JwtValidator {
    url: String,
    /// The entries of the access file for this issuer, in their order.
    entries: Vec<Issuer>,
    keys: RwLock<Option<FetchedKeys>>,
    /// Serializes key set fetches. A token that arrived before the time in it does not start another
    /// fetch. That time is the start of the last fetch, or the end of its backoff if it failed.
    fetch_lock: Arc<Mutex<Option<Moment>>>,
}

/// The result of the last successful fetch of an issuer's key set.
#[derive(Debug)]
struct FetchedKeys {
    /// When the fetch started.
    fetched_at: Moment,
    set: JwkSet,
}

/// The cached keys that match the header of a token.
struct CachedKeys {
    matching: Vec<DecodingKey>,
    /// Whether a key matches, and the key set is younger than `JWKS_CACHE_TTL`.
    is_hit: bool,
}

/// An issuer's metadata (OpenID Connect Discovery 1.0 §3).
#[derive(Deserialize)]
struct DiscoveryDocument {
    issuer: String,
    jwks_uri: String,
}

/// Returns the `iss` claim of a JWT without verifying the signature.
pub(crate) fn unverified_issuer(token: &str) -> Option<String> {
    let claims: Value = dangerous::insecure_decode_claims(token).ok()?;
    Some(claims.get("iss")?.as_str()?.to_owned())
}

impl JwtValidator {
    /// Returns one validator for each distinct issuer in `entries`.
    pub(crate) fn for_entries(entries: &[Issuer]) -> Vec<Arc<Self>> {
        let mut validators: Vec<Arc<Self>> = vec![];
        for Issuer { url, .. } in entries {
            if validators.iter().all(|validator| validator.url != *url) {
                let entries = entries.iter().filter(|entry| entry.url == *url).cloned().collect();
                validators.push(Arc::new(Self {
                    url: url.clone(),
                    entries,
                    keys: RwLock::default(),
                    fetch_lock: Arc::default(),
                }));
            }
        }
        validators
    }

    pub(crate) fn url(&self) -> &str {
        &self.url
    }

    /// Validates the signature and claims of a JWT from this issuer (RFC 7519, RFC 8725).
    ///
    /// # Errors
    /// Fails if the token is invalid or the issuer's keys cannot be fetched.
    pub(crate) async fn validate(
        self: &Arc<Self>,
        token: &str,
        clock: &Clock,
    ) -> Result<VerifiedToken, AuthError> {
        let header = jsonwebtoken::decode_header(token).map_err(AuthError::from_jwt)?;
        if header.alg.family() == AlgorithmFamily::Hmac {
            return Err(AuthError::invalid(
                "HMAC-signed tokens are not supported; use a token signed with RSA, ECDSA or EdDSA",
            ));
        }
        check_jwt_type(&header)?;

        let keys = self.keys_for(&header, clock).await?;
        let mut validation = Validation::new(header.alg);
        // The audience selects the entry, so `accept_claims` checks it.
        validation.validate_aud = false;
        validation.set_issuer(&[&self.url]);
        validation.set_required_spec_claims(&["exp", "iss", "aud"]);
        validation.leeway = 0;

        let mut last_error = AuthError::invalid(
            "the issuer has no signing key that matches the token's `kid` and `alg`; get a new \
             token",
        );
        for key in keys {
            match jsonwebtoken::decode::<Value>(token, &key, &validation) {
                Ok(token) => return self.accept_claims(&token.claims),
                Err(error) => last_error = AuthError::from_jwt(error),
            }
        }
        Err(last_error)
    }

    /// Applies the first entry whose audience and required claims a token with a valid signature has.
    fn accept_claims(&self, claims: &Value) -> Result<VerifiedToken, AuthError> {
        let for_audience =
            || self.entries.iter().filter(|entry| has_audience(&entry.audience, claims.get("aud")));
        let applicable = for_audience().find(|entry| entry.grant.applies_to(claims));

        // An entry that does not apply reports the claim that the token lacks.
        let entry = applicable.or_else(|| for_audience().next());
        validate_claims(&entry.ok_or_else(AuthError::wrong_audience)?.grant, claims)
    }

    /// Returns the candidate signing keys for a token with this header, fetching the key set if
    /// necessary.
    async fn keys_for(
        self: &Arc<Self>,
        header: &Header,
        clock: &Clock,
    ) -> Result<Vec<DecodingKey>, AuthError> {
        if let Some(CachedKeys { matching, is_hit: true }) = self.cached_keys(header, clock) {
            return Ok(matching);
        }

        // Only cache misses wait for the lock.
        let arrived = clock.now();
        let mut last_fetch = Arc::clone(&self.fetch_lock).lock_owned().await;
        let is_cached = self.cached_keys(header, clock).is_some_and(|cached| cached.is_hit);
        if !is_cached && last_fetch.is_none_or(|fetched_at| fetched_at <= arrived) {
            let validator = Arc::clone(self);
            let clock = clock.clone();
            // In a task, so that a client that disconnects cannot cancel the fetch for all others.
            let fetch = actix_web::rt::spawn(async move {
                if let Some(fetched_at) = *last_fetch {
                    let next_fetch = fetched_at.after(JWKS_FETCH_INTERVAL);
                    clock.sleep(next_fetch.since(clock.now())).await;
                }
                *last_fetch = Some(validator.refresh_keys(&clock).await);
            });
            // The task is cancelled only at shutdown, which counts as a failed fetch.
            let _ = fetch.await;
        }

        // After a failed fetch, the keys are stale. They can still accept a token, but not reject one.
        let is_fresh = self
            .keys
            .read()
            .is_ok_and(|keys| keys.as_ref().is_some_and(|keys| keys.fetched_at >= arrived));
        match self.cached_keys(header, clock) {
            Some(cached) if is_fresh || !cached.matching.is_empty() => Ok(cached.matching),
            _ => Err(AuthError::Unavailable(
                "cannot fetch the signing keys of the token's issuer; retry later".to_owned(),
            )),
        }
    }

    /// Fetches and caches the key set. Returns the time from which a token calls for another fetch.
    async fn refresh_keys(&self, clock: &Clock) -> Moment {
        let started = clock.now();
        match self.fetch_jwks(clock).await {
            Ok(set) => {
                let keys = FetchedKeys { fetched_at: started, set };
                *self.keys.write().unwrap_or_else(PoisonError::into_inner) = Some(keys);
                started
            }
            Err(error) => {
                tracing::warn!(
                    event = "issuer_failing",
                    "cannot fetch the signing keys of issuer {}: {error}; check the issuer's URL \
                     in the access file, and that this server can reach it",
                    self.url
                );
                clock.now().after(JWKS_FAILURE_BACKOFF)
            }
        }
    }

    /// Returns the cached keys for a token with `header`, or `None` before the first successful fetch.
    fn cached_keys(&self, header: &Header, clock: &Clock) -> Option<CachedKeys> {
        // Ignoring poison is safe: no panic can leave the keys partially updated.
        let keys = self.keys.read().unwrap_or_else(PoisonError::into_inner);
        let FetchedKeys { fetched_at, set } = keys.as_ref()?;
        let matching = matching_keys(set, header);
        let is_recent = clock.now().since(*fetched_at) < JWKS_CACHE_TTL;
        let is_hit = is_recent && !matching.is_empty();
        Some(CachedKeys { matching, is_hit })
    }

    async fn fetch_jwks(&self, clock: &Clock) -> Result<JwkSet, String> {
        let url = &self.url;
        let discovery_url =
            format!("{}/.well-known/openid-configuration", url.trim_end_matches('/'));
        let DiscoveryDocument { issuer, jwks_uri } =
            receive_json(async || client().get(&discovery_url).force_close().send().await, clock)
                .await?;
        if issuer != *url {
            return Err(format!(
                "its discovery document names the issuer `{issuer}`, which must match the URL \
                 exactly"
            ));
        }

        let set: Value =
            receive_json(async || client().get(&jwks_uri).force_close().send().await, clock)
                .await?;
        // Skip unsupported keys instead of rejecting the whole set.
        let keys = set.get("keys").and_then(Value::as_array).into_iter().flatten();
        let keys = keys.filter_map(|key| Jwk::deserialize(key).ok()).collect();
        Ok(JwkSet { keys })
    }
}

/// Rejects a JWT that is explicitly typed as something other than an access token, such as
/// `logout+jwt` (RFC 8725 §3.11, RFC 9068 §2.1). Many issuers use the generic type `JWT`.
fn check_jwt_type(header: &Header) -> Result<(), AuthError> {
    let media_type = header.typ.as_deref().unwrap_or_default().to_ascii_lowercase();
    match media_type.trim_start_matches("application/").strip_suffix("+jwt") {
        None | Some("at") => Ok(()),
        Some(_) => Err(AuthError::not_an_access_token("its `typ` is not `at+jwt`")),
    }
}

/// Returns the keys in `set` that match `header`. Many keys omit `alg`, and some tokens omit `kid`.
fn matching_keys(set: &JwkSet, header: &Header) -> Vec<DecodingKey> {
    let is_match = |key: &&Jwk| {
        let id_matches = header.kid.is_none() || key.common.key_id == header.kid;
        let is_signing_key = !matches!(key.common.public_key_use, Some(PublicKeyUse::Encryption));
        let algorithm_matches = key.common.key_algorithm.is_none_or(|algorithm| {
            algorithm.to_string().parse::<Algorithm>().ok() == Some(header.alg)
        });
        id_matches && is_signing_key && algorithm_matches
    };
    let keys = set.keys.iter().filter(is_match).filter_map(|key| DecodingKey::from_jwk(key).ok());
    keys.filter(|key| key.family() == header.alg.family()).collect()
}

/// A token introspection response (RFC 7662 §2.2).
#[derive(Deserialize)]
struct IntrospectionResponse {
    active: bool,
    #[serde(flatten)]
    claims: serde_json::Map<String, Value>,
}

/// Verifies an opaque token at the introspection endpoint.
///
/// # Errors
/// Fails if the token is inactive or invalid, or if the endpoint is unavailable.
pub(crate) async fn introspect(
    config: &Introspection,
    token: &str,
    clock: &Clock,
) -> Result<VerifiedToken, AuthError> {
    let Introspection { url, client_id, client_secret, audience, grant } = config;
    let request =
        || client().post(url).basic_auth(url_encode(client_id), url_encode(client_secret));
    let form = [("token", token), ("token_type_hint", "access_token")];
    let response = async || {
        let _slot = INTROSPECTION_SLOTS.acquire().await;
        request().send_form(&form).await
    };
    let response = receive_json(response, clock).await;

    let IntrospectionResponse { active, claims } = response.map_err(|error| {
        tracing::warn!(
            event = "issuer_failing",
            "token introspection at {url} failed: {error}; check `introspection` in the access \
             file, and that this server can reach the URL"
        );
        AuthError::Unavailable(
            "the token introspection endpoint is unavailable; retry later".to_owned(),
        )
    })?;

    if !active {
        return Err(AuthError::invalid("the issuer reports the token as inactive; get a new one"));
    }
    if let Some(audience) = audience
        && !has_audience(audience, claims.get("aud"))
    {
        return Err(AuthError::wrong_audience());
    }
    check_introspected_type(config, claims.get("token_type"))?;
    validate_claims(grant, &Value::Object(claims))
}

/// Rejects an introspected token that may be a refresh token. Many issuers report those without a
/// `token_type`, and some report no type at all, so the audience must then tell them apart.
fn check_introspected_type(config: &Introspection, found: Option<&Value>) -> Result<(), AuthError> {
    let is_bearer = |name: &str| {
        ["bearer", "access_token"].iter().any(|bearer| name.eq_ignore_ascii_case(bearer))
    };
    match found.and_then(Value::as_str) {
        Some(name) if is_bearer(name) => Ok(()),
        Some(_) => Err(AuthError::not_an_access_token("its `token_type` is not `Bearer`")),
        None if config.audience.is_some() => Ok(()),
        None => Err(AuthError::invalid(
            "the issuer reports no `token_type`, so this may be a refresh token; send an access \
             token, or ask the operator to set `introspection.audience`",
        )),
    }
}

/// Rejects claims that show that a token must not be used as a bearer access token.
fn check_purpose(claims: &Value) -> Result<(), AuthError> {
    if !claims["cnf"].is_null() {
        return Err(AuthError::invalid(
            "the token is bound to a key (`cnf`), and this server cannot check its possession; get \
             a bearer token",
        ));
    }
    // A logout token need not have a `typ` (OpenID Connect Back-Channel Logout 1.0 §2.4).
    if claims["events"].is_object() {
        return Err(AuthError::not_an_access_token("it has an `events` claim"));
    }
    for (claim, kind) in OTHER_TOKEN_KINDS {
        if claims[claim] == kind {
            return Err(AuthError::not_an_access_token(&format!("its `{claim}` is `{kind}`")));
        }
    }

    // These claims are defined for ID tokens (OpenID Connect Core 1.0 §2, §3.3.2.11). Before version
    // 25, Keycloak also put `nonce` in access tokens, so an explicit kind takes precedence.
    let is_access_token = ACCESS_TOKEN_KINDS.iter().any(|(claim, kind)| claims[claim] == *kind);
    match ["nonce", "at_hash", "c_hash"].into_iter().find(|claim| !claims[claim].is_null()) {
        Some(claim) if !is_access_token => {
            Err(AuthError::not_an_access_token(&format!("it has the `{claim}` of an ID token")))
        }
        _ => Ok(()),
    }
}

/// Returns whether the `aud` claim, a string or an array, contains `audience`.
fn has_audience(audience: &str, claim: Option<&Value>) -> bool {
    let array_items = claim.and_then(Value::as_array).into_iter().flatten();
    claim.into_iter().chain(array_items).any(|value| value == audience)
}

/// Checks a token's purpose and validity period, and maps its claims to a caller.
fn validate_claims(grant: &Grant, claims: &Value) -> Result<VerifiedToken, AuthError> {
    check_purpose(claims)?;

    let seconds = |name: &str| match claims.get(name) {
        None | Some(Value::Null) => Ok(None),
        Some(claim) => match claim.as_f64() {
            Some(seconds) => Ok(Some(seconds as u64)),
            None => Err(AuthError::Invalid(format!(
                "the token's `{name}` claim is invalid: expected a number of seconds since the \
                 Unix epoch; configure the issuer to send it as a JSON number"
            ))),
        },
    };

    let now = jsonwebtoken::get_current_timestamp();
    let expires_s = seconds("exp")?;
    if seconds("nbf")?.is_some_and(|not_before| not_before > now + MAX_CLOCK_SKEW_S) {
        return Err(AuthError::invalid(
            "the token is not valid yet (`nbf`); retry later, or check the clocks of the issuer \
             and the server",
        ));
    }
    if expires_s.is_some_and(|expiry| expiry <= now) {
        return Err(AuthError::invalid("the token has expired; get a new one"));
    }

    let caller = grant.caller(claims).map_err(AuthError::Invalid)?;
    if caller.permissions.is_empty() {
        return Err(AuthError::NoPermission);
    }
    Ok(VerifiedToken { caller, expires_s })
}

/// Form-encodes a client ID or secret for HTTP Basic authentication (RFC 6749 §2.3.1).
fn url_encode(text: &str) -> String {
    let form = serde_urlencoded::to_string([("", text)]).unwrap_or_default();
    form.trim_start_matches('=').to_owned()
}

/// Awaits a response and parses its body as JSON. [`ISSUER_TIMEOUT`] covers both headers and body.
async fn receive_json<T: DeserializeOwned, S: Stream<Item = Result<Bytes, PayloadError>>>(
    send: impl AsyncFn() -> Result<ClientResponse<S>, SendRequestError>,
    clock: &Clock,
) -> Result<T, String> {
    let received = async {
        let mut response = match send().await {
            Ok(response) => response,
            // The issuer may have closed a connection of the pool.
            Err(_) => send().await.map_err(|error| describe_error(&error))?,
        };
        if !response.status().is_success() {
            return Err(format!("HTTP status {}", response.status()));
        }
        // Ignore the content type: key sets have their own (`application/jwk-set+json`).
        let body = response.body().limit(MAX_RESPONSE_BYTES).await;
        let body = body.map_err(|error| error.to_string())?;
        serde_json::from_slice(&body)
            .map_err(|error| format!("the response is not the expected JSON document ({error})"))
    };
    match select(pin!(received), pin!(clock.sleep(ISSUER_TIMEOUT))).await {
        Either::Left((received, _)) => received,
        Either::Right(_) => Err(format!("timed out after {} s", ISSUER_TIMEOUT.as_secs())),
    }
}

/// Returns this thread's HTTP client, which keeps its connections for reuse.
fn client() -> Client {
    thread_local!(static CLIENT: Client = issuer_client::build(ISSUER_TIMEOUT));
    CLIENT.with(Clone::clone)
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use weir_protocol::access_file::AccessSettings;

    use super::*;

    /// The provider of the integration tests sends none of these types.
    #[test]
    fn introspected_refresh_token_is_rejected_despite_its_audience() {
        let text = "introspection: {url: 'https://login.example', client_id: weir, \
                    client_secret: secret, audience: weir, permissions: [read]}";
        let config = AccessSettings::from_yaml(text).unwrap().introspection.unwrap();
        assert!(check_introspected_type(&config, None).is_ok());
        assert!(check_introspected_type(&config, Some(&json!("access_token"))).is_ok());
        assert!(check_introspected_type(&config, Some(&json!("refresh_token"))).is_err());
        assert!(check_purpose(&json!({ "token_use": "refresh_token" })).is_err());
    }
}
