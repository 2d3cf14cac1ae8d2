//! What is said of a solve: which states are announced, with the residual measured for them, and what was
//! set up.

use std::time::Duration;

use weir_solver::advanced::{Preparation, Progress, Selection, SolverExt, Work};

use super::Solve;
use super::report::{LiveReport, Measured, QuantumReport, Report, StateReport};
use crate::ids::SystemVersion;
use crate::policy::announcing::SinceAnnounced;
use crate::runtime::event::StateReached;
use crate::runtime::stopwatch::Stopwatch;

impl Solve {
    /// Has the next quantum of a live session announce its state, also if that is as it was.
    pub fn announce_again(&mut self) {
        self.is_owed = true;
    }

    pub(super) fn note_preparation(
        &mut self,
        preparation: Preparation,
        took: Duration,
        reports: &mut Vec<Report>,
    ) {
        let Preparation { description, work } = preparation;
        self.flops += work.flops;
        let Selection { method, preconditioner, .. } = *self.solver.selection();
        reports.push(Report::Prepared { method, preconditioner, description, took });
    }

    pub(super) fn note_work(&mut self, work: Work) {
        self.flops += work.flops;
        self.since.iterations += 1;
        self.since.work += work;
    }

    /// The last of the states that a quantum announced.
    pub fn reached(&self, report: &QuantumReport) -> Option<StateReached> {
        let state = report.reports.iter().rev().find_map(|report| match report {
            Report::State(state) => Some(state),
            _ => None,
        })?;
        let version = self.system_version();
        let solved = match &state.live {
            Some(live) => live.settlement.map(|settlement| SystemVersion(settlement.version)),
            None => self.solver.is_settled().then_some(version),
        };
        Some(StateReached { version, residual_norm: state.residual_norm, solved })
    }

    /// Announces the state that is left behind, unless it is the one announced last. An engine that
    /// stops may go back to its best state, so the iteration alone does not tell.
    pub(super) fn announce_final(&mut self, stopwatch: &mut Stopwatch, reports: &mut Vec<Report>) {
        let (residual_norm, _) = self.standing();
        let present = Measured { iteration: self.solver.iteration(), residual_norm };
        if self.measured != Some(present) {
            self.announce(None, stopwatch, reports);
        }
    }

    /// Measuring the residual, where the method does not know it, and one pass over `x` for the
    /// entries that changed.
    pub(super) fn announce_work(&self, progress: Option<Progress>) -> Work {
        let is_measured = progress.is_some_and(|progress| progress.residual_is_true);
        let pass = Work { nonzeros: self.solver.order() as u64, flops: 0 };
        if is_measured { pass } else { pass + self.solver.measure_work() }
    }

    pub(super) fn announce(
        &mut self,
        progress: Option<Progress>,
        stopwatch: &mut Stopwatch,
        reports: &mut Vec<Report>,
    ) {
        let measured = progress.filter(|progress| progress.residual_is_true);
        let work = self.announce_work(progress);
        let solver = &mut self.solver;
        let residual_norm = measured.map_or_else(|| solver.residual_norm(), |it| it.residual_norm);
        let live = solver.is_live().then(|| {
            let error_bound = solver.error_bound();
            solver.take_run_ended();
            let (is_settled, settlement) = (solver.is_settled(), solver.settlement());
            LiveReport { drain: solver.take_drain(), error_bound, is_settled, settlement }
        });
        let changes = solver.take_changes(&mut self.changes);
        self.flops += work.flops;
        stopwatch.lap(work);
        let iterations = u32::try_from(self.since.iterations).unwrap_or(u32::MAX).max(1);
        let time_since = live.map_or(self.time_since, |live| live.drain.took);
        reports.push(Report::State(StateReport {
            iteration: self.solver.iteration(),
            residual_norm,
            changes,
            iteration_time: time_since / iterations,
            flops: self.flops,
            live,
        }));
        self.measured = Some(Measured { iteration: self.solver.iteration(), residual_norm });
        self.since = SinceAnnounced::default();
        self.time_since = Duration::ZERO;
        self.is_owed = false;
        self.solver.replan();
    }
}
