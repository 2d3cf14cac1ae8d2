//! The list of validators: whose signatures count. It comes from a file, never from the store.

use serde::{Deserialize, Serialize};

use crate::policy::quorum::quorum_of;
use crate::protocol::keys::{Hex, Signature, VerifyingKey};

/// Each validator gets every update, so a long list makes sessions slow.
const VALIDATORS_MAX: usize = 64;
const NAME_BYTES_MAX: usize = 64;

/// Validators with distinct names and keys, one at least.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Validators {
    validators: Vec<Validator>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Validator {
    pub name: String,
    pub public_key: VerifyingKey,
}

/// Why something is no list of validators.
#[derive(Debug, thiserror::Error)]
pub enum ListFault {
    #[error("{0}; a list reads {{\"validators\": [{{\"name\": …, \"public_key\": …}}]}}")]
    Unreadable(#[from] serde_json::Error),
    #[error("/validators: expected 1 to {VALIDATORS_MAX} validators, found {0}")]
    Count(usize),
    #[error(
        "/validators/{0}/name: expected 1 to {NAME_BYTES_MAX} ASCII characters without spaces, found {1:?}"
    )]
    Name(usize, String),
    #[error(
        "/validators/{at}/{member}: expected one of its own, found that of /validators/{first}"
    )]
    Twice { member: &'static str, first: usize, at: usize },
}

impl Validators {
    /// # Errors
    /// See [`ListFault`].
    pub fn new(validators: Vec<Validator>) -> Result<Self, ListFault> {
        if !(1..=VALIDATORS_MAX).contains(&validators.len()) {
            return Err(ListFault::Count(validators.len()));
        }
        for (at, Validator { name, public_key }) in validators.iter().enumerate() {
            if !(1..=NAME_BYTES_MAX).contains(&name.len())
                || !name.bytes().all(|it| it.is_ascii_graphic())
            {
                return Err(ListFault::Name(at, name.chars().take(2 * NAME_BYTES_MAX).collect()));
            }
            let shares = |other: &Validator| other.name == *name || other.public_key == *public_key;
            if let Some(first) = validators[..at].iter().position(shares) {
                let member = if validators[first].name == *name { "name" } else { "public_key" };
                return Err(ListFault::Twice { member, first, at });
            }
        }
        Ok(Self { validators })
    }

    /// # Errors
    /// See [`ListFault`].
    pub fn from_json(text: &[u8]) -> Result<Self, ListFault> {
        #[derive(Deserialize)]
        #[serde(deny_unknown_fields)]
        struct List {
            validators: Vec<Validator>,
        }
        Self::new(serde_json::from_slice::<List>(text)?.validators)
    }

    /// In the order of the file.
    pub fn all(&self) -> &[Validator] {
        &self.validators
    }

    pub fn quorum(&self) -> usize {
        quorum_of(self.validators.len())
    }

    /// Whether the list has a validator of this name, and that one has signed the message.
    pub fn has_signed(&self, name: &str, message: &[u8], signature: &Signature) -> bool {
        self.validators
            .iter()
            .any(|it| it.name == name && it.public_key.has_signed(message, signature))
    }

    /// BLAKE3 of each key with its name and a newline behind it.
    pub fn digest(&self) -> Hex<32> {
        let mut hasher = blake3::Hasher::new();
        for Validator { name, public_key } in &self.validators {
            hasher.update(&Hex::from(*public_key).0).update(name.as_bytes()).update(b"\n");
        }
        Hex(hasher.finalize().into())
    }
}
