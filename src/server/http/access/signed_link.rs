//! Signed links, which grant temporary read access to one session. Browsers need them because
//! `EventSource` and `WebSocket` cannot send an `Authorization` header. A link can also be shared
//! with a user who has no API key.

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use serde::{Deserialize, Serialize};
use weir_policy::ids::SessionId;
use weir_protocol::access_file::KeyHash;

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

impl SignedLink {
    /// Returns the link with its MAC, encoded as URL-safe Base64.
    pub(crate) fn sign(&self, secret: &LinkSecret) -> String {
        let mut text = postcard::to_stdvec(self).expect("serializing to a Vec cannot fail");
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
