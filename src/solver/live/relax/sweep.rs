//! Ordered (Gauss-Seidel) sweeps, and the logic that switches between push and sweeps. Sweeps are
//! used when so many rows are active that selecting them costs more than a pass over all rows.

use crate::live::relax::push::{PushEnd, RelaxationReport};
use crate::live::relax::relaxation_proof::{RelaxationError, RelaxationProof};
use crate::live::report::RelaxationEnd;
use crate::live::system::LiveSystem;
use crate::live::system::resume_point::ResumePoint;
use crate::sparse::huge_pages;
use crate::sparse::kernel::{AccessPattern, truncated};

/// Sweeps take over when one round of push relaxes at least n / `DENSE_DIVISOR` rows. They read `x`
/// where push writes `r`, and need no active set.
///
/// On a random diagonally dominant matrix, a row costs a third as much in a sweep as in push, but a
/// sweep visits every row. With 10,000 rows, switching at 1/16, 1/4, 1/3 and 1/2 of the rows made a
/// single edit cost 292, 147, 125 and 113 µs.
const DENSE_DIVISOR: usize = 2;

/// Sweeps hand over to push when at most n / `SPARSE_DIVISOR` rows are active.
const SPARSE_DIVISOR: usize = 8;

/// The minimum number of active rows for `ActiveDensity::Dense`, which switches from push to
/// sweeps.
const MIN_DENSE_ROWS: usize = 64;

/// Sweeps also take over if the sum of residual / threshold over the active rows reaches this
/// multiple of nnz, because push would spread the residual over all rows. On a random diagonally
/// dominant matrix of 10,000 rows, one edit by 0.1% gives 2, and 100 such edits give 200.
const DENSE_MASS: f64 = 16.0;

/// If `A` has at most `MAX_SPREADING_ENTRIES` entries and a single-precision copy, sweeps take over
/// as soon as the sum of residual / threshold over the active rows reaches `SPREADING_MASS` times
/// nnz: a full pass is faster than the scattered reads of push. Below that, push finishes in a few
/// steps.
const MAX_SPREADING_ENTRIES: usize = 1 << 13;
const SPREADING_MASS: f64 = 0.5;

/// Maximum number of active rows sampled to choose between push and sweeps.
const DENSITY_SAMPLE_ROWS: usize = 1_024;

/// With a [`NormGoal`], sweeps hand over to push when at most n / `SPARSE_DIVISOR_WITH_GOAL` rows
/// are active.
const SPARSE_DIVISOR_WITH_GOAL: usize = 64;

/// A sweep that leaves more than this fraction of the residual norm may be limited by the rounding
/// of `x`.
const SLOW_RATIO: f64 = 0.5;

/// The residual norm at which relaxation may stop, even if some rows are still active.
#[derive(Debug, Clone, Copy)]
pub(crate) struct NormGoal {
    /// The largest acceptable measured `‖r‖₂`.
    pub threshold: f64,
    /// The norm that sweeps aim for. It is below `threshold`, so that a small later update needs no
    /// sweep.
    pub target: f64,
}

/// How much of the system needs relaxing, which decides between push and sweeps.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ActiveDensity {
    /// Few active rows or a small residual: use push.
    Sparse,
    /// Few active rows, whose residual push would spread over many: use sweeps if they are cheap.
    Spreading,
    /// Many active rows or a large residual: use sweeps.
    Dense,
}

/// Why Gauss-Seidel sweeps stopped: few unsolved rows are left, the residual norm met its goal, the
/// work limit was reached, or relaxation failed.
pub(crate) enum SweepEnd {
    /// So few rows still have a residual above the threshold that relaxing them one at a time is
    /// cheaper than another sweep.
    Sparse,
    /// The measured `‖r‖₂` meets the goal.
    NormReached {
        norm: f64,
    },
    OverBudget,
    Failed(RelaxationEnd),
}

/// Statistics of the residuals that a sweep saw, each taken just before its row was relaxed.
struct SweepStats {
    /// `Σ rᵢ²` over one Gauss-Seidel sweep, with each residual taken just before its row was
    /// relaxed.
    sum_of_squares: f64,
    /// The number of rows whose residual was at or above the threshold when the sweep reached them.
    /// In slow sweeps, rows whose step is lost to rounding are excluded.
    active_rows: usize,
}

impl LiveSystem {
    /// Relaxes until every row is below its threshold, `max_entries` is used up, or relaxation
    /// fails. Uses push while few rows are active and ordered sweeps while many are.
    ///
    /// # Errors
    /// `proof` is for another version of `A`. Nothing is changed.
    #[cfg(test)]
    pub fn relax(
        &mut self,
        proof: &RelaxationProof,
        max_entries: u64,
    ) -> Result<RelaxationReport, RelaxationError> {
        self.relax_to(proof, max_entries, None)
    }

    /// Relaxes until every row is below its threshold, `max_entries` is used up, or relaxation
    /// fails. Uses push while few rows are active and ordered sweeps while many are. With a `goal`,
    /// sweeps also stop once the measured `‖r‖₂` meets it.
    ///
    /// # Errors
    /// `proof` is for another version of `A`. Nothing is changed.
    pub(crate) fn relax_to(
        &mut self,
        proof: &RelaxationProof,
        max_entries: u64,
        goal: Option<NormGoal>,
    ) -> Result<RelaxationReport, RelaxationError> {
        proof.check(self.matrix.version())?;
        let dense_rows = (self.order() / DENSE_DIVISOR).max(MIN_DENSE_ROWS);
        let mut report = RelaxationReport { steps: 0, entries: 0, end: RelaxationEnd::OverBudget };
        let mut density = self.density();
        loop {
            // A budget too small for a sweep and its measurement still allows some pushes.
            let has_passes = max_entries - report.entries >= 2 * self.matrix.nonzeros() as u64;
            let should_sweep = has_passes
                && match density {
                    ActiveDensity::Sparse => false,
                    ActiveDensity::Spreading => goal.is_some() && self.ensure_sliced_copy(),
                    ActiveDensity::Dense => true,
                };
            if !should_sweep {
                let (steps, entries, end) =
                    self.push_until(max_entries - report.entries, dense_rows);
                report.steps += steps;
                report.entries += entries;
                if let PushEnd::Ended(end) = end {
                    return Ok(RelaxationReport { end, ..report });
                }
            }
            // Push handles whatever the sweeps leave.
            density = ActiveDensity::Sparse;
            let (steps, entries, end) = self.refine_or_sweep(max_entries - report.entries, goal);
            report.steps += steps;
            report.entries += entries;
            match end {
                SweepEnd::Sparse => {}
                // The remaining budget may be enough for push.
                SweepEnd::OverBudget if entries > 0 && !self.is_dense() => {}
                SweepEnd::OverBudget => {
                    if entries == 0 {
                        self.resume_point = Some(ResumePoint::Sweeps);
                    }
                    return Ok(report);
                }
                SweepEnd::NormReached { norm } => {
                    return Ok(RelaxationReport {
                        end: RelaxationEnd::NormReached { norm },
                        ..report
                    });
                }
                SweepEnd::Failed(end) => return Ok(RelaxationReport { end, ..report }),
            }
        }
    }

    /// Tries mixed-precision refinement, and falls back to sweeps over `A` itself.
    fn refine_or_sweep(
        &mut self,
        max_entries: u64,
        goal: Option<NormGoal>,
    ) -> (u64, u64, SweepEnd) {
        let refined = goal.map(|goal| self.refine_until(max_entries, goal));
        let (steps_before, entries_before, end) = refined.unwrap_or((0, 0, None));
        if let Some(end) = end {
            return (steps_before, entries_before, end);
        }
        let (steps, entries, end) = self.sweep_until(max_entries - entries_before, goal);
        (steps_before + steps, entries_before + entries, end)
    }

    /// Returns whether sweeps are predicted to be faster than push.
    pub(crate) fn is_dense(&self) -> bool {
        self.density() == ActiveDensity::Dense
    }

    /// Estimates from a sample of the active rows whether push or sweeps are cheaper. Interrupted
    /// work always resumes in the same mode; a push switches later if its next round is large.
    fn density(&self) -> ActiveDensity {
        match self.resume_point {
            Some(ResumePoint::Push(_)) => return ActiveDensity::Sparse,
            Some(ResumePoint::Sweeps) => return ActiveDensity::Dense,
            None => {}
        }
        let (rows, mass) = self.active_load();
        let has_many = rows >= (self.order() / DENSE_DIVISOR) as f64 || mass >= DENSE_MASS;
        let is_small = self.matrix.nonzeros() <= MAX_SPREADING_ENTRIES;
        match rows >= MIN_DENSE_ROWS as f64 && has_many {
            true => ActiveDensity::Dense,
            false if is_small && mass >= SPREADING_MASS => ActiveDensity::Spreading,
            false => ActiveDensity::Sparse,
        }
    }

    /// Estimates the number of active rows and their mass: the sum of residual / threshold, divided
    /// by nnz.
    fn active_load(&self) -> (f64, f64) {
        let (mut rows, mut residuals) = (0.0, 0.0);
        self.sample_active(DENSITY_SAMPLE_ROWS, |node, weight| {
            rows += weight;
            residuals += weight * node.r.abs();
        });
        (rows, residuals / self.threshold.value() / self.matrix.nonzeros() as f64)
    }

    /// Predicts the passes over `A` that sweeps and their measurement need to reach the goal.
    /// Returns 0 until a sweep has measured the contraction rate.
    pub(crate) fn predicted_passes(&self, goal: NormGoal) -> u64 {
        let Some(contraction) = self.contraction else { return 0 };
        let sweeps = (goal.target / self.approx_active_norm()).ln() / contraction.ln();
        (sweeps.ceil().max(0.0) as u64).saturating_add(2)
    }

    /// Runs Gauss-Seidel sweeps until few rows are active, the goal is reached or `max_entries` is
    /// used up, then measures the residual. Returns the rows relaxed, the entries touched and the
    /// reason for stopping. Each sweep and each measurement costs one pass over `A`. After a
    /// failure, `(x, r)` is as it was at the start or at the last measurement.
    ///
    /// A sweep sees each residual only before relaxing the row. The norm after the sweep is
    /// predicted from the reduction at the last measurement, possibly in an earlier run, or else
    /// from the ratio of the last two sweeps.
    fn sweep_until(&mut self, max_entries: u64, goal: Option<NormGoal>) -> (u64, u64, SweepEnd) {
        let product = self.matrix.nonzeros() as u64;
        let max_passes = max_entries / product.max(1);
        if max_passes < 2 {
            return (0, 0, SweepEnd::OverBudget);
        }
        let n = self.order() as u64;
        let sparse_rows =
            self.order() / if goal.is_some() { SPARSE_DIVISOR_WITH_GOAL } else { SPARSE_DIVISOR };
        let divergence_limit = self.divergence_limit();
        let inverses = self.inverse_diagonals();
        let lacks_diagonal = |row: &usize| inverses[*row] == 0;
        let without_diagonal: Vec<usize> = (0..inverses.len()).filter(lacks_diagonal).collect();
        let (mut x, mut measured) = (self.copy_x(), vec![]);
        let (mut sweeps, mut passes, mut previous_norm, mut is_slow) = (0, 0, f64::INFINITY, false);
        loop {
            (sweeps, passes) = (sweeps + 1, passes + 1);
            let stats = self.sweep_all(&inverses, &mut x, divergence_limit, is_slow);
            let unsettled = without_diagonal.iter().find(|&&row| {
                let products = self.matrix.row(row).map(|(col, value)| value * x[col as usize]);
                self.threshold.is_reached_by(self.rhs[row] - products.sum::<f64>())
            });
            let zero_diagonal = unsettled.map(|&row| RelaxationEnd::ZeroDiagonal { row });
            let stats = match stats.and_then(|stats| zero_diagonal.map_or(Ok(stats), Err)) {
                Ok(stats) => stats,
                Err(failure) => return (0, passes * product, SweepEnd::Failed(failure)),
            };
            let sweep_norm = stats.sum_of_squares.sqrt();
            let predicted =
                sweep_norm * self.sweep_reduction.unwrap_or((sweep_norm / previous_norm).min(1.0));
            is_slow = sweep_norm > SLOW_RATIO * previous_norm;
            self.contraction = Some(sweep_norm / previous_norm)
                .filter(|ratio| 0.0 < *ratio && *ratio < 1.0)
                .or(self.contraction);
            previous_norm = sweep_norm;
            let is_sparse = stats.active_rows <= sparse_rows;
            let is_last = passes + 2 > max_passes;
            if !(is_sparse || is_last || goal.is_some_and(|goal| predicted <= goal.target)) {
                continue;
            }
            measured.resize(x.len(), 0.0);
            let norm = self.set_x_and_measure(&x, &mut measured);
            passes += 1;
            self.sweep_reduction =
                Some(norm / sweep_norm).filter(|reduction| reduction.is_finite());
            let end = match goal {
                Some(goal) if norm <= goal.threshold => SweepEnd::NormReached { norm },
                _ if is_sparse => SweepEnd::Sparse,
                // There is no budget for another sweep and its measurement.
                _ if passes + 2 > max_passes => SweepEnd::OverBudget,
                _ => continue,
            };
            return (sweeps * n, passes * product, end);
        }
    }

    /// Copies the upper 32 bits of every `1 / aᵢᵢ` into a vector, which is more compact than the
    /// nodes. O(n).
    fn inverse_diagonals(&self) -> Vec<u32> {
        let mut inverses = huge_pages::filled(0, self.order());
        inverses
            .iter_mut()
            .zip(&self.nodes)
            .for_each(|(inverse, node)| *inverse = node.packed_inverse());
        inverses
    }

    /// Runs one sweep over all rows and checks for divergence. If `is_slow`, rows whose step is
    /// lost to rounding do not count as active.
    fn sweep_all(
        &self,
        inverses: &[u32],
        x: &mut [f64],
        divergence_limit: f64,
        is_slow: bool,
    ) -> Result<SweepStats, RelaxationEnd> {
        let stats = match (self.matrix.stored_rows().access_pattern(), is_slow) {
            (AccessPattern::Cached, false) => {
                self.sweep::<{ AccessPattern::CACHED }, false>(inverses, x)
            }
            (AccessPattern::Cached, true) => {
                self.sweep::<{ AccessPattern::CACHED }, true>(inverses, x)
            }
            (AccessPattern::Streamed, false) => {
                self.sweep::<{ AccessPattern::STREAMED }, false>(inverses, x)
            }
            (AccessPattern::Streamed, true) => {
                self.sweep::<{ AccessPattern::STREAMED }, true>(inverses, x)
            }
            (AccessPattern::Scattered, false) => {
                self.sweep::<{ AccessPattern::SCATTERED }, false>(inverses, x)
            }
            (AccessPattern::Scattered, true) => {
                self.sweep::<{ AccessPattern::SCATTERED }, true>(inverses, x)
            }
        };
        // The sum bounds every squared residual of the sweep, and is NaN if any of them was.
        match stats.sum_of_squares <= divergence_limit * divergence_limit
            && stats.sum_of_squares.is_finite()
        {
            true => Ok(stats),
            false => self.diagnose_failure(x, divergence_limit).map_or(Ok(stats), Err),
        }
    }

    /// Runs one sweep over all rows: `xᵢ += (bᵢ − aᵢ · x) / aᵢᵢ`. Steps lost to rounding are
    /// detected only if `CHECK_ROUNDING` is set, because the check takes a quarter of the time of
    /// an in-cache sweep.
    fn sweep<const ACCESS_PATTERN: u8, const CHECK_ROUNDING: bool>(
        &self,
        inverses: &[u32],
        x: &mut [f64],
    ) -> SweepStats {
        let rows = self.matrix.stored_rows();
        let (overlay, threshold) = (self.matrix.overlay(), self.threshold);
        let has_overlay = !overlay.is_empty();
        let mut overlaid = overlay.entries().peekable();
        assert!(x.len() == self.order() && inverses.len() == self.order());
        let mut stats = SweepStats { sum_of_squares: 0.0, active_rows: 0 };
        for (row, (inverse, b)) in inverses.iter().zip(&self.rhs).enumerate() {
            // SAFETY: `row` is below n, the length of `x`.
            let mut r = b - unsafe { rows.row_dot::<ACCESS_PATTERN>(row, x) };
            if has_overlay {
                while let Some(entry) = overlaid.next_if(|entry| entry.row as usize == row) {
                    r -= entry.value * x[entry.col as usize];
                }
            }
            let update = r * truncated::from_u32(*inverse);
            // SAFETY: `row` is below n, the length of `x`.
            let value = unsafe { x.get_unchecked_mut(row) };
            let before = *value;
            *value = before + update;
            stats.sum_of_squares += r * r;
            let is_rounded_away = CHECK_ROUNDING && update.abs() <= f64::EPSILON * before.abs();
            stats.active_rows += usize::from(threshold.is_reached_by(r) & !is_rounded_away);
        }
        stats
    }

    /// Recomputes the residual of `x` after a suspicious sweep, and reports the first row that
    /// diverged or is not finite.
    #[cold]
    fn diagnose_failure(&self, x: &[f64], divergence_limit: f64) -> Option<RelaxationEnd> {
        let mut measured = vec![0.0; self.order()];
        self.matrix.residual(x, &self.rhs, &mut measured);
        let row_failure = |(row, &residual): (usize, &f64)| match () {
            () if !residual.is_finite() || !x[row].is_finite() => {
                Some(RelaxationEnd::NotFinite { row })
            }
            () if residual.abs() > divergence_limit => {
                Some(RelaxationEnd::Diverging { row, residual })
            }
            () => None,
        };
        measured.iter().enumerate().find_map(row_failure)
    }
}
