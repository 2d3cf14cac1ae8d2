//! The scaling vector that proves a matrix to be an H-matrix: `v > 0` with `w = ⟨A⟩ v > 0`,
//! verified rigorously in floating point.
//!
//! This module verifies `v` and maintains lower bounds on `w` as `A` changes.

use std::ops::Index;

use crate::accuracy::rounding::{sub_down, sum_slack};
use crate::sparse::csr::Rows;
use crate::types::decimal::Decimal;

/// A vector `v > 0` with `w = ⟨A⟩ v > 0`, which proves that `A` is a nonsingular H-matrix.
///
/// The comparison matrix `⟨A⟩` has `|a_ii|` on the diagonal and `−|a_ij|` elsewhere. An H-matrix
/// satisfies `|A⁻¹| ≤ ⟨A⟩⁻¹` (Ostrowski 1937), so every `x` has
/// `|x* − x|_i ≤ v_i max_k |r_k| / w_k`.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct ScalingVector {
    v: Weights,
    /// For each row, a lower bound on `(⟨A⟩ v)_i = |a_ii| v_i − Σ_{j≠i} |a_ij| v_j`, its margin of
    /// diagonal dominance under the weights `v`.
    w: Vec<f64>,
    /// Upper bound on every `v_i`.
    v_max: f64,
    /// Number of rows whose dominance margin `w_i = (⟨A⟩ v)_i` is not positive. `v` proves that `A`
    /// is an H-matrix only if there are none.
    violated_rows: usize,
}

/// The entries of `v`. They are not stored if all are 1, as for a strictly dominant matrix.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Weights(Vec<f64>);

impl Index<usize> for Weights {
    type Output = f64;

    fn index(&self, row: usize) -> &f64 {
        if self.0.is_empty() { &1.0 } else { &self.0[row] }
    }
}

/// Why no scaling vector was found or verified.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub(crate) enum ScalingVectorError {
    #[error("the diagonal entry of row {row} is 0, so the matrix is not an H-matrix")]
    ZeroDiagonal { row: usize },
    /// `A` is provably not an H-matrix: an H-matrix has `⟨A⟩⁻¹ ≥ 0`, so `⟨A⟩ v > 0` would imply
    /// `v > 0`.
    #[error(
        "not an H-matrix: its comparison matrix ⟨A⟩ maps a vector v with v[{row}] = {:.4} ≤ 0 \
         to ⟨A⟩v ≥ {:.4} > 0",
        Decimal(*v),
        Decimal(*w_min)
    )]
    NotHMatrix { row: usize, v: f64, w_min: f64 },
    /// The result is inconclusive: `A` may or may not be an H-matrix.
    #[error(
        "no scaling vector found: for the best candidate v, the lower bound on (⟨A⟩v)[{row}] is \
         {:.4}, which is not positive (smallest entry of v: {:.4})",
        Decimal(*w),
        Decimal(*v_min)
    )]
    NotFound { row: usize, w: f64, v_min: f64 },
    /// The length of `v` differs from the order of the matrix.
    #[error("scaling vector: expected length {expected}, found {found}")]
    Length { expected: usize, found: usize },
    #[error(
        "scaling vector, entry {row}: expected a finite number, found {value}; the matrix may be \
         badly scaled"
    )]
    NotFinite { row: usize, value: f64 },
}

impl ScalingVectorError {
    /// Returns whether the error proves that `A` is not an H-matrix, so that no scaling vector
    /// exists.
    pub(crate) fn disproves_h_matrix(&self) -> bool {
        match self {
            Self::ZeroDiagonal { .. } | Self::NotHMatrix { .. } => true,
            Self::NotFound { .. } | Self::Length { .. } | Self::NotFinite { .. } => false,
        }
    }
}

impl ScalingVector {
    /// Verifies that `v`, of length n, is a scaling vector for the matrix. One pass over `A`.
    ///
    /// # Errors
    /// Returns [`ScalingVectorError::NotHMatrix`] if `⟨A⟩ v > 0` but `v` is not positive, which
    /// proves that no scaling vector exists. Returns [`ScalingVectorError::NotFound`] with the
    /// worst row if `⟨A⟩ v > 0` does not hold.
    pub(crate) fn verify(rows: Rows, v: Vec<f64>) -> Result<Self, ScalingVectorError> {
        if v.len() != rows.count() {
            return Err(ScalingVectorError::Length { expected: rows.count(), found: v.len() });
        }
        if let Some(row) = v.iter().position(|v| !v.is_finite()) {
            return Err(ScalingVectorError::NotFinite { row, value: v[row] });
        }
        let w: Vec<f64> =
            (0..rows.count()).map(|row| row_bound(rows.entries(row), row, &v[..])).collect();
        let (worst_row, w_min) = argmin(&w);
        let (row, v_min) = argmin(&v);
        if w_min > 0.0 && v_min > 0.0 {
            Ok(Self::from_parts(v, w))
        } else if w_min > 0.0 {
            Err(ScalingVectorError::NotHMatrix { row, v: v_min, w_min })
        } else {
            Err(ScalingVectorError::NotFound { row: worst_row, w: w_min, v_min })
        }
    }

    /// Wraps a positive `v` and positive lower bounds `w` on `⟨A⟩ v`.
    pub(crate) fn from_parts(v: Vec<f64>, w: Vec<f64>) -> Self {
        let v_max = v.iter().fold(0.0, |max: f64, v| max.max(*v));
        let v = Weights(if v.iter().all(|v| *v == 1.0) { vec![] } else { v });
        Self { v, w, v_max, violated_rows: 0 }
    }

    /// Recomputes `w[row]` for the changed `entries` of that row.
    pub(crate) fn refresh_row(&mut self, row: usize, entries: impl Iterator<Item = (u32, f64)>) {
        let w = row_bound(entries, row, &self.v);
        let old = std::mem::replace(&mut self.w[row], w);
        self.violated_rows = self.violated_rows + usize::from(w <= 0.0) - usize::from(old <= 0.0);
    }

    /// Returns the order of the matrix, n.
    pub(crate) fn order(&self) -> usize {
        self.w.len()
    }

    /// Returns a copy of `v`.
    pub(crate) fn to_vec(&self) -> Vec<f64> {
        (0..self.order()).map(|row| self.v[row]).collect()
    }

    /// Returns the relative margin of diagonal dominance under the scaling vector `v`:
    /// `min_i w_i / (|a_ii| v_i)`, where `w = ⟨A⟩ v`. Each Jacobi iteration reduces the `v`-weighted
    /// maximum norm of the error by at least this fraction. O(n).
    pub(crate) fn min_relative_gap(&self, rows: Rows) -> f64 {
        let gap = |row: usize| {
            let diagonal = rows.diagonal(row).unwrap_or(0.0).abs();
            self.w()[row] / (diagonal * self.v()[row])
        };
        (0..rows.count()).map(gap).fold(1.0, f64::min)
    }

    /// Returns the n positive column weights `v` that are meant to make every row of `A` strictly
    /// diagonally dominant.
    pub(crate) fn v(&self) -> &Weights {
        &self.v
    }

    /// Returns the n lower bounds on `⟨A⟩ v`. All are positive if [`is_valid`](Self::is_valid) is
    /// true.
    pub(crate) fn w(&self) -> &[f64] {
        &self.w
    }

    /// Returns an upper bound on the entries of `v`, for use in `‖A⁻¹‖∞ ≤ max v / min w`.
    pub(crate) fn v_max(&self) -> f64 {
        self.v_max
    }

    /// Returns whether the vector currently proves that `A` is an H-matrix. O(1).
    pub(crate) fn is_valid(&self) -> bool {
        self.violated_rows == 0
    }

    /// Returns the number of rows whose `w` is not positive.
    pub(crate) fn violated_rows(&self) -> usize {
        self.violated_rows
    }

    /// Returns the row with the smallest dominance margin `w_i = (⟨A⟩ v)_i`, and that margin. O(n).
    pub(crate) fn w_min(&self) -> (usize, f64) {
        argmin(&self.w)
    }

    pub(crate) fn memory_bytes(&self) -> u64 {
        8 * (self.v.0.len() + self.w.len()) as u64
    }
}

/// Returns a lower bound on `(⟨A⟩ v)_row`, or −∞ on overflow. The entries of `v` must be finite,
/// but may have either sign.
fn row_bound(
    entries: impl Iterator<Item = (u32, f64)>,
    row: usize,
    v: &(impl Index<usize, Output = f64> + ?Sized),
) -> f64 {
    let mut sum = 0.0;
    let mut magnitude = 0.0;
    let mut count = 0;
    for (col, value) in entries {
        let term = value.abs() * v[col as usize];
        // Flips the sign bit of a term off the diagonal. A branch would be mispredicted in most rows.
        sum += f64::from_bits(term.to_bits() ^ u64::from(col as usize != row) << 63);
        magnitude += term.abs();
        count += 1;
    }
    let bound = sub_down(sum, sum_slack(count, magnitude));
    if bound.is_finite() { bound } else { f64::NEG_INFINITY }
}

/// Returns the index and value of the smallest entry.
fn argmin(values: &[f64]) -> (usize, f64) {
    let start = (0, f64::INFINITY);
    let smaller = |(min_index, min): (usize, f64), (index, &value)| {
        if value < min { (index, value) } else { (min_index, min) }
    };
    values.iter().enumerate().fold(start, smaller)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sparse::csr::{LinearSystem, MatrixArrays};

    fn dense(n: usize, values: &[f64]) -> LinearSystem {
        let arrays = MatrixArrays::Dense { values: values.to_vec() };
        LinearSystem::assemble(n, n, arrays, vec![1.0; n]).unwrap()
    }

    #[test]
    fn scalar_matrix_verifies_unless_zero() {
        let scaling = ScalingVector::verify(dense(1, &[-3.0]).rows(), vec![2.0]).unwrap();
        assert!(scaling.w()[0] <= 6.0 && scaling.w()[0] > 5.999_999);
        assert!(ScalingVector::verify(dense(1, &[0.0]).rows(), vec![1.0]).is_err());
    }

    #[test]
    fn weak_dominance_needs_non_constant_scaling() {
        let system = dense(2, &[2.0, -2.0, -1.0, 2.0]);
        let error = ScalingVector::verify(system.rows(), vec![1.0; 2]).unwrap_err();
        assert!(
            matches!(error, ScalingVectorError::NotFound { row: 0, .. })
                && !error.disproves_h_matrix()
        );
        assert!(ScalingVector::verify(system.rows(), vec![1.5, 1.0]).unwrap().is_valid());
    }

    #[test]
    fn negative_vector_with_positive_image_disproves_h_matrix() {
        // ⟨A⟩ = [1 −2; −2 1]; ⟨A⟩ (−1, −1) = (1, 1).
        let system = dense(2, &[1.0, 2.0, 2.0, 1.0]);
        let error = ScalingVector::verify(system.rows(), vec![-1.0; 2]).unwrap_err();
        assert!(
            matches!(error, ScalingVectorError::NotHMatrix { row: 0, .. })
                && error.disproves_h_matrix()
        );
    }

    #[test]
    fn rejects_invalid_vectors() {
        let system = dense(2, &[2.0, 1.0, 1.0, 2.0]);
        assert_eq!(
            ScalingVector::verify(system.rows(), vec![1.0]).unwrap_err(),
            ScalingVectorError::Length { expected: 2, found: 1 }
        );
        let error = ScalingVector::verify(system.rows(), vec![1.0, f64::NAN]).unwrap_err();
        assert!(matches!(error, ScalingVectorError::NotFinite { row: 1, .. }));
        // `⟨A⟩ v` overflows, which must give an error rather than a proof or a panic.
        let error = ScalingVector::verify(system.rows(), vec![f64::MAX; 2]).unwrap_err();
        assert!(matches!(error, ScalingVectorError::NotFound { .. }));
    }

    #[test]
    fn validity_follows_changed_rows() {
        let system = dense(2, &[4.0, -1.0, -1.0, 4.0]);
        let mut scaling = ScalingVector::verify(system.rows(), vec![1.0; 2]).unwrap();
        let steps = [
            ([4.0, 2.0], 0),
            ([4.0, -3.9], 0),
            ([4.0, 4.0], 1),
            ([4.0, -4.0], 1),
            ([-8.0, -4.0], 0),
        ];
        for (row, violated) in steps {
            scaling.refresh_row(0, (0..).zip(row));
            assert_eq!((scaling.is_valid(), scaling.violated_rows()), (violated == 0, violated));
        }
        assert!(scaling.w()[0] <= 4.0 && scaling.w()[0] > 3.999_999);
    }
}
