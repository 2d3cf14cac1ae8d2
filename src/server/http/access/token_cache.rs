//! A cache of the results of verifying bearer tokens, so that a token is not verified again for every
//! request.

use std::time::{Duration, Instant};

use moka::Expiry;
use moka::future::Cache;
use weir_protocol::access_file::KeyHash;
use weir_runtime::clock::Clock;

use crate::access::credential::{Identity, unix_seconds};
use crate::access::tokens::AuthError;

/// Maximum time for which a successful token verification is cached.
const TOKEN_CACHE_TTL: Duration = Duration::from_secs(300);
/// Time for which a failed token verification is cached. Short, because a retry may soon succeed.
pub(super) const NEGATIVE_CACHE_TTL: Duration = Duration::from_secs(3);
/// Maximum number of bearer tokens whose verification result, successful or not, is cached.
const MAX_CACHED_TOKENS: u64 = 100_000;

/// The result of verifying a token.
type Verification = Result<Identity, AuthError>;

/// The recent verifications, successful or not, by the hash of their token.
pub(super) struct TokenCache {
    verifications: Cache<KeyHash, Verification>,
}

impl TokenCache {
    pub(super) fn new() -> Self {
        let verifications =
            Cache::builder().max_capacity(MAX_CACHED_TOKENS).expire_after(TokenExpiry).build();
        Self { verifications }
    }

    /// Returns the cached result for the token that has `hash`, if there is one.
    pub(super) async fn get(&self, hash: &KeyHash, clock: &Clock) -> Option<Verification> {
        let verification = self.verifications.get(hash).await?;

        // Cache lifetimes are whole seconds, so an entry can outlive its token by up to one second.
        if let Ok(identity) = &verification
            && identity.expires_s.is_some_and(|expires_s| expires_s <= unix_seconds(clock))
        {
            let reason = "the token has expired; get a new one";
            return Some(Err(AuthError::Invalid(reason.to_owned())));
        }
        Some(verification)
    }

    /// Returns the cached result for `token`, or runs `verify` and caches its result. Concurrent
    /// calls with the same token share one verification.
    pub(super) async fn get_or_verify(
        &self,
        token: &str,
        verify: impl Future<Output = Verification>,
    ) -> Verification {
        self.verifications.get_with(KeyHash::from_key(token), verify).await
    }
}

/// Chooses how long a verification stays in the cache.
struct TokenExpiry;

impl Expiry<KeyHash, Verification> for TokenExpiry {
    fn expire_after_create(
        &self,
        _: &KeyHash,
        verification: &Verification,
        _: Instant,
    ) -> Option<Duration> {
        let Ok(identity) = verification else { return Some(NEGATIVE_CACHE_TTL) };
        let Some(expires_s) = identity.expires_s else { return Some(TOKEN_CACHE_TTL) };

        let remaining_s = expires_s.saturating_sub(jsonwebtoken::get_current_timestamp());
        Some(TOKEN_CACHE_TTL.min(Duration::from_secs(remaining_s)))
    }
}
