//! Mixed-precision iterative refinement: sweeps over a single-precision copy of `A` compute a
//! correction of `x`, and the new residual is measured in double precision. This module decides
//! when to maintain the copy and when to fall back to sweeps over `A` itself.
//!
//! With 1,000 small systems, it halved the time per update.
//!
//! Source: Wilkinson 1963; Higham, *Accuracy and Stability of Numerical Algorithms*, ch. 12.

use std::cell::RefCell;

use crate::live::relax::sweep::{NormGoal, SweepEnd};
use crate::live::system::LiveSystem;
use crate::live::system::sliced::{CorrectionWorkspace, SlicedCopy, SlicedCorrection, SlicedRows};

/// The most nonzeros for which a single-precision copy of `A` is made for fast sweeps. A larger
/// copy exceeds the L2 cache, and sweeps become memory bound.
const MAX_COPIED_ENTRIES: usize = 1 << 17;

/// The number of Gauss-Seidel sweeps over the single-precision copy of `A` that take as long as one
/// pass over `A` itself.
const SWEEPS_PER_PASS: u64 = 3;

/// The best relative residual that one correction aims for, which is what single precision can
/// deliver.
const PRECISION: f64 = 1e-5;

/// Below this relative residual, a sweep that leaves more than `STALL_RATIO` of the residual has
/// reached the limit of single precision.
const NEAR_PRECISION: f64 = 1e-3;
const STALL_RATIO: f64 = 0.99;

/// The largest residual norm, in units of the target, whose squares are safely within the range of
/// `f32`.
const MAX_NORM: f64 = 1e15;

/// A correction is accepted only if it reduces the residual norm to at most this fraction.
const MAX_RESIDUAL_RATIO: f64 = 0.5;

/// The number of calls of `ensure_sliced_copy` to skip before the single-precision copy is rebuilt:
/// after `A` outgrew it, and after it proved useless.
const BACKOFF_OUTGROWN: u32 = 16;
const BACKOFF_USELESS: u32 = 512;

thread_local! {
    /// Scratch space shared by all systems on a thread, so that it stays in the cache. 24 to 48
    /// bytes per row of the largest system.
    static WORKSPACE: RefCell<Workspace> = RefCell::default();
}

/// Scratch vectors for computing a correction and measuring its residual.
#[derive(Debug, Default)]
struct Workspace {
    correction: CorrectionWorkspace,
    x: Vec<f64>,
    measured: Vec<f64>,
}

impl LiveSystem {
    /// Corrects `x` until `‖r‖₂` meets the goal or `max_entries` is used up. Returns the rows
    /// relaxed, the cost in entries of `A`, and the reason for stopping.
    ///
    /// The reason is `None` if there is no single-precision copy of `A`, the budget is too small to
    /// start, or refinement stopped making progress. `x` is then unchanged or improved.
    pub(crate) fn refine_until(
        &mut self,
        max_entries: u64,
        goal: NormGoal,
    ) -> (u64, u64, Option<SweepEnd>) {
        let product = self.matrix.nonzeros() as u64;
        let max_passes = max_entries / product.max(1);
        if max_passes <= 2 || goal.target < f64::MIN_POSITIVE || !self.ensure_sliced_copy() {
            return (0, 0, None);
        }
        let max_sweeps = (max_passes - 2).saturating_mul(SWEEPS_PER_PASS);
        let (mut sweeps, mut measurements) = (0, 0);
        let end = loop {
            let remaining = max_sweeps - sweeps - SWEEPS_PER_PASS * measurements;
            let (sweeps_done, norm) = self.correct(remaining, goal);
            sweeps += sweeps_done;
            measurements += u64::from(sweeps_done > 0);
            let Some(norm) = norm else {
                if measurements == 1 && 0 < sweeps_done && sweeps_done < remaining {
                    self.sliced = SlicedCopy::Absent { countdown: BACKOFF_USELESS };
                }
                break None;
            };
            if norm <= goal.threshold {
                break Some(SweepEnd::NormReached { norm });
            }
            if sweeps + SWEEPS_PER_PASS * (measurements + 1) >= max_sweeps {
                break Some(SweepEnd::OverBudget);
            }
        };
        let entries = (sweeps.div_ceil(SWEEPS_PER_PASS) + measurements) * product;
        (sweeps * self.order() as u64, entries, end)
    }

    /// Updates or builds the single-precision copy of `A`, and returns whether it is available.
    /// O(entries of the changed rows), or O(nnz) if it is built.
    pub(crate) fn ensure_sliced_copy(&mut self) -> bool {
        if self.matrix.nonzeros() > MAX_COPIED_ENTRIES {
            self.sliced = SlicedCopy::NONE;
            return false;
        }
        match &mut self.sliced {
            SlicedCopy::Built { rows, changed } => {
                changed.sort_unstable();
                changed.dedup();
                let fits = |row: u32| rows.update_row(&self.matrix, row as usize);
                if !changed.drain(..).all(fits) {
                    self.sliced = SlicedCopy::Absent { countdown: BACKOFF_OUTGROWN };
                }
            }
            SlicedCopy::Absent { countdown: 0 } => {
                self.sliced = match SlicedRows::new(&self.matrix) {
                    Some(rows) => SlicedCopy::Built { rows: Box::new(rows), changed: vec![] },
                    None => SlicedCopy::Absent { countdown: BACKOFF_USELESS },
                };
            }
            SlicedCopy::Absent { countdown } => *countdown -= 1,
        }
        matches!(self.sliced, SlicedCopy::Built { .. })
    }

    /// Performs one step of mixed-precision refinement: solves `A e = r` by single-precision sweeps
    /// and adds `e` to `x`. Returns the number of sweeps, which is 0 if the residual is out of
    /// range, and the new residual norm. The norm is `None` if the correction helps too little;
    /// `(x, r)` is then unchanged.
    fn correct(&mut self, max_sweeps: u64, goal: NormGoal) -> (u64, Option<f64>) {
        let mut workspace = WORKSPACE.take();
        let corrected = self.correct_with(&mut workspace, max_sweeps, goal);
        WORKSPACE.set(workspace);
        corrected
    }

    fn correct_with(
        &mut self,
        workspace: &mut Workspace,
        max_sweeps: u64,
        goal: NormGoal,
    ) -> (u64, Option<f64>) {
        let Workspace { correction, x, measured } = workspace;
        let SlicedCopy::Built { rows, .. } = &self.sliced else { return (0, None) };
        let (unit, inverse) = (goal.target, 1.0 / goal.target);
        let scaled_residual = self.nodes.iter().map(|node| node.r * inverse);
        let mut correction = SlicedCorrection::new(rows, correction, scaled_residual);
        let norm_before = correction.norm;
        let is_in_range = norm_before <= MAX_NORM;
        if !is_in_range {
            return (0, None);
        }
        let (mut sweeps, mut sweep_norm) = (1, correction.sweep());
        let reduction = self.sweep_reduction.unwrap_or(MAX_RESIDUAL_RATIO);
        // The sweeps work on cached data, so prefetch what the measurement will read. With 1,000
        // interleaved systems, this saves 3 µs out of 53.
        let stored = self.matrix.stored_rows();
        while sweep_norm * reduction > 1.0
            && sweep_norm > PRECISION * norm_before
            && sweeps < max_sweeps
        {
            let previous_norm = sweep_norm;
            sweep_norm = match sweeps {
                1 => correction.sweep_with(|slice| stored.prefetch_line(2 * slice)),
                2 => correction.sweep_with(|slice| stored.prefetch_line(2 * slice + 1)),
                _ => correction.sweep(),
            };
            sweeps += 1;
            let ratio = sweep_norm / previous_norm;
            if ratio > STALL_RATIO && sweep_norm < NEAR_PRECISION * norm_before {
                break;
            }
            if 0.0 < ratio && ratio < 1.0 {
                self.contraction = Some(ratio);
            }
        }
        let corrected = self.nodes.iter().zip(correction.solution());
        x.clear();
        x.extend(corrected.map(|(node, error)| node.x + unit * error));
        // Stale contents are harmless: every entry is overwritten.
        measured.resize(x.len(), 0.0);
        let norm = self.matrix.residual(x, &self.rhs, measured);
        // If the budget cut the sweeps short, accept any improvement.
        let max_ratio = if sweeps == max_sweeps { 1.0 } else { MAX_RESIDUAL_RATIO };
        // False if `norm` is NaN.
        let helps = norm <= max_ratio * norm_before * unit;
        if !helps {
            return (sweeps, None);
        }
        self.set_measured(x, measured, norm);
        self.sweep_reduction = Some(norm / (sweep_norm * unit))
            .filter(|reduction| *reduction < 1.0)
            .or(self.sweep_reduction);
        (sweeps, Some(norm))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::gallery;
    use crate::live::relax::relaxation_proof::{ProofBasis, RelaxationProof};
    use crate::live::report::RelaxationEnd;
    use crate::types::update::{Change, Update};

    const ORDER: usize = 1_000;
    const GOAL: NormGoal = NormGoal { threshold: 1e-8, target: 3e-9 };

    fn live_system() -> LiveSystem {
        let system = gallery::diagonally_dominant(ORDER, 5 * ORDER, 3).unwrap();
        LiveSystem::new(system, &[0.0; ORDER], 1e-10, 1 << 20).unwrap()
    }

    fn apply_update(system: &mut LiveSystem, edit: impl FnOnce(&mut Update)) {
        let mut update = Update::default();
        edit(&mut update);
        system.apply(&update).unwrap();
    }

    fn relax(system: &mut LiveSystem) {
        let proof =
            RelaxationProof::new(ProofBasis::HMatrix { margin: 1e-3 }, system.matrix().version())
                .unwrap();
        let report = system.relax_to(&proof, 1 << 40, Some(GOAL)).unwrap();
        assert!(matches!(report.end, RelaxationEnd::NormReached { .. } | RelaxationEnd::Settled));
        // Check with a residual computed independently of the solver's own measurement.
        let residual = |row: usize| {
            let products =
                system.matrix().row(row).map(|(col, value)| value * system.x(col as usize));
            system.rhs()[row] - products.sum::<f64>()
        };
        let square: f64 = (0..ORDER).map(|row| residual(row).powi(2)).sum();
        assert!(square.sqrt() <= 1.001 * GOAL.threshold, "{:e}", square.sqrt());
    }

    fn has_sliced_copy(system: &LiveSystem) -> bool {
        matches!(system.sliced, SlicedCopy::Built { .. })
    }

    #[test]
    fn repeated_sweeps_build_and_maintain_sliced_copy() {
        let mut system = live_system();
        relax(&mut system);
        assert!(!has_sliced_copy(&system), "the first run must not build the copy");
        for round in 0..200 {
            apply_update(&mut system, |update| {
                update.edit_rhs(round, Change::Set(1.0 + round as f64), None);
                update.edit_entry(round, round, Change::Add(2.0), None);
            });
            relax(&mut system);
            assert!(has_sliced_copy(&system), "round {round}");
        }
    }

    #[test]
    fn new_entries_do_not_rebuild_copy_every_update() {
        let mut system = live_system();
        let mut builds = 0;
        for round in 0..100 {
            apply_update(&mut system, |update| {
                update.edit_rhs(round, Change::Set(1.0 + round as f64), None);
                (0..20).for_each(|index| {
                    update.edit_entry(round, (37 * round + index) % 999, Change::Add(1e-3), None);
                });
            });
            relax(&mut system);
            builds += usize::from(has_sliced_copy(&system));
        }
        assert!(0 < builds && builds <= 20, "{builds} of 100");
    }

    #[test]
    fn ineffective_correction_is_discarded() {
        let mut system = live_system();
        relax(&mut system);
        apply_update(&mut system, |update| update.edit_rhs(5, Change::Set(3.0), None));
        relax(&mut system);
        assert!(has_sliced_copy(&system));
        // Attach the copy to an unrelated system.
        let other = gallery::diagonally_dominant(ORDER, 5 * ORDER, 4).unwrap();
        let mut other = LiveSystem::new(other, &[0.0; ORDER], 1e-10, 1 << 20).unwrap();
        other.sliced = system.sliced;
        assert!(other.refine_until(1 << 40, GOAL).2.is_none());
        assert!(other.solution().all(|x| x == 0.0) && !has_sliced_copy(&other));
        relax(&mut other);
    }

    /// Covers one system on which sweeps converge slowly and one on which they converge quickly.
    #[test]
    fn work_stays_within_budget() {
        for system in [
            gallery::poisson_2d(7, 3).unwrap(),
            gallery::diagonally_dominant(ORDER, 5 * ORDER, 3).unwrap(),
        ] {
            let zeros = vec![0.0; system.order()];
            let mut live = LiveSystem::new(system, &zeros, 1e-10, 1 << 20).unwrap();
            let proof =
                RelaxationProof::new(ProofBasis::HMatrix { margin: 1e-3 }, live.matrix().version())
                    .unwrap();
            let mut over_budget = 0;
            for passes in 0..400 {
                apply_update(&mut live, |update| update.edit_rhs(5, Change::Add(1.0), None));
                let budget = passes * live.matrix().nonzeros() as u64 / 4;
                let report = live.relax_to(&proof, budget, Some(GOAL)).unwrap();
                assert!(report.entries <= budget, "{report:?} of {budget}");
                over_budget += usize::from(report.end == RelaxationEnd::OverBudget);
            }
            assert!(has_sliced_copy(&live) && over_budget > 5, "{over_budget}");
        }
    }
}
