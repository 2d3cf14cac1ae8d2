//! Signed links: whoever has one may read one session for a while. Browsers need them, because their `EventSource` and
//! `WebSocket` send no header; a link can also be given to somebody who has no key.

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use serde::{Deserialize, Serialize};

use crate::ids::SessionId;
use crate::protocol::access_file::KeyHash;

/// Servers that share a store share it, so that each knows the links of the others.
pub type LinkSecret = [u8; 32];

const MAC_BYTES: usize = 32;

/// What a link says.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SignedLink {
    pub session: SessionId,
    /// In seconds since 1970.
    pub expires_s: u64,
    /// Who made it: his quota is used by it.
    pub tenant: String,
    pub name: String,
    /// The link is good for as long as the key that it was made with, if it was one.
    pub key: Option<KeyHash>,
}

impl SignedLink {
    /// The link as it stands in an address.
    pub fn sign(&self, secret: &LinkSecret) -> String {
        let mut text = postcard::to_stdvec(self).expect("a Vec takes everything");
        text.extend_from_slice(blake3::keyed_hash(secret, &text).as_bytes());
        BASE64_URL_SAFE_NO_PAD.encode(text)
    }

    /// What a link says that was signed with this secret; none for any other text.
    pub fn verify(text: &str, secret: &LinkSecret) -> Option<Self> {
        let signed = BASE64_URL_SAFE_NO_PAD.decode(text).ok()?;
        let (link, mac) = signed.split_at_checked(signed.len().checked_sub(MAC_BYTES)?)?;
        let mac: [u8; MAC_BYTES] = mac.try_into().ok()?;
        // Hashes are compared in the same time wherever they differ.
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
            let (tenant, name) = ("grid".to_owned(), "anna".to_owned());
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
