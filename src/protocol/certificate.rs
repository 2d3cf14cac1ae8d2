//! What validators sign, and when their signatures are a certificate. The guide gives the same bytes to those who write
//! a checker of their own, so no layout here may change under the same purpose.

use std::sync::Arc;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use weir_solver::CsrMatrix;
use weir_solver::advanced::{ResidualBounds, Rows};

use crate::ids::{SessionId, SystemVersion};
use crate::protocol::keys::{Hex, Signature};
use crate::protocol::validators::ValidatorSet;

/// Longest nonce, in characters.
pub const MAX_NONCE_CHARS: usize = 128;
/// Bytes that are hashed at a time: BLAKE3 is fast only on long pieces.
const CHUNK_BYTES: usize = 1 << 16;

/// A BLAKE3 hash.
pub type Digest = Hex<32>;

/// A statement that more than two thirds of the validators have confirmed.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Certificate {
    pub statement: Statement,
    pub signatures: Vec<ValidatorSignature>,
    /// The solution that the statement is about, where it was asked for.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub x: Option<Arc<Vec<f64>>>,
}

/// The `x` of this digest solves the system of these digests within these bounds.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Statement {
    pub validators_digest: Digest,
    pub session_id: SessionId,
    pub system_version: SystemVersion,
    pub matrix_digest: Digest,
    pub vector_digest: Digest,
    pub solution_digest: Digest,
    pub unknowns: u64,
    /// At least `‖b − A x‖₂`, with all rounding counted.
    pub residual_norm_bound: f64,
    /// At least that norm divided by `‖b‖₂`; the norm itself where `b = 0`.
    pub relative_residual_bound: f64,
    /// Chosen by whoever asked for the certificate; empty where nobody did.
    pub nonce: String,
}

/// An Ed25519 signature, and the name of the validator that has made it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ValidatorSignature {
    pub validator: String,
    pub signature: Signature,
}

/// What a validator says of a statement, with its signature.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Vote {
    pub stance: VoteKind,
    pub statement: Statement,
    pub signed: ValidatorSignature,
}

/// The owner of a session proposes a statement. Witnesses confirm or refute it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum VoteKind {
    Proposed,
    Confirmed,
    Refuted,
}

/// Why a certificate does not hold.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CertificateError {
    #[error("it names the list of validators {claimed}, and this list has the digest {found}")]
    ValidatorSetMismatch { claimed: Digest, found: Digest },
    #[error("{0:?} is not in the list")]
    UnknownValidator(String),
    #[error("the signature of {0:?} is not of this statement: one of the two was altered")]
    InvalidSignature(String),
    #[error("{0:?} is among the signers twice")]
    DuplicateSigner(String),
    #[error("{signed} validators have signed, and it takes {quorum}")]
    NoQuorum { signed: usize, quorum: usize },
}

impl Certificate {
    /// Checks every signature, also those beyond the quorum. It does not look at `x`.
    ///
    /// # Errors
    /// The first thing that does not fit.
    pub fn verify(&self, validators: &ValidatorSet) -> Result<(), CertificateError> {
        let (claimed, found) = (self.statement.validators_digest, validators.digest());
        if claimed != found {
            return Err(CertificateError::ValidatorSetMismatch { claimed, found });
        }
        let message = self.statement.signed_bytes(VoteKind::Confirmed);
        for (index, ValidatorSignature { validator, signature }) in
            self.signatures.iter().enumerate()
        {
            if self.signatures[..index].iter().any(|earlier| earlier.validator == *validator) {
                return Err(CertificateError::DuplicateSigner(validator.clone()));
            }
            if validators.all().iter().all(|listed| listed.name != *validator) {
                return Err(CertificateError::UnknownValidator(validator.clone()));
            }
            if !validators.verify(validator, &message, signature) {
                return Err(CertificateError::InvalidSignature(validator.clone()));
            }
        }
        let (signed, quorum) = (self.signatures.len(), validators.quorum());
        if signed >= quorum { Ok(()) } else { Err(CertificateError::NoQuorum { signed, quorum }) }
    }
}

impl Statement {
    /// The bytes that are signed: the purpose, then all members in their order.
    pub fn signed_bytes(&self, kind: VoteKind) -> Vec<u8> {
        let Self {
            validators_digest,
            session_id,
            system_version,
            matrix_digest,
            vector_digest,
            solution_digest,
            unknowns,
            residual_norm_bound,
            relative_residual_bound,
            nonce,
        } = self;
        let domain_tag = match kind {
            VoteKind::Proposed => "weir proposed 1\n",
            VoteKind::Confirmed => "weir confirmed 1\n",
            VoteKind::Refuted => "weir refuted 1\n",
        };
        [
            domain_tag.as_bytes(),
            &validators_digest.0,
            &session_id.bits().to_be_bytes(),
            &system_version.0.to_le_bytes(),
            &matrix_digest.0,
            &vector_digest.0,
            &solution_digest.0,
            &unknowns.to_le_bytes(),
            &residual_norm_bound.to_le_bytes(),
            &relative_residual_bound.to_le_bytes(),
            nonce.as_bytes(),
        ]
        .concat()
    }

    /// The digests of `A` and `b`.
    pub fn system_digests(&self) -> [Digest; 2] {
        [self.matrix_digest, self.vector_digest]
    }

    /// Whether its bounds are numbers, and at least those that were found.
    pub fn covers(&self, found: ResidualBounds) -> bool {
        (found.norm..f64::INFINITY).contains(&self.residual_norm_bound)
            && (found.relative..f64::INFINITY).contains(&self.relative_residual_bound)
    }
}

impl Vote {
    /// Whether the validator that it names has signed it.
    pub fn has_valid_signature(&self, validators: &ValidatorSet) -> bool {
        let ValidatorSignature { validator, signature } = &self.signed;
        self.statement.nonce.chars().count() <= MAX_NONCE_CHARS
            && validators.verify(validator, &self.statement.signed_bytes(self.stance), signature)
    }

    /// Whether the two name different systems for one version, or only one of them refutes the same claim.
    pub fn contradicts(&self, other: &Self) -> bool {
        let version = |vote: &Self| (vote.statement.session_id, vote.statement.system_version);
        let claim = |vote: &Self| Statement { nonce: String::new(), ..vote.statement.clone() };
        let refutes = |vote: &Self| vote.stance == VoteKind::Refuted;
        version(self) == version(other)
            && self.statement.system_digests() != other.statement.system_digests()
            || refutes(self) != refutes(other) && claim(self) == claim(other)
    }
}

/// Of the entries that are not 0, by rows: row and column in 32 bits, then the value, all little-endian. O(nnz).
pub fn matrix_digest(matrix: &CsrMatrix) -> Digest {
    let rows = Rows::from_matrix(matrix);
    let row_bytes = |row: usize| {
        let entries = rows.entries(row).filter(|(_, value)| *value != 0.0);
        entries.map(move |(col, value)| {
            (row as u128 | u128::from(col) << 32 | u128::from(value.to_bits()) << 64).to_le_bytes()
        })
    };
    hash_items((0..rows.count()).flat_map(row_bytes))
}

/// Of the values, little-endian. −0 counts as 0, because not every file keeps its sign. O(n).
pub fn vector_digest(values: &[f64]) -> Digest {
    hash_items(values.iter().map(|value| (value + 0.0).to_le_bytes()))
}

fn hash_items<const N: usize>(items: impl Iterator<Item = [u8; N]>) -> Digest {
    let (mut hasher, mut chunk) = (blake3::Hasher::new(), Vec::with_capacity(CHUNK_BYTES / N));
    items.for_each(|item| {
        chunk.push(item);
        if chunk.len() == CHUNK_BYTES / N {
            hasher.update(chunk.as_flattened());
            chunk.clear();
        }
    });
    Hex(hasher.update(chunk.as_flattened()).finalize().into())
}
