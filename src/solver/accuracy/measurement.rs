//! The reductions of a residual: its norms, the row test, the rounding term and the quotients of
//! the proven bounds. They are computed while the rows are in the cache, in the pass that computes
//! `r`.
//!
//! All of them can be combined from parts. A tree of parts therefore gives the exact result after a
//! local change, without reading the other rows.

use std::ops::Deref;

use crate::sparse::kernel::simd::{Quad, Simd, array};
use crate::sparse::kernel::{self, larger};
use crate::sparse::row_order::BATCH_ROWS;

/// A backward stable solve leaves residuals of at most this many times the rounding error of
/// computing them.
const STABILITY_FACTOR: f64 = 8.0;

/// The reductions over a set of rows. `sᵢ` bounds the rounding error of the computed `rᵢ`.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Sums {
    r_square: f64,
    b_square: f64,
    slack_square: f64,
    pub r_max: f64,
    pub x_max: f64,
    /// `max |rᵢ| / ‖aᵢ‖₁`.
    pub scaled_max: f64,
    /// `max |rᵢ| − sᵢ`, or 0.
    pub excess: f64,
    /// The same for [`STABILITY_FACTOR`] times `sᵢ`.
    pub instability: f64,
    /// `max (|rᵢ| + sᵢ) / wᵢ` for the margins `w` of a scaling vector.
    pub quotient: f64,
    /// `Σ |rᵢ| + sᵢ`, and the reciprocal of the smallest margin of column dominance, which is
    /// infinite if one is not positive.
    pub r_sum: f64,
    pub inverse_margin: f64,
}

/// The values of consecutive rows. A list of margins is empty if there is no such proof.
pub(crate) struct RowData<'a> {
    pub r: &'a [f64],
    pub slacks: &'a [f64],
    pub b: &'a [f64],
    pub x: &'a [f64],
    pub inverse_norms: &'a [f64],
    pub row_margins: &'a [f64],
    pub column_margins: &'a [f64],
}

impl Sums {
    #[inline(always)]
    pub(crate) fn of(simd: Simd, rows: RowData) -> Self {
        let RowData { r, slacks, b, x, inverse_norms, row_margins, column_margins } = rows;
        let add = |sum: f64, term: f64| sum + term;

        // Without a proof by rows, the quotient is computed from other numbers, and discarded.
        let has_row_margins = !row_margins.is_empty();
        let divisors = if has_row_margins { row_margins } else { inverse_norms };
        let mut sums = LaneSums::of(simd, [r, slacks, b, x, inverse_norms, divisors]).total();
        if !has_row_margins {
            sums.quotient = 0.0;
        }

        if !column_margins.is_empty() {
            sums.r_sum = reduce([r, slacks], add, |[r, s]| r.abs() + s);
            sums.inverse_margin =
                reduce([column_margins], larger, |[margin]| 1.0 / larger(0.0, margin));
        }
        sums
    }

    #[inline(always)]
    pub(crate) fn merge(self, other: &Self) -> Self {
        Self {
            r_square: self.r_square + other.r_square,
            b_square: self.b_square + other.b_square,
            slack_square: self.slack_square + other.slack_square,
            r_max: larger(self.r_max, other.r_max),
            x_max: larger(self.x_max, other.x_max),
            scaled_max: larger(self.scaled_max, other.scaled_max),
            excess: larger(self.excess, other.excess),
            instability: larger(self.instability, other.instability),
            quotient: larger(self.quotient, other.quotient),
            r_sum: self.r_sum + other.r_sum,
            inverse_margin: larger(self.inverse_margin, other.inverse_margin),
        }
    }
}

/// The [`Sums`] that every system has, for four interleaved sets of rows.
#[derive(Clone, Copy, Default)]
struct LaneSums {
    r_square: Quad,
    b_square: Quad,
    slack_square: Quad,
    r_max: Quad,
    x_max: Quad,
    scaled_max: Quad,
    excess: Quad,
    instability: Quad,
    quotient: Quad,
}

impl LaneSums {
    /// Reduces the `vectors` of [`including`](Self::including), which have equal lengths, in one pass.
    #[inline(always)]
    fn of(simd: Simd, vectors: [&[f64]; 6]) -> Self {
        let len = vectors[0].len();
        let quads = vectors.map(|vector| &vector.as_chunks::<4>().0[..len / 4]);

        let mut sums = Self::default();
        #[expect(clippy::needless_range_loop, reason = "it indexes each of the vectors")]
        for index in 0..len / 4 {
            sums = sums.including(simd, array!(k < 6 => quads[k][index]));
        }

        if !len.is_multiple_of(4) {
            // Rows of zeros change no result, because a maximum ignores the quotient `0 / 0`.
            let first = len / 4 * 4;
            let padded = |k: usize, lane: usize| *vectors[k].get(first + lane).unwrap_or(&0.0);
            sums = sums.including(simd, array!(k < 6 => array!(lane < 4 => padded(k, lane))));
        }
        sums
    }

    /// Adds four rows. A maximum ignores a term that is NaN.
    #[inline(always)]
    fn including(self, simd: Simd, [r, slack, b, x, inverse_norm, margin]: [Quad; 6]) -> Self {
        let size = simd.abs(r);
        let stable_size = simd.mul([STABILITY_FACTOR; 4], slack);
        Self {
            r_square: simd.add(self.r_square, simd.mul(r, r)),
            b_square: simd.add(self.b_square, simd.mul(b, b)),
            slack_square: simd.add(self.slack_square, simd.mul(slack, slack)),
            r_max: simd.max(size, self.r_max),
            x_max: simd.max(simd.abs(x), self.x_max),
            scaled_max: simd.max(simd.mul(size, inverse_norm), self.scaled_max),
            excess: simd.max(simd.sub(size, slack), self.excess),
            instability: simd.max(simd.sub(size, stable_size), self.instability),
            quotient: simd.max(simd.div(simd.add(size, slack), margin), self.quotient),
        }
    }

    #[inline(always)]
    fn total(self) -> Sums {
        let sum = |[a, b, c, d]: Quad| (a + c) + (b + d);
        let max = |[a, b, c, d]: Quad| larger(larger(a, c), larger(b, d));
        Sums {
            r_square: sum(self.r_square),
            b_square: sum(self.b_square),
            slack_square: sum(self.slack_square),
            r_max: max(self.r_max),
            x_max: max(self.x_max),
            scaled_max: max(self.scaled_max),
            excess: max(self.excess),
            instability: max(self.instability),
            quotient: max(self.quotient),
            ..Sums::default()
        }
    }
}

/// Folds `term` of each row with `combine`, from 0, in eight lanes so that it is vectorized.
#[inline(always)]
pub(crate) fn reduce<const N: usize>(
    inputs: [&[f64]; N],
    combine: impl Fn(f64, f64) -> f64,
    term: impl Fn([f64; N]) -> f64,
) -> f64 {
    let len = inputs[0].len();
    let mut lanes = [0.0; 8];
    let chunks: [_; N] = std::array::from_fn(|k| &inputs[k].as_chunks::<8>().0[..len / 8]);
    #[expect(clippy::needless_range_loop, reason = "it indexes each of the inputs")]
    for chunk in 0..len / 8 {
        let values: [[f64; 8]; N] = std::array::from_fn(|k| chunks[k][chunk]);
        for (lane, total) in lanes.iter_mut().enumerate() {
            *total = combine(*total, term(std::array::from_fn(|k| values[k][lane])));
        }
    }
    let halves: [f64; 4] = std::array::from_fn(|lane| combine(lanes[lane], lanes[lane + 4]));
    let total = combine(combine(halves[0], halves[2]), combine(halves[1], halves[3]));
    (len / 8 * 8..len).map(|row| term(std::array::from_fn(|k| inputs[k][row]))).fold(total, combine)
}

/// The reductions over all rows, with their norms.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Measurement {
    sums: Sums,
    /// `‖r‖₂`, which is not finite if an entry of `r` is not.
    pub norm: f64,
    pub b_norm: f64,
    /// The largest `‖r‖₂` that rounding alone can cause.
    pub rounding: f64,
}

impl Measurement {
    /// Returns only the norms of `r` and `b`, and the largest entry of `r`. Reads each once.
    pub(crate) fn of_vectors(r: &[f64], b: &[f64]) -> Self {
        let sums = kernel::vectorized(
            #[inline(always)]
            || {
                let add = |sum: f64, term: f64| sum + term;
                let mut sums = Sums::default();
                for first in (0..r.len()).step_by(BATCH_ROWS) {
                    let rows = first..r.len().min(first + BATCH_ROWS);
                    for vector in [r, b] {
                        kernel::prefetch_range(vector, rows.end..rows.end + BATCH_ROWS);
                    }

                    let r = &r[rows.clone()];
                    let b = &b[rows];
                    sums = sums.merge(&Sums {
                        r_square: reduce([r], add, |[r]| r * r),
                        b_square: reduce([b], add, |[b]| b * b),
                        r_max: reduce([r], larger, |[r]| r.abs()),
                        ..Sums::default()
                    });
                }
                sums
            },
        );
        Self::new(sums, r, b)
    }

    /// Reads `r` or `b` only if its squares have underflowed or overflowed.
    pub(crate) fn new(sums: Sums, r: &[f64], b: &[f64]) -> Self {
        let is_zero = sums.r_max == 0.0 && sums.r_square == 0.0;
        let norm = if is_zero { 0.0 } else { kernel::norm_from_square(sums.r_square, r) };
        let b_norm = kernel::norm_from_square(sums.b_square, b);
        // The squares of the slacks may have underflowed, but each covers the rounding of its `bᵢ`.
        let least = f64::EPSILON * b_norm.max(f64::MIN_POSITIVE);
        Self { sums, norm, b_norm, rounding: sums.slack_square.sqrt().max(least) }
    }
}

impl Deref for Measurement {
    type Target = Sums;

    fn deref(&self) -> &Sums {
        &self.sums
    }
}

/// The sums of each block of [`LEAF_ROWS`](Self::LEAF_ROWS) rows, and of ever larger groups of
/// them.
#[derive(Debug, Clone)]
pub(crate) struct MeasurementTree {
    /// The leaves first, and the root last.
    levels: Vec<Vec<Sums>>,
}

impl MeasurementTree {
    pub(crate) const LEAF_ROWS: usize = 16;
    const FANOUT: usize = 8;

    pub(crate) fn new(leaves: Vec<Sums>) -> Self {
        let mut levels = vec![leaves];
        while let Some(level) = levels.last().filter(|level| level.len() > 1) {
            levels.push(level.chunks(Self::FANOUT).map(Self::total).collect());
        }
        Self { levels }
    }

    /// Recomputes the leaves at the ascending `indices` with `leaf`, and their ancestors.
    pub(crate) fn update(&mut self, mut indices: Vec<u32>, mut leaf: impl FnMut(usize) -> Sums) {
        for &index in &indices {
            self.levels[0][index as usize] = leaf(index as usize);
        }
        for level in 1..self.levels.len() {
            for index in &mut indices {
                *index /= Self::FANOUT as u32;
            }
            indices.dedup();
            for &index in &indices {
                let children = self.levels[level - 1].chunks(Self::FANOUT).nth(index as usize);
                self.levels[level][index as usize] = Self::total(children.unwrap_or_default());
            }
        }
    }

    pub(crate) fn root(&self) -> Sums {
        self.levels[self.levels.len() - 1][0]
    }

    pub(crate) fn total(parts: &[Sums]) -> Sums {
        parts.iter().fold(Sums::default(), Sums::merge)
    }

    pub(crate) fn memory_bytes(&self) -> u64 {
        self.levels.iter().map(|level| size_of_val(&level[..]) as u64).sum()
    }
}
