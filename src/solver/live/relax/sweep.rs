//! Ordered sweeps, for when so many rows are active that picking them costs more than passing over
//! all, and the relaxation that changes between push and sweeps.

use crate::live::relax::push::{PushEnd, RelaxationReport};
use crate::live::relax::relaxation_proof::{RelaxationError, RelaxationProof};
use crate::live::report::RelaxationEnd;
use crate::live::system::LiveSystem;
use crate::live::system::resume_point::ResumePoint;
use crate::sparse::huge_pages;
use crate::sparse::kernel::{AccessPattern, truncated};

/// When one round of push relaxes more than this part of the rows, sweeps take over: they read `x`
/// where push writes `r`, and need no set. On a random dominant matrix a row of a sweep costs a third
/// of a row of push, but a sweep takes every row: take-overs at a sixteenth, a quarter, a third and a
/// half of 10,000 rows made a single change cost 292, 147, 125 and 113 µs.
const DENSE_DIVISOR: usize = 2;

/// Sweeps stop when they find fewer than this part of the rows at or above their threshold: push ends it.
const SPARSE_DIVISOR: usize = 8;

/// Fewer rows than this are no crowd.
const MIN_DENSE_ROWS: usize = 64;

/// Rows are a crowd as well when their residuals over their thresholds add up to this many times the
/// entries of `A`: push would spread them over all rows first. A single change of a thousandth on the
/// matrix above comes to 2, a hundred to 200.
const DENSE_MASS: f64 = 16.0;

/// Of an `A` with at most so many entries, of which there is a copy for sweeps, this is enough: passing over all of
/// it takes less than fetching what push picks. Less than this push brings down with few steps.
const MAX_SPREADING_ENTRIES: usize = 1 << 13;
const SPREADING_MASS: f64 = 0.5;

/// Rows that are looked at for it.
const DENSITY_SAMPLE_ROWS: usize = 1_024;

/// With a norm to be reached, rows at or above their threshold are left to push when they are fewer than
/// this part.
const SPARSE_DIVISOR_WITH_GOAL: usize = 64;

/// Sweeps that leave more than this part of what they met may have come to the rounding of `x`.
const SLOW_RATIO: f64 = 0.5;

/// Where relaxation may stop before every row is below its threshold.
#[derive(Debug, Clone, Copy)]
pub(crate) struct NormGoal {
    /// `‖r‖₂` as measured that is small enough.
    pub threshold: f64,
    /// What sweeps aim at, below it: a little that changes afterwards then costs no sweep.
    pub target: f64,
}

/// What there is to be relaxed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ActiveDensity {
    /// Few rows, or hardly anything: push does it.
    Sparse,
    /// Few rows that push would spread over many: sweeps do it sooner where they are cheap.
    Spreading,
    /// Many rows, or much: sweeps do it.
    Dense,
}

/// How a run of sweeps ended inside.
pub(crate) enum SweepEnd {
    /// Few rows are left.
    Sparse,
    /// `‖r‖₂` as measured is small enough.
    NormReached {
        norm: f64,
    },
    OverBudget,
    Failed(RelaxationEnd),
}

/// What a sweep has met, each row just before it was relaxed.
struct SweepStats {
    /// `Σ rᵢ²`.
    sum_of_squares: f64,
    /// Rows at or above their threshold; where sweeps are slow those that could be moved.
    active_rows: usize,
}

impl LiveSystem {
    /// Makes every row fall below its threshold, by push while few rows are active and by ordered
    /// sweeps while many are.
    ///
    /// # Errors
    /// `relaxation_proof` is for another version of `A`; nothing was done.
    #[cfg(test)]
    pub fn relax(
        &mut self,
        proof: &RelaxationProof,
        max_entries: u64,
    ) -> Result<RelaxationReport, RelaxationError> {
        self.relax_to(proof, max_entries, None)
    }

    /// The same, but sweeps end as soon as `‖r‖₂` is as small as the goal has it.
    ///
    /// # Errors
    /// As for [`relax`](Self::relax).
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
            // What is too little for a sweep and its measurement is enough for some pushes.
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
            // What sweeps leave is for push.
            density = ActiveDensity::Sparse;
            let (steps, entries, end) = self.refine_or_sweep(max_entries - report.entries, goal);
            report.steps += steps;
            report.entries += entries;
            match end {
                SweepEnd::Sparse => {}
                // What is left of the budget may be enough for push.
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

    /// By corrections where they get to the goal, else by sweeps over `A` itself.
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

    /// Whether so much is to be relaxed that sweeps do it sooner.
    pub(crate) fn is_dense(&self) -> bool {
        self.density() == ActiveDensity::Dense
    }

    /// By a thousand of the rows. A push that was interrupted goes on: what it serves in a round will tell.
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

    /// Rows that are to be relaxed, and their residuals over their thresholds for each entry of `A`; at about.
    fn active_load(&self) -> (f64, f64) {
        let (mut rows, mut residuals) = (0.0, 0.0);
        self.sample_active(DENSITY_SAMPLE_ROWS, |node, weight| {
            rows += weight;
            residuals += weight * node.r.abs();
        });
        (rows, residuals / self.threshold.value() / self.matrix.nonzeros() as f64)
    }

    /// Passes over `A` that sweeps and their measurement are foreseen to take to the goal; 0 where no sweep has
    /// told yet.
    pub(crate) fn predicted_passes(&self, goal: NormGoal) -> u64 {
        let Some(contraction) = self.contraction else { return 0 };
        let sweeps = (goal.target / self.approx_active_norm()).ln() / contraction.ln();
        (sweeps.ceil().max(0.0) as u64).saturating_add(2)
    }

    /// Gauss-Seidel sweeps until few rows are left at or above their threshold or the goal is reached, and
    /// a measurement of what they leave; each costs one pass over `A`. After a failure `(x, r)` is what
    /// it was before, or what was measured last.
    ///
    /// What a sweep leaves is not what it has met: it is foreseen to be smaller by as much as when that was
    /// measured last, in this run or one before; until then by what the last sweep brought.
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
                // A sweep without its measurement would be lost.
                _ if passes + 2 > max_passes => SweepEnd::OverBudget,
                _ => continue,
            };
            return (sweeps * n, passes * product, end);
        }
    }

    /// The upper halves of `1 / aᵢᵢ`, lying closer than in the nodes. O(n).
    fn inverse_diagonals(&self) -> Vec<u32> {
        let mut inverses = huge_pages::filled(0, self.order());
        inverses
            .iter_mut()
            .zip(&self.nodes)
            .for_each(|(inverse, node)| *inverse = node.packed_inverse());
        inverses
    }

    /// One sweep over all rows; `is_slow` where rounding of `x` is to be looked at.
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
        // At least the largest residual met; not a number where one was not.
        match stats.sum_of_squares <= divergence_limit * divergence_limit
            && stats.sum_of_squares.is_finite()
        {
            true => Ok(stats),
            false => self.diagnose_failure(x, divergence_limit).map_or(Ok(stats), Err),
        }
    }

    /// One sweep over all rows, `xᵢ += (bᵢ − aᵢ · x) / aᵢᵢ`. Whether rows can be moved is counted where
    /// `CHECK_ROUNDING`: it takes a quarter of the time of a sweep in cache.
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
            // SAFETY: as above.
            let value = unsafe { x.get_unchecked_mut(row) };
            let before = *value;
            *value = before + update;
            stats.sum_of_squares += r * r;
            let is_rounded_away = CHECK_ROUNDING && update.abs() <= f64::EPSILON * before.abs();
            stats.active_rows += usize::from(threshold.is_reached_by(r) & !is_rounded_away);
        }
        stats
    }

    /// What has gone wrong in a sweep that left `x`, by the residuals now.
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
