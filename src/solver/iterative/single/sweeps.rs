//! Gauss-Seidel with Anderson acceleration, for diagonally dominant matrices.
//!
//! The rows of a block are relaxed simultaneously. Rows that read no other unknown, and rows that no
//! other row reads, are relaxed only once: they are half of a web graph. The rest are *coupled*.
//!
//! A cycle solves `A d = b` for a scaled residual `b`. Acceleration replaces `d` by the combination of the
//! last sweeps whose residual is smallest, which it finds from the Gram matrix of their residuals.
//!
//! Source: Walker and Ni, *Anderson acceleration for fixed-point iterations*, SIAM J. Numer. Anal.
//! 49 (2011).

use super::matrix::{CycleCorrection, GROUP_KEYS, LANES, Layout, SlicedMatrix, Stretch};
use super::{EntryEdit, Estimate, SetupError, Squares, dot};
use crate::sparse::iterate::Problem;
use crate::sparse::kernel::simd::{Lanes, Simd};

/// The number of sweeps that are combined.
const HISTORY: usize = 5;

/// Acceleration starts once a sweep leaves more than this fraction of the residual. Faster sweeps
/// have no slow mode to remove, and it would add a third to their time.
const SLOW_RATE: f64 = 0.5;

/// Number of sweeps of a cycle that pass before acceleration may start.
const WARMUP_SWEEPS: u32 = 3;

/// Relative shift of the Gram matrix's diagonal, which covers the rounding errors of the dot
/// products.
const GRAM_SHIFT: f64 = 1e-5;

/// Short rows are classified by their length, and long ones by this offset plus their length in
/// units of [`LONG_CLASS_WIDTH`].
const LONG_CLASS_OFFSET: u32 = 512;

/// Number of lengths of long rows that share a class.
const LONG_CLASS_WIDTH: u32 = 64;

/// The number of consecutive rows of one length that are dealt to blocks in turn.
const TILE: usize = 2048;

/// The groups into which the rows are sorted: those that read no other unknown, the coupled ones, and
/// those that no other row reads.
const INDEPENDENT: u32 = 0;
const COUPLED: u32 = 1;
const UNREAD: u32 = 2;

#[derive(Debug, Clone)]
pub(super) struct Sweeps {
    pub matrix: SlicedMatrix<1>,
    /// The blocks that every sweep relaxes, in ascending order, and those that no row reads.
    coupled: Vec<u32>,
    unread: Vec<u32>,
    /// The same blocks, grouped for the loops. `None` from an insertion to the next cycle.
    schedule: Option<Schedule>,
    b: Vec<Lanes>,
    d: Vec<Lanes>,
    /// The last sweeps, oldest first, and the dot products of their residuals. Only the last `used`
    /// belong to this cycle. Their vectors are empty until acceleration first starts.
    history: [Sweep; HISTORY],
    gram: [[f64; HISTORY]; HISTORY],
    used: usize,
    is_accelerated: bool,
    /// The number of sweeps of this cycle, and the residual norm that the last one saw.
    sweep_count: u32,
    last_norm: f64,
}

#[derive(Debug, Clone)]
struct Schedule {
    coupled: Vec<Stretch>,
    unread: Vec<Stretch>,
}

/// The residual that each coupled row had just before it was relaxed, and its new value.
#[derive(Debug, Clone, Default)]
struct Sweep {
    residuals: Vec<Lanes>,
    values: Vec<Lanes>,
}

impl Sweeps {
    const VECTORS: usize = 2 + 2 * HISTORY;

    pub(crate) fn new(problem: &Problem) -> Result<Self, SetupError> {
        let rows = problem.rows;
        let n = problem.order();
        let mut readers = vec![0_u8; n];
        for &col in rows.indices() {
            readers[col as usize] = readers[col as usize].saturating_add(1);
        }

        let length = |row: usize| rows.pointers()[row + 1] - rows.pointers()[row] - 1;
        let group = |row: usize| {
            // Every row reads its own unknown.
            let with_entries = if readers[row] == 1 { UNREAD } else { COUPLED };
            if length(row) > 0 { with_entries } else { INDEPENDENT }
        };
        let class = |length: u32| {
            length.min(LONG_CLASS_OFFSET + length / LONG_CLASS_WIDTH).min(GROUP_KEYS - 1)
        };
        let keys = (0..n).map(|row| group(row) * GROUP_KEYS + class(length(row)));
        let layout = Layout::new(keys.collect(), separate_neighbors);

        let blocks_in_group = |wanted: u32| {
            let first_rows = (1..).zip(layout.rows[LANES..].iter().step_by(LANES));
            first_rows
                .filter(|&(_, &row)| group(row as usize) == wanted)
                .map(|(block, _)| block)
                .collect()
        };
        let coupled = blocks_in_group(COUPLED);
        let unread = blocks_in_group(UNREAD);

        let matrix = SlicedMatrix::new(problem, layout, |row| [length(row)], Self::VECTORS)?;
        let b = matrix.layout.zeros();
        let d = matrix.layout.zeros();
        Ok(Self {
            matrix,
            coupled,
            unread,
            schedule: None,
            b,
            d,
            history: Default::default(),
            gram: Default::default(),
            used: 0,
            is_accelerated: false,
            sweep_count: 0,
            last_norm: 0.0,
        })
    }

    /// Turns acceleration off. A slow mode that one update has excited rarely matters to the next.
    pub(crate) fn restart(&mut self) {
        self.is_accelerated = false;
    }

    /// Sets an entry. One that was 0 may couple its row and its column to the others.
    pub(crate) fn set(&mut self, edit: EntryEdit) -> bool {
        let EntryEdit { row, col, old, .. } = edit;
        if old == 0.0 {
            self.schedule = None;
            for block in [row, col].map(|unknown| self.matrix.layout.block(unknown) as u32) {
                if let Err(index) = self.coupled.binary_search(&block) {
                    self.coupled.insert(index, block);
                }
                if let Ok(index) = self.unread.binary_search(&block) {
                    self.unread.remove(index);
                }
            }
        }
        self.matrix.set(edit)
    }

    /// Starts a cycle with one Jacobi step, which solves the rows that read no other unknown.
    pub(crate) fn load(&mut self, r: &[f64], norm: f64) {
        self.schedule.get_or_insert_with(|| Schedule {
            coupled: self.matrix.stretches(&self.coupled),
            unread: self.matrix.stretches(&self.unread),
        });

        self.matrix.layout.load(r, norm, &mut self.b);
        let blocks = self.d.iter_mut().zip(&self.b).zip(&self.matrix.diagonal);
        Simd::run(
            #[inline(always)]
            move |simd| {
                for ((d, b), diagonal) in blocks {
                    *d = simd.div8(*b, *diagonal);
                }
            },
        );

        self.used = 0;
        self.sweep_count = 0;
        self.last_norm = 0.0;
    }

    /// Relaxes the rows that no other reads, and returns the result for a residual of this `norm`.
    pub(crate) fn correction(&mut self, norm: f64) -> CycleCorrection<'_> {
        let unread = &loaded(&self.schedule).unread;
        relax(&self.matrix, unread, &self.b, &mut self.d, |_, _, _| {});
        self.matrix.layout.correction(&self.d, norm)
    }

    pub(crate) fn step(&mut self) -> Estimate {
        let seen = if self.is_accelerated {
            self.accelerated_sweep()
        } else {
            let coupled = &loaded(&self.schedule).coupled;
            relax(&self.matrix, coupled, &self.b, &mut self.d, |_, _, _| {})
        };
        let rate = (seen.norm / self.last_norm).min(1.0);
        self.last_norm = seen.norm;
        self.sweep_count += 1;
        self.is_accelerated |= self.sweep_count > WARMUP_SWEEPS && rate > SLOW_RATE;

        // A sweep sees the residuals from before it, and reduces them as much as the last one did.
        Estimate { norm: seen.norm * rate, ..seen }
    }

    fn accelerated_sweep(&mut self) -> Estimate {
        self.history.rotate_left(1);
        let Sweep { residuals, values } = &mut self.history[HISTORY - 1];
        residuals.resize(self.coupled.len(), [0.0; LANES]);
        values.resize(self.coupled.len(), [0.0; LANES]);

        let residuals = &mut residuals[..];
        let values = &mut values[..];
        let record = move |index: usize, residual, value| {
            residuals[index] = residual;
            values[index] = value;
        };
        let coupled = &loaded(&self.schedule).coupled;
        let seen = relax(&self.matrix, coupled, &self.b, &mut self.d, record);
        self.accelerate();
        seen
    }

    /// Sets `d` to the affine combination of the last sweeps whose residuals have the least norm.
    fn accelerate(&mut self) {
        const LAST: usize = HISTORY - 1;
        self.used = HISTORY.min(self.used + 1);
        let Self { history, gram, coupled, schedule, d, .. } = self;
        let first = HISTORY - self.used;

        gram.rotate_left(1);
        for row in gram.iter_mut() {
            row.rotate_left(1);
        }
        for k in first..HISTORY {
            let product = dot(&history[k].residuals, &history[LAST].residuals);
            gram[k][LAST] = product;
            gram[LAST][k] = product;
        }

        let weights = least_norm_weights(*gram, first);
        if first == LAST || !weights.iter().all(|weight| weight.is_finite()) {
            return;
        }

        let values: [_; HISTORY] =
            std::array::from_fn(|k| &history[k.max(first)].values[..coupled.len()]);
        let blocks = loaded(schedule).coupled.iter().flat_map(|stretch| stretch.blocks.clone());
        let d = &mut d[..];
        Simd::run(
            #[inline(always)]
            move |simd| {
                for (index, block) in blocks.enumerate() {
                    let last = values[LAST][index];
                    let mut sum = [0.0; LANES];
                    for k in 0..LAST {
                        let difference = simd.sub8(values[k][index], last);
                        sum = simd.add_product8(sum, [weights[k]; LANES], difference);
                    }
                    d[block] = simd.add8(last, sum);
                }
            },
        );
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        let recorded: usize = self.history.iter().map(|sweep| sweep.values.len()).sum();
        self.matrix.memory_bytes() + 68 * self.d.len() + 64 * recorded
    }
}

fn loaded(schedule: &Option<Schedule>) -> &Schedule {
    schedule.as_ref().expect("entries are inserted only between runs")
}

/// Deals rows to different blocks. Neighbors in the input are often coupled, and converge faster in
/// sequence than simultaneously.
fn separate_neighbors(rows: &mut [u32]) {
    for tile in rows.chunks_mut(TILE).filter(|tile| tile.len() > LANES) {
        let old = tile.to_vec();
        let blocks = tile.len() / LANES;
        for (position, row) in tile[..blocks * LANES].iter_mut().enumerate() {
            let block = position / LANES;
            let lane = position % LANES;
            *row = old[lane * blocks + block];
        }
    }
}

/// Relaxes the blocks of `stretches` in order, and returns the size of the residuals that they had just
/// before. `record` receives the index in that order, those residuals and the new values of each.
fn relax(
    matrix: &SlicedMatrix<1>,
    stretches: &[Stretch],
    b: &[Lanes],
    d: &mut [Lanes],
    mut record: impl FnMut(usize, Lanes, Lanes),
) -> Estimate {
    Simd::run(
        #[inline(always)]
        move |simd| {
            let mut squares = Squares::default();
            let mut index = 0;
            for stretch in stretches {
                // With equal lengths, one check of the block serves all vectors.
                let diagonal = &matrix.diagonal[..d.len()];
                let b = &b[..d.len()];
                for (block, entries) in (stretch.blocks.start..).zip(matrix.entries(stretch)) {
                    let sum = entries.subtract_product(simd, b[block], d);
                    let residual = simd.sub8(sum, simd.mul8(diagonal[block], d[block]));
                    d[block] = simd.div8(sum, diagonal[block]);
                    squares = squares.including(simd, residual);
                    record(index, residual, d[block]);
                    index += 1;
                }
            }
            Estimate::from_squares(squares)
        },
    )
}

/// Returns the `w` that minimizes `wᵀ G w`, sums to 1, and is 0 before `first`. It solves
/// `G w = 1` by Gauss-Jordan elimination, and normalizes the result.
fn least_norm_weights(mut gram: [[f64; HISTORY]; HISTORY], first: usize) -> [f32; HISTORY] {
    let mut weights = [0.0; HISTORY];
    for k in first..HISTORY {
        weights[k] = 1.0;
        gram[k][k] *= 1.0 + GRAM_SHIFT;
    }
    for pivot in first..HISTORY {
        for row in (first..HISTORY).filter(|row| *row != pivot) {
            let factor = gram[row][pivot] / gram[pivot][pivot];
            (first..HISTORY).for_each(|col| gram[row][col] -= factor * gram[pivot][col]);
            weights[row] -= factor * weights[pivot];
        }
    }
    (first..HISTORY).for_each(|k| weights[k] /= gram[k][k]);
    let sum: f64 = weights.iter().sum();
    weights.map(|weight| (weight / sum) as f32)
}
