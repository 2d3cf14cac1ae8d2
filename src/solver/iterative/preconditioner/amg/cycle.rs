//! The per-level kernels of a V-cycle: Gauss-Seidel sweeps, restriction and prolongation. Each is a
//! single pass in f32.

use super::level_matrix::{LevelMatrix, SparseRows};
use super::prolongation::Transfer;
use crate::sparse::kernel::prefetch;

/// How many matrix entries ahead of the current row the multigrid kernels prefetch into the CPU
/// cache; see `kernel::prefetch_entries`.
const PREFETCH_DISTANCE: usize = 256;

/// Values of smaller magnitude are flushed to zero. They are negligible, and subnormal f32
/// arithmetic costs about a hundred CPU cycles per operation.
const FLUSH_THRESHOLD: f32 = 1e-30;

/// Computes `x = (I + L)⁻¹ b`, a forward Gauss-Seidel sweep from zero on the matrix `I + L + U`.
/// Calls `b(i)` in ascending order. One pass over `L`.
pub(super) fn sweep_forward(matrix: &LevelMatrix, mut b: impl FnMut(usize) -> f32, x: &mut [f32]) {
    let n = matrix.rows();
    assert!(x.len() == n);
    let lower = &matrix.lower;
    let mut last = 0.0;
    for i in 0..n {
        // SAFETY: `i < n`, and the columns of a level's matrix are below n, the length of `x`.
        unsafe {
            let (start, end) = lower.range::<1>(i);
            // The previous unknown is passed in a register, which is faster than reloading it from
            // memory.
            let (end, adjacent) = if end > start && lower.col(end - 1) + 1 == i {
                (end - 1, lower.value(end - 1))
            } else {
                (end, 0.0)
            };
            let value = b(i) - lower.dot(start, end, x) - adjacent * last;
            last = flush_to_zero(value);
            *x.get_unchecked_mut(i) = last;
        }
    }
}

/// Computes `r = −U x`, where `U` is the strict upper triangle. This equals the residual `b − A x`
/// only directly after [`sweep_forward`]. One pass over `U`.
pub(super) fn residual(matrix: &LevelMatrix, x: &[f32], r: &mut [f32]) {
    let n = matrix.rows();
    assert!(x.len() == n && r.len() == n);
    let upper = &matrix.upper;
    for (i, r) in r.iter_mut().enumerate() {
        // SAFETY: `i < n`, columns are below n.
        *r = unsafe {
            let (start, end) = upper.range::<1>(i);
            -upper.dot(start, end, x)
        };
    }
}

/// Restricts the residual `r` to the next coarser level: `coarse = Qᵀ r`, where `Q` is
/// `restriction`.
pub(super) fn restrict(restriction: &Transfer, r: &[f32], coarse: &mut [f32]) {
    assert!(r.len() == restriction.fine_rows && coarse.len() == restriction.rows.row_count());
    for (row, coarse) in coarse.iter_mut().enumerate() {
        // SAFETY: the row exists, and its columns are below the number of fine rows, the length of
        // `r`.
        *coarse = unsafe {
            let (start, end) = restriction.rows.range::<1>(row);
            restriction.rows.dot(start, end, r)
        };
    }
}

/// Adds the coarse-level correction `e` to `x`: `x += P e`, where `P` is `prolongation`.
pub(super) fn prolong(prolongation: &Transfer, e: &[f32], x: &mut [f32]) {
    assert!(x.len() == prolongation.fine_rows && e.len() == prolongation.rows.row_count());
    let rows = &prolongation.rows;
    for (row, e) in e.iter().enumerate() {
        // SAFETY: as in `restrict`.
        unsafe {
            let (start, end) = rows.range::<1>(row);
            for k in start..end {
                *x.get_unchecked_mut(rows.col(k)) += rows.value(k) * e;
            }
        }
    }
}

/// Runs the backward Gauss-Seidel sweep `x = (I + U)⁻¹ (b − L x)`, and calls `store(i, xᵢ)` with
/// each new value in descending order. One pass over `A`.
pub(super) fn sweep_backward(
    matrix: &LevelMatrix,
    b: &[f32],
    x: &mut [f32],
    mut store: impl FnMut(usize, f32),
) {
    let n = matrix.rows();
    assert!(b.len() == n && x.len() == n);
    let lower = &matrix.lower;
    let upper = &matrix.upper;
    let mut last = 0.0;
    for i in (0..n).rev() {
        // SAFETY: `i < n`, and columns are below n, the length of both vectors.
        unsafe {
            let (start, end) = lower.range::<-1>(i);
            let partial = *b.get_unchecked(i) - lower.dot(start, end, x);
            let (start, end) = upper.range::<-1>(i);
            let (start, adjacent) = if end > start && upper.col(start) == i + 1 {
                (start + 1, upper.value(start))
            } else {
                (start, 0.0)
            };
            let value = partial - upper.dot(start, end, x) - adjacent * last;
            last = flush_to_zero(value);
            *x.get_unchecked_mut(i) = last;
        }
        store(i, last);
    }
}

/// Returns `value`, or 0 if its magnitude is below [`FLUSH_THRESHOLD`].
#[inline(always)]
fn flush_to_zero(value: f32) -> f32 {
    // The branch is almost always predicted; a conditional move would lengthen the dependency chain
    // between rows.
    if value.abs() < FLUSH_THRESHOLD { cold_zero() } else { value }
}

#[cold]
#[inline(never)]
fn cold_zero() -> f32 {
    0.0
}

impl SparseRows {
    /// Returns the start and end offsets of row `i` in the CSR arrays, and prefetches the entries
    /// ahead of it in `DIRECTION`.
    ///
    /// # Safety
    /// Row `i` must exist.
    #[inline(always)]
    unsafe fn range<const DIRECTION: isize>(&self, i: usize) -> (usize, usize) {
        // SAFETY: the caller guarantees that row `i` exists, and `pointers` has one more element
        // than there are rows.
        let start = unsafe { *self.pointers.get_unchecked(i) } as usize;
        // SAFETY: row `i` exists, so `i + 1` is at most the last index of `pointers`.
        let end = unsafe { *self.pointers.get_unchecked(i + 1) } as usize;
        let ahead = start.wrapping_add_signed(DIRECTION * PREFETCH_DISTANCE as isize);
        prefetch(&self.cols, ahead);
        prefetch(&self.values, ahead);
        (start, end)
    }

    /// Returns the column index of the `k`th stored entry of the sparse matrix, without a bounds
    /// check.
    ///
    /// # Safety
    /// Entry `k` must exist.
    #[inline(always)]
    unsafe fn col(&self, k: usize) -> usize {
        // SAFETY: guaranteed by the caller.
        unsafe { *self.cols.get_unchecked(k) as usize }
    }

    /// Returns the value of the `k`th stored entry of the sparse matrix, without a bounds check.
    ///
    /// # Safety
    /// Entry `k` must exist.
    #[inline(always)]
    unsafe fn value(&self, k: usize) -> f32 {
        // SAFETY: guaranteed by the caller.
        unsafe { *self.values.get_unchecked(k) }
    }

    /// Returns the dot product of `x` with the stored entries `start..end` of a sparse row,
    /// `Σ tᵢⱼ xⱼ`, summed in two lanes.
    ///
    /// # Safety
    /// The entries must exist, and their columns must be less than `x.len()`.
    #[inline(always)]
    unsafe fn dot(&self, start: usize, end: usize, x: &[f32]) -> f32 {
        let mut sums = [0.0_f32; 2];
        let mut k = start;
        // SAFETY: guaranteed by the caller.
        unsafe {
            while k + 1 < end {
                sums[0] += self.value(k) * *x.get_unchecked(self.col(k));
                sums[1] += self.value(k + 1) * *x.get_unchecked(self.col(k + 1));
                k += 2;
            }
            if k < end {
                sums[0] += self.value(k) * *x.get_unchecked(self.col(k));
            }
        }
        sums[0] + sums[1]
    }
}
