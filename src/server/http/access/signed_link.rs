//! Signed links, which grant temporary read access to one session. Browsers need them because
//! `EventSource` and `WebSocket` cannot send an `Authorization` header. A link can also be shared
//! with a user who has no API key.

use std::sync::Arc;

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use serde::{Deserialize, Serialize};
use weir_policy::access::{Caller, Permission, Permissions, Tenant};
use weir_policy::ids::SessionId;
use weir_protocol::access_file::{AccessSettings, KeyHash};

use crate::access::credential::Identity;
use crate::access::tokens::AuthError;

/// The key that signs links. Nodes that share a store use the same key, so they accept each other's
/// links.
pub(crate) type LinkSecret = [u8; 32];

const MAC_BYTES: usize = 32;

/// The contents of a signed, expiring URL token that lets its holder read one session without an
/// API key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SignedLink {
    pub session: SessionId,
    /// Time at which the signed link stops granting access, in Unix seconds.
    pub expires_s: u64,
    /// The session's tenant. Together with `name`, it selects the quota that requests are charged
    /// to.
    pub tenant: String,
    pub name: String,
    /// Hash of the API key that created the link, if any. Removing that key revokes the link.
    pub key: Option<KeyHash>,
}

/// A new link, as its creator receives it.
pub(crate) struct IssuedLink {
    /// The value for the query parameter `link`.
    pub text: String,
    /// Expiry in Unix seconds.
    pub expires_s: u64,
}

impl SignedLink {
    /// Creates a link that expires at `expires_s`, or with the creator's credential if that is
    /// earlier.
    pub(super) fn new(
        session: SessionId,
        tenant: &Tenant,
        expires_s: u64,
        creator: &Identity,
    ) -> Self {
        let expires_s = expires_s.min(creator.expires_s.unwrap_or(u64::MAX));

        // A separate name keeps users of the link from consuming the creator's quota.
        let is_created_with_link = creator.caller.session_scope.is_some();
        let name = if is_created_with_link {
            creator.caller.name.to_string()
        } else {
            format!("link of {}", creator.caller.name)
        };
        Self { session, expires_s, tenant: tenant.as_str().to_owned(), name, key: creator.key }
    }

    /// Returns the identity of the link's holder, who may only read its session. `now_s` is in Unix
    /// seconds.
    ///
    /// # Errors
    /// Fails if the link has expired, or the API key that created it can no longer read in its tenant.
    pub(super) fn into_identity(
        self,
        settings: &AccessSettings,
        now_s: u64,
    ) -> Result<Identity, AuthError> {
        let Self { session, expires_s, tenant, name, key } = self;
        if expires_s <= now_s {
            return Err(AuthError::invalid("the link has expired; create a new link"));
        }

        let tenant = Tenant::new(&tenant);
        let mut limit = settings.limits.user;
        let mut session_names = None;
        if let Some(key) = key {
            let creator = settings.keys.get(&key).filter(|entry| {
                entry.caller.has_permission(Permission::Read)
                    && entry.caller.can_access_tenant(&tenant)
            });
            let Some(creator) = creator else {
                return Err(AuthError::invalid(
                    "the API key that created the link no longer has access; create a new link",
                ));
            };
            limit = creator.limit;
            // The link does not have the session's name, so its owner checks that against the key.
            session_names.clone_from(&creator.caller.session_names);
        }

        let caller = Arc::new(Caller {
            name: name.into(),
            tenant,
            permissions: Permissions::from_iter([Permission::Read]),
            session_scope: Some(session),
            session_names,
        });
        Ok(Identity { caller, limit, expires_s: Some(expires_s), key })
    }

    /// Returns the link with its MAC, encoded as URL-safe Base64.
    pub(crate) fn sign(&self, secret: &LinkSecret) -> String {
        let mut text = postcard::to_vec(self).expect("serializing to a Vec cannot fail");
        text.extend_from_slice(blake3::keyed_hash(secret, &text).as_bytes());
        BASE64_URL_SAFE_NO_PAD.encode(text)
    }

    /// Decodes a link. Returns `None` unless it was signed with `secret`.
    pub(crate) fn verify(text: &str, secret: &LinkSecret) -> Option<Self> {
        let signed = BASE64_URL_SAFE_NO_PAD.decode(text).ok()?;
        let (link, mac) = signed.split_at_checked(signed.len().checked_sub(MAC_BYTES)?)?;
        let mac: [u8; MAC_BYTES] = mac.try_into().ok()?;
        // `blake3::Hash` compares in constant time.
        let is_signed = blake3::keyed_hash(secret, link) == blake3::Hash::from_bytes(mac);
        postcard::from_bytes(link).ok().filter(|_| is_signed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn verify_rejects_wrong_secret_tampering_and_truncation() {
        let session = SessionId::from_random_bits(5);
        for key in [None, Some(KeyHash::from_key("weir_a"))] {
            let tenant = "grid".to_owned();
            let name = "dashboard".to_owned();
            let link = SignedLink { session, expires_s: 1_700_000_000, tenant, name, key };
            let text = link.sign(&[1; 32]);
            assert_eq!(SignedLink::verify(&text, &[1; 32]), Some(link));
            assert_eq!(SignedLink::verify(&text, &[2; 32]), None);
            for index in 0..text.len() {
                let mut tampered = text.clone().into_bytes();
                tampered[index] = if tampered[index] == b'A' { b'B' } else { b'A' };
                assert_eq!(
                    SignedLink::verify(std::str::from_utf8(&tampered).unwrap(), &[1; 32]),
                    None
                );
                assert_eq!(SignedLink::verify(&text[..index], &[1; 32]), None);
            }
        }
    }
}
