//! Zero-fill incomplete LU factorization, ILU(0): `A ≈ (I + L) D (I + U)` on the sparsity pattern
//! of `A`.
//!
//! Source: Saad, *Iterative Methods for Sparse Linear Systems*, 2nd ed., Algorithm 10.4 (IKJ
//! order).

use std::ops::Range;

use crate::sparse::csr::Rows;
use crate::sparse::iterate::Problem;
use crate::sparse::kernel::{self, AccessPattern};
use crate::types::options::PreconditionerName;
use crate::types::outcome::{Preparation, StopReason, Work};

/// A pivot below this fraction of its row's largest entry is treated as zero.
const MIN_PIVOT: f64 = 1e-14;

/// Number of leading entries per row that an ILU triangular solve sums without branching, masking
/// out those beyond the end of a shorter row.
const MASKED_ENTRIES: usize = 4;

/// Bit masks for `Triangle::dot`. The window of [`MASKED_ENTRIES`] masks that starts at
/// `MASKED_ENTRIES - k` keeps the first `k` terms and zeroes the rest.
static MASKS: [u64; 2 * MASKED_ENTRIES] = [!0, !0, !0, !0, 0, 0, 0, 0];

/// A strictly triangular matrix in CSR form.
#[derive(Debug, Clone, Default)]
struct Triangle {
    pointers: Vec<u32>,
    cols: Vec<u32>,
    values: Vec<f64>,
}

/// The factorization `M = (I + L) D (I + U)`, with strictly triangular `L` and `U` and diagonal
/// `D`. Scaling `U` by the pivots keeps the division out of the dependency chain of the backward
/// substitution.
#[derive(Debug, Clone)]
pub(crate) struct IncompleteFactor {
    lower: Triangle,
    upper: Triangle,
    /// The reciprocals of the pivots (the diagonal of `D`).
    inverse_pivots: Vec<f64>,
}

/// The row and value of the pivot that stopped an incomplete factorization because it was
/// numerically zero, not finite or, for IC(0), negative.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct PivotError {
    pub row: usize,
    pub value: f64,
}

/// What an incomplete factorization requires of its pivots: nonzero for ILU(0), or positive for
/// IC(0).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PivotRule {
    NonZero,
    Positive,
}

/// Computes ILU(0) of a general matrix.
///
/// # Errors
/// Returns [`StopReason::Unsuitable`] if a pivot is numerically zero.
pub(super) fn factorize(problem: &Problem) -> Result<(IncompleteFactor, Preparation), StopReason> {
    let factor =
        IncompleteFactor::compute(problem.rows, 0.0, PivotRule::NonZero).map_err(|pivot| {
            let evidence = format!("the ILU(0) pivot of row {} is numerically zero", pivot.row);
            StopReason::Unsuitable { preconditioner: PreconditionerName::Ilu, evidence }
        })?;
    let description = format!("ILU(0), {} entries", factor.entries());
    Ok((factor, Preparation { description, work: build_work(problem.rows) }))
}

/// Returns the predicted work of ILU(0): each entry left of the diagonal adds one row of `U` to its
/// own row.
pub(super) fn build_work(rows: Rows) -> Work {
    let entries = rows.values().len() as u64;
    let per_row = entries / rows.count().max(1) as u64;
    Work { nonzeros: entries * (2 + per_row / 2), flops: entries * (1 + per_row) }
}

/// Returns the size in bytes of the factors, assuming that every diagonal entry is stored. O(nnz).
pub(super) fn predicted_bytes(rows: Rows) -> u64 {
    let n = rows.count() as u64;
    let (lower, upper) = triangle_entries(rows);
    12 * (lower + upper + 2 * MASKED_ENTRIES) as u64 + 2 * 4 * (n + 1) + 8 * n
}

/// Returns the numbers of entries below and above the diagonal, assuming that every diagonal entry
/// is stored.
fn triangle_entries(rows: Rows) -> (usize, usize) {
    let left = |row| rows.cols(row).iter().filter(|&&col| (col as usize) < row).count();
    let lower = (0..rows.count()).map(left).sum();
    (lower, rows.values().len().saturating_sub(rows.count() + lower))
}

impl IncompleteFactor {
    /// Factorizes `A + shift · diag(A)` on the sparsity pattern of `A`.
    pub(super) fn compute(
        rows: Rows,
        shift: f64,
        pivot_rule: PivotRule,
    ) -> Result<Self, PivotError> {
        let n = rows.count();
        let mut factor = Self::with_capacity_for(rows);
        let is_scattered = rows.access_pattern() == AccessPattern::Scattered;
        // The row being eliminated, in dense form. `stamps[col]` is the last row that wrote column
        // `col`.
        let mut row_values = vec![0.0; n];
        let mut stamps = vec![u32::MAX; n];

        for i in 0..n {
            if is_scattered {
                factor.prefetch_rows(rows, i);
            }

            let (cols, values) = rows.row(i);
            let mut largest = 0.0_f64;
            for (&col, &value) in cols.iter().zip(values) {
                row_values[col as usize] = value;
                stamps[col as usize] = i as u32;
                largest = largest.max(value.abs());
            }
            if stamps[i] != i as u32 {
                return Err(PivotError { row: i, value: 0.0 });
            }

            row_values[i] += shift * row_values[i];
            factor.eliminate(i, cols, &mut row_values, &stamps);
            let pivot = row_values[i];
            let acceptable = match pivot_rule {
                PivotRule::NonZero => pivot.abs() > MIN_PIVOT * largest,
                PivotRule::Positive => pivot > MIN_PIVOT * largest,
            };
            if !acceptable || !pivot.is_finite() {
                return Err(PivotError { row: i, value: pivot });
            }
            factor.push_row(i, cols, &row_values, pivot);
        }

        factor.lower.pad();
        factor.upper.pad();
        Ok(factor)
    }

    /// Returns symmetric Gauss-Seidel, which is ILU(0) without the elimination. The diagonal must
    /// have no zeros.
    pub(super) fn ssor(rows: Rows) -> Self {
        let mut factor = Self::with_capacity_for(rows);
        let mut row_values = vec![0.0; rows.count()];
        for i in 0..rows.count() {
            for (col, value) in rows.entries(i).map(|(col, value)| (col as usize, value)) {
                row_values[col] = value * factor.inverse_pivots.get(col).unwrap_or(&1.0);
            }
            factor.push_row(i, rows.cols(i), &row_values, row_values[i]);
        }
        factor.lower.pad();
        factor.upper.pad();
        factor
    }

    /// Prefetches the rows of `U` that the next rows of `A` need. With scattered columns, these
    /// cache misses dominate the factorization time.
    #[inline]
    fn prefetch_rows(&self, rows: Rows, i: usize) {
        const POINTERS_AHEAD: usize = 16;
        const ENTRIES_AHEAD: usize = 8;
        let lower_cols = |ahead: usize| {
            let row = (i + ahead).min(rows.count() - 1);
            rows.cols(row).iter().map(|&k| k as usize).take_while(move |&k| k < i)
        };
        for k in lower_cols(POINTERS_AHEAD) {
            kernel::prefetch(&self.upper.pointers, k);
            kernel::prefetch(&self.inverse_pivots, k);
        }
        for k in lower_cols(ENTRIES_AHEAD) {
            let first = self.upper.pointers[k] as usize;
            kernel::prefetch(&self.upper.cols, first);
            kernel::prefetch(&self.upper.values, first);
        }
    }

    fn with_capacity_for(rows: Rows) -> Self {
        let n = rows.count();
        let triangle = |capacity| {
            let mut pointers = Vec::with_capacity(n + 1);
            pointers.push(0);
            Triangle {
                pointers,
                cols: Vec::with_capacity(capacity),
                values: Vec::with_capacity(capacity),
            }
        };
        let (lower, upper) = triangle_entries(rows);
        let lower = triangle(lower + MASKED_ENTRIES);
        let upper = triangle(upper + MASKED_ENTRIES);
        Self { lower, upper, inverse_pivots: Vec::with_capacity(n) }
    }

    /// Subtracts `l_ik · (row k of D (I + U))` for every `k < i` in the pattern of row `i`.
    fn eliminate(&self, i: usize, cols: &[u32], row_values: &mut [f64], stamps: &[u32]) {
        for &k in cols.iter().take_while(|&&col| (col as usize) < i) {
            let k = k as usize;
            // `row_values[k]` is l_ik · d_kk, and U is stored divided by d_kk.
            let multiplier = row_values[k];
            row_values[k] = multiplier * self.inverse_pivots[k];
            let range = self.upper.pointers[k] as usize..self.upper.pointers[k + 1] as usize;
            for (&col, &value) in
                self.upper.cols[range.clone()].iter().zip(&self.upper.values[range])
            {
                if stamps[col as usize] == i as u32 {
                    row_values[col as usize] -= multiplier * value;
                }
            }
        }
    }

    fn push_row(&mut self, i: usize, cols: &[u32], row_values: &[f64], pivot: f64) {
        let inverse = 1.0 / pivot;
        for &col in cols {
            let value = row_values[col as usize];
            match (col as usize).cmp(&i) {
                std::cmp::Ordering::Less => {
                    self.lower.cols.push(col);
                    self.lower.values.push(value);
                }
                std::cmp::Ordering::Equal => self.inverse_pivots.push(inverse),
                std::cmp::Ordering::Greater => {
                    self.upper.cols.push(col);
                    self.upper.values.push(value * inverse);
                }
            }
        }
        self.lower.pointers.push(self.lower.cols.len() as u32);
        self.upper.pointers.push(self.upper.cols.len() as u32);
    }

    /// Computes `z = M⁻¹ r` in one pass over the factors.
    pub(crate) fn solve(&self, r: &[f64], z: &mut [f64]) {
        let n = self.inverse_pivots.len();
        assert!(r.len() == n && z.len() == n);
        // SAFETY: rows and columns of both triangles are below n, the length of all vectors.
        unsafe {
            if kernel::is_streamed(self.entries()) {
                self.substitute::<true>(r, z);
            } else {
                self.substitute::<false>(r, z);
            }
        }
    }

    /// Runs forward and backward substitution. The previous unknown is passed in a register: on a
    /// grid every row depends on it, and reloading it from memory took a third of the dependency
    /// chain.
    ///
    /// # Safety
    /// `r` and `z` must have length n.
    unsafe fn substitute<const STREAMED: bool>(&self, r: &[f64], z: &mut [f64]) {
        let n = r.len();
        let mut last = 0.0;
        // SAFETY: the caller guarantees the lengths; rows and columns of both triangles are below
        // n.
        unsafe {
            for i in 0..n {
                let range = self.lower.range::<STREAMED, 1>(i);
                let (rest, adjacent) = self.lower.split_last(range, i.wrapping_sub(1));
                let mut value = *r.get_unchecked(i) - self.lower.dot(rest, z);
                if let Some(k) = adjacent {
                    value -= self.lower.values.get_unchecked(k) * last;
                }
                *z.get_unchecked_mut(i) = value;
                last = value;
            }
            for i in (0..n).rev() {
                let range = self.upper.range::<STREAMED, -1>(i);
                let (adjacent, rest) = self.upper.split_first(range, i + 1);
                let scaled = *z.get_unchecked(i) * self.inverse_pivots.get_unchecked(i);
                let mut value = scaled - self.upper.dot(rest, z);
                if let Some(k) = adjacent {
                    value -= self.upper.values.get_unchecked(k) * last;
                }
                *z.get_unchecked_mut(i) = value;
                last = value;
            }
        }
    }

    /// Returns the number of entries in the incomplete factors `L`, `D` and `U`, excluding padding.
    pub(crate) fn entries(&self) -> usize {
        let stored = |triangle: &Triangle| triangle.pointers.last().map_or(0, |&end| end as usize);
        stored(&self.lower) + stored(&self.upper) + self.inverse_pivots.len()
    }

    /// Returns the cost, in entries accessed and flops, of applying the incomplete factorization
    /// once with [`solve`](Self::solve).
    pub(crate) fn solve_work(&self) -> Work {
        let entries = self.entries() as u64;
        Work { nonzeros: entries, flops: 2 * entries }
    }

    pub(crate) fn memory_bytes(&self) -> u64 {
        let triangle = |Triangle { pointers, cols, values }: &Triangle| {
            4 * pointers.capacity() + 4 * cols.capacity() + 8 * values.capacity()
        };
        (triangle(&self.lower) + triangle(&self.upper) + 8 * self.inverse_pivots.capacity()) as u64
    }
}

impl Triangle {
    /// Returns the offsets of row `i` in the CSR arrays. If `STREAMED`, also prefetches the entries
    /// ahead of it in `DIRECTION`.
    ///
    /// # Safety
    /// Row `i` must exist.
    #[inline(always)]
    unsafe fn range<const STREAMED: bool, const DIRECTION: isize>(&self, i: usize) -> Range<usize> {
        // SAFETY: guaranteed by the caller.
        unsafe {
            let first = *self.pointers.get_unchecked(i) as usize;
            let end = *self.pointers.get_unchecked(i + 1) as usize;
            if STREAMED {
                kernel::prefetch_entries::<DIRECTION>(&self.cols, &self.values, first);
            }
            first..end
        }
    }

    /// Splits off the last entry of a row if it is in column `col`.
    ///
    /// # Safety
    /// `range` must lie within the entry arrays.
    #[inline(always)]
    unsafe fn split_last(&self, range: Range<usize>, col: usize) -> (Range<usize>, Option<usize>) {
        let Range { start, end } = range;
        // SAFETY: guaranteed by the caller.
        if end > start && unsafe { *self.cols.get_unchecked(end - 1) } as usize == col {
            (start..end - 1, Some(end - 1))
        } else {
            (start..end, None)
        }
    }

    /// Splits off the first entry of a row if it is in column `col`.
    ///
    /// # Safety
    /// `range` must lie within the entry arrays.
    #[inline(always)]
    unsafe fn split_first(&self, range: Range<usize>, col: usize) -> (Option<usize>, Range<usize>) {
        let Range { start, end } = range;
        // SAFETY: guaranteed by the caller.
        if end > start && unsafe { *self.cols.get_unchecked(start) } as usize == col {
            (Some(start), start + 1..end)
        } else {
            (None, start..end)
        }
    }

    /// Returns `Σ tᵢⱼ zⱼ` over the entries in `range`. The first [`MASKED_ENTRIES`] terms are
    /// computed without branching, even for a shorter row: row lengths are unpredictable, and a
    /// branch misprediction costs as much as ten entries.
    ///
    /// # Safety
    /// `range` must lie within the entry arrays, [`pad`](Self::pad) must have been called, and
    /// every column must be less than `z.len()`.
    #[inline(always)]
    unsafe fn dot(&self, range: Range<usize>, z: &[f64]) -> f64 {
        let Range { start, end } = range;
        let masks = &MASKS[MASKED_ENTRIES - (end - start).min(MASKED_ENTRIES)..][..MASKED_ENTRIES];
        let mut sums = [0.0; 2];
        // SAFETY: guaranteed by the caller; `pad` appended `MASKED_ENTRIES` entries after the last
        // row.
        unsafe {
            for (offset, mask) in masks.iter().enumerate() {
                let term = self.term(start + offset, z);
                sums[offset % 2] += f64::from_bits(term.to_bits() & mask);
            }
            for k in start + MASKED_ENTRIES..end {
                sums[k % 2] += self.term(k, z);
            }
        }
        sums[0] + sums[1]
    }

    /// Appends zero entries, so that [`dot`](Self::dot) can read past the end of the last row.
    fn pad(&mut self) {
        self.cols.extend([0; MASKED_ENTRIES]);
        self.values.extend([0.0; MASKED_ENTRIES]);
    }

    /// Returns the value of entry `k` times the element of `z` in that entry's column.
    ///
    /// # Safety
    /// `k` must lie within the entry arrays, and every column must be less than `z.len()`.
    #[inline(always)]
    unsafe fn term(&self, k: usize, z: &[f64]) -> f64 {
        // SAFETY: guaranteed by the caller.
        unsafe {
            let col = *self.cols.get_unchecked(k) as usize;
            self.values.get_unchecked(k) * z.get_unchecked(col)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::gallery;
    use crate::sparse::csr::{LinearSystem, MatrixArrays};
    use crate::sparse::kernel::norm2;

    /// Asserts that ILU(0) is exact on a pattern that causes no fill-in.
    fn check_exact(n: usize, has_entry: impl Fn(usize, usize) -> bool) {
        let entry = |i: usize, j: usize| {
            if i == j {
                4.0 * n as f64
            } else if has_entry(i, j) {
                1.0 + ((3 * i + 5 * j) % 7) as f64 / 3.0
            } else {
                0.0
            }
        };
        let values = (0..n * n).map(|k| entry(k / n, k % n)).collect();
        let b: Vec<f64> = (0..n).map(|i| 1.0 + i as f64).collect();
        let system = LinearSystem::assemble(n, n, MatrixArrays::Dense { values }, b).unwrap();
        let factor = IncompleteFactor::compute(system.rows(), 0.0, PivotRule::NonZero).unwrap();
        let mut x = vec![f64::NAN; n];
        let mut r = vec![0.0; n];
        factor.solve(system.b(), &mut x);
        system.rows().residual(&x, system.b(), &mut r);
        assert!(norm2(&r) <= 1e-13 * norm2(system.b()), "n = {n}: {:e}", norm2(&r));
        assert_eq!(factor.memory_bytes(), predicted_bytes(system.rows()), "n = {n}");
    }

    #[test]
    fn factors_are_exact_when_there_is_no_fill() {
        for n in 1..=13 {
            check_exact(n, |_, _| true);
            check_exact(n, |i, j| i.abs_diff(j) == 1);
            check_exact(n, |i, j| i == n - 1 || j == n - 1);
            check_exact(n, |i, j| i < j);
        }
    }

    #[test]
    fn entry_count_equals_matrix_nonzeros() {
        let system = gallery::poisson_2d(20, 1).unwrap();
        let factor = IncompleteFactor::compute(system.rows(), 0.0, PivotRule::Positive).unwrap();
        assert_eq!(factor.entries(), system.nonzeros());
    }
}
