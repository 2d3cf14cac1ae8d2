//! A compact copy of `A` for fast sweeps: single precision, each row divided by its diagonal, and
//! blocks of eight equally long rows interleaved for SIMD.
//!
//! Sweeps over the copy only compute a correction of `x`. The residual is measured with `A` itself,
//! so single precision does not limit the final accuracy.
//!
//! Source: Kreutzer et al. 2014 (sliced ELLPACK with rows sorted by length).

use crate::live::system::matrix::LiveMatrix;

/// The number of matrix rows that are interleaved in one block and relaxed together with SIMD.
const LANES: usize = 8;

/// The largest order whose padded rows can be indexed with 16 bits.
const MAX_ORDER: usize = (1 << 16) - LANES;

/// One `f32` for each of the eight matrix rows that are relaxed together with SIMD.
type Lanes = [f32; LANES];

/// The rows of `A`, sorted by length and padded to equal length within each block. Takes 6 bytes
/// per entry and 6 per row, or at most twice that with padding.
#[derive(Debug, Clone)]
pub(crate) struct SlicedRows {
    /// For each row of `A`, its index in the single-precision copy, where rows are sorted by
    /// length.
    positions: Vec<u16>,
    /// The diagonal entries `aᵢᵢ` in the sorted row order of the single-precision copy, with 1 for
    /// padding rows.
    diagonals: Vec<Lanes>,
    /// The layout of the eight-row blocks in storage order: each item gives a row length and how
    /// many consecutive blocks have it.
    runs: Vec<Run>,
    entries: Vec<Slice>,
}

/// A sequence of consecutive eight-row blocks in the single-precision copy of `A` whose rows are
/// all padded to `length` off-diagonal entries.
#[derive(Debug, Clone, Copy)]
struct Run {
    length: usize,
    blocks: usize,
}

/// One off-diagonal entry from each of eight rows that are relaxed together: `aᵢⱼ / aᵢᵢ`, and the
/// index of unknown j in the sorted order.
#[derive(Debug, Clone, Copy)]
#[repr(C)]
struct Slice {
    values: Lanes,
    positions: [u16; LANES],
}

const EMPTY: Slice = Slice { values: [0.0; LANES], positions: [0; LANES] };

impl SlicedRows {
    /// Builds a single-precision copy of `A`, laid out for SIMD sweeps. Returns `None` if `A` has
    /// too many rows or a zero diagonal entry, or if the copy would be mostly padding. O(nnz + n
    /// log n).
    pub fn new(matrix: &LiveMatrix) -> Option<Self> {
        let order = matrix.order();
        if order > MAX_ORDER {
            return None;
        }
        let mut rows: Vec<(u32, u32)> =
            (0..order).map(|row| (matrix.row_entries(row) as u32, row as u32)).collect();
        rows.sort_unstable();
        let blocks = order.div_ceil(LANES);
        // The first block is padded with dummy rows.
        let missing = blocks * LANES - order;
        let length = |block: usize| {
            let (entries, _) = rows[(block + 1) * LANES - 1 - missing];
            (entries as usize).saturating_sub(1)
        };
        let mut runs: Vec<Run> = vec![];
        for block in 0..blocks {
            let length = length(block);
            match runs.last_mut().filter(|run| run.length == length) {
                Some(run) => run.blocks += 1,
                None => runs.push(Run { length, blocks: 1 }),
            }
        }
        let slices: usize = runs.iter().map(|run| run.length * run.blocks).sum();
        if slices * LANES > 2 * matrix.nonzeros() {
            return None;
        }
        let mut positions = vec![0; order];
        let mut start = 0;
        for run in &runs {
            // Put consecutive rows in consecutive blocks, so that they are relaxed in sequence and
            // not simultaneously.
            for index in 0..run.blocks * LANES {
                let position = start + index % run.blocks * LANES + index / run.blocks;
                if let Some(row) = (start + index).checked_sub(missing) {
                    positions[rows[row].1 as usize] = position as u16;
                }
            }
            start += run.blocks * LANES;
        }
        let diagonals = vec![[1.0; LANES]; blocks];
        let mut sliced = Self { positions, diagonals, runs, entries: vec![EMPTY; slices] };
        (0..order).all(|row| sliced.update_row(matrix, row)).then_some(sliced)
    }

    /// Copies one row from `matrix`. Returns `false` if the row no longer fits or its diagonal is
    /// unusable. O(entries of the row + distinct row lengths).
    pub fn update_row(&mut self, matrix: &LiveMatrix, row: usize) -> bool {
        let position = usize::from(self.positions[row]);
        let (block, lane) = (position / LANES, position % LANES);
        let (mut before, mut start, mut length) = (0, 0, 0);
        for run in &self.runs {
            length = run.length;
            if block < before + run.blocks {
                start += (block - before) * length;
                break;
            }
            before += run.blocks;
            start += run.blocks * length;
        }
        let diagonal = matrix.value(row, row) as f32;
        if diagonal == 0.0 || !diagonal.is_finite() {
            return false;
        }
        self.diagonals[block][lane] = diagonal;
        let mut slices = self.entries[start..start + length].iter_mut();
        for (col, value) in matrix.row(row).filter(|(col, _)| *col as usize != row) {
            let Some(slice) = slices.next() else { return false };
            slice.values[lane] = value as f32 / diagonal;
            slice.positions[lane] = self.positions[col as usize];
        }
        slices.for_each(|slice| slice.values[lane] = 0.0);
        true
    }

    /// Returns the number of rows, excluding padding.
    pub fn order(&self) -> usize {
        self.positions.len()
    }

    pub fn memory_bytes(&self) -> usize {
        self.positions.capacity() * size_of::<u16>()
            + self.diagonals.capacity() * size_of::<Lanes>()
            + self.runs.capacity() * size_of::<Run>()
            + self.entries.capacity() * size_of::<Slice>()
    }
}

/// Reusable single-precision buffers for the right-hand side and the solution of `A e = r`, where
/// `e` corrects `x`.
#[derive(Debug, Default)]
pub(crate) struct CorrectionWorkspace {
    rhs: Vec<Lanes>,
    solution: Vec<f32>,
}

/// An iterative solve of `A e = r` for the correction `e`.
pub(crate) struct SlicedCorrection<'a> {
    rows: &'a SlicedRows,
    /// The right-hand side of `A e = r` divided by the diagonal, `rᵢ / aᵢᵢ`, with rows in sorted
    /// order.
    rhs: &'a [Lanes],
    /// The current approximation of the correction `e` in `A e = r`, with rows in sorted order.
    solution: &'a mut [f32],
    /// `‖r‖₂` of the scaled residual that is the right-hand side of `A e = r`.
    pub norm: f64,
}

impl<'a> SlicedCorrection<'a> {
    /// Starts a correction for `residual`, which must be scaled so that it and `e` fit in single
    /// precision. The initial guess is `eᵢ = rᵢ / aᵢᵢ`, because a sweep from `e = 0` would achieve
    /// little more. O(n).
    pub fn new(
        rows: &'a SlicedRows,
        workspace: &'a mut CorrectionWorkspace,
        residual: impl Iterator<Item = f64>,
    ) -> Self {
        let CorrectionWorkspace { rhs, solution } = workspace;
        rhs.clear();
        rhs.resize(rows.diagonals.len(), [0.0; LANES]);
        let positions = rhs.as_flattened_mut();
        for (position, residual) in rows.positions.iter().zip(residual) {
            positions[usize::from(*position)] = residual as f32;
        }
        let mut square = [0.0; LANES];
        for (rhs, diagonals) in rhs.iter_mut().zip(&rows.diagonals) {
            add_squares(&mut square, rhs);
            rhs.iter_mut().zip(diagonals).for_each(|(rhs, diagonal)| *rhs /= diagonal);
        }
        solution.clear();
        solution.extend_from_slice(rhs.as_flattened());
        Self { rows, rhs, solution, norm: norm_from_squares(&square) }
    }

    /// Runs one Gauss-Seidel sweep, relaxing the rows of a block simultaneously. Returns the norm
    /// of the residuals seen just before each row was relaxed. O(nnz).
    pub fn sweep(&mut self) -> f64 {
        self.sweep_with(|_| {})
    }

    /// Runs one Gauss-Seidel [sweep](Self::sweep) and returns its residual norm. Calls `per_slice`
    /// with a running index before each slice (one off-diagonal entry from each of eight rows), so
    /// that the caller can interleave prefetches.
    pub fn sweep_with(&mut self, per_slice: impl Fn(usize)) -> f64 {
        let Self { rows, rhs, solution, .. } = self;
        assert!(solution.len() == LANES * rhs.len() && rhs.len() == rows.diagonals.len());
        let mut square = [0.0; LANES];
        let mut entries = rows.entries.as_slice();
        let mut slices_seen = 0;
        let lengths = rows.runs.iter().flat_map(|run| std::iter::repeat_n(run.length, run.blocks));
        for (block, length) in lengths.enumerate() {
            let (slices, rest) = entries.split_at(length);
            entries = rest;
            let mut current = rhs[block];
            for slice in slices {
                per_slice(slices_seen);
                slices_seen += 1;
                let lanes = current.iter_mut().zip(&slice.values).zip(&slice.positions);
                for ((current, value), position) in lanes {
                    // SAFETY: every stored position is that of a row, and `solution` has an entry
                    // for each.
                    *current -= value * unsafe { *solution.get_unchecked(usize::from(*position)) };
                }
            }
            let solution = &mut solution.as_chunks_mut::<LANES>().0[block];
            let (before, diagonals) =
                (std::mem::replace(solution, current), &rows.diagonals[block]);
            let residual =
                std::array::from_fn(|lane| (current[lane] - before[lane]) * diagonals[lane]);
            add_squares(&mut square, &residual);
        }
        norm_from_squares(&square)
    }

    /// Returns the computed solution `e` of `A e = r`, in double precision and in the original row
    /// order.
    pub fn solution(&self) -> impl Iterator<Item = f64> + '_ {
        self.rows.positions.iter().map(|position| f64::from(self.solution[usize::from(*position)]))
    }
}

/// Adds the square of each lane of `numbers` to `sums`.
#[inline(always)]
fn add_squares(sums: &mut Lanes, numbers: &Lanes) {
    sums.iter_mut().zip(numbers).for_each(|(sum, number)| *sum += number * number);
}

/// Returns the square root of the sum of the lanes. If inlined, this ordered sum prevents the
/// caller's loop from being vectorized, which costs 6% of a sweep.
#[inline(never)]
fn norm_from_squares(squares: &Lanes) -> f64 {
    squares.iter().map(|square| f64::from(*square)).sum::<f64>().sqrt()
}

/// The number of calls of `ensure_sliced_copy` to skip before the first copy is built. A single run
/// would not repay its cost.
const INITIAL_BACKOFF: u32 = 2;

/// The single-precision copy of `A` for fast sweeps: either built, with a list of its outdated
/// rows, or absent, with a countdown until it is built.
#[derive(Debug, Clone)]
pub(crate) enum SlicedCopy {
    /// There is no single-precision copy of `A`. It is built once `countdown` more calls of
    /// `ensure_sliced_copy` have been skipped.
    Absent { countdown: u32 },
    Built {
        rows: Box<SlicedRows>,
        /// Rows of `A` that have changed since they were last written to the single-precision copy.
        changed: Vec<u32>,
    },
}

impl SlicedCopy {
    pub const NONE: Self = Self::Absent { countdown: INITIAL_BACKOFF };

    /// Records that `row` of `A` has changed, so that the single-precision copy is refreshed before
    /// its next use. O(1).
    pub fn row_changed(&mut self, row: usize) {
        match self {
            Self::Built { rows, changed } if changed.len() < rows.order() => {
                changed.push(row as u32);
            }
            // Rebuilding is cheaper than updating this many rows.
            Self::Built { .. } => *self = Self::Absent { countdown: 0 },
            Self::Absent { .. } => {}
        }
    }

    pub fn memory_bytes(&self) -> usize {
        match self {
            Self::Built { rows, changed } => {
                rows.memory_bytes() + changed.capacity() * size_of::<u32>()
            }
            Self::Absent { .. } => 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::gallery;
    use crate::live::system::LiveSystem;
    use crate::sparse::kernel;
    use crate::sparse::system::LinearSystem;
    use crate::types::update::{Change, Update};

    fn live_system(system: LinearSystem) -> LiveSystem {
        let zeros = vec![0.0; system.order()];
        LiveSystem::new(system, &zeros, 1e-9, 1 << 20).unwrap()
    }

    /// Returns `‖r − A e‖ / ‖r‖` after `sweeps` sweeps, and the norm that the last sweep reported,
    /// divided by `‖r‖`.
    fn relative_residuals(rows: &SlicedRows, system: &LiveSystem, sweeps: usize) -> (f64, f64) {
        let (rhs, mut workspace) = (system.rhs(), CorrectionWorkspace::default());
        let mut correction = SlicedCorrection::new(rows, &mut workspace, rhs.iter().copied());
        let reported = (0..sweeps).map(|_| correction.sweep()).last().unwrap();
        let solution: Vec<f64> = correction.solution().collect();
        let mut product = vec![0.0; solution.len()];
        system.matrix().product(&solution, &mut product);
        let residual: Vec<f64> = rhs.iter().zip(&product).map(|(r, ae)| r - ae).collect();
        let norm = kernel::norm2(rhs);
        (kernel::norm2(&residual) / norm, reported / norm)
    }

    /// Returns `‖b − A e‖ / ‖ |b| + |A| |e| ‖` once the sweeps have converged. On gallery matrices,
    /// each sweep reduces the error by at least 5%.
    fn backward_error(rows: &SlicedRows, system: &LiveSystem) -> f64 {
        let mut workspace = CorrectionWorkspace::default();
        let mut correction =
            SlicedCorrection::new(rows, &mut workspace, system.rhs().iter().copied());
        for _ in 0..400 {
            correction.sweep();
        }
        let e: Vec<f64> = correction.solution().collect();
        let (mut residual, mut size) = (0.0, 0.0);
        for (row, b) in system.rhs().iter().enumerate() {
            let terms = system.matrix().row(row).map(|(col, value)| value * e[col as usize]);
            let (sum, sizes) =
                terms.fold((0.0, b.abs()), |(a, b), term| (a + term, b + term.abs()));
            residual += (b - sum).powi(2);
            size += sizes.powi(2);
        }
        (residual / size).sqrt()
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        /// Covers full and partial blocks and all row lengths, before and after updates.
        #[test]
        fn sweeps_solve_the_system_to_single_precision(
            order in 1_usize..200,
            per_row in 1_usize..9,
            seed in 0..u64::MAX,
            positions in prop::collection::vec((0_usize..200, 0_usize..8), 0..20),
        ) {
            let entries = (order * per_row).min(order * order);
            let mut system = live_system(gallery::diagonally_dominant(order, entries, seed).unwrap());
            let Some(mut rows) = SlicedRows::new(system.matrix()) else {
                // Only a small matrix can be mostly padding.
                prop_assert!(order < 100, "no copy for {order} rows with {per_row} entries each");
                return Ok(());
            };
            let unit = f64::from(f32::EPSILON);
            prop_assert!(backward_error(&rows, &system) < 4.0 * unit);
            for (row, index) in positions {
                let row = row % order;
                let stored: Vec<(u32, f64)> = system.matrix().row(row).collect();
                let (col, value) = stored[index % stored.len()];
                let mut update = Update::default();
                // Both factors preserve diagonal dominance.
                let by = if col as usize == row { 1.5 } else { -0.5 };
                update.edit_entry(row, col as usize, Change::Set(by * value), None);
                system.apply(&update).unwrap();
                prop_assert!(rows.update_row(system.matrix(), row));
            }
            prop_assert!(backward_error(&rows, &system) < 4.0 * unit, "after updates");
        }
    }

    #[test]
    fn sweep_reports_residual_norm() {
        let system = live_system(gallery::diagonally_dominant(1_000, 5_000, 3).unwrap());
        let rows = SlicedRows::new(system.matrix()).unwrap();
        for sweeps in 1..6 {
            let (residual, _) = relative_residuals(&rows, &system, sweeps);
            let (_, reported) = relative_residuals(&rows, &system, sweeps + 1);
            assert!(
                0.2 * residual < reported && reported < 2.0 * residual,
                "after {sweeps} sweeps: residual {residual:e}, next sweep reported {reported:e}"
            );
        }
    }

    /// Consecutive rows are relaxed in sequence, except where a lane starts or the row length
    /// changes.
    #[test]
    fn adjacent_rows_are_in_different_blocks() {
        let system = live_system(gallery::poisson_2d(40, 3).unwrap());
        let rows = SlicedRows::new(system.matrix()).unwrap();
        let block = |row: usize| usize::from(rows.positions[row]) / LANES;
        let together = (1..1_600).filter(|row| block(*row) == block(row - 1)).count();
        assert!(together <= 3 * LANES, "{together}");
    }

    #[test]
    fn oversized_row_and_zero_diagonal_are_rejected() {
        let mut system = live_system(gallery::diagonally_dominant(100, 500, 3).unwrap());
        let mut rows = SlicedRows::new(system.matrix()).unwrap();
        let mut update = Update::default();
        (0..99).for_each(|col| update.edit_entry(7, col, Change::Set(1e-9), None));
        update.edit_entry(8, 8, Change::Set(0.0), None);
        system.apply(&update).unwrap();
        assert!(!rows.update_row(system.matrix(), 7) && !rows.update_row(system.matrix(), 8));
        assert!(SlicedRows::new(system.matrix()).is_none());
    }
}
