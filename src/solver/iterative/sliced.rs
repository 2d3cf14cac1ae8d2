//! A compact copy of `A` for fast sweeps: single precision, each row divided by its diagonal, and
//! blocks of eight equally long rows interleaved for SIMD.
//!
//! Sweeps over the copy only compute a correction of `x`. The residual is measured with `A` itself,
//! so single precision does not limit the final accuracy.
//!
//! Source: Kreutzer et al. 2014 (sliced ELLPACK with rows sorted by length).

use crate::system::{Storage, System};

/// The number of matrix rows that are interleaved in one block and relaxed together with SIMD.
const LANES: usize = 8;

/// The largest order whose padded rows can be indexed with 16 bits.
const MAX_ORDER: usize = (1 << 16) - LANES;

/// One `f32` for each of the eight matrix rows that are relaxed together with SIMD.
type Lanes = [f32; LANES];

/// The rows of `A`, sorted by length and padded to equal length within each block. Takes 6 bytes
/// per entry and 6 per row, or at most twice that with padding.
#[derive(Debug, Clone)]
struct SlicedRows {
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
    pub fn new(matrix: &Storage) -> Option<Self> {
        let order = matrix.order();
        if order > MAX_ORDER {
            return None;
        }
        let mut rows: Vec<(u32, u32)> =
            (0..order).map(|row| (matrix.row(row).count() as u32, row as u32)).collect();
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
    pub fn update_row(&mut self, matrix: &Storage, row: usize) -> bool {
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
        let diagonal = matrix.get(row, row).unwrap_or(0.0) as f32;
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

/// The most nonzeros for which the copy is made. A larger one exceeds the L2 cache.
const MAX_ENTRIES: usize = 1 << 17;

/// The reduction of the residual that one correction can deliver in single precision.
const PRECISION: f64 = 1e-5;

/// The most sweeps for one correction. A matrix that needs more is better solved otherwise.
const MAX_SWEEPS: u64 = 64;

/// Gauss-Seidel sweeps in single precision, for small diagonally dominant systems. Three of them
/// take as long as one pass over `A`.
///
/// Source: Higham, *Accuracy and Stability of Numerical Algorithms*, 2nd ed., chapter 12.
#[derive(Debug, Default)]
pub(crate) struct Sweeps {
    copy: Option<SlicedRows>,
    /// The rows of `A` that have changed since they were copied.
    changed: Vec<u32>,
}

impl Sweeps {
    pub fn suits(system: &System) -> bool {
        system.nonzeros() <= MAX_ENTRIES && system.order() <= MAX_ORDER
    }

    pub fn row_changed(&mut self, row: usize) {
        match &self.copy {
            Some(copy) if self.changed.len() < copy.order() => self.changed.push(row as u32),
            Some(_) | None => *self = Self::default(),
        }
    }

    /// Corrects `x` toward the residual norm `target`, and returns the number of sweeps. Returns
    /// `None`, and leaves `x` unchanged, if the sweeps do not suit `A` or do not converge.
    pub fn correct(&mut self, system: &mut System, target: f64) -> Option<u64> {
        let (norm, storage) = (system.measure().norm, system.storage());
        let mut fits = |copy: &mut SlicedRows| {
            self.changed.iter().all(|&row| copy.update_row(storage, row as usize))
        };
        if !self.copy.as_mut().is_some_and(&mut fits) {
            self.copy = SlicedRows::new(storage);
        }
        self.changed.clear();
        let copy = self.copy.as_ref()?;
        let mut rhs = vec![[0.0; LANES]; copy.diagonals.len()];
        for (&position, r) in copy.positions.iter().zip(system.r()) {
            rhs.as_flattened_mut()[usize::from(position)] = (r * norm.recip()) as f32;
        }
        let diagonals = copy.diagonals.as_flattened();
        rhs.as_flattened_mut()
            .iter_mut()
            .zip(diagonals)
            .for_each(|(rhs, diagonal)| *rhs /= diagonal);
        // A sweep from 0 would achieve little more than this start.
        let (mut solution, mut previous) = (rhs.clone(), 1.0);
        let sweeps = (1..=MAX_SWEEPS).find(|_| {
            // A sweep sees the residuals from before it, and reduces them as much as the last one.
            let seen = copy.sweep(&rhs, &mut solution);
            seen * (seen / std::mem::replace(&mut previous, seen)).min(1.0)
                <= (target / norm).max(PRECISION)
        })?;
        for (x, &position) in system.x_mut().iter_mut().zip(&copy.positions) {
            *x += norm * f64::from(solution.as_flattened()[usize::from(position)]);
        }
        Some(sweeps)
    }

    pub fn memory_bytes(&self) -> u64 {
        (self.copy.as_ref().map_or(0, SlicedRows::memory_bytes) + 4 * self.changed.capacity())
            as u64
    }
}

impl SlicedRows {
    /// Runs one sweep, relaxing the rows of a block simultaneously. Returns the norm of the
    /// residuals seen just before each row was relaxed.
    fn sweep(&self, rhs: &[Lanes], solution: &mut [Lanes]) -> f64 {
        assert!(solution.len() == rhs.len() && rhs.len() == self.diagonals.len());
        let (mut squares, mut entries) = ([0.0; LANES], self.entries.as_slice());
        let lengths = self.runs.iter().flat_map(|run| std::iter::repeat_n(run.length, run.blocks));
        for (block, length) in lengths.enumerate() {
            let (slices, mut current);
            ((slices, entries), current) = (entries.split_at(length), rhs[block]);
            for slice in slices {
                let lanes = current.iter_mut().zip(&slice.values).zip(&slice.positions);
                for ((current, value), &position) in lanes {
                    // SAFETY: every stored position is that of a row, and `solution` has an entry
                    // for each.
                    *current -= value
                        * unsafe { solution.as_flattened().get_unchecked(usize::from(position)) };
                }
            }
            let before = std::mem::replace(&mut solution[block], current);
            for lane in 0..LANES {
                squares[lane] +=
                    ((current[lane] - before[lane]) * self.diagonals[block][lane]).powi(2);
            }
        }
        norm_from_squares(&squares)
    }
}

/// Returns the square root of the sum of the lanes. If inlined, this ordered sum prevents the
/// caller's loop from being vectorized, which costs 6% of a sweep.
#[inline(never)]
fn norm_from_squares(squares: &Lanes) -> f64 {
    squares.iter().map(|square| f64::from(*square)).sum::<f64>().sqrt()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::gallery;
    use crate::system::Edits;
    use crate::types::update::Update;

    /// Asserts that one correction from zero gains the digits of single precision.
    fn assert_corrects(sweeps: &mut Sweeps, system: &mut System) {
        system.x_mut().fill(0.0);
        let before = system.measure().norm;
        sweeps.correct(system, 0.0).expect("the sweeps converge");
        assert!(system.measure().norm <= 3.0 * PRECISION * before);
    }

    #[test]
    fn copy_follows_changed_and_inserted_entries() {
        for order in [9, 64, 1_001] {
            let system = gallery::diagonally_dominant(order, 5 * order, 1).unwrap();
            let (mut system, mut sweeps) =
                (System::new(system, vec![0.0; order]), Sweeps::default());
            assert_corrects(&mut sweeps, &mut system);
            for row in (0..order).step_by(order / 8) {
                let col = (3 * row + 1) % order;
                let update = Update::new().add_entry(row, row, 2.0).add_entry(row, col, -0.5);
                let storage = system.storage();
                let (entry, capacity) = (|row, col| storage.get(row, col), (0, usize::MAX));
                system.write(&Edits::plan(&update, storage.rhs(), entry, capacity).unwrap());
                sweeps.row_changed(row);
                assert_corrects(&mut sweeps, &mut system);
            }
        }
    }
}
