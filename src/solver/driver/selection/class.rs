//! [`MatrixClass`]: the properties of `A` that decide which methods apply.

use crate::analysis::{Analysis, Definiteness};

/// The factorization and the Krylov method that a matrix may admit.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum SymmetryClass {
    /// Symmetric with a positive diagonal, and therefore possibly positive definite.
    SymmetricPositiveDiagonal,
    Symmetric,
    #[default]
    General,
}

/// The properties of `A` that held when the method was selected. The default assumes nothing.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct MatrixClass {
    pub symmetry: SymmetryClass,
    pub is_definite: bool,
    pub is_h_matrix: bool,
    /// Whether dominance rules out a tiny eigenvalue that an iteration would never detect.
    pub is_dominant: bool,
    pub is_nonsingular: bool,
    pub has_full_diagonal: bool,
}

impl MatrixClass {
    pub(crate) fn new(analysis: &Analysis) -> Self {
        let symmetry = match &analysis.definiteness {
            Definiteness::NotSymmetric => SymmetryClass::General,
            Definiteness::Positive => SymmetryClass::SymmetricPositiveDiagonal,
            Definiteness::Unknown if analysis.diagonal.smallest > 0.0 => {
                SymmetryClass::SymmetricPositiveDiagonal
            }
            Definiteness::Unknown
            | Definiteness::Negative
            | Definiteness::RefutedByDiagonal { .. }
            | Definiteness::RefutedByMinor { .. } => SymmetryClass::Symmetric,
        };
        Self {
            symmetry,
            is_definite: analysis.definiteness == Definiteness::Positive,
            is_h_matrix: analysis.h_matrix.is_some(),
            is_dominant: analysis.stable_h_matrix_proof().is_some(),
            is_nonsingular: analysis.is_nonsingular(),
            has_full_diagonal: analysis.diagonal.first_zero.is_none(),
        }
    }

    pub(crate) fn strictly_dominant(symmetry: SymmetryClass) -> Self {
        Self {
            symmetry,
            is_definite: symmetry == SymmetryClass::SymmetricPositiveDiagonal,
            is_h_matrix: true,
            is_dominant: true,
            is_nonsingular: true,
            has_full_diagonal: true,
        }
    }

    pub(crate) fn is_symmetric(&self) -> bool {
        self.symmetry != SymmetryClass::General
    }

    pub(crate) fn may_be_definite(&self) -> bool {
        self.symmetry == SymmetryClass::SymmetricPositiveDiagonal
    }
}
