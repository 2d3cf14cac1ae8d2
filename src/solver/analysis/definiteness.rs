//! Inexpensive tests that prove or refute that a symmetric `A` is positive definite. Cases that
//! only a factorization could decide are reported as unknown.

use super::stats::MatrixStats;
use super::{Entry, HMatrixProof, SYMMETRY_ROUNDING, Symmetry};
use crate::sparse::csr::Rows;

/// Relative amount by which `|a_ij|` must exceed `√|a_ii a_jj|` to refute definiteness.
const MINOR_MARGIN: f64 = 4.0 * SYMMETRY_ROUNDING;

/// What the analysis established about the definiteness of `A`.
#[derive(Debug, Clone, PartialEq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "serde", serde(rename_all = "snake_case", tag = "kind"))]
pub enum Definiteness {
    /// `A` is not symmetric, even up to rounding.
    NotSymmetric,
    /// `A` is positive definite, because it is a symmetric H-matrix with a positive diagonal.
    Positive,
    /// `A` is negative definite.
    Negative,
    /// `A` is not definite, because some `a_ii ≤ 0` but the diagonal is not entirely negative.
    RefutedByDiagonal {
        /// Zero-based index of the first row whose diagonal entry is zero or negative.
        row: usize,
        /// The diagonal entry of that row, or 0 if it is not stored.
        value: f64,
    },
    /// `A` is indefinite, because `a_ij² > a_ii a_jj` makes a 2 × 2 principal minor negative.
    RefutedByMinor {
        /// The off-diagonal entry `a_ij`.
        entry: Entry,
        /// The diagonal entry `a_ii` in the row of `entry`.
        row_diagonal: f64,
        /// The diagonal entry `a_jj` in the column of `entry`.
        column_diagonal: f64,
    },
    /// `A` is symmetric up to rounding, but definiteness was neither proven nor refuted.
    Unknown,
}

impl Definiteness {
    pub(crate) fn classify(
        rows: Rows<'_>,
        symmetry: &Symmetry,
        stats: &MatrixStats,
        h_matrix: Option<HMatrixProof>,
    ) -> Self {
        if !symmetry.holds_up_to_rounding() {
            return Self::NotSymmetric;
        }

        // A symmetric H-matrix is definite if its diagonal has one sign.
        let n = stats.diagonals.len();
        let is_symmetric_h_matrix = symmetry.values && h_matrix.is_some();
        let all_negative = stats.diagonal.negatives == n;
        if is_symmetric_h_matrix && stats.diagonal.smallest > 0.0 {
            return Self::Positive;
        }
        if is_symmetric_h_matrix && all_negative {
            return Self::Negative;
        }

        let nonpositive_row =
            stats.diagonal.first_zero.into_iter().chain(stats.diagonal.first_negative).min();
        if let Some(row) = nonpositive_row
            && !all_negative
        {
            return Self::RefutedByDiagonal { row, value: stats.diagonals[row] };
        }
        indefinite_minor(rows, &stats.diagonals).unwrap_or(Self::Unknown)
    }

    /// Returns whether it is proven that neither `A` nor `−A` is positive definite.
    pub fn is_refuted(&self) -> bool {
        match self {
            Self::RefutedByDiagonal { .. } | Self::RefutedByMinor { .. } => true,
            Self::NotSymmetric | Self::Positive | Self::Negative | Self::Unknown => false,
        }
    }
}

/// Finds the first `(i, j)` for which `|a_ij|` exceeds `√|a_ii| √|a_jj|` by more than rounding. All
/// diagonal entries must have the same sign.
fn indefinite_minor(rows: Rows<'_>, diagonals: &[f64]) -> Option<Definiteness> {
    let roots: Vec<f64> = diagonals.iter().map(|value| value.abs().sqrt()).collect();
    for row in 0..rows.count() {
        let (cols, values) = rows.row(row);
        for (&col, &value) in cols.iter().zip(values) {
            let col = col as usize;
            if col != row && value.abs() > roots[row] * roots[col] * (1.0 + MINOR_MARGIN) {
                return Some(Definiteness::RefutedByMinor {
                    entry: Entry { row, col, value },
                    row_diagonal: diagonals[row],
                    column_diagonal: diagonals[col],
                });
            }
        }
    }
    None
}
