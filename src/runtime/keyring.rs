//! A node's validator list, and its signing key if it is a validator itself.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::protocol::certificate::{Statement, ValidatorSignature, Vote, VoteKind};
use crate::protocol::keys::SigningKey;
use crate::protocol::validators::ValidatorSet;
use crate::runtime::ledger::Ledger;

/// The validator list and this node's optional validator identity.
#[derive(Debug)]
pub struct Keyring {
    pub validators: ValidatorSet,
    /// `None` if this node is not a validator. Its sessions can still be certified by others.
    pub signer: Option<Arc<Signer>>,
}

/// A validator's name, signing key and ledger.
#[derive(Debug)]
pub struct Signer {
    /// The validator's name in the validator list.
    pub name: String,
    key: SigningKey,
    /// The record of signed statements. The lock is never contended, because only the validator
    /// actor uses it.
    ledger: Mutex<Ledger>,
}

impl Signer {
    pub fn new(name: String, key: SigningKey, ledger: Ledger) -> Self {
        Self { name, key, ledger: Mutex::new(ledger) }
    }

    pub fn sign(&self, message: &[u8]) -> ValidatorSignature {
        ValidatorSignature { validator: self.name.clone(), signature: self.key.sign(message) }
    }

    pub fn vote(&self, stance: VoteKind, statement: Statement) -> Vote {
        Vote { signed: self.sign(&statement.signed_bytes(stance)), stance, statement }
    }

    pub fn ledger(&self) -> MutexGuard<'_, Ledger> {
        self.ledger.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
