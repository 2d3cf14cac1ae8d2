//! Tracks the class of a live matrix: its symmetry and the signs of its diagonal, in logarithmic
//! time per changed entry. Methods rely on these properties, so a change of class triggers a new
//! method selection.

use std::collections::BTreeSet;

use crate::analysis::{Analysis, Definiteness, SYMMETRY_ROUNDING};
use crate::live::system::EntryChange;
use crate::live::system::matrix::LiveMatrix;

/// Maximum number of asymmetric pairs of entries that are tracked. A matrix with more is treated as
/// asymmetric until it is reanalyzed.
const MAX_PAIRS: usize = 1 << 16;

/// The matrix properties, other than diagonal dominance, that method selection relies on: symmetry,
/// and zero or negative diagonal entries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct MatrixClass {
    pub is_symmetric: bool,
    pub has_zero_diagonal: bool,
    pub has_negative_diagonal: bool,
    /// Forces a new method selection, regardless of the other fields.
    is_unsuitable: bool,
}

impl MatrixClass {
    /// A placeholder that equals the properties of no real matrix, so storing it forces `A` to be
    /// reanalyzed and a method to be chosen again.
    pub const UNSUITABLE: Self = Self {
        is_symmetric: false,
        has_zero_diagonal: false,
        has_negative_diagonal: false,
        is_unsuitable: true,
    };

    /// Returns whether this class lacks a property that methods chosen for `assumed` may rely on.
    pub fn lacks_properties_of(self, assumed: Self) -> bool {
        assumed.is_unsuitable
            || (assumed.is_symmetric && !self.is_symmetric)
            || (self.has_zero_diagonal && !assumed.has_zero_diagonal)
            || (self.has_negative_diagonal && !assumed.has_negative_diagonal)
    }
}

/// Maintains the [`MatrixClass`] of a matrix under updates.
#[derive(Debug, Clone)]
pub(crate) struct ClassTracker {
    /// The positions at which symmetry is violated. `None` if the matrix was asymmetric at the last
    /// analysis, or if there are too many.
    asymmetric_pairs: Option<BTreeSet<(u32, u32)>>,
    zeros: usize,
    negatives: usize,
}

impl ClassTracker {
    pub fn new(analysis: &Analysis) -> Self {
        let is_symmetric = analysis.definiteness != Definiteness::NotSymmetric;
        Self {
            asymmetric_pairs: is_symmetric.then(BTreeSet::new),
            zeros: analysis.diagonal.zeros,
            negatives: analysis.diagonal.negatives,
        }
    }

    pub fn class(&self) -> MatrixClass {
        MatrixClass {
            is_symmetric: self.asymmetric_pairs.as_ref().is_some_and(BTreeSet::is_empty),
            has_zero_diagonal: self.zeros > 0,
            has_negative_diagonal: self.negatives > 0,
            is_unsuitable: false,
        }
    }

    /// Adopts the result of an analysis if the asymmetric pairs are not being tracked, or if the
    /// analysis contradicts them. `found` describes the matrix before `changes`.
    pub fn merge_analysis(
        &mut self,
        mut found: Self,
        matrix: &LiveMatrix,
        changes: &[EntryChange],
    ) {
        let is_contradicted = changes.is_empty() && found.class() != self.class();
        if self.asymmetric_pairs.is_none() || is_contradicted {
            changes.iter().for_each(|change| found.entry_changed(matrix, change));
            *self = found;
        }
    }

    /// Recomputes the class after the values of `matrix` were overwritten. O(n), or O(nnz) as long
    /// as it is symmetric.
    pub fn values_replaced(&mut self, matrix: &LiveMatrix) {
        let (rows, n) = (matrix.stored_rows(), matrix.order());
        (self.zeros, self.negatives) = (0, 0);
        for diagonal in (0..n).map(|row| rows.diagonal(row).unwrap_or(0.0)) {
            self.zeros += usize::from(diagonal == 0.0);
            self.negatives += usize::from(diagonal < 0.0);
        }
        let is_symmetric = |row: usize| {
            rows.entries(row)
                .all(|(col, a)| is_mirrored(a, rows.value_at(col as usize, row as u32)))
        };
        self.asymmetric_pairs = (0..n).all(is_symmetric).then(BTreeSet::new);
    }

    /// Updates the counts of zero and negative diagonal entries, or the set of asymmetric pairs,
    /// for a change that has already been applied to `matrix`.
    pub fn entry_changed(&mut self, matrix: &LiveMatrix, change: &EntryChange) {
        let EntryChange { row, col, old, new, is_new: _ } = *change;
        if row == col {
            self.zeros = self.zeros + usize::from(new == 0.0) - usize::from(old == 0.0);
            self.negatives = self.negatives + usize::from(new < 0.0) - usize::from(old < 0.0);
            return;
        }
        let Some(pairs) = &mut self.asymmetric_pairs else { return };

        let pair = (row.min(col) as u32, row.max(col) as u32);
        if is_mirrored(matrix.value(row, col), matrix.value(col, row)) {
            pairs.remove(&pair);
        } else {
            pairs.insert(pair);
            if pairs.len() > MAX_PAIRS {
                self.asymmetric_pairs = None;
            }
        }
    }
}

fn is_mirrored(value: f64, mirrored: f64) -> bool {
    (value - mirrored).abs() <= SYMMETRY_ROUNDING * value.abs().max(mirrored.abs())
}
