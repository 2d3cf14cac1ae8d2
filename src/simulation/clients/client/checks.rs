//! The invariants that a subscriber checks on its frames, the end of its stream and its node's
//! memory usage.

use std::time::Duration;

use futures_util::FutureExt;
use weir_policy::ids::SessionId;
use weir_policy::invariants::Invariant;
use weir_protocol::stream::frame::{EndReason, Frame, FrameBody, Solution};
use weir_session::query::SolutionState;
use weir_solver::Accuracy;
use weir_stream::outbound_queue::FrameBatch;

use super::Client;
use crate::checks::checker::{SequenceChecker, corruption_claim, is_warning};
use crate::checks::findings::CheckFailure;
use crate::checks::reference_model::ReferenceModel;
use crate::clients::memory_checks::check_memory;
use crate::cluster::machine::Process;

impl Client {
    /// Checks that a received frame is in sequence and, if it holds a solution of the initial
    /// system, that its residual and error bound are true for the client's own copy of `A` and `b`.
    pub(super) fn check_frame(
        &self,
        process: &Process,
        frame: &Frame,
        checker: &mut SequenceChecker,
        model: &ReferenceModel,
    ) {
        if self.machines.is_rolled_back(frame.session_id) {
            checker.allow_restart(frame);
        }
        self.record_frame_check(process, checker.check_frame(frame));
        if let FrameBody::Solution(solution) = &frame.body
            && frame.system_version.0 == 0
        {
            let state = solution_state(frame, solution);
            self.record_check(ReferenceModel::checked_invariants(&state), model.check(&state));
        }
    }

    /// Records a check of the numbers of the frames that `process` has sent.
    pub(super) fn record_frame_check(&self, process: &Process, failure: Option<CheckFailure>) {
        let node = || self.machines.machine(process).name();
        let failure = failure.map(|(invariant, detail)| {
            (invariant, format!("{detail}, in the stream of {}", node()))
        });
        self.record_check(&[Invariant::FramesAreNumbered], failure);
    }

    /// Checks that corruption is reported only if a memory fault was injected.
    pub(super) fn check_no_false_alarm(&mut self, frame: &Frame) {
        self.was_warned |= is_warning(frame);
        if let FrameBody::VerificationResult(_) | FrameBody::End(_) = frame.body {
            let is_corrupted = self.corrupted_for(frame.session_id).is_some();
            let failure = corruption_claim(frame).filter(|_| !is_corrupted);
            let failure = failure.map(|detail| (Invariant::DriftIsDetected, detail));
            self.record_check(&[Invariant::DriftIsDetected], failure);
        }
    }

    /// Checks, when the client is done, that an injected memory fault was reported to it. A live
    /// session with `costs` is allowed two memory check intervals to detect the fault.
    pub(super) fn check_corruption_detected(&self, last: &FrameBatch) {
        let session = last.frames().next().map(|frame| frame.session_id);
        let corrupted_for = session.and_then(|session| self.corrupted_for(session));
        let Some(corrupted_for) = corrupted_for else { return };
        // A one-shot solve is fully verified when it ends; an idle live session only periodically.
        let is_overdue =
            self.plan.costs.is_none() || corrupted_for > 2 * self.machines.memory_check_interval();
        let failure = (is_overdue && !self.was_warned).then(|| {
            let detail = "the session's memory was corrupted, but no frame reported it".to_owned();
            (Invariant::DriftIsDetected, detail)
        });
        self.record_check(&[Invariant::DriftIsDetected], failure);
    }

    fn corrupted_for(&self, session: SessionId) -> Option<Duration> {
        self.machines.corrupted_for(session)
    }

    /// Checks that the node's memory usage is within its limit, or returns there within the grace
    /// period.
    pub(super) async fn check_memory(&self, process: &Process) {
        if let Some(failure) = check_memory(&self.machines, &self.clock, process).await {
            self.record_check(&[Invariant::MemoryIsBounded], failure);
        }
    }

    /// Checks that a session that is gone had no durable update of a storm, unless the store has lost it.
    pub(super) fn check_storm_updates_survive(&self, session: SessionId) {
        if !self.storm_target.as_ref().is_some_and(|target| target.has_durable_update(session)) {
            return;
        }
        let invariant = Invariant::AcknowledgedUpdatesSurvive;
        match self.machines.loss_cause(session) {
            Some(cause) => self.log(self.findings.record_loss(cause, "the session")),
            None => {
                let detail = "the session is gone, with durable updates of a storm".to_owned();
                self.record_check(&[invariant], Some((invariant, detail)));
            }
        }
    }

    /// Checks that a running cluster node had a valid reason to end a stream. `end` is `None` if
    /// there was no end frame.
    pub(super) fn check_stream_end(
        &self,
        process: &Process,
        session: SessionId,
        end: Option<EndReason>,
    ) {
        if !process.is_clustered() {
            return;
        }
        let is_durable =
            self.machines.has_persisted(session) && self.machines.loss_cause(session).is_none();
        let may_end = match end {
            None => process.is_draining() || self.socket.aborted().now_or_never().is_some(),
            Some(EndReason::Draining) => process.is_draining(),
            Some(EndReason::Moved | EndReason::Evicted) => false,
            Some(EndReason::Lost) => self.is_deleting || !is_durable,
            // The session itself has ended.
            Some(_) => true,
        };
        let failure = (!may_end).then(|| {
            let node = self.machines.machine(process).name();
            let reason = end.map_or("no end frame", EndReason::as_str);
            (
                Invariant::StreamsContinue,
                format!("the stream at {node} ended unexpectedly: {reason}"),
            )
        });
        self.record_check(&[Invariant::StreamsContinue], failure);
    }
}

fn solution_state(frame: &Frame, solution: &Solution) -> SolutionState {
    let Solution { iteration, residual_norm, relative_residual, converged, accuracy, x, .. } =
        solution.clone();
    let system_version = frame.system_version;
    SolutionState {
        system_version,
        iteration,
        residual_norm,
        relative_residual,
        residual_is_bound: solution.residual_is_bound,
        converged,
        accuracy: accuracy.map(|accuracy| Accuracy::from_bound(accuracy.error_bound)),
        undetermined_labels: vec![],
        x,
    }
}
