//! Gauss-Seidel with Anderson acceleration, for diagonally dominant matrices.
//!
//! The rows of a block are relaxed simultaneously. Rows that read no other unknown, and rows that no
//! other row reads, are relaxed only once: they are half of a web graph.
//!
//! Source: Walker and Ni, *Anderson acceleration for fixed-point iterations*, SIAM J. Numer. Anal.
//! 49 (2011).

use super::matrix::{GROUP_KEYS, LANES, Layout, SlicedMatrix};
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

#[derive(Debug, Clone)]
pub(super) struct Sweeps {
    pub matrix: SlicedMatrix<1>,
    /// The blocks that every sweep relaxes, in ascending order, and those that no row reads.
    coupled: Vec<u32>,
    unread: Vec<u32>,
    b: Vec<Lanes>,
    d: Vec<Lanes>,
    /// The last sweeps, oldest first, and the dot products of their residuals. Only the last `used`
    /// belong to this cycle.
    history: Vec<Sweep>,
    gram: [[f64; HISTORY]; HISTORY],
    used: usize,
    count: u32,
    last_norm: f64,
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
        let group = |row: usize| u32::from(length(row) > 0) * (1 + u32::from(readers[row] == 1));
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
        let coupled = blocks_in_group(1);
        let unread = blocks_in_group(2);
        let matrix = SlicedMatrix::new(problem, layout, |row| [length(row)], Self::VECTORS)?;
        let b = matrix.layout.zeros();
        let d = matrix.layout.zeros();
        let history = vec![Sweep::default()];
        let gram = Default::default();
        Ok(Self { matrix, coupled, unread, b, d, history, gram, used: 0, count: 0, last_norm: 0.0 })
    }

    /// Sets an entry. One that was 0 may couple its row and its column to the others.
    pub(crate) fn set(&mut self, edit: EntryEdit) -> bool {
        let EntryEdit { row, col, old, .. } = edit;
        if old == 0.0 {
            for block in [row, col].map(|unknown| self.matrix.layout.block(unknown) as u32) {
                if let Err(index) = self.coupled.binary_search(&block) {
                    self.coupled.insert(index, block);
                }
            }
        }
        self.matrix.set(edit)
    }

    /// Starts a cycle with one Jacobi step, which solves the rows that read no other unknown.
    pub(crate) fn load(&mut self, r: &[f64], norm: f64) {
        self.matrix.layout.load(r, norm, &mut self.b);
        let quotients = self.b.as_flattened().iter().zip(self.matrix.diagonal.as_flattened());
        self.d
            .as_flattened_mut()
            .iter_mut()
            .zip(quotients)
            .for_each(|(d, (b, diagonal))| *d = b / diagonal);
        self.used = 0;
        self.count = 0;
        self.last_norm = 0.0;
    }

    pub(crate) fn unload(&mut self, norm: f64, x: &mut [f64]) {
        let unread = self.unread.iter().filter(|block| self.coupled.binary_search(block).is_err());
        let blocks = Vec::from_iter(unread.copied());
        relax(&self.matrix, &blocks, &self.b, &mut self.d, &mut Sweep::default());
        self.matrix.layout.unload(&self.d, norm, x);
    }

    pub(crate) fn step(&mut self) -> Estimate {
        self.history.rotate_left(1);
        let sweep = self.history.last_mut().expect("there is room for one sweep");
        let seen = relax(&self.matrix, &self.coupled, &self.b, &mut self.d, sweep);
        let rate = (seen.norm / self.last_norm).min(1.0);
        self.last_norm = seen.norm;
        self.count += 1;
        if self.history.len() == 1 && self.count > WARMUP_SWEEPS && rate > SLOW_RATE {
            self.history.splice(..0, vec![Sweep::default(); HISTORY - 1]);
        }
        if self.history.len() > 1 {
            self.accelerate();
        }
        // A sweep sees the residuals from before it, and reduces them as much as the last one did.
        Estimate { norm: seen.norm * rate, ..seen }
    }

    /// Sets `d` to the affine combination of the last sweeps whose residuals have the least norm.
    fn accelerate(&mut self) {
        const LAST: usize = HISTORY - 1;
        self.used = HISTORY.min(self.used + 1);
        let Self { history, gram, coupled, d, .. } = self;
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
        let coupled = &coupled[..];
        let d = &mut d[..];
        Simd::run(
            #[inline(always)]
            move |simd| {
                for (index, &block) in coupled.iter().enumerate() {
                    let last = values[LAST][index];
                    let mut sum = [0.0; LANES];
                    for k in 0..LAST {
                        let difference = simd.sub8(values[k][index], last);
                        sum = simd.add_product8(sum, [weights[k]; LANES], difference);
                    }
                    d[block as usize] = simd.add8(last, sum);
                }
            },
        );
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        self.matrix.memory_bytes()
            + 68 * self.d.len()
            + 64 * self.history.len() * self.coupled.len()
    }
}

/// Deals rows to different blocks. Neighbors in the input are often coupled, and converge faster in
/// sequence than simultaneously.
fn separate_neighbors(rows: &mut [u32]) {
    for tile in rows.chunks_mut(TILE).filter(|tile| tile.len() > LANES) {
        let old = tile.to_vec();
        let blocks = tile.len() / LANES;
        (0..blocks * LANES).for_each(|at| tile[at] = old[at % LANES * blocks + at / LANES]);
    }
}

/// Relaxes `blocks` in order, and returns the size of the residuals that it records in `sweep`.
fn relax(
    matrix: &SlicedMatrix<1>,
    blocks: &[u32],
    b: &[Lanes],
    d: &mut [Lanes],
    sweep: &mut Sweep,
) -> Estimate {
    sweep.residuals.resize(blocks.len(), [0.0; LANES]);
    sweep.values.resize(blocks.len(), [0.0; LANES]);
    let records = sweep.residuals.iter_mut().zip(&mut sweep.values);
    let diagonal = &matrix.diagonal[..];
    Simd::run(
        #[inline(always)]
        move |simd| {
            let mut squares = Squares::default();
            for (block, (residual, value)) in
                blocks.iter().map(|&block| block as usize).zip(records)
            {
                let sum = matrix.subtract_product(simd, b[block], block, 0, d);
                let own = diagonal[block];
                let new = simd.div8(sum, own);
                let seen = simd.mul8(own, simd.sub8(new, d[block]));
                d[block] = new;
                *value = new;
                *residual = seen;
                squares = squares.including(simd, seen);
            }
            Estimate::from_squares(squares)
        },
    )
}

/// Returns the `w` that minimizes `wᵀ G w`, sums to 1, and is 0 before `first`.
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
