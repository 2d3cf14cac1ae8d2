//! The scaling vector that proves a matrix to be an H-matrix: `v > 0` with `w = ⟨A⟩ v > 0`,
//! verified rigorously in floating point.
//!
//! This module verifies `v` and maintains lower bounds on `w` as `A` changes. `search` finds a `v`,
//! `repair` repairs it, and `componentwise` derives error bounds from it.

use crate::bounds::rounding::{mul_up, sub_down, sum_slack};
use crate::sparse::kernel::truncated;
use crate::sparse::system::Rows;
use crate::types::decimal::Decimal;

/// A vector `v > 0` with `w = ⟨A⟩ v > 0`, which proves that `A` is a nonsingular H-matrix.
///
/// The comparison matrix `⟨A⟩` has `|a_ii|` on the diagonal and `−|a_ij|` elsewhere. An H-matrix
/// satisfies `|A⁻¹| ≤ ⟨A⟩⁻¹` (Ostrowski 1937), so every `x` has
/// `|x* − x|_i ≤ v_i max_k |r_k| / w_k`.
///
/// Takes 18 bytes per row. `w` is stored as lower bounds that are rounded down on every update, so
/// their rounding errors need no separate tracking.
#[derive(Debug, Clone, PartialEq)]
pub struct ScalingVector {
    v: Vec<f64>,
    /// For each row, a lower bound on `(⟨A⟩ v)_i = |a_ii| v_i − Σ_{j≠i} |a_ij| v_j`, its margin of
    /// diagonal dominance under the weights `v`.
    w: Vec<f64>,
    /// Each row's dominance margin `w_i = (⟨A⟩ v)_i` at the time when the scaling vector `v` was
    /// verified, truncated to 16 bits. Degradation is measured against it.
    target: Vec<u16>,
    /// Upper bound on every `v_i`.
    v_max: f64,
    /// Number of rows whose dominance margin `w_i = (⟨A⟩ v)_i` is not positive. `v` proves that `A`
    /// is an H-matrix only if there are none.
    violated_rows: usize,
}

/// Why no scaling vector was found or verified.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub enum ScalingVectorError {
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
    pub fn disproves_h_matrix(&self) -> bool {
        match self {
            Self::ZeroDiagonal { .. } | Self::NotHMatrix { .. } => true,
            Self::NotFound { .. } | Self::Length { .. } | Self::NotFinite { .. } => false,
        }
    }
}

/// Whether a row of `A` is still diagonally dominant under the weights of a [`ScalingVector`] after
/// an update: safely, by a much smaller margin, or not provably.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum RowStatus {
    Proven,
    /// The proof still holds, but the row's `w_i = (⟨A⟩ v)_i` has fallen by more than a factor of
    /// [`DEGRADATION_FACTOR`] from `target`, its value at verification. This loosens the error
    /// bound.
    Degraded {
        w: f64,
        target: f64,
    },
    /// The row's lower bound `w_i` on `(⟨A⟩ v)_i` is not positive. The proof is invalid until a
    /// repair or another update makes it positive again.
    Violated {
        w: f64,
    },
}

/// A row counts as degraded once `w_i = (⟨A⟩ v)_i` has fallen by more than this factor since `v`
/// was verified.
pub const DEGRADATION_FACTOR: f64 = 8.0;

impl ScalingVector {
    /// Verifies that `v`, of length n, is a scaling vector for the matrix. One pass over `A`.
    ///
    /// # Errors
    /// Returns [`ScalingVectorError::NotHMatrix`] if `⟨A⟩ v > 0` but `v` is not positive, which
    /// proves that no scaling vector exists. Returns [`ScalingVectorError::NotFound`] with the
    /// worst row if `⟨A⟩ v > 0` does not hold.
    pub fn verify(rows: Rows, v: Vec<f64>) -> Result<Self, ScalingVectorError> {
        if v.len() != rows.count() {
            return Err(ScalingVectorError::Length { expected: rows.count(), found: v.len() });
        }
        if let Some(row) = v.iter().position(|v| !v.is_finite()) {
            return Err(ScalingVectorError::NotFinite { row, value: v[row] });
        }
        let w: Vec<f64> = (0..rows.count()).map(|row| row_bound(rows, row, &v)).collect();
        let (worst_row, w_min) = argmin(&w);
        let (row, v_min) = argmin(&v);
        match (w_min > 0.0, v_min > 0.0) {
            (true, true) => Ok(Self::from_parts(v, w)),
            (true, false) => Err(ScalingVectorError::NotHMatrix { row, v: v_min, w_min }),
            (false, _) => Err(ScalingVectorError::NotFound { row: worst_row, w: w_min, v_min }),
        }
    }

    fn from_parts(v: Vec<f64>, w: Vec<f64>) -> Self {
        let v_max = v.iter().fold(0.0, |max: f64, v| max.max(*v));
        let target = w.iter().map(|w| truncated::to_u16(*w)).collect();
        Self { target, v, w, v_max, violated_rows: 0 }
    }

    /// Returns the order of the matrix, n.
    pub fn order(&self) -> usize {
        self.v.len()
    }

    /// Returns the n positive column weights `v` that are meant to make every row of `A` strictly
    /// diagonally dominant.
    pub fn v(&self) -> &[f64] {
        &self.v
    }

    /// Returns the n lower bounds on `⟨A⟩ v`. All are positive if [`is_valid`](Self::is_valid) is
    /// true.
    pub fn w(&self) -> &[f64] {
        &self.w
    }

    /// Returns an upper bound on the entries of `v`, for use in `‖A⁻¹‖∞ ≤ max v / min w`.
    pub fn v_max(&self) -> f64 {
        self.v_max
    }

    /// Returns whether the vector currently proves that `A` is an H-matrix. O(1).
    pub fn is_valid(&self) -> bool {
        self.violated_rows == 0
    }

    /// Returns the number of rows that are not provably diagonally dominant under the weights `v`,
    /// because `w_i = (⟨A⟩ v)_i` is not positive.
    pub fn violated_rows(&self) -> usize {
        self.violated_rows
    }

    /// Returns the row with the smallest dominance margin `w_i = (⟨A⟩ v)_i`, and that margin. O(n).
    pub fn w_min(&self) -> (usize, f64) {
        argmin(&self.w)
    }

    pub fn row_status(&self, row: usize) -> RowStatus {
        let (w, target) = (self.w[row], self.target(row));
        if w.is_nan() || w <= 0.0 {
            RowStatus::Violated { w }
        } else if w * DEGRADATION_FACTOR < target {
            RowStatus::Degraded { w, target }
        } else {
            RowStatus::Proven
        }
    }

    /// Updates `w_i`, rounding down, after `a_ij` has changed from `old` to `new`. O(1).
    ///
    /// `old` must be exactly the previous value of the entry, or 0 for a new entry.
    #[inline]
    pub fn update_entry(&mut self, row: usize, col: usize, old: f64, new: f64) -> RowStatus {
        // The decrease of `w_i`, rounded up. A larger diagonal raises `w_i`, and a larger
        // off-diagonal entry lowers it.
        let decrease = match row == col {
            true => (old.abs() - new.abs()).next_up(),
            false => (new.abs() - old.abs()).next_up(),
        };
        let decrease = if old.abs() == new.abs() { 0.0 } else { mul_up(decrease, self.v[col]) };
        self.set_w(row, sub_down(self.w[row], decrease));
        self.row_status(row)
    }

    pub(super) fn target(&self, row: usize) -> f64 {
        truncated::from_u16(self.target[row])
    }

    pub(super) fn set_w(&mut self, row: usize, w: f64) {
        let w = if w.is_nan() { f64::NEG_INFINITY } else { w };
        let old = std::mem::replace(&mut self.w[row], w);
        self.violated_rows = self.violated_rows + usize::from(w <= 0.0) - usize::from(old <= 0.0);
    }

    pub(super) fn set_v(&mut self, row: usize, v: f64) {
        self.v[row] = v;
        self.v_max = self.v_max.max(v);
    }

    pub fn memory_bytes(&self) -> u64 {
        18 * self.v.len() as u64
    }
}

/// Returns a lower bound on `(⟨A⟩ v)_row`, or −∞ on overflow. The entries of `v` must be finite,
/// but may have either sign.
pub(super) fn row_bound(rows: Rows, row: usize, v: &[f64]) -> f64 {
    let (cols, values) = rows.row(row);
    let (mut sum, mut magnitude) = (0.0, 0.0);
    for (&col, &value) in cols.iter().zip(values) {
        let term = value.abs() * v[col as usize];
        sum += if col as usize == row { term } else { -term };
        magnitude += term.abs();
    }
    let bound = sub_down(sum, sum_slack(cols.len(), magnitude));
    if bound.is_finite() { bound } else { f64::NEG_INFINITY }
}

/// Returns the index and value of the smallest entry.
fn argmin(values: &[f64]) -> (usize, f64) {
    let start = (0, f64::INFINITY);
    let smaller = |best: (usize, f64), (index, &value)| {
        if value < best.1 { (index, value) } else { best }
    };
    values.iter().enumerate().fold(start, smaller)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sparse::system::{LinearSystem, MatrixArrays};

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
    fn row_status_follows_entry_updates() {
        let system = dense(2, &[4.0, -1.0, -1.0, 4.0]);
        let mut scaling = ScalingVector::verify(system.rows(), vec![1.0; 2]).unwrap();
        assert_eq!(scaling.update_entry(0, 1, -1.0, 2.0), RowStatus::Proven);
        assert!(matches!(scaling.update_entry(0, 1, 2.0, -3.9), RowStatus::Degraded { .. }));
        assert!(matches!(scaling.update_entry(0, 1, -3.9, 4.0), RowStatus::Violated { .. }));
        assert_eq!((scaling.is_valid(), scaling.violated_rows()), (false, 1));
        // Changing only the sign does not affect `w`.
        let before = scaling.w()[0];
        scaling.update_entry(0, 1, 4.0, -4.0);
        assert_eq!(scaling.w()[0], before);
        assert_eq!(scaling.update_entry(0, 0, 4.0, -8.0), RowStatus::Proven);
        assert!(scaling.is_valid() && scaling.w()[0] <= 4.0 && scaling.w()[0] > 3.999_999);
    }
}
