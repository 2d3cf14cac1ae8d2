//! Decides whether a certificate proves that `x` solves the caller's system.
//!
//! Valid signatures alone prove little: validators sign any true bound, however large, for whichever
//! system the session's owner has sent them.

use weir_solver::advanced::{LinearSystem, Replica};
use weir_solver::{CsrMatrix, Options};

use crate::certificate::{
    Certificate, Digest, Statement, ValidatorSignature, VoteKind, matrix_digest, vector_digest,
};
use crate::validators::ValidatorSet;

/// What the caller requires of a certificate.
#[derive(Debug, Clone, Copy)]
pub struct Requirements<'a> {
    /// The validators, from a source that the caller trusts.
    pub validators: &'a ValidatorSet,
    pub matrix: Expected<&'a CsrMatrix>,
    pub b: Expected<&'a [f64]>,
    /// The solution to verify. `None` stands for the one in the certificate.
    pub x: Option<&'a [f64]>,
    /// The largest acceptable relative residual. `None` stands for the default tolerance of a solve.
    pub tolerance: Option<f64>,
    /// The nonce of the caller's request, which rules out the replay of an earlier certificate.
    pub nonce: Option<&'a str>,
}

/// A part of the caller's system.
#[derive(Debug, Clone, Copy)]
pub enum Expected<T> {
    Equal(T),
    /// The caller has waived the comparison.
    Any,
}

/// Why a certificate does not meet the caller's [`Requirements`].
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub enum CertificateError {
    #[error(
        "the certificate was issued for validator set {claimed}, but the given set has digest \
         {found}; use the validator list of the issuing cluster"
    )]
    ValidatorSetMismatch { claimed: Digest, found: Digest },
    #[error("signer {0:?} is not in the validator list; request a new certificate")]
    UnknownValidator(String),
    #[error(
        "invalid signature from {0:?}: the statement or the signature was modified; request a new \
         certificate"
    )]
    InvalidSignature(String),
    #[error("duplicate signer {0:?}; request a new certificate")]
    DuplicateSigner(String),
    #[error(
        "too few signatures: expected at least {quorum}, found {signed}; request a new certificate"
    )]
    NoQuorum { signed: usize, quorum: usize },
    #[error("expected nonce {expected:?}, found {found:?}")]
    OtherNonce { expected: String, found: String },
    #[error("the {part} has the wrong number of rows: expected {expected}, found {found}")]
    OtherSize { part: &'static str, expected: u64, found: usize },
    #[error(
        "the {part} does not match version {version}: expected digest {expected}, found {found}"
    )]
    OtherDigest { part: &'static str, version: u64, expected: Digest, found: Digest },
    #[error("the certified relative residual {bound:.3e} exceeds the tolerance {tolerance:e}")]
    AboveTolerance { bound: f64, tolerance: f64 },
    #[error("there is no solution to verify; request the certificate with `include_solution`")]
    NoSolution,
    #[error("the validators signed a false bound: the actual residual norm is {0:.2e}")]
    FalseBound(f64),
    #[error(
        "the residual of row {row} is {residual:.3e} relative to that row, which exceeds the \
         tolerance {tolerance:e}"
    )]
    RowAboveTolerance { row: usize, residual: f64, tolerance: f64 },
}

/// Verifies that a quorum has signed that `x` solves the caller's system within the tolerance.
///
/// If the caller has `A` and `b`, the residual is also recomputed, so that the validators need not be
/// trusted, and each row must meet the tolerance. O(nnz).
///
/// # Errors
/// Returns the first check that fails.
pub fn verify(
    certificate: &Certificate,
    required: Requirements<'_>,
) -> Result<(), CertificateError> {
    let statement = &certificate.statement;
    check_signatures(certificate, required.validators)?;
    check_nonce(statement, required.nonce)?;
    check_system(statement, required)?;
    let tolerance = required.tolerance.unwrap_or(Options::default().tolerance);
    check_tolerance(statement, tolerance)?;

    let embedded = certificate.x.as_deref().map(Vec::as_slice);
    let x = required.x.or(embedded).ok_or(CertificateError::NoSolution)?;
    for x in required.x.into_iter().chain(embedded) {
        compare(statement, "solution", x.len(), statement.solution_digest, vector_digest(x))?;
    }

    if let (Expected::Equal(matrix), Expected::Equal(b)) = (required.matrix, required.b) {
        check_residual(statement, matrix, b, x)?;
        check_rows(matrix, b, x, tolerance)?;
    }
    Ok(())
}

/// Checks all signatures, even those beyond the quorum.
fn check_signatures(
    Certificate { statement, signatures, .. }: &Certificate,
    validators: &ValidatorSet,
) -> Result<(), CertificateError> {
    let claimed = statement.validators_digest;
    let found = validators.digest();
    if claimed != found {
        return Err(CertificateError::ValidatorSetMismatch { claimed, found });
    }

    let message = statement.signed_bytes(VoteKind::Confirmed);
    for (index, ValidatorSignature { validator, signature }) in signatures.iter().enumerate() {
        if signatures[..index].iter().any(|earlier| earlier.validator == *validator) {
            return Err(CertificateError::DuplicateSigner(validator.clone()));
        }
        if validators.all().iter().all(|listed| listed.name != *validator) {
            return Err(CertificateError::UnknownValidator(validator.clone()));
        }
        if !validators.verify(validator, &message, signature) {
            return Err(CertificateError::InvalidSignature(validator.clone()));
        }
    }

    let signed = signatures.len();
    let quorum = validators.quorum();
    if signed >= quorum { Ok(()) } else { Err(CertificateError::NoQuorum { signed, quorum }) }
}

fn check_nonce(statement: &Statement, nonce: Option<&str>) -> Result<(), CertificateError> {
    match nonce {
        Some(expected) if expected != statement.nonce => Err(CertificateError::OtherNonce {
            expected: expected.to_owned(),
            found: statement.nonce.clone(),
        }),
        Some(_) | None => Ok(()),
    }
}

fn check_system(statement: &Statement, required: Requirements<'_>) -> Result<(), CertificateError> {
    if let Expected::Equal(matrix) = required.matrix {
        compare(
            statement,
            "matrix",
            matrix.rows(),
            statement.matrix_digest,
            matrix_digest(matrix),
        )?;
    }
    if let Expected::Equal(b) = required.b {
        compare(statement, "vector", b.len(), statement.vector_digest, vector_digest(b))?;
    }
    Ok(())
}

fn check_tolerance(statement: &Statement, tolerance: f64) -> Result<(), CertificateError> {
    let bound = statement.relative_residual_bound;
    // A NaN on either side fails this comparison.
    if bound <= tolerance {
        Ok(())
    } else {
        Err(CertificateError::AboveTolerance { bound, tolerance })
    }
}

/// Checks the signed bounds against the residual of `x`.
fn check_residual(
    statement: &Statement,
    matrix: &CsrMatrix,
    b: &[f64],
    x: &[f64],
) -> Result<(), CertificateError> {
    // No true bound exists for an invalid system, such as one with an infinite entry.
    let system = LinearSystem::new(matrix.clone(), b.to_vec())
        .map_err(|_| CertificateError::FalseBound(f64::INFINITY))?;
    let found = Replica::from(system).residual_bounds(x);
    if statement.covers(found) { Ok(()) } else { Err(CertificateError::FalseBound(found.norm)) }
}

/// Checks the row-wise criterion of a solve. In the signed norm, one large row can hide all others.
fn check_rows(
    matrix: &CsrMatrix,
    b: &[f64],
    x: &[f64],
    tolerance: f64,
) -> Result<(), CertificateError> {
    let x_max = x.iter().fold(0.0, |max, value| value.abs().max(max));
    for (row, entries) in matrix.outer_iterator().enumerate() {
        let product: f64 = entries.iter().map(|(col, value)| value * x[col]).sum();
        let norm: f64 = entries.data().iter().map(|value| value.abs()).sum();
        let scale = norm * x_max + b[row].abs();
        let rounding = (entries.nnz() + 1) as f64 * f64::EPSILON;

        let residual = (b[row] - product).abs();
        if residual > (tolerance + rounding) * scale {
            let residual = residual / scale;
            return Err(CertificateError::RowAboveTolerance { row, residual, tolerance });
        }
    }
    Ok(())
}

/// Checks that the caller's `part`, which has `rows` rows and the digest `found`, is the signed one.
fn compare(
    statement: &Statement,
    part: &'static str,
    rows: usize,
    expected: Digest,
    found: Digest,
) -> Result<(), CertificateError> {
    if rows as u64 != statement.unknowns {
        return Err(CertificateError::OtherSize {
            part,
            expected: statement.unknowns,
            found: rows,
        });
    }
    if found != expected {
        let version = statement.system_version.0;
        return Err(CertificateError::OtherDigest { part, version, expected, found });
    }
    Ok(())
}
