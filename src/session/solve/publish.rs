//! What is said of a solve: which states are announced, with the residual measured for them, and what was
//! set up.

use std::time::Duration;

use weir_solver::advanced::{Preparation, Progress, Selection, SolverExt, Work};

use super::Solve;
use super::report::{LastPublished, LiveReport, QuantumReport, Report, StateReport};
use crate::ids::SystemVersion;
use crate::policy::publish_interval::SincePublished;
use crate::runtime::event::PublishedState;
use crate::runtime::stopwatch::Stopwatch;

impl Solve {
    /// Has the next quantum of a live session announce its state, also if that is as it was.
    pub fn request_publish(&mut self) {
        self.has_unpublished_state = true;
    }

    pub(super) fn record_setup(
        &mut self,
        preparation: Preparation,
        elapsed: Duration,
        reports: &mut Vec<Report>,
    ) {
        let Preparation { description, work } = preparation;
        self.flops += work.flops;
        let Selection { method, preconditioner, .. } = *self.solver.selection();
        reports.push(Report::Prepared { method, preconditioner, description, elapsed });
    }

    pub(super) fn record_work(&mut self, work: Work) {
        self.flops += work.flops;
        self.since_publish.iterations += 1;
        self.since_publish.work += work;
    }

    /// The last of the states that a quantum announced.
    pub fn last_state(&self, report: &QuantumReport) -> Option<PublishedState> {
        let state = report.reports.iter().rev().find_map(|report| match report {
            Report::State(state) => Some(state),
            _ => None,
        })?;
        let version = self.system_version();
        let solved = match &state.live {
            Some(live) => live.settlement.map(|settlement| SystemVersion(settlement.version)),
            None => self.solver.is_settled().then_some(version),
        };
        Some(PublishedState { version, residual_norm: state.residual_norm, solved })
    }

    /// Announces the state that is left behind, unless it is the one announced last. An engine that
    /// stops may go back to its best state, so the iteration alone does not tell.
    pub(super) fn publish_final(&mut self, stopwatch: &mut Stopwatch, reports: &mut Vec<Report>) {
        let (residual_norm, _) = self.residual_and_accuracy();
        let current = LastPublished { iteration: self.solver.iteration(), residual_norm };
        if self.last_published != Some(current) {
            self.publish(None, stopwatch, reports);
        }
    }

    /// Measuring the residual, where the method does not know it, and one pass over `x` for the
    /// entries that changed.
    pub(super) fn publish_work(&self, progress: Option<Progress>) -> Work {
        let is_measured = progress.is_some_and(|progress| progress.is_true_residual);
        let pass = Work { nonzeros: self.solver.order() as u64, flops: 0 };
        if is_measured { pass } else { pass + self.solver.publish_work() }
    }

    pub(super) fn publish(
        &mut self,
        progress: Option<Progress>,
        stopwatch: &mut Stopwatch,
        reports: &mut Vec<Report>,
    ) {
        let measured = progress.filter(|progress| progress.is_true_residual);
        let work = self.publish_work(progress);
        let solver = &mut self.solver;
        let residual_norm = measured.map_or_else(|| solver.residual_norm(), |it| it.residual_norm);
        let live = solver.is_live().then(|| {
            let error_bound = solver.error_bound();
            solver.take_run_ended();
            let (is_settled, settlement) = (solver.is_settled(), solver.settlement());
            LiveReport { work_stats: solver.take_work_stats(), error_bound, is_settled, settlement }
        });
        let changes = solver.take_changes(&mut self.changes);
        self.flops += work.flops;
        stopwatch.lap(work);
        let iterations = u32::try_from(self.since_publish.iterations).unwrap_or(u32::MAX).max(1);
        let elapsed = live.map_or(self.time_since_publish, |live| live.work_stats.elapsed);
        reports.push(Report::State(StateReport {
            iteration: self.solver.iteration(),
            residual_norm,
            changes,
            iteration_time: elapsed / iterations,
            flops: self.flops,
            live,
        }));
        self.last_published =
            Some(LastPublished { iteration: self.solver.iteration(), residual_norm });
        self.since_publish = SincePublished::default();
        self.time_since_publish = Duration::ZERO;
        self.has_unpublished_state = false;
        self.solver.replan();
    }
}
