//! The validators that a node knows, and its own key if it is one of them.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::protocol::certificate::{Statement, ValidatorSignature, Vote, VoteKind};
use crate::protocol::keys::SigningKey;
use crate::protocol::validators::ValidatorSet;
use crate::runtime::ledger::Ledger;

#[derive(Debug)]
pub struct Keyring {
    pub validators: ValidatorSet,
    /// A node without it has its sessions certified, and witnesses none.
    pub signer: Option<Arc<Signer>>,
}

/// A node as a validator.
#[derive(Debug)]
pub struct Signer {
    /// As the list has it.
    pub name: String,
    key: SigningKey,
    /// Never contended: the witness alone uses it.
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
