//! The fused measurement of `r = b − A x`, and the test of whether it meets a goal.
//!
//! One pass computes each `rᵢ`, a bound on its rounding error (its *slack*), and the [`Sums`] over the
//! rows. After a local change, only the affected *leaves* of the [`MeasurementTree`], which are blocks of
//! consecutive rows, are computed again. [`convergence`] defines the norm test and the row test.

use super::slices::Slices;
use super::{Components, Stale, Storage, System};
use crate::accuracy::rounding::slack_of;
use crate::accuracy::{Goal, Measurement, MeasurementTree, Residual, RowData, Sums, reduce};
use crate::sparse::convergence::COMPONENT_SPREAD;
use crate::sparse::kernel::simd::Simd;
use crate::sparse::kernel::{self, CHUNK};
use crate::sparse::parallel;
use crate::sparse::row_order::BATCH_ROWS;
use crate::sparse::{convergence, residual};

const LEAF_ROWS: usize = MeasurementTree::LEAF_ROWS;

/// The local test of a row considers at most this many unknowns.
const MAX_NEAREST: usize = 64;

/// The maintained residual norm may differ from the measured one by this fraction, beyond rounding.
const NORM_TOLERANCE: f64 = 1e-6;

/// Which rows a change of `x` has reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Scope {
    /// Only those that a push has relaxed to the limit of the update. Judging takes no pass over n.
    Local,
    Global,
}

/// Whether `x` meets a goal.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum ResidualVerdict {
    Solved,
    /// Every row is solved, and only rounding errors keep the norm above the threshold.
    AtFloor,
    /// Every row is solved, but the norm is too large.
    RowsSolved,
    #[default]
    Unsolved,
}

/// The changes that an update makes to some residuals.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct ResidualChange {
    /// The sum of their absolute values.
    pub sum: f64,
    /// The sum of the [noise](System::noise) of their rows.
    pub noise: f64,
    /// The number of those that are not 0.
    pub count: f64,
}

impl Measurement {
    /// Returns whether the componentwise backward error is near the unit roundoff.
    pub(crate) fn is_backward_stable(&self) -> bool {
        self.instability == 0.0 && self.norm.is_finite()
    }
}

/// What a measurement reads.
#[derive(Clone, Copy)]
struct Inputs<'a> {
    storage: &'a Storage,
    slices: Option<&'a Slices>,
    x: &'a [f64],
    /// Whether `x` is known to be 0, so that `A` need not be read.
    is_x_zero: bool,
    inverse_norms: &'a [f64],
    row_margins: &'a [f64],
    column_margins: &'a [f64],
}

impl Inputs<'_> {
    /// Computes the residuals `r` of the rows from `start`, `BATCH` at a time, and passes the sums of
    /// every `STEP` rows to `emit`.
    fn measure<const BATCH: usize, const STEP: usize>(
        self,
        start: usize,
        r: &mut [f64],
        mut emit: impl FnMut(Sums),
    ) {
        let mut slacks = [0.0; BATCH];
        Simd::run(
            #[inline(always)]
            |simd| {
                for (first, r) in (start..).step_by(BATCH).zip(r.chunks_mut(BATCH)) {
                    // These arrive while the residuals are computed.
                    for vector in [self.inverse_norms, self.row_margins] {
                        kernel::prefetch_range(vector, first..first + BATCH);
                    }
                    self.residuals::<BATCH>(first, r, &mut slacks[..r.len()]);
                    for (offset, r) in (0..).step_by(STEP).zip(r.chunks(STEP)) {
                        let range = first + offset..first + offset + r.len();
                        let rows = RowData {
                            r,
                            slacks: &slacks[offset..][..r.len()],
                            b: &self.storage.b()[range.clone()],
                            x: &self.x[range.clone()],
                            inverse_norms: &self.inverse_norms[range.clone()],
                            row_margins: self.row_margins.get(range.clone()).unwrap_or_default(),
                            column_margins: self.column_margins.get(range).unwrap_or_default(),
                        };
                        emit(Sums::of(simd, rows));
                    }
                }
            },
        );
    }

    #[inline(always)]
    fn residuals<const BATCH: usize>(self, first: usize, r: &mut [f64], slacks: &mut [f64]) {
        let rows = self.storage.compressed().rows();
        let b = &self.storage.b()[first..][..r.len()];
        assert!(self.x.len() == rows.count());
        let pointers = &rows.pointers()[first..=first + r.len()];
        assert!(slacks.len() == r.len());

        match self.slices.filter(|_| BATCH == BATCH_ROWS) {
            _ if self.is_x_zero => (0..r.len()).for_each(|i| {
                r[i] = b[i];
                slacks[i] = b[i].abs();
            }),
            // SAFETY: `x` has length n, and the rows are one batch.
            Some(slices) => unsafe { slices.residuals(first, b, self.x, r, slacks) },
            // SAFETY: each row is in this batch, and every column is less than n.
            None => rows.for_each_row(first..first + r.len(), |row, cols, values| unsafe {
                let i = row - first;
                let mut sum = *b.get_unchecked(row - first);
                let mut magnitude = sum.abs();
                for (&col, value) in cols.iter().zip(values) {
                    let term = value * self.x.get_unchecked(col as usize);
                    sum -= term;
                    magnitude += term.abs();
                }
                *r.get_unchecked_mut(i) = sum;
                *slacks.get_unchecked_mut(i) = magnitude;
            }),
        }

        // `slacks` holds `|b| + |A| |x|` until the last loop.
        let mut added = [0; BATCH];
        for entry in self.storage.overlay().rows(first..first + r.len()) {
            let i = entry.row as usize - first;
            let term = entry.value * self.x[entry.col as usize];
            r[i] -= term;
            slacks[i] += term.abs();
            added[i] += 1;
        }

        for (((slack, start), end), added) in
            slacks.iter_mut().zip(pointers).zip(&pointers[1..]).zip(&added)
        {
            // Unlike `usize`, `i32` is converted by one vector instruction. A longer row
            // would take 24 GiB.
            *slack = slack_of(f64::from((end - start + added) as i32), *slack);
        }
    }
}

impl Storage {
    /// Computes one row of `b − A x`, with a bound on its rounding error.
    pub(crate) fn residual(&self, row: usize, x: &[f64]) -> Residual {
        Residual::from_terms(self.b()[row], self.row(row).map(|(col, a)| (a, x[col as usize])))
    }
}

impl Stale {
    /// The measurement is current.
    const NOTHING: Self = Self::Leaves(Vec::new());

    fn is_nothing(&self) -> bool {
        matches!(self, Self::Leaves(leaves) if leaves.is_empty())
    }

    /// Adds the leaf of `row`, unless `is_listed` says that it is there.
    pub(super) fn touch(&mut self, is_listed: &mut [bool], row: usize) {
        if let Self::Leaves(leaves) = self
            && !std::mem::replace(&mut is_listed[row / LEAF_ROWS], true)
        {
            leaves.push((row / LEAF_ROWS) as u32);
        }
    }
}

impl System {
    /// Records that the measurement of `row` is out of date.
    pub(super) fn touch(&mut self, row: usize) {
        self.stale.touch(&mut self.is_stale_leaf, row);
    }

    /// Returns the last measurement, whether or not it is current.
    pub(crate) fn last_measurement(&self) -> &Measurement {
        &self.measurement
    }

    /// Returns whether the measurement is current, and was computed from all rows at once.
    pub(crate) fn is_measured_in_full(&self) -> bool {
        self.is_measured_in_full && self.stale.is_nothing()
    }

    /// Returns whether `r` is valid in every row.
    pub(crate) fn has_residual(&self) -> bool {
        self.stale != Stale::Residual
    }

    /// Returns the predicted number of entries that [`measure`](Self::measure) reads.
    pub(crate) fn measure_cost(&self) -> u64 {
        let full = (self.nonzeros() + 2 * self.order()) as u64;
        match &self.stale {
            Stale::Leaves(leaves) if leaves.is_empty() || self.tree.is_some() => {
                full * (leaves.len() * LEAF_ROWS).min(self.order()) as u64 / self.order() as u64
            }
            Stale::Leaves(_) | Stale::Sums | Stale::Residual => full,
        }
    }

    /// Brings the measurement up to date. After a local change that reads only the blocks of rows
    /// that it touched, except for the first time after a pass over `A`.
    pub(crate) fn measure(&mut self) -> Measurement {
        let stale = std::mem::replace(&mut self.stale, Stale::NOTHING);
        match &stale {
            Stale::Leaves(leaves) if leaves.is_empty() => return self.measurement,
            Stale::Leaves(leaves) => {
                for &leaf in leaves {
                    self.is_stale_leaf[leaf as usize] = false;
                }
            }
            Stale::Sums | Stale::Residual => self.is_stale_leaf.fill(false),
        }

        let is_local = matches!(stale, Stale::Leaves(_)) && self.tree.is_some();
        let r = &mut self.r;
        let x = &self.x[..];
        let inputs = Inputs {
            storage: &self.storage,
            // A verification reads `A` itself.
            slices: self.storage.slices.as_ref().filter(|_| stale == Stale::Residual),
            x,
            is_x_zero: stale == Stale::Residual && x.iter().all(|x| *x == 0.0),
            inverse_norms: &self.inverse_norms,
            row_margins: self.scaling.as_ref().map_or(&[], |scaling| scaling.w()),
            column_margins: &self.column_margins,
        };

        let sums = match (stale, &mut self.tree) {
            (Stale::Leaves(mut leaves), Some(tree)) => {
                leaves.sort_unstable();
                tree.update(leaves, |leaf| {
                    let start = leaf * LEAF_ROWS;
                    let mut sums = Sums::default();
                    let r = &mut r[start..x.len().min(start + LEAF_ROWS)];
                    inputs.measure::<LEAF_ROWS, LEAF_ROWS>(start, r, |leaf| sums = leaf);
                    sums
                });
                tree.root()
            }
            // A change that has spread is usually followed by local ones, which need the tree.
            (Stale::Leaves(_), None) | (Stale::Sums, Some(_)) => {
                let mut leaves = Vec::with_capacity(x.len().div_ceil(LEAF_ROWS));
                inputs.measure::<BATCH_ROWS, LEAF_ROWS>(0, r, |leaf| leaves.push(leaf));
                self.tree.insert(MeasurementTree::new(leaves)).root()
            }
            (Stale::Sums | Stale::Residual, _) => {
                self.tree = None;
                let chunk = |(index, r): (usize, &mut [f64])| {
                    let mut sums = Sums::default();
                    let add = |batch| sums = sums.merge(&batch);
                    inputs.measure::<BATCH_ROWS, BATCH_ROWS>(index * CHUNK, r, add);
                    sums
                };
                let parts: Vec<Sums> = if kernel::is_parallel(self.storage.nonzeros()) {
                    parallel::map(r.chunks_mut(CHUNK).enumerate(), chunk)
                } else {
                    r.chunks_mut(CHUNK).enumerate().map(chunk).collect()
                };
                MeasurementTree::total(&parts)
            }
        };

        self.is_measured_in_full = !is_local;
        self.measurement = Measurement::new(sums, &self.r, self.storage.b());
        self.measurement
    }

    /// Returns at least [the norms](Measurement::of_vectors) of a measurement. It does not read `A`
    /// after edits and pushes, which maintain `r`.
    pub(crate) fn norms(&mut self) -> Measurement {
        if self.has_residual() && !self.stale.is_nothing() {
            Measurement::of_vectors(&self.r, self.storage.b())
        } else {
            self.measure()
        }
    }

    /// Returns whether every row passes its test with one of the 64 nearest unknowns that it depends
    /// on. They are in its connected component, which then need not be known.
    fn passes_locally(&self, goal: &Goal) -> bool {
        let factor = goal.tolerance * COMPONENT_SPREAD;
        let mut nearest = vec![];
        let mut row_passes = |row: usize| {
            let scaled = self.r[row].abs() * self.inverse_norms[row];
            let passes = |unknown: usize| scaled <= factor * self.x[unknown].abs();
            passes(row) || self.any_nearest(row, &mut nearest, passes)
        };

        (0..self.order()).step_by(BATCH_ROWS).all(|first| {
            let mut rows = first..self.order().min(first + BATCH_ROWS);
            let inputs = [&self.r, &self.inverse_norms, &self.x].map(|all| &all[rows.clone()]);
            let excess = kernel::vectorized(
                #[inline(always)]
                || {
                    reduce(inputs, kernel::larger, |[r, inverse_norm, x]| {
                        r.abs() * inverse_norm - factor * x.abs()
                    })
                },
            );
            // Nearly every row passes with its own unknown.
            excess == 0.0 || rows.all(&mut row_passes)
        })
    }

    /// Returns whether one of the [`MAX_NEAREST`] nearest unknowns that `row` depends on `passes`.
    /// `nearest` is a scratch buffer.
    fn any_nearest(
        &self,
        row: usize,
        nearest: &mut Vec<usize>,
        passes: impl Fn(usize) -> bool,
    ) -> bool {
        // A breadth-first search that does not mark what it has visited.
        nearest.clear();
        nearest.push(row);
        let mut visited = 0;
        while let Some(&unknown) = nearest.get(visited) {
            if passes(unknown) {
                return true;
            }
            visited += 1;

            let room = MAX_NEAREST - nearest.len();
            let nonzero = self.storage.row(unknown).filter(|&(_, value)| value != 0.0);
            let cols = nonzero.map(|(col, _)| col as usize);
            nearest.extend(cols.filter(|col| *col != unknown).take(room));
        }
        false
    }

    /// Measures all rows again. Returns how much the norm differs from that of the residual that
    /// was maintained, beyond rounding. Only corrupted memory causes a difference.
    pub(crate) fn remeasure(&mut self) -> f64 {
        let leaves = match &self.stale {
            Stale::Leaves(leaves) if !self.is_measured_in_full() => leaves,
            Stale::Leaves(_) | Stale::Sums | Stale::Residual => return 0.0,
        };
        for first in leaves.iter().map(|&leaf| leaf as usize * LEAF_ROWS) {
            for row in first..self.x.len().min(first + LEAF_ROWS) {
                self.r[row] = self.storage.residual(row, &self.x).value;
            }
        }
        let before = kernel::norm2(&self.r);

        // Without a tree, any stale leaf makes `measure` read all rows of `A` itself, and build one.
        self.tree = None;
        self.stale = Stale::Leaves(vec![0]);
        let after = self.measure();
        self.is_stale_leaf.fill(false);

        let gap = (after.norm - before).abs() - 2.0 * after.rounding - NORM_TOLERANCE * before;
        if gap.is_nan() { f64::INFINITY } else { gap.max(0.0) }
    }

    /// Measures the residual, and compares it with `goal`. If `b` is 0, sets `x` to 0 first: no
    /// iteration reaches that solution to a relative tolerance.
    pub(crate) fn judge(&mut self, goal: &Goal, scope: Scope) -> ResidualVerdict {
        let mut measured = self.measure();
        if measured.b_norm == 0.0 && (measured.x_max > 0.0 || measured.norm != 0.0) {
            self.x_mut().fill(0.0);
            measured = self.measure();
        }

        let is_resolved = scope == Scope::Local || measured.excess <= goal.update_limit;
        if !(is_resolved
            && measured.norm.is_finite()
            && measured.scaled_max <= goal.row_limit(measured.x_max))
        {
            return ResidualVerdict::Unsolved;
        }

        // The test above has used `‖x‖∞`, which may belong to another connected component.
        if scope == Scope::Global
            && !measured.is_backward_stable()
            && !matches!(self.components, Components::One)
            && !self.passes_locally(goal)
        {
            let limits = self.row_limits(goal);
            if self.r.iter().zip(limits).any(|(r, limit)| r.abs() > limit) {
                return ResidualVerdict::Unsolved;
            }
        }

        let threshold = goal.threshold(&measured);
        let sqrt_order = (self.order() as f64).sqrt();
        if measured.norm <= threshold {
            ResidualVerdict::Solved
        } else if measured.excess <= threshold / sqrt_order && measured.rounding <= measured.b_norm
        {
            // If rounding can exceed `‖b‖₂`, `x` is no better than zero.
            ResidualVerdict::AtFloor
        } else {
            ResidualVerdict::RowsSolved
        }
    }

    /// Returns the largest `|rᵢ|` that passes the row test, for each row. O(n).
    pub(crate) fn row_limits(&mut self, goal: &Goal) -> Vec<f64> {
        let count = if self.is_connected() { 0 } else { self.order() };
        let roots = Vec::from_iter((0..count).map(|row| self.component(row)));
        let mut limits = convergence::x_scales(&roots, self.storage.b(), &self.x);
        let norms = limits.iter_mut().zip(&self.inverse_norms);
        norms.for_each(|(scale, inverse_norm)| *scale = goal.row_limit(*scale) / inverse_norm);
        limits
    }

    /// Returns `b − A x`, computed in twice the working precision.
    pub(crate) fn accurate_residual(&mut self) -> Vec<f64> {
        let mut r = vec![0.0; self.order()];
        self.merged();
        let system = self.storage.compressed();
        let x = self.x.as_chunks::<1>().0;
        residual::accurate_residual(system.rows(), [system.b()], x, r.as_chunks_mut().0);
        r
    }

    /// Returns how much new `values` of `A` and a new `b` would each change the residual of every
    /// row, as the sum of their absolute values.
    pub(crate) fn residual_changes(&self, values: Option<&[f64]>, b: Option<&[f64]>) -> Vec<f64> {
        let rows = self.storage.compressed().rows();
        let old = self.storage.b();
        let x = &self.x[..];
        let mut changes =
            Vec::from_iter(b.unwrap_or(old).iter().zip(old).map(|(new, old)| (new - old).abs()));
        if let Some(values) = values {
            rows.for_each_row(0..x.len(), |row, cols, old| {
                let entries =
                    values[rows.pointers()[row] as usize..][..old.len()].iter().zip(old).zip(cols);
                changes[row] += entries
                    .map(|((new, old), &col)| (new - old) * x[col as usize])
                    .sum::<f64>()
                    .abs();
            });
        }
        changes
    }

    /// Adds up the absolute `changes` of all residuals.
    pub(crate) fn total_change(&self, changes: &[f64]) -> ResidualChange {
        let add = |sum, term| sum + term;
        let inputs = [changes, &self.x, &self.inverse_norms, self.storage.b()];
        let masked = |change: f64, value| if change == 0.0 { 0.0 } else { value };
        kernel::vectorized(
            #[inline(always)]
            || ResidualChange {
                sum: reduce([changes], add, |[change]| change),
                noise: reduce(inputs, add, |[change, x, inverse_norm, b]| {
                    masked(change, noise(x, inverse_norm, b))
                }),
                count: reduce([changes], add, |[change]| masked(change, 1.0)),
            },
        )
    }

    /// Returns the rounding error that the terms of a row typically cause in its residual. O(1).
    pub(crate) fn noise(&self, row: usize) -> f64 {
        noise(self.x[row], self.inverse_norms[row], self.storage.b()[row])
    }
}

#[inline(always)]
fn noise(x: f64, inverse_norm: f64, b: f64) -> f64 {
    f64::EPSILON * (x.abs() / inverse_norm + b.abs())
}
