//! The scan of `A` that every solve needs: row norms, and diagonal dominance with its proofs. The
//! full [`Analysis`](crate::analysis::Analysis) is computed only if this does not settle the
//! method.

use crate::accuracy::ScalingVector;
use crate::analysis::columns;
use crate::analysis::dominance::LineSum;
use crate::sparse::csr::Rows;

/// Relative margin of diagonal dominance at or above which iterations are faster than any
/// factorization.
pub(crate) const STRONG_DOMINANCE_GAP: f64 = 0.02;

/// Properties of `A` at the time of the last scan. They guide choices, and prove nothing.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Profile {
    /// The smallest relative margin of the diagonal, over all rows or over all columns.
    pub dominance_gap: f64,
    pub has_positive_diagonal: bool,
    /// Whether the diagonal entries, and only they, are positive.
    pub is_z_matrix: bool,
}

pub(super) struct Scan {
    pub profile: Profile,
    /// `1 / ‖aᵢ‖₁` for each row.
    pub inverse_norms: Vec<f64>,
    /// The proof that the rows are strictly dominant.
    pub scaling: Option<ScalingVector>,
    /// Lower bounds on `|aⱼⱼ| − Σᵢ≠ⱼ |aᵢⱼ|`. Empty unless all are positive.
    pub column_margins: Vec<f64>,
}

impl Profile {
    pub(crate) fn is_strongly_dominant(&self) -> bool {
        self.dominance_gap >= STRONG_DOMINANCE_GAP
    }
}

/// Whether to test the columns of a matrix whose rows are not strongly dominant.
#[derive(PartialEq)]
pub(super) enum Columns {
    Scan,
    Skip,
}

/// Scans the rows of `A`, and its columns as `columns` says. O(nnz).
pub(super) fn scan(rows: Rows, columns: Columns) -> Scan {
    let n = rows.count();
    let mut off_diagonal_sums = vec![0.0; n];
    let mut diagonal = vec![0.0; n];
    rows.for_each_row(0..n, |row, cols, values| {
        let sum = LineSum::new(row as u32, cols, values);
        diagonal[row] = sum.diagonal;
        off_diagonal_sums[row] = sum.off_diagonal;
    });

    let row_sum = |row: usize| {
        LineSum::from_parts(diagonal[row], off_diagonal_sums[row], rows.cols(row).len())
    };
    let by_rows = Margins::of((0..n).map(row_sum));
    let inverse_norms = into_inverse_norms(off_diagonal_sums, &diagonal);

    let mut dominance_gap = by_rows.gap;
    let mut column_margins = vec![];
    if columns == Columns::Scan && by_rows.gap < STRONG_DOMINANCE_GAP && !diagonal.contains(&0.0) {
        let sums = columns::sums(rows).into_iter().zip(&diagonal);
        let by_columns = Margins::of(sums.map(|(sum, &diagonal)| sum.to_line_sum(diagonal)));
        dominance_gap = dominance_gap.max(by_columns.gap);
        column_margins = by_columns.values;
    }

    let has_positive_diagonal = diagonal.iter().all(|value| *value > 0.0);
    let is_z_matrix =
        has_positive_diagonal && rows.values().iter().filter(|value| **value > 0.0).count() == n;
    let profile = Profile { dominance_gap, has_positive_diagonal, is_z_matrix };

    // If the rows are strictly dominant, a vector of ones is a scaling vector. It reuses a buffer.
    let mut ones = diagonal;
    ones.fill(1.0);
    let is_row_dominant = !by_rows.values.is_empty();
    let scaling = is_row_dominant.then(|| ScalingVector::from_parts(ones, by_rows.values));

    Scan { profile, inverse_norms, scaling, column_margins }
}

/// Turns the sums `Σⱼ≠ᵢ |aᵢⱼ|` into `1 / ‖aᵢ‖₁`, in place.
fn into_inverse_norms(mut sums: Vec<f64>, diagonal: &[f64]) -> Vec<f64> {
    for (sum, diagonal) in sums.iter_mut().zip(diagonal) {
        *sum = inverse_norm(diagonal.abs() + *sum);
    }
    sums
}

pub(super) fn inverse_norm(norm: f64) -> f64 {
    norm.recip().min(f64::MAX)
}

/// Returns a lower bound on the margin of dominance of a row or column.
pub(super) fn margin(sum: &LineSum) -> f64 {
    sum.gap() - sum.rounding
}

/// The margins of dominance of all rows, or of all columns.
struct Margins {
    /// The [`margin`] of each. Empty unless all are positive.
    values: Vec<f64>,
    /// The smallest margin relative to its diagonal entry, or 0 unless all are positive.
    gap: f64,
}

impl Margins {
    fn of(sums: impl ExactSizeIterator<Item = LineSum>) -> Self {
        let mut values = Vec::with_capacity(sums.len());
        let mut gap = 1.0;
        for sum in sums {
            let margin = margin(&sum);
            // A margin that is not positive, or NaN, gives a gap of 0.
            let relative = if margin > 0.0 { margin / sum.diagonal.abs() } else { 0.0 };
            gap = if relative < gap { relative } else { gap };
            if gap == 0.0 {
                return Self { values: vec![], gap: 0.0 };
            }
            values.push(margin);
        }
        Self { values, gap }
    }
}
