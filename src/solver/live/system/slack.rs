//! Per-row bounds ("slacks") on the rounding error of a measured residual. The `proof` module turns
//! them into a bound on the error of `x`.

use crate::live::system::LiveSystem;
use crate::sparse::kernel::{error_free, fold_chunks};

/// A backward stable solve leaves residuals of at most this many times the rounding error of
/// computing them.
const STABILITY_FACTOR: f64 = 8.0;

/// Bounds the rounding error of `b − A x` in a row with `terms` products. `size` is the sum of the
/// magnitudes of those products and of the entry of `b`.
///
/// Source: Higham, *Accuracy and Stability of Numerical Algorithms*, §3.1, with twice the unit
/// roundoff.
pub(crate) fn slack(terms: usize, size: f64) -> f64 {
    (terms + 4) as f64 * (f64::EPSILON * size + f64::MIN_POSITIVE)
}

impl LiveSystem {
    /// Bounds the rounding error of measuring each row's residual. `x` must be a copy of the
    /// current solution. O(nnz + n), as fast as a matrix-vector product.
    pub(crate) fn measurement_slacks(&self, x: &[f64]) -> Vec<f64> {
        let mut slacks = vec![0.0; self.order()];
        let (rows, rhs) = (self.matrix.stored_rows(), self.rhs());
        let row_value = |row: usize| {
            let (cols, values) = rows.row(row);
            let products = cols.iter().zip(values).map(|(col, value)| value * x[*col as usize]);
            let size: f64 = products.map(f64::abs).sum();
            match size > 0.0 {
                true => slack(cols.len(), size + rhs[row].abs()),
                // Distinguish zero factors, which are exact, from products that underflowed.
                false => self.measurement_slack(row),
            }
        };
        fold_chunks::<0>(&mut slacks, rows.values.len(), |start, chunk| {
            chunk
                .iter_mut()
                .enumerate()
                .for_each(|(offset, slack)| *slack = row_value(start + offset));
            []
        });
        for entry in self.matrix.overlay().entries() {
            slacks[entry.row as usize] = self.measurement_slack(entry.row as usize);
        }
        slacks
    }

    /// Returns `|A| |x| + |b|`, the magnitude of the terms of each row's residual. O(nnz + n).
    pub(crate) fn term_sizes(&self) -> Vec<f64> {
        let x = self.copy_x();
        let size = |(row, b): (usize, &f64)| {
            self.matrix.row(row).fold(b.abs(), |sum, (col, a)| sum + (a * x[col as usize]).abs())
        };
        self.rhs().iter().enumerate().map(size).collect()
    }

    /// Returns whether the componentwise backward error is near the unit roundoff. The residual must
    /// be fresh. O(nnz + n) at most.
    pub(crate) fn is_backward_stable(&self) -> bool {
        // The terms `bᵢ` and `aᵢᵢ xᵢ` alone usually settle it, without a look at the row.
        let min_slack = STABILITY_FACTOR * 4.0 * f64::EPSILON;
        self.nodes.iter().zip(self.rhs()).enumerate().all(|(row, (node, b))| {
            let (r, inverse) = (node.r.abs(), node.inverse_diagonal().abs());
            inverse > 0.0 && r * inverse < min_slack * (b.abs() * inverse + node.x.abs())
                || r <= STABILITY_FACTOR * self.measurement_slack(row)
        })
    }

    /// Computes `b − A x` in twice the working precision. O(nnz + n).
    pub(crate) fn accurate_residual(&self, x: &[f64]) -> Vec<f64> {
        let row_value = |(row, b): (usize, &f64)| {
            let terms = self.matrix.row(row).map(|(col, value)| (value, x[col as usize]));
            error_free::subtract_products(*b, terms)
        };
        self.rhs().iter().enumerate().map(row_value).collect()
    }

    /// Bounds the rounding error of measuring one row. O(entries of the row).
    fn measurement_slack(&self, row: usize) -> f64 {
        let (mut terms, mut size) = (0, self.rhs()[row].abs());
        for (col, value) in self.matrix.row(row) {
            let x = self.x(col as usize);
            // A product with a zero factor is exact.
            terms += usize::from(value != 0.0 && x != 0.0);
            size += (value * x).abs();
        }
        if terms == 0 { 0.0 } else { slack(terms, size) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::gallery;
    use crate::types::update::{Change, Update};

    /// Covers compressed entries, overlay entries, and zeros in `x`.
    #[test]
    fn bulk_slacks_match_per_row_slacks_and_cover_rounding() {
        let n = 5_000;
        let system = gallery::diagonally_dominant(n, 25_000, 3).unwrap();
        let x: Vec<f64> = (0..n).map(|row| ((row % 7) as f64 - 3.0) / 4.0).collect();
        let threshold = 1e-8;
        let mut live = LiveSystem::new(system, &x, threshold, 50_000).unwrap();
        let mut update = Update::default();
        update.edit_entry(17, 4_000, Change::Set(0.25), None);
        update.edit_entry(4_999, 1, Change::Set(-0.5), None);
        live.apply(&update).unwrap();
        let slacks = live.measurement_slacks(&live.copy_x());
        for (row, slack) in slacks.iter().enumerate() {
            let one = live.measurement_slack(row);
            assert!(
                0.999 * one <= *slack && *slack <= 4.0 * one,
                "row {row}: single slack {one:e}, bulk slack {slack:e}"
            );
            // In fixed point with a resolution of 2⁻⁸⁰, these sums and products are exact.
            let exact = |value: f64| (value * 2.0_f64.powi(80)) as i128;
            let mut sum = exact(live.rhs()[row]);
            for (col, value) in live.matrix.row(row) {
                let quarters = i128::from(col % 7) - 3;
                sum -= exact(value) * quarters / 4;
            }
            let tracked = live.residual(row);
            let error = (exact(tracked) - sum).abs() as f64 / 2.0_f64.powi(80);
            assert!(
                error <= *slack + live.drift(),
                "row {row}: error {error:e} exceeds slack {slack:e}"
            );
        }
    }
}
