//! The proof that relaxation converges on one version of a matrix. Push and ordered sweeps can
//! diverge on other matrices, so they require a [`RelaxationProof`]. The `proof` module establishes
//! it.

/// The property of `A` that guarantees that relaxation converges, such as being an H-matrix.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum ProofBasis {
    /// There is a `v > 0` with `⟨A⟩ v > 0`, where `⟨A⟩` has `|aᵢᵢ|` on the diagonal and `−|aᵢⱼ|`
    /// elsewhere. Every push then decreases `Σ wᵢ |rᵢ|`, for any `w > 0` with `wᵀ ⟨A⟩ > 0`.
    HMatrix {
        /// `min (⟨A⟩ v)ᵢ / vᵢ`: how much dominance a row can lose before the proof fails.
        margin: f64,
    },
    /// `A` is symmetric positive definite, so relaxation converges: every step decreases the
    /// `A`-norm of the error.
    #[cfg(test)]
    SymmetricPositiveDefinite,
}

/// A token that certifies that relaxation converges on one version of a matrix.
///
/// Only code that has verified the basis may create one. Changing any entry of the matrix makes it
/// stale, and a new one must be issued.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct RelaxationProof {
    basis: ProofBasis,
    version: u64,
}

/// Why a proof that relaxation converges is invalid: its diagonal dominance margin is not positive,
/// or `A` has changed since it was issued.
#[derive(Debug, Clone, Copy, PartialEq, thiserror::Error)]
pub enum RelaxationError {
    #[error(
        "relaxation requires a matrix that is diagonally dominant after scaling, but the margin \
         is {margin}; use method `hybrid`"
    )]
    NoMargin { margin: f64 },
    /// `A` has changed since the proof was issued.
    #[error(
        "the relaxation proof is for matrix version {proven}, but the current version is \
         {current}; issue a new proof"
    )]
    Stale { proven: u64, current: u64 },
}

impl RelaxationProof {
    /// Creates a proof for the given [matrix
    /// version](crate::live::system::matrix::LiveMatrix::version).
    ///
    /// # Errors
    /// Returns [`RelaxationError::NoMargin`] unless the margin is positive.
    pub fn new(basis: ProofBasis, version: u64) -> Result<Self, RelaxationError> {
        match basis {
            ProofBasis::HMatrix { margin } if margin > 0.0 => Ok(Self { basis, version }),
            ProofBasis::HMatrix { margin } => Err(RelaxationError::NoMargin { margin }),
            #[cfg(test)]
            ProofBasis::SymmetricPositiveDefinite => Ok(Self { basis, version }),
        }
    }

    #[cfg(test)]
    pub fn basis(&self) -> ProofBasis {
        self.basis
    }

    pub(crate) fn check(&self, current: u64) -> Result<(), RelaxationError> {
        match self.version == current {
            true => Ok(()),
            false => Err(RelaxationError::Stale { proven: self.version, current }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn proof_requires_positive_margin_and_current_version() {
        for margin in [0.0, -1e-3, f64::NAN] {
            assert!(RelaxationProof::new(ProofBasis::HMatrix { margin }, 0).is_err(), "{margin}");
        }
        let proof = RelaxationProof::new(ProofBasis::HMatrix { margin: 1e-9 }, 3).unwrap();
        assert_eq!(proof.check(3), Ok(()));
        let stale = RelaxationError::Stale { proven: 3, current: 4 };
        assert_eq!(proof.check(4), Err(stale));
        let renewed = RelaxationProof::new(ProofBasis::SymmetricPositiveDefinite, 4).unwrap();
        assert_eq!(renewed.check(4), Ok(()));
    }
}
