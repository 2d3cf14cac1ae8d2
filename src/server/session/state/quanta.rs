//! The cycle of a session: it sends its solve to a worker for one quantum, and applies the report
//! with which the solve returns.

use std::time::Duration;

use weir_policy::scheduling::{self, Lane, Workload};
use weir_protocol::stream::frame::{EndReason, FrameBody};
use weir_runtime::moment::Moment;
use weir_solver::advanced::{Outcome, SolverExt};

use crate::effect::{Effect, Input};
use crate::messages::ToCoordinator;
use crate::query::Query;
use crate::solve::{
    Quantum, QuantumInput, QuantumReport, Report, Solve, SourcedUpdate, Stage, UpdateContent,
    WorkerFailure,
};
use crate::state::State;
use crate::state::lifecycle::{Lifecycle, WorkerTask};
use crate::state::queries::QueryOrder;

/// Maximum number of updates in a quantum of a session that checks every version. It bounds the cost of
/// handing back those for which the time slice is too short.
const MAX_CHECKED_UPDATES: usize = 256;

impl State {
    /// Takes the solver back from a worker after a time slice, and persists, acknowledges and
    /// publishes that slice's results.
    pub(super) fn on_quantum_done(
        &mut self,
        result: Result<(Box<Solve>, QuantumReport), WorkerFailure>,
    ) {
        if self.has_ended() {
            return self.on_quantum_done_after_end(result);
        }

        let end_reason = match self.lifecycle {
            Lifecycle::Ending(reason) => Some(reason),
            _ => None,
        };
        let (solve, mut report) = match result {
            Ok(result) => result,
            Err(failure) => {
                self.lifecycle = Lifecycle::Lost;
                return self.end_with_failure(&failure, end_reason);
            }
        };
        self.load.record(report.elapsed, self.now.since(Moment::default()));
        if let Some(lane) = solve.unfinished_lane() {
            return self.run_quantum(solve, QuantumInput::default(), lane, Workload::Other);
        }

        let outcome = report.outcome.take();
        let elapsed = report.elapsed;
        self.apply_quantum_report(solve, report, end_reason.is_some());
        // Copying `x` for readers can be slow, so send the acknowledgements and frames first.
        self.effects.push(Effect::Enqueue(Box::new(Input::QuantumPublished {
            outcome,
            end_reason,
            elapsed,
        })));
    }

    pub(super) fn on_quantum_published(
        &mut self,
        outcome: Option<Outcome>,
        end_reason: Option<EndReason>,
        elapsed: Duration,
    ) {
        self.verify_if_due(elapsed);
        match (outcome, end_reason) {
            (None | Some(Outcome::Converged { .. }), None) if self.must_evict => self.evict_now(),
            (Some(Outcome::Converged { .. }), None) if self.stream.live => {
                self.publish_solved();
                self.advance();
            }
            // Convergence does not end a live session, so use the end reason requested during the
            // quantum.
            (Some(Outcome::Converged { .. }), Some(reason)) if self.stream.live => self.end(reason),
            (Some(outcome), _) => self.end_with_outcome(outcome),
            (None, Some(reason)) => self.end(reason),
            (None, None) => self.advance(),
        }
    }

    fn apply_quantum_report(
        &mut self,
        mut solve: Box<Solve>,
        mut report: QuantumReport,
        is_ending: bool,
    ) {
        if report.is_replaced() {
            self.on_replaced(&mut solve, &report);
        }
        self.summary.labels.refresh(solve.solver().network(), &report.nodes);
        if let Some(checkpoint) = report.checkpoint.as_ref().filter(|_| report.has_grown) {
            self.send_replica(checkpoint, ToCoordinator::Replaced);
        }
        if let Some(job) = solve.take_setup_job() {
            self.start_setup(job);
        }

        if !report.has_grown && !report.is_replaced() {
            self.forward_to_coordinator(&report.updates);
        }
        if let Some(history) = &mut self.history {
            history.record(&report, solve.system_version());
        }
        let had_missed_feed_updates = self.stream.has_missed_feed_updates();
        self.collect_alarms(&mut solve);
        self.persist(&mut report);
        if self.stream.has_missed_feed_updates() && !had_missed_feed_updates {
            // The state that subscribers have is not marked, and a gap alone does not change it.
            solve.request_publish();
        }

        let iterations = solve.solver().iterations().saturating_sub(self.progress.iteration);
        self.record_progress(&solve);
        let growth_means_divergence = solve.solver().state().growth_means_divergence;
        self.lifecycle = Lifecycle::Local(solve);

        if report.accepted.updates > 0 {
            self.schedule_expiry_check();
        }
        self.observe(&report, growth_means_divergence);
        self.complete_queries(&mut report, is_ending);
        self.measure_quantum(iterations, report.accepted.updates, &report.reports);
        self.measure_agents(&report);
        self.publish_quantum(report);
    }

    /// Copies from the solve what the session must know while a worker holds it.
    fn record_progress(&mut self, solve: &Solve) {
        self.summary.refresh(solve);
        self.report_memory(self.charge_usage(solve));
        self.published.system_version = solve.system_version();

        let is_settled = solve.solver().is_settled();
        self.run_costs.record(solve.flops() - self.progress.flops, is_settled);
        self.progress.iteration = solve.solver().iterations();
        self.progress.settled_version = solve.settled_version();
        self.progress.flops = solve.flops();
        // An early update can make the solver live before its cold solve has finished.
        self.has_solved |= is_settled;
    }

    /// Completes the updates of a quantum, and publishes its frames.
    fn publish_quantum(&mut self, mut report: QuantumReport) {
        let mut bodies: Vec<FrameBody> = self.complete_updates(&mut report).into_iter().collect();
        bodies.append(&mut self.feed.errors);

        for report in report.reports {
            let signal = self.convergence_signal(&report);
            let correction = match &report {
                Report::Switched { switch, iteration, .. } => {
                    self.switch_correction_frame(switch, *iteration)
                }
                _ => None,
            };
            bodies.extend(self.report_frame(report));
            bodies.extend(correction);
            bodies.extend(signal);
        }

        self.verification.count_corrections(&bodies);
        self.publish(bodies);
    }

    /// Sends the solve to a worker with the pending updates, queries, setup and correction. Does
    /// nothing unless the session holds the solve.
    pub(super) fn request_quantum(&mut self) {
        self.x_cache.invalidate();
        let Some(mut solve) = self.lifecycle.take_solve() else { return };
        solve.pause_at(self.verification.pause_iteration(solve.solver().iterations()));
        if !solve.is_retired() {
            self.report_memory(self.charge_usage(&solve));
        }

        let updates = self.dispatch_updates(&solve);
        let growth = solve.growth_work(&updates);
        let lane = solve.lane().max(growth.map_or(Lane::Short, scheduling::lane_for_step));
        let lane = lane_with_replacements(&updates, lane);

        // The indices of later queries can be checked only once the new n is known.
        let may_resize = growth.is_some() || updates.iter().any(SourcedUpdate::is_replacement);
        let is_turn_of_updates = solve.has_checks() && !updates.is_empty();
        let queries =
            if may_resize || is_turn_of_updates { vec![] } else { self.take_queries(&solve) };
        self.queries.has_had_turn =
            updates.is_empty() && !queries.is_empty() && !solve.awaits_check();
        let correction = self.corrections.take(&solve, self.uptime());
        let lane = lane.max(scheduling::lane_for_step(solve.query_work(&queries)));

        let setup = self.setup.take_finished();
        let mut recording = self.log.recording();
        recording.updates |= self.certification.is_some() || self.history.is_some();
        let has_other_work = setup.is_some() || correction.is_some() || recording.checkpoint;
        let workload = if self.stream.live && !has_other_work && !may_resize {
            request_workload(&solve, &updates, &queries)
        } else {
            Workload::Other
        };
        let (lane, task) = self.choose_lane(&solve, lane, workload);

        self.lifecycle.mark_on_worker(task);
        let is_awaited = workload != Workload::Other || !queries.is_empty();
        let now = self.now;
        let agents = self.agent_rules();
        let input = QuantumInput { now, updates, agents, queries, setup, correction, recording };
        self.run_quantum(solve, input, lane, workload);
        if is_awaited {
            self.expedite();
        }
    }

    /// Takes the updates for the next quantum.
    fn dispatch_updates(&mut self, solve: &Solve) -> Vec<SourcedUpdate> {
        // Queries that arrived before a replacement must see the old system.
        let earlier = QueryOrder::after(self.log.batches_dispatched());
        let must_wait = self.log.is_replacement_next() && self.queries.has_ready(earlier);
        let is_turn_of_queries = solve.has_checks()
            && !self.queries.has_had_turn
            && self.queries.has_ready(self.query_order(solve));
        if must_wait || is_turn_of_queries || !self.may_dispatch(solve) {
            return vec![];
        }
        self.log.dispatch(if solve.checks_every_version() {
            MAX_CHECKED_UPDATES
        } else {
            usize::MAX
        })
    }

    /// Returns whether updates need not wait for a check of the limits, or for the store.
    fn may_dispatch(&self, solve: &Solve) -> bool {
        !solve.awaits_check() && !self.awaits_store()
    }

    pub(super) fn awaits_store(&self) -> bool {
        self.has_alarm_backlog() || self.awaits_history()
    }

    /// Takes the queries for the next quantum.
    fn take_queries(&mut self, solve: &Solve) -> Vec<Query> {
        self.queries.take(self.query_order(solve), self.summary.unknowns, &mut self.effects)
    }

    /// Returns which queries can run in a quantum with the updates that have been dispatched.
    fn query_order(&self, solve: &Solve) -> QueryOrder {
        if !solve.has_checks() {
            return QueryOrder::after(self.log.batches_dispatched());
        }
        QueryOrder {
            batches: self.log.batches_decided(),
            may_overtake: true,
            defers_outputs: solve.awaits_check() && !self.log.is_empty(),
        }
    }

    /// Returns the lane and the task of a quantum whose predicted work belongs in `lane`.
    fn choose_lane(&mut self, solve: &Solve, lane: Lane, workload: Workload) -> (Lane, WorkerTask) {
        match (self.run_costs.lane(lane, workload), solve.stage()) {
            (Lane::Heavy, Stage::Setup) if solve.lane() == Lane::Heavy => {
                (Lane::Setup, WorkerTask::Setup)
            }
            (lane, _) => (lane, WorkerTask::Iterations),
        }
    }

    /// Moves the current quantum ahead in its queue, at most once.
    pub(super) fn expedite(&mut self) {
        if std::mem::take(&mut self.can_expedite) && self.lifecycle.is_on_worker() {
            self.effects.push(Effect::Expedite);
        }
    }

    pub(super) fn run_quantum(
        &mut self,
        solve: Box<Solve>,
        input: QuantumInput,
        lane: Lane,
        workload: Workload,
    ) {
        self.can_expedite = false;
        // The queue stays bounded: each session has at most one quantum in flight.
        self.submit(Box::new(Quantum {
            session: self.id,
            solve,
            input,
            lane,
            budget: scheduling::fair_share(self.limits.quantum, lane, workload),
            pending_edits: self.log.pending_edits_gauge(),
            requested_at: self.now,
            cancel: self.cancel.clone(),
        }));
    }

    /// Replies to clients that are waiting for the solution, and sends the solver to a worker for
    /// another time slice if any work remains.
    pub(super) fn advance(&mut self) {
        self.serve_readers();
        self.advance_certification();
        self.queue_expiries();
        let Lifecycle::Local(solve) = &self.lifecycle else { return };
        let has_updates = !self.log.is_empty() && self.may_dispatch(solve);
        let has_requests = has_updates || self.queries.has_ready(self.query_order(solve));
        let is_due =
            self.setup.is_finished() || self.corrections.is_due() || self.log.needs_checkpoint();
        let may_step = solve.has_work() && !self.verification.is_awaited();
        if may_step || has_requests || is_due {
            self.request_quantum();
        }
    }
}

/// Returns `lane`, or a heavier one if a replacement among `updates` needs it.
fn lane_with_replacements(updates: &[SourcedUpdate], mut lane: Lane) -> Lane {
    for update in updates {
        if let UpdateContent::Replacement(replacement) = &update.content {
            lane = lane.max(scheduling::lane_for_step(replacement.work()));
        }
    }
    lane
}

/// Classifies a time slice whose only inputs are `updates` and `queries`.
fn request_workload(solve: &Solve, updates: &[SourcedUpdate], queries: &[Query]) -> Workload {
    // The number of entries that a withdrawal changes is not known in advance.
    let withdraws =
        |update: &SourcedUpdate| update.content.as_report().is_some_and(|report| report.withdraws);
    let has_only_probes = queries.iter().all(|query| matches!(query, Query::Probes(_)));
    if solve.has_work() || !has_only_probes || updates.iter().any(withdraws) {
        return Workload::Other;
    }

    let order = solve.solver().order();
    let nonzeros = solve.solver().nonzeros();
    let edits: usize = updates.iter().map(|update| update.edits().max(1)).sum();
    let mut probed = solve.query_work(queries).nonzeros;
    if solve.checks_every_version() {
        // The check between two updates reads the whole system.
        probed += (updates.len().saturating_sub(1) * (order + nonzeros)) as u64;
    }
    Workload::Requests { entries: (order + nonzeros) as u64, edits: edits as u64, probed }
}
