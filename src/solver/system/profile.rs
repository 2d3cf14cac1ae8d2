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

pub(super) fn scan(rows: Rows, columns: Columns) -> Scan {
    let n = rows.count();
    let mut inverse_norms = vec![0.0; n];
    let mut diagonal = vec![0.0; n];
    rows.for_each_row(0..n, |row, cols, values| {
        let sum = LineSum::new(row as u32, cols, values);
        diagonal[row] = sum.diagonal;
        inverse_norms[row] = sum.off_diagonal;
    });

    let (row_margins, mut gap) =
        margins((0..n).map(|row| {
            LineSum::from_parts(diagonal[row], inverse_norms[row], rows.cols(row).len())
        }));
    inverse_norms
        .iter_mut()
        .zip(&diagonal)
        .for_each(|(sum, diagonal)| *sum = inverse_norm(diagonal.abs() + *sum));

    let mut column_margins = vec![];
    if columns == Columns::Scan && gap < STRONG_DOMINANCE_GAP && !diagonal.contains(&0.0) {
        let sums = columns::sums(rows).into_iter().zip(&diagonal);
        let (margins, column_gap) = margins(sums.map(|(sum, &diagonal)| sum.to_line_sum(diagonal)));
        column_margins = margins;
        gap = gap.max(column_gap);
    }

    let has_positive_diagonal = diagonal.iter().all(|value| *value > 0.0);
    let is_z_matrix =
        has_positive_diagonal && rows.values().iter().filter(|value| **value > 0.0).count() == n;
    diagonal.fill(1.0);
    Scan {
        profile: Profile { dominance_gap: gap, has_positive_diagonal, is_z_matrix },
        inverse_norms,
        scaling: (!row_margins.is_empty())
            .then(|| ScalingVector::from_parts(diagonal, row_margins)),
        column_margins,
    }
}

pub(super) fn inverse_norm(norm: f64) -> f64 {
    norm.recip().min(f64::MAX)
}

/// Returns a lower bound on the margin of dominance of a row or column.
pub(super) fn margin(sum: &LineSum) -> f64 {
    sum.gap() - sum.rounding
}

/// Returns the margins, or none unless all are positive, and the smallest relative one.
fn margins(sums: impl ExactSizeIterator<Item = LineSum>) -> (Vec<f64>, f64) {
    let mut margins = Vec::with_capacity(sums.len());
    let mut gap = 1.0;
    for sum in sums {
        let margin = margin(&sum);
        // A margin that is not positive, or NaN, gives a gap of 0.
        let relative = if margin > 0.0 { margin / sum.diagonal.abs() } else { 0.0 };
        gap = if relative < gap { relative } else { gap };
        if gap == 0.0 {
            return (vec![], 0.0);
        }
        margins.push(margin);
    }
    (margins, gap)
}
