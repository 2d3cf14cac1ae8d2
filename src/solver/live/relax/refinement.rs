//! Iterative refinement: a correction of `x` is found by sweeps in single precision, and what it leaves is
//! measured in double. Owns when there is a copy of `A` for it, and when sweeps over `A` itself have to do.
//!
//! This halved the time that a change takes in each of a thousand small systems.
//!
//! Source: Wilkinson 1963; Higham, *Accuracy and Stability of Numerical Algorithms*, ch. 12.

use std::cell::RefCell;

use crate::live::relax::sweep::{NormGoal, SweepEnd};
use crate::live::system::LiveSystem;
use crate::live::system::sliced::{CorrectionRoom, SlicedCopy, SlicedCorrection, SlicedRows};

/// With more entries the copy leaves the second-level cache, and what sweeps take is memory.
const COPIED_ENTRIES_MAX: usize = 1 << 17;

/// Sweeps over the copy that take as long as one over `A`.
const SWEEPS_OF_A_PASS: u64 = 3;

/// A correction is not made better than to this part of the residual, which single precision is good for.
const PRECISION: f64 = 1e-5;

/// From this part on, sweeps that leave nearly all that they met have come to the end of it.
const NEAR_PRECISION: f64 = 1e-3;
const STALLED: f64 = 0.99;

/// Above this, in units of the goal, squares of residuals leave the range of single precision.
const NORM_MAX: f64 = 1e15;

/// The least that a correction must take off the residual.
const LEFT_MAX: f64 = 0.5;

/// Requests before the single-precision copy is rebuilt, after `A` outgrew it and after it proved useless.
const ASKS_OUTGROWN: u32 = 16;
const ASKS_USELESS: u32 = 512;

thread_local! {
    /// For all systems that a thread corrects by turns, so that it is in the caches: 24 to 48 bytes a row of the largest.
    static ROOM: RefCell<Room> = RefCell::default();
}

/// What a correction is made and measured in.
#[derive(Debug, Default)]
struct Room {
    correction: CorrectionRoom,
    x: Vec<f64>,
    fresh: Vec<f64>,
}

impl LiveSystem {
    /// Corrects `x` until `‖r‖₂` is as small as the goal has it: rows relaxed, what that cost in entries of `A`, and the
    /// end. Without one where there is no copy of `A` to do it with, or where it did not get there; `x` is then as it
    /// was, or nearer.
    pub(crate) fn refine_until(
        &mut self,
        entries_max: u64,
        goal: NormGoal,
    ) -> (u64, u64, Option<SweepEnd>) {
        let product = self.matrix.nonzeros() as u64;
        let passes_max = entries_max / product.max(1);
        if passes_max <= 2 || goal.aim < f64::MIN_POSITIVE || !self.has_copy() {
            return (0, 0, None);
        }
        let sweeps_max = (passes_max - 2).saturating_mul(SWEEPS_OF_A_PASS);
        let (mut sweeps, mut measurements) = (0, 0);
        let end = loop {
            let left = sweeps_max - sweeps - SWEEPS_OF_A_PASS * measurements;
            let (made, norm) = self.correct(left, goal);
            sweeps += made;
            measurements += u64::from(made > 0);
            let Some(norm) = norm else {
                if measurements == 1 && 0 < made && made < left {
                    self.sliced = SlicedCopy::Absent { asks: ASKS_USELESS };
                }
                break None;
            };
            if norm <= goal.enough {
                break Some(SweepEnd::Near { norm });
            }
            if sweeps + SWEEPS_OF_A_PASS * (measurements + 1) >= sweeps_max {
                break Some(SweepEnd::OverBudget);
            }
        };
        let entries = (sweeps.div_ceil(SWEEPS_OF_A_PASS) + measurements) * product;
        (sweeps * self.order() as u64, entries, end)
    }

    /// Whether there is a copy of `A` as it is. O(1), O(entries) for rows that have changed, O(nnz) where it is made.
    pub(crate) fn has_copy(&mut self) -> bool {
        if self.matrix.nonzeros() > COPIED_ENTRIES_MAX {
            self.sliced = SlicedCopy::NONE;
            return false;
        }
        match &mut self.sliced {
            SlicedCopy::Made { rows, changed } => {
                changed.sort_unstable();
                changed.dedup();
                let fits = |row: u32| rows.take_over(&self.matrix, row as usize);
                if !changed.drain(..).all(fits) {
                    self.sliced = SlicedCopy::Absent { asks: ASKS_OUTGROWN };
                }
            }
            SlicedCopy::Absent { asks: 0 } => {
                self.sliced = match SlicedRows::of(&self.matrix) {
                    Some(rows) => SlicedCopy::Made { rows: Box::new(rows), changed: vec![] },
                    None => SlicedCopy::Absent { asks: ASKS_USELESS },
                };
            }
            SlicedCopy::Absent { asks } => *asks -= 1,
        }
        matches!(self.sliced, SlicedCopy::Made { .. })
    }

    /// One correction: its sweeps, 0 where the residual is beyond it, and the norm that it leaves. None where it takes too
    /// little off; then `(x, r)` is what it was.
    fn correct(&mut self, sweeps_max: u64, goal: NormGoal) -> (u64, Option<f64>) {
        let mut room = ROOM.take();
        let corrected = self.correct_in(&mut room, sweeps_max, goal);
        ROOM.set(room);
        corrected
    }

    fn correct_in(
        &mut self,
        room: &mut Room,
        sweeps_max: u64,
        goal: NormGoal,
    ) -> (u64, Option<f64>) {
        let Room { correction, x, fresh } = room;
        let SlicedCopy::Made { rows, .. } = &self.sliced else { return (0, None) };
        let (unit, inverse) = (goal.aim, 1.0 / goal.aim);
        let residual = self.nodes.iter().map(|node| node.r * inverse);
        let mut correction = SlicedCorrection::of(rows, correction, residual);
        let norm_before = correction.norm;
        let is_in_range = norm_before <= NORM_MAX;
        if !is_in_range {
            return (0, None);
        }
        let (mut sweeps, mut met) = (1, correction.sweep());
        let fall = self.fall.unwrap_or(LEFT_MAX);
        // Sweeps are busy with what is in the caches: what the measurement reads can come meanwhile. Of a thousand systems
        // in turns that takes 3 µs off 53.
        let stored = self.matrix.stored_rows();
        while met * fall > 1.0 && met > PRECISION * norm_before && sweeps < sweeps_max {
            let met_before = met;
            met = match sweeps {
                1 => correction.sweep_and(|slice| stored.fetch(2 * slice)),
                2 => correction.sweep_and(|slice| stored.fetch(2 * slice + 1)),
                _ => correction.sweep(),
            };
            sweeps += 1;
            let part = met / met_before;
            if part > STALLED && met < NEAR_PRECISION * norm_before {
                break;
            }
            if 0.0 < part && part < 1.0 {
                self.contraction = Some(part);
            }
        }
        let corrected = self.nodes.iter().zip(correction.found());
        x.clear();
        x.extend(corrected.map(|(node, found)| node.x + unit * found));
        // All of it is written.
        fresh.resize(x.len(), 0.0);
        let norm = self.matrix.residual(x, &self.rhs, fresh);
        // What the budget has cut short is worth what it is.
        let left_max = if sweeps == sweeps_max { 1.0 } else { LEFT_MAX };
        // Not so where it is no number.
        let helps = norm <= left_max * norm_before * unit;
        if !helps {
            return (sweeps, None);
        }
        self.keep(x, fresh, norm);
        self.fall = Some(norm / (met * unit)).filter(|fall| *fall < 1.0).or(self.fall);
        (sweeps, Some(norm))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::gallery;
    use crate::live::relax::relaxation_proof::{Ground, RelaxationProof};
    use crate::live::report::RelaxationEnd;
    use crate::types::update::{Change, Update};

    const ORDER: usize = 1_000;
    const GOAL: NormGoal = NormGoal { enough: 1e-8, aim: 3e-9 };

    fn live() -> LiveSystem {
        let system = gallery::diagonally_dominant(ORDER, 5 * ORDER, 3).unwrap();
        LiveSystem::new(system, &[0.0; ORDER], 1e-10, 1 << 20).unwrap()
    }

    fn change(live: &mut LiveSystem, edit: impl FnOnce(&mut Update)) {
        let mut delta = Update::default();
        edit(&mut delta);
        live.apply(&delta).unwrap();
    }

    fn relax(live: &mut LiveSystem) {
        let relaxation_proof =
            RelaxationProof::new(Ground::HMatrix { margin: 1e-3 }, live.matrix().version())
                .unwrap();
        let relaxed = live.relax_to(&relaxation_proof, 1 << 40, Some(GOAL)).unwrap();
        assert!(matches!(relaxed.end, RelaxationEnd::Near { .. } | RelaxationEnd::Settled));
        // By a dense product that shares nothing with what was measured.
        let residual = |row: usize| {
            let products = live.matrix().row(row).map(|(col, value)| value * live.x(col as usize));
            live.rhs()[row] - products.sum::<f64>()
        };
        let square: f64 = (0..ORDER).map(|row| residual(row).powi(2)).sum();
        assert!(square.sqrt() <= 1.001 * GOAL.enough, "{:e}", square.sqrt());
    }

    fn is_made(live: &LiveSystem) -> bool {
        matches!(live.sliced, SlicedCopy::Made { .. })
    }

    #[test]
    fn a_matrix_that_is_swept_over_again_gets_a_copy_that_follows_it() {
        let mut live = live();
        relax(&mut live);
        assert!(!is_made(&live), "there may be no second time");
        for round in 0..200 {
            change(&mut live, |delta| {
                delta.edit_rhs(round, Change::Set(1.0 + round as f64), None);
                delta.edit_entry(round, round, Change::Add(2.0), None);
            });
            relax(&mut live);
            assert!(is_made(&live), "round {round}");
        }
    }

    #[test]
    fn new_entries_in_every_change_do_not_have_it_made_every_time() {
        let mut live = live();
        let mut made = 0;
        for round in 0..100 {
            change(&mut live, |delta| {
                delta.edit_rhs(round, Change::Set(1.0 + round as f64), None);
                (0..20).for_each(|at| {
                    delta.edit_entry(round, (37 * round + at) % 999, Change::Add(1e-3), None);
                });
            });
            relax(&mut live);
            made += usize::from(is_made(&live));
        }
        assert!(0 < made && made <= 20, "{made} of 100");
    }

    #[test]
    fn a_correction_that_does_not_help_changes_nothing() {
        let mut live = live();
        relax(&mut live);
        change(&mut live, |delta| delta.edit_rhs(5, Change::Set(3.0), None));
        relax(&mut live);
        assert!(is_made(&live));
        // A system of which the copy knows nothing.
        let other = gallery::diagonally_dominant(ORDER, 5 * ORDER, 4).unwrap();
        let mut other = LiveSystem::new(other, &[0.0; ORDER], 1e-10, 1 << 20).unwrap();
        other.sliced = live.sliced;
        assert!(other.refine_until(1 << 40, GOAL).2.is_none());
        assert!(other.solution().all(|x| x == 0.0) && !is_made(&other));
        relax(&mut other);
    }

    /// Systems that sweeps come to an end with slowly and at once.
    #[test]
    fn no_budget_is_exceeded() {
        for system in [
            gallery::poisson_2d(7, 3).unwrap(),
            gallery::diagonally_dominant(ORDER, 5 * ORDER, 3).unwrap(),
        ] {
            let zeros = vec![0.0; system.order()];
            let mut live = LiveSystem::new(system, &zeros, 1e-10, 1 << 20).unwrap();
            let relaxation_proof =
                RelaxationProof::new(Ground::HMatrix { margin: 1e-3 }, live.matrix().version())
                    .unwrap();
            let mut over_budget = 0;
            for passes in 0..400 {
                change(&mut live, |delta| delta.edit_rhs(5, Change::Add(1.0), None));
                let budget = passes * live.matrix().nonzeros() as u64 / 4;
                let relaxed = live.relax_to(&relaxation_proof, budget, Some(GOAL)).unwrap();
                assert!(relaxed.entries <= budget, "{relaxed:?} of {budget}");
                over_budget += usize::from(relaxed.end == RelaxationEnd::OverBudget);
            }
            assert!(is_made(&live) && over_budget > 5, "{over_budget}");
        }
    }
}
