//! The requests of all simulated clients, each timed from the moment at which it was due.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use weir_policy::durability::epoch_start;
use weir_policy::ids::{SessionId, SystemVersion};
use weir_protocol::status::cluster::TimedOperation;
use weir_protocol::stream::frame::{Frame, FrameBody};
use weir_runtime::client_request::{ClientRequest, RequestOutcome};
use weir_runtime::moment::Moment;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct RequestId(usize);

/// A handle to the log of a run. Clones share state.
#[derive(Clone, Default)]
pub(crate) struct RequestLog(Rc<RefCell<State>>);

#[derive(Default)]
struct State {
    /// `None` for a request that was withdrawn.
    requests: Vec<Option<ClientRequest>>,
    sessions: BTreeMap<SessionId, Propagation>,
}

/// How far the updates of one session have reached its subscriber.
#[derive(Default)]
struct Propagation {
    /// The latest version whose solution the subscriber has read.
    settled: SystemVersion,
    /// The accepted updates that no solution includes yet.
    waiting: BTreeSet<(SystemVersion, RequestId)>,
}

fn since_start(at: Moment) -> Duration {
    at.since(Moment::default())
}

impl RequestLog {
    /// Adds a request, which is unfinished until it is ended. It may be due in the future.
    pub(crate) fn begin(&self, operation: TimedOperation, session: &str, due: Moment) -> RequestId {
        let requests = &mut self.0.borrow_mut().requests;
        requests.push(Some(ClientRequest {
            operation,
            session: session.to_owned(),
            due: since_start(due),
            accepted: None,
            ended: since_start(due),
            outcome: RequestOutcome::Unfinished,
        }));
        RequestId(requests.len() - 1)
    }

    pub(crate) fn complete(&self, id: RequestId, at: Moment) {
        self.0.borrow_mut().end(id, RequestOutcome::Completed, at);
    }

    pub(crate) fn reject(&self, id: RequestId, at: Moment) {
        self.0.borrow_mut().end(id, RequestOutcome::Rejected, at);
    }

    /// Ends a request that its client will not send: it is rejected if it was due by `now`, and
    /// otherwise withdrawn.
    pub(crate) fn abandon(&self, id: RequestId, now: Moment) {
        self.0.borrow_mut().requests[id.0].take_if(|request| request.due > since_start(now));
        self.reject(id, now);
    }

    /// Records that an update was acknowledged as `version`. It completes once the session's
    /// subscriber has also read a solution that includes it.
    pub(crate) fn accept(
        &self,
        id: RequestId,
        session: SessionId,
        version: SystemVersion,
        at: Moment,
    ) {
        let state = &mut *self.0.borrow_mut();
        if let Some(request) = &mut state.requests[id.0] {
            request.accepted.get_or_insert(since_start(at));
        }

        let propagation = state.sessions.entry(session).or_default();
        if version <= propagation.settled {
            state.end(id, RequestOutcome::Completed, at);
        } else {
            propagation.waiting.insert((version, id));
        }
    }

    /// Completes the updates that are included in a frame that a session's subscriber has read.
    pub(crate) fn observe(&self, frame: &Frame, at: Moment) {
        let state = &mut *self.0.borrow_mut();
        let propagation = state.sessions.entry(frame.session_id).or_default();
        if let FrameBody::Restored(restored) = &frame.body {
            // No later solution includes the updates that the restore has lost.
            let lost = restored.durable_version.0 + 1..epoch_start(restored.epoch);
            propagation.waiting.retain(|(version, _)| !lost.contains(&version.0));
        }

        let Some(settled) = settled_version(frame) else { return };
        propagation.settled = settled;
        let later = propagation.waiting.split_off(&(SystemVersion(settled.0 + 1), RequestId(0)));
        for (_, id) in std::mem::replace(&mut propagation.waiting, later) {
            state.end(id, RequestOutcome::Completed, at);
        }
    }

    /// Returns the requests that were due by the `end` of the run.
    pub(crate) fn finish(&self, end: Moment) -> Vec<ClientRequest> {
        let requests = &self.0.borrow().requests;
        let mut requests = Vec::from_iter(requests.iter().flatten().cloned());
        requests.retain(|request| request.due <= since_start(end));
        for request in &mut requests {
            if request.outcome == RequestOutcome::Unfinished {
                request.ended = since_start(end);
            }
        }
        requests
    }
}

impl State {
    /// Sets the outcome of a request, unless it has one.
    fn end(&mut self, id: RequestId, outcome: RequestOutcome, at: Moment) {
        if let Some(request) = &mut self.requests[id.0]
            && request.outcome == RequestOutcome::Unfinished
        {
            request.outcome = outcome;
            request.ended = since_start(at).max(request.accepted.unwrap_or_default());
        }
    }
}

/// Returns the version whose solution `frame` delivers, if any.
fn settled_version(frame: &Frame) -> Option<SystemVersion> {
    match &frame.body {
        FrameBody::IterationUpdate(update) => Some(update.live?.settled?.version),
        FrameBody::ConvergenceSignal(signal) => signal.settled_version,
        FrameBody::Solution(solution) | FrameBody::Snapshot(solution) => {
            solution.converged.then_some(frame.system_version)
        }
        _ => None,
    }
}
