//! The accuracy rule: a solve is a substitution, and one pass that computes its componentwise backward
//! error `maxᵢ |b − A x|ᵢ / (|A| |x| + |b|)ᵢ`. It is refined in working precision while that error is
//! too large and still halves.
//!
//! Source: LAPACK's `xGERFS`; Arioli, Demmel and Duff, *Solving sparse linear systems with sparse
//! backward error*, SIAM J. Matrix Anal. Appl. 10 (1989).

use super::options::Refine;
use crate::direct::{Block, Convergence, Factor, Refinement, RefinementWorkspace, refine};
use crate::sparse::kernel::lanes::aligned_block;
use crate::sparse::kernel::simd::array;
use crate::sparse::kernel::{self, larger};
use crate::sparse::view::{UNDERFLOW, gather};

/// The backward error at which a solution is accepted.
pub(super) const MAX_BACKWARD_ERROR: f64 = 1e-14;

/// An unknown may be rounding noise if a correction has changed it by more than this fraction.
const NOISE_FRACTION: f64 = 1e-6;

/// A row passes easily if its error is at most this fraction of its limit.
const EASY_PASS_FRACTION: f64 = 0.5;

/// Unknowns below this fraction of the largest one, or of 1, may be the result of an underflow in the factor or
/// in the substitution. They need only absolute accuracy. That leaves room for a host that flushes subnormal
/// numbers to 0.
const NEGLIGIBLE_FRACTION: f64 = 1e-250;

/// A larger row gets no more room, because an underflow would then leave a residual of ordinary size.
const MAX_ROW_NORM: f64 = 1e150;

/// If all unknowns are larger than this, the room for underflow changes no bit of a check.
const MAX_UNDERFLOWING: f64 = NEGLIGIBLE_FRACTION / (f64::EPSILON * f64::EPSILON);

/// Halving an error of 1 this many times reaches the limit.
const MAX_REFINEMENTS: u32 = 47;

/// The buffers of a solve, which a later one can reuse.
#[derive(Debug, Default)]
pub(super) struct SolveWorkspace {
    x: Vec<f64>,
    refinement: RefinementWorkspace,
    refiner: RefinerWorkspace,
    row_norms: Vec<f64>,
}

/// The solutions of a [`Block`] with one factor.
pub(super) struct Solved<'a, const K: usize> {
    pub x: &'a [[f64; K]],
    /// Empty with [`Refine::None`].
    pub residual: &'a [[f64; K]],
    pub checks: [Check; K],
}

/// The room that a check leaves for underflow.
#[derive(Clone, Copy)]
struct Underflow<'a, const K: usize> {
    /// Empty if no unknown is near the underflow threshold.
    row_norms: &'a [f64],
    /// The size of an unknown that needs only absolute accuracy, for each column.
    negligible: [f64; K],
}

impl<'a, const K: usize> Underflow<'a, K> {
    const NONE: Self = Self { row_norms: &[], negligible: [0.0; K] };

    /// Returns the room for the solutions `x`, if one has an unknown that may have underflowed.
    fn find(block: Block<K>, x: &[[f64; K]], row_norms: &'a mut Vec<f64>) -> Option<Self> {
        if x.as_flattened().iter().all(|entry| entry.abs() > MAX_UNDERFLOWING) {
            return None;
        }
        row_norms.resize(x.len(), 0.0);
        block.matrix.row_norms(block.orientation, row_norms);

        // The normwise backward error stays small, even if the whole solution is near the threshold.
        let negligible =
            |largest: f64| (NEGLIGIBLE_FRACTION * largest.min(1.0)).max(UNDERFLOW).min(largest);
        Some(Self { row_norms, negligible: column_maxima(x).map(negligible) })
    }

    /// Returns what is added to the size of `row`, for each column.
    #[inline(always)]
    fn floors(self, row: usize) -> [f64; K] {
        match self.row_norms.get(row) {
            Some(&norm) => {
                array!(lane < K => UNDERFLOW + norm.min(MAX_ROW_NORM) * self.negligible[lane])
            }
            None => [UNDERFLOW; K],
        }
    }
}

/// What the pass over `A` shows about one solution.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Check {
    /// Infinite if an entry of `b` or `x` is not finite.
    pub backward_error: f64,
    pub refinements: u32,
}

impl Check {
    /// Any finite error is an improvement on this one.
    const WORST: Self = Self { backward_error: f64::INFINITY, refinements: 0 };

    pub(crate) fn has_passed(&self) -> bool {
        self.backward_error <= MAX_BACKWARD_ERROR
    }

    fn needs_refinement(&self) -> bool {
        !self.has_passed() && self.backward_error.is_finite()
    }

    fn convergence(&self, previous: &Self) -> Convergence {
        Convergence::of(self.backward_error, previous.backward_error, MAX_BACKWARD_ERROR)
    }

    fn has_stalled(&self, previous: &Self) -> bool {
        self.convergence(previous) == Convergence::Stalled
    }
}

impl<const K: usize> Block<'_, K> {
    /// Solves with `factor`. Each column's result is independent of the other columns.
    pub(super) fn solve<'w>(
        self,
        factor: &Factor,
        refine: Refine,
        workspace: &'w mut SolveWorkspace,
    ) -> Solved<'w, K> {
        let n = self.matrix.real_order();
        let b = self.b.map(|column| &column[..n]);
        let x = aligned_block::<K>(&mut workspace.x, n);
        for (row, x) in x.iter_mut().enumerate() {
            *x = gather::<1, K>(&b, row)[0];
        }
        factor.solve_with(x, self.orientation, &mut workspace.refinement.scratch);
        let extra_steps = match refine {
            Refine::None => return Solved { x, residual: &[], checks: [Check::default(); K] },
            Refine::Auto | Refine::Lenient => [0; K],
            Refine::Extra => self.refine_extra(factor, x, &mut workspace.refinement),
        };

        let RefinementWorkspace { correction, scratch } = &mut workspace.refinement;
        let residual = aligned_block::<K>(correction, n);
        let mut underflow = Underflow::NONE;
        let mut checks = self.check(x, residual, scratch, underflow, |_| 1.0);
        if checks.iter().any(Check::needs_refinement)
            && let Some(found) = Underflow::find(self, x, &mut workspace.row_norms)
        {
            underflow = found;
            let lenient = self.check(x, residual, scratch, underflow, |_| 1.0);
            for lane in 0..K {
                if !checks[lane].has_passed() {
                    checks[lane] = lenient[lane];
                }
            }
        }

        if checks.iter().any(Check::needs_refinement) {
            let mut refiner = Refiner { block: self, x, residual, scratch, underflow };
            checks = refiner.run(factor, checks, &mut workspace.refiner);
        }
        (0..K).for_each(|lane| checks[lane].refinements += extra_steps[lane]);
        Solved { x, residual, checks }
    }

    /// Refines with residuals in twice the working precision, and returns the number of steps.
    fn refine_extra(
        self,
        factor: &Factor,
        x: &mut [[f64; K]],
        workspace: &mut RefinementWorkspace,
    ) -> [u32; K] {
        let mut states = column_maxima(x).map(Refinement::after_solve);
        factor.refine(self, x, &mut states, u32::MAX, workspace);
        states.map(|state| state.count - 1)
    }

    /// Fills empty `allowances` with the multiple of the limit that each row may keep if refinement
    /// stalls. The residual of a long row has a rounding error of up to ε per entry.
    fn find_allowances(self, allowances: &mut Vec<f64>) {
        if allowances.is_empty() {
            allowances.resize(self.matrix.real_order(), 0.0);
            let per_entry = f64::EPSILON / MAX_BACKWARD_ERROR;
            self.matrix.for_each_entry(self.orientation, |row, _, _| allowances[row] += per_entry);
            for allowance in allowances.iter_mut() {
                *allowance = larger(1.0, *allowance);
            }
        }
    }

    /// Writes the residuals of `x`, and divides the error of each row by its `allowance`.
    fn check(
        self,
        x: &[[f64; K]],
        residual: &mut [[f64; K]],
        scratch: &mut Vec<f64>,
        underflow: Underflow<K>,
        allowance: impl Fn(usize) -> f64,
    ) -> [Check; K] {
        kernel::vectorized(
            #[inline(always)]
            || {
                let mut errors = [0.0; K];
                // A sum makes a NaN visible, which `larger` ignores.
                let mut sums = [0.0; K];
                self.matrix.for_each_residual(
                    self.orientation,
                    self.b,
                    x,
                    scratch,
                    #[inline(always)]
                    |row| {
                        residual[row.row] = row.residual;
                        let allowance = allowance(row.row);
                        let floors = underflow.floors(row.row);
                        for lane in 0..K {
                            let size = allowance * row.size[lane] + floors[lane];
                            let error = row.residual[lane].abs() / size;
                            errors[lane] = larger(errors[lane], error);
                            sums[lane] += error;
                        }
                    },
                );
                std::array::from_fn(|lane| Check {
                    backward_error: if sums[lane].is_nan() { f64::INFINITY } else { errors[lane] },
                    refinements: 0,
                })
            },
        )
    }
}

/// The buffers of a [`Refiner`].
#[derive(Debug, Default)]
struct RefinerWorkspace {
    steps: Vec<f64>,
    denoised: Vec<f64>,
    allowances: Vec<f64>,
}

/// The refinement in working precision of the solutions `x`, which have this `residual`.
struct Refiner<'a, const K: usize> {
    block: Block<'a, K>,
    x: &'a mut [[f64; K]],
    residual: &'a mut [[f64; K]],
    scratch: &'a mut Vec<f64>,
    underflow: Underflow<'a, K>,
}

impl<const K: usize> Refiner<'_, K> {
    /// Refines each column until it passes or stops improving, and returns the last checks.
    fn run(
        &mut self,
        factor: &Factor,
        mut checks: [Check; K],
        workspace: &mut RefinerWorkspace,
    ) -> [Check; K] {
        let steps = aligned_block::<K>(&mut workspace.steps, self.x.len());
        let denoised = aligned_block::<K>(&mut workspace.denoised, self.x.len());
        let allowances = &mut workspace.allowances;
        allowances.clear();
        steps.copy_from_slice(self.residual);

        let states = checks.map(|check| check.convergence(&Check::WORST));
        refine(states, MAX_REFINEMENTS, |is_active| {
            let corrected = column_maxima(steps);
            factor.solve_with(steps, self.block.orientation, self.scratch);
            correct(self.x, steps, is_active, denoised);

            let mut next =
                self.block.check(self.x, self.residual, self.scratch, self.underflow, |_| 1.0);
            let mut remaining = [0.0; K];
            if (0..K).any(|lane| is_active[lane] && !next[lane].has_passed()) {
                self.block.find_allowances(allowances);
                let has_stalled = std::array::from_fn(|lane| {
                    is_active[lane] && next[lane].has_stalled(&checks[lane])
                });
                self.check_stalled(has_stalled, &checks, &mut next, denoised, allowances);
                self.find_significant_residuals(allowances, steps);
                remaining = column_maxima(steps);
            }

            let states = std::array::from_fn(|lane| {
                // Rows that are far smaller than the others improve only after those.
                let has_reached_smaller_rows = remaining[lane] < NOISE_FRACTION * corrected[lane];
                let previous = if has_reached_smaller_rows { Check::WORST } else { checks[lane] };
                next[lane].convergence(&previous)
            });
            for lane in (0..K).filter(|&lane| is_active[lane]) {
                checks[lane] = Check { refinements: checks[lane].refinements + 1, ..next[lane] };
            }
            states
        });

        checks
    }

    /// Repeats the `next` checks of the columns that have stalled, with the `allowances`.
    ///
    /// If `bᵢ` and all unknowns of a row are 0, their rounding noise has an error of 1, however small it
    /// is. A column of `x` is therefore replaced by that of `denoised`, if that halves its error.
    fn check_stalled(
        &mut self,
        has_stalled: [bool; K],
        previous: &[Check; K],
        next: &mut [Check; K],
        denoised: &[[f64; K]],
        allowances: &[f64],
    ) {
        if !has_stalled.contains(&true) {
            return;
        }
        let stalled = || (0..K).filter(|&lane| has_stalled[lane]);
        let checks =
            self.block.check(denoised, self.residual, self.scratch, self.underflow, |row| {
                allowances[row]
            });
        for lane in stalled().filter(|&lane| !checks[lane].has_stalled(&previous[lane])) {
            self.x.iter_mut().zip(denoised).for_each(|(x, denoised)| x[lane] = denoised[lane]);
        }
        let checks = self
            .block
            .check(self.x, self.residual, self.scratch, self.underflow, |row| allowances[row]);
        stalled().for_each(|lane| next[lane] = checks[lane]);
    }

    /// Writes the residuals, but 0 in the rows that pass easily. Those have only rounding errors, and
    /// correcting them would add noise to unknowns that are smaller by 16 digits or more.
    fn find_significant_residuals(&mut self, allowances: &[f64], residuals: &mut [[f64; K]]) {
        let Block { matrix, orientation, b } = self.block;
        matrix.for_each_residual(orientation, b, self.x, self.scratch, |row| {
            let limit = EASY_PASS_FRACTION * MAX_BACKWARD_ERROR * allowances[row.row];
            residuals[row.row] = array!(lane < K => {
                let is_significant = row.residual[lane].abs() > limit * row.size[lane];
                if is_significant { row.residual[lane] } else { 0.0 }
            });
        });
    }
}

/// Adds `steps` to the active columns of `x`, and copies `x` to `denoised` without the unknowns that
/// may be noise.
fn correct<const K: usize>(
    x: &mut [[f64; K]],
    steps: &[[f64; K]],
    is_active: [bool; K],
    denoised: &mut [[f64; K]],
) {
    for ((x, step), denoised) in x.iter_mut().zip(steps).zip(denoised) {
        for lane in 0..K {
            x[lane] += if is_active[lane] { step[lane] } else { 0.0 };
            let is_noise = step[lane].abs() > NOISE_FRACTION * x[lane].abs();
            denoised[lane] = if is_noise { 0.0 } else { x[lane] };
        }
    }
}

/// Returns the largest absolute value in each column.
pub(super) fn column_maxima<const K: usize>(block: &[[f64; K]]) -> [f64; K] {
    let mut maxima = [0.0; K];
    for row in block {
        (0..K).for_each(|lane| maxima[lane] = larger(maxima[lane], row[lane].abs()));
    }
    maxima
}
