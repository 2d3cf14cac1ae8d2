//! What allows relaxation, and for how long. Push and ordered sweeps diverge on matrices of the
//! wrong class, so they run on a relaxation proof alone; what it is founded on is found out elsewhere.

/// Why relaxation converges.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum ProofBasis {
    /// `v > 0` with `⟨A⟩ v > 0`: `Σ wᵢ |rᵢ|` falls with every push, for `w > 0` with `wᵀ ⟨A⟩ > 0`.
    HMatrix {
        /// `min (⟨A⟩ v)ᵢ / vᵢ`, which the witness still has to lose.
        margin: f64,
    },
    /// The `A`-norm of the error falls with every push.
    #[cfg(test)]
    SymmetricPositiveDefinite,
}

/// Says that relaxation converges on one version of a matrix.
///
/// Only whoever has checked may issue one. A change of an entry makes it stale: what was true of the
/// version before need not be true any more, and whoever keeps the ground issues the next one.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct RelaxationProof {
    basis: ProofBasis,
    version: u64,
}

/// Why nothing was relaxed.
#[derive(Debug, Clone, Copy, PartialEq, thiserror::Error)]
pub enum RelaxationError {
    #[error("the witness has no margin: min (<A>v)_i / v_i is {margin}, it must be above 0")]
    NoMargin { margin: f64 },
    /// `A` has changed since the relaxation proof was issued, and nobody has said that it still holds.
    #[error(
        "the relaxation_proof is for version {proven} of the matrix, which is at version {current}"
    )]
    Stale { proven: u64, current: u64 },
}

impl RelaxationProof {
    /// Founds a relaxation proof for [`LiveMatrix::version`](super::LiveMatrix::version) `version`.
    ///
    /// # Errors
    /// A witness without margin is no witness.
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
