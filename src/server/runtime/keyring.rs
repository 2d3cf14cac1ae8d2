//! A node's validator list, and its signing key if it is a validator itself.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use weir_protocol::values::keys::SigningKey;
use weir_protocol::verification::certificate::{Statement, ValidatorSignature, Vote, VoteKind};
use weir_protocol::verification::validators::ValidatorSet;

use crate::ledger::Ledger;

/// The names and public keys of the validators (nodes that check and sign solutions), and this
/// node's signing key if it is one of them.
#[derive(Debug)]
pub struct Keyring {
    pub validators: ValidatorSet,
    /// The name, private key and ledger with which this node signs votes on solutions; `None` if it
    /// is not a validator. Its sessions can still be certified by others.
    pub signer: Option<Arc<Signer>>,
}

/// What a validator needs to sign votes on solutions: its name, its private key, and the ledger
/// that records what it has already signed.
#[derive(Debug)]
pub struct Signer {
    /// The validator's name in the validator list.
    pub name: String,
    key: SigningKey,
    /// The durable record of the latest system version that this validator has signed for each
    /// session. The lock is never contended, because only the validator actor uses it.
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
