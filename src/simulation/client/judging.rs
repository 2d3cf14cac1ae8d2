//! What a listener holds against its frames, the end of its stream, and its node.

use std::time::Duration;

use futures_util::FutureExt;
use weir_solver::Accuracy;

use super::Client;
use crate::ids::SessionId;
use crate::policy::invariants::Invariant;
use crate::protocol::frame::{EndReason, Frame, FrameBody, Solution};
use crate::session::messages::SolutionState;
use crate::simulation::judge::{FrameCount, KnownSystem, accusation, is_warned};
use crate::simulation::machine::Process;
use crate::stream::outbound_queue::FrameBatch;

/// A node that has grown beyond its limit is within it again after this long.
const GIVING_BACK: Duration = Duration::from_secs(1);

impl Client {
    /// Compares a frame with what it must be.
    pub(super) fn judge(&self, frame: &Frame, count: &mut FrameCount, known: &KnownSystem) {
        if frame.sequence.0 < count.next() && self.machines.may_have_lost(frame.session_id) {
            // Nobody knows any more how often it had been restored.
            *count = FrameCount::default();
        }
        self.report(&[Invariant::FramesAreNumbered], count.count(frame));
        if let FrameBody::Solution(solution) = &frame.body
            && frame.system_version.0 == 0
        {
            let state = state_of(frame, solution);
            self.report(KnownSystem::looks_at(&state), known.judge(&state));
        }
    }

    /// Numbers may be suspected to be altered only where some were.
    pub(super) fn judge_suspicion(&mut self, frame: &Frame) {
        self.is_warned |= is_warned(frame);
        if let FrameBody::VerificationResult(_) | FrameBody::End(_) = frame.body {
            let is_struck = self.altered_for(frame.session_id).is_some();
            let fault = accusation(frame).filter(|_| !is_struck);
            let fault = fault.map(|detail| (Invariant::DriftIsFound, detail));
            self.report(&[Invariant::DriftIsFound], fault);
        }
    }

    /// The client needs nothing more: numbers that were altered must have been noticed.
    pub(super) fn judge_notice(&self, last: &FrameBatch) {
        let session = last.frames().next().map(|frame| frame.session_id);
        let altered_for = session.and_then(|session| self.altered_for(session));
        let Some(altered_for) = altered_for else { return };
        // A solve is looked at in full when it ends, who rests from time to time.
        let is_overdue =
            self.plan.costs.is_none() || altered_for > 2 * self.machines.between_looks();
        let fault = (is_overdue && !self.is_warned).then(|| {
            let detail = "numbers in its memory were altered, and nobody said so".to_owned();
            (Invariant::DriftIsFound, detail)
        });
        self.report(&[Invariant::DriftIsFound], fault);
    }

    fn altered_for(&self, session: SessionId) -> Option<Duration> {
        self.machines.altered_for(session)
    }

    /// What a node holds is within its limit, or soon is again.
    pub(super) async fn judge_memory(&self, process: &Process) {
        for is_last in [false, true] {
            let asking = self.machines.ask(process, process.node.health());
            let Some(Ok(status)) = asking.await else { return };
            let (held, limit) = (status.memory_usage_mb, status.memory_limit_mb);
            if held <= limit {
                return self.report(&[Invariant::MemoryIsBounded], None);
            }
            if is_last {
                let detail = format!("it holds {held} MB, its limit is {limit} MB");
                let fault = Some((Invariant::MemoryIsBounded, detail));
                return self.report(&[Invariant::MemoryIsBounded], fault);
            }
            self.clock.sleep(GIVING_BACK).await;
        }
    }

    /// A node that lives has ended a stream, for this reason or without an end frame.
    pub(super) fn judge_end(&self, process: &Process, session: SessionId, end: Option<EndReason>) {
        if !process.is_of_swarm() {
            return;
        }
        let is_kept =
            self.machines.life_of(session).is_some() && !self.machines.may_have_lost(session);
        let may_end = match end {
            None => process.is_draining() || self.socket.given_up().now_or_never().is_some(),
            Some(EndReason::Draining) => process.is_draining(),
            Some(EndReason::Moved | EndReason::Evicted) => false,
            Some(EndReason::Lost) => self.is_deleting || !is_kept,
            // The session itself has ended.
            Some(_) => true,
        };
        let fault = (!may_end).then(|| {
            let node = self.machines.of(process).name();
            let reason = end.map_or("no end frame", EndReason::as_str);
            (Invariant::StreamsGoOn, format!("its stream at {node} ends: {reason}"))
        });
        self.report(&[Invariant::StreamsGoOn], fault);
    }
}

fn state_of(frame: &Frame, solution: &Solution) -> SolutionState {
    let Solution { iteration, residual_norm, relative_residual, converged, accuracy, x, .. } =
        solution.clone();
    let system_version = frame.system_version;
    SolutionState {
        system_version,
        iteration,
        residual_norm,
        relative_residual,
        converged,
        accuracy: accuracy.map(|accuracy| Accuracy::of_bound(accuracy.error_bound)),
        x,
    }
}
