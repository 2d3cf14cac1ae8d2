//! The reports that a solve produces for subscribers: its states, with their residuals,
//! and its setups.

use std::sync::Arc;
use std::time::Duration;

use weir_policy::ids::{SessionId, SystemVersion};
use weir_policy::publish_interval::{MeasurementBudget, SincePublished};
use weir_protocol::stream::frame::XPartial;
use weir_runtime::environment::FaultInjector;
use weir_runtime::event::PublishedState;
use weir_runtime::stopwatch::Stopwatch;
use weir_solver::Network;
use weir_solver::advanced::{
    ChangedEntries, Preparation, Progress, Selection, SolverExt, TrackedBounds, Work,
};

use super::Solve;
use super::report::{LastPublished, LiveReport, QuantumReport, Report, StateReport};

impl Solve {
    /// Makes a live session's next quantum publish its state, even if that is unchanged.
    pub(crate) fn request_publish(&mut self) {
        self.has_unpublished_state = true;
    }

    /// Records that subscribers have been sent all of `x`, so that only its changes follow.
    pub(crate) fn mark_published(&mut self, x: &[f64]) {
        self.changes.mark_published(x);
        self.notify_observer();
    }

    /// Makes a simulation's `observer` receive each `x` that is published.
    pub(crate) fn set_observer(&mut self, session: SessionId, observer: Arc<dyn FaultInjector>) {
        self.observer = Some((session, observer));
    }

    fn notify_observer(&mut self) {
        // A live session can end with its first solution, before its solver accepts updates.
        if let Some((session, observer)) = &self.observer
            && (self.solver.state().is_live || self.solver.is_settled())
        {
            observer.observe_state(*session, self.system_version(), &self.solver.iterate());
        }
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
        self.estimator.work += work.nonzeros;
    }

    /// Returns the version and residual norm of the last state in a quantum's `report`, or `None`
    /// if it published no state.
    pub(crate) fn last_state(&self, report: &QuantumReport) -> Option<PublishedState> {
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

    /// Publishes the final state unless it was the last one published. The residual is compared
    /// too, because a solver that stops may revert to its best iterate.
    pub(super) fn publish_final(&mut self, stopwatch: &mut Stopwatch, reports: &mut Vec<Report>) {
        let (residual_norm, _) = self.residual_and_accuracy();
        let current = LastPublished { iteration: self.solver.iterations(), residual_norm };
        if self.last_published != Some(current) {
            self.publish(None, stopwatch, reports);
        }
    }

    /// Returns the full cost of publishing a state: one pass over `x` to find the changed entries,
    /// plus measuring the residual unless the method already did.
    pub(super) fn publish_work(&self, progress: Option<Progress>) -> Work {
        let is_measured = progress.is_some_and(|progress| progress.is_true_residual);
        let pass = Work { nonzeros: self.solver.order() as u64, flops: 0 };
        if is_measured { pass } else { pass + self.solver.state().publish_work }
    }

    /// Returns the bounds to publish in place of a measurement, unless one is due or required.
    fn bounds_to_publish(&mut self, cost: Work) -> Option<TrackedBounds> {
        let is_due = self.measurement_budget.add_state(self.since_publish, cost);
        let bounds = if is_due { None } else { self.solver.tracked_bounds() };
        if bounds.is_none() {
            self.measurement_budget = MeasurementBudget::default();
        }
        bounds
    }

    pub(super) fn publish(
        &mut self,
        progress: Option<Progress>,
        stopwatch: &mut Stopwatch,
        reports: &mut Vec<Report>,
    ) {
        let measured = progress.filter(|progress| progress.is_true_residual);
        let full_work = self.publish_work(progress);
        let bounds = self.bounds_to_publish(full_work);
        let known_norm = measured
            .map(|progress| progress.residual_norm)
            .or(bounds.map(|bounds| bounds.residual_norm));
        let residual_norm = known_norm.unwrap_or_else(|| self.solver.residual_norm());
        let is_live = self.solver.state().is_live;
        let live = is_live.then(|| self.take_live_report(bounds));

        let changes = self.solver.take_changes(&mut self.changes);
        let work =
            bounds.map_or(full_work, |_| Work { nonzeros: changes.examined as u64, flops: 0 });
        self.notify_observer();
        self.flops += work.flops;
        stopwatch.lap(work);

        let iteration_time = self.iteration_time(live);
        reports.push(Report::State(StateReport {
            iteration: self.solver.iterations(),
            residual_norm,
            residual_is_bound: bounds.is_some(),
            changes: x_partial(changes, self.solver.network()),
            iteration_time,
            flops: self.flops,
            live,
        }));

        self.last_published =
            Some(LastPublished { iteration: self.solver.iterations(), residual_norm });
        self.since_publish = SincePublished::default();
        self.time_since_publish = Duration::ZERO;
        self.has_unpublished_state = false;
    }

    /// Returns the accuracy of a live solve, and its work since the previous state.
    fn take_live_report(&mut self, bounds: Option<TrackedBounds>) -> LiveReport {
        let solver = &mut self.solver;
        let error_bound = bounds.map_or_else(|| solver.error_bound(), |bounds| bounds.error_bound);
        solver.activity().has_run_ended = false;
        let is_settled = solver.is_settled();
        let settlement = solver.state().settlement;
        let work_stats = std::mem::take(&mut solver.activity().work);
        LiveReport { work_stats, error_bound, is_settled, settlement }
    }

    /// Returns the mean time per iteration since the last published state.
    fn iteration_time(&self, live: Option<LiveReport>) -> Duration {
        // One step of a live solve can take many iterations or sweeps.
        let earlier =
            self.last_published.filter(|_| live.is_some()).map(|published| published.iteration);
        let counted = earlier.map(|earlier| self.solver.iterations().saturating_sub(earlier));
        let iterations = counted.unwrap_or(self.since_publish.iterations);
        let iterations = u32::try_from(iterations).unwrap_or(u32::MAX).max(1);
        let elapsed = live.map_or(self.time_since_publish, |live| live.work_stats.elapsed);
        elapsed / iterations
    }
}

/// Adds the labels that subscribers lack to `changes`.
fn x_partial(changes: ChangedEntries, network: Option<&Network>) -> XPartial {
    let ChangedEntries {
        indices, values, is_truncated, largest, is_whole, relabeled, dense, ..
    } = changes;
    let all = network.and_then(Network::labels).unwrap_or_default();
    let labels: Vec<_> = if is_whole {
        (0..).zip(all.iter().cloned()).collect()
    } else {
        relabeled.into_iter().map(|index| (index, all[index as usize].clone())).collect()
    };
    let unknowns = (!labels.is_empty()).then_some(all.len() as u32);
    XPartial { indices, values, unknowns, labels, truncated: is_truncated, largest, dense }
}
