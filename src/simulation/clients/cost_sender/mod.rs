//! The part of a simulated client that updates a live session: generates random updates, sends them
//! one at a time and traces each outcome. A reconnecting client finally verifies that all of them
//! were applied.
//!
//! This file has the schedule. `generation` creates an update, `delivery` sends it until it has a
//! response, and `checks` checks the response. `final_check`, `replacements` and `storms` compare the
//! final state with the client's model.

mod checks;
mod delivery;
mod final_check;
mod generation;
mod replacements;
mod storms;

use std::rc::Rc;
use std::time::Duration;

use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use weir_policy::ids::{SessionId, SessionName, SystemVersion};
use weir_policy::invariants::Invariant;
use weir_protocol::status::cluster::TimedOperation;
use weir_protocol::stream::frame::{Frame, FrameBody};
use weir_runtime::clock::Clock;
use weir_runtime::moment::Moment;
use weir_session::solve::SourcedUpdate;
use weir_solver::{Change, Update};

use crate::checks::findings::{CheckFailure, SharedFindings};
use crate::checks::reference_model::ReferenceModel;
use crate::clients::acknowledgement::Acknowledgement;
use crate::clients::certificate_client::CertificateClient;
use crate::clients::pool::MachinePool;
use crate::clients::storm::{StormActivity, StormTarget};
use crate::clients::unkeyed::UnkeyedUpdates;
use crate::scenario::session_plan::{CostsPlan, SessionPlan};
use crate::trace::Trace;
use crate::trace::request_log::{RequestId, RequestLog};

/// The part of a simulated client that sends updates to a live session.
pub(crate) struct CostSender {
    pub label: String,
    pub rng: ChaCha8Rng,
    pub clock: Clock,
    pub trace: Trace,
    pub machines: MachinePool,
    pub session: SessionId,
    /// The name under which the server knows the session, if any.
    pub name: Option<SessionName>,
    /// The scenario's name for the session.
    pub session_name: String,
    /// Delay before retrying after a broken connection, or `None` to give up.
    pub reconnects_after: Option<Duration>,
    /// The system as it was when the session was opened.
    pub initial: ReferenceModel,
    /// The initial system with all keyed updates sent so far applied. The final check adds the
    /// unkeyed ones.
    pub model: ReferenceModel,
    pub sent: Vec<SentUpdate>,
    pub unkeyed: UnkeyedUpdates,
    /// Whether the session was acknowledged only once it was in the store.
    pub is_creation_durable: bool,
    /// The session's highest epoch (which increases with each restore or takeover) that the client
    /// has observed. No update may be accepted in an earlier one.
    pub latest_epoch: u64,
    pub findings: SharedFindings,
    /// The client that requests certificates, present if the nodes are validators.
    pub certificates: Option<CertificateClient>,
    pub requests: RequestLog,
    /// The earliest time at which an update can be due: when the client first asked for this session.
    pub requested_at: Moment,
    /// Mean one-way latency of the link. It counts toward each update's latency.
    pub latency: Duration,
    pub storms: StormActivity,
    /// Present if storms update the session too.
    pub storm_target: Option<Rc<StormTarget>>,
}

/// An update to `A` or `b` that a simulated client has sent, with whether it is known to be durable
/// and the epoch in which it was last confirmed as applied.
pub(crate) struct SentUpdate {
    update: SourcedUpdate,
    request: RequestId,
    /// Time of the first attempt, or of the latest one that was accepted as new.
    sent_at: Moment,
    /// The latest response, unless that was a rejection.
    acknowledgement: Option<Acknowledgement>,
    /// The epoch in which the final check last confirmed the update.
    confirmed_in: Option<u64>,
}

impl SentUpdate {
    fn version(&self) -> Option<SystemVersion> {
        self.acknowledgement.map(|acknowledgement| acknowledgement.version)
    }

    fn durable(&self) -> Option<Acknowledgement> {
        self.acknowledgement.filter(|acknowledgement| acknowledgement.is_durable)
    }
}

/// Why a simulated client gave up on an update: the session no longer exists, or the request failed
/// or got no response.
enum SendError {
    /// The session no longer exists.
    SessionGone,
    Rejected(String),
}

/// Why one attempt on one process has failed.
enum AttemptError {
    /// Another attempt may succeed, for example because the process has crashed or is draining.
    Retry,
    GiveUp(SendError),
}

impl CostSender {
    /// Sends the planned updates, each when it is due and the previous one has its response. A
    /// reconnecting client then verifies that all of them were applied, and those of storms too.
    pub(crate) async fn run(mut self, plan: CostsPlan) {
        let plan = if plan.randomized { plan.randomize(&mut self.rng) } else { plan };
        let start = Moment::default().after(plan.starts_at.0).max(self.requested_at);
        self.clock.sleep(start.since(self.clock.now())).await;

        let mut schedule = self.schedule(plan, start).into_iter();
        for index in 0..plan.updates as usize {
            let request = self.await_turn(schedule.next()).await;
            let update = self.planned_update(plan, index);
            self.record_sent(update, request);

            let delivery = self.deliver(index).await;
            if self.sent[index].acknowledgement.is_none() {
                self.requests.reject(request, self.clock.now());
            }
            match delivery {
                Ok(()) => {}
                Err(SendError::SessionGone) if self.reconnects_after.is_some() => {
                    for (_, unsent) in schedule {
                        self.requests.abandon(unsent, self.clock.now());
                    }
                    return self.on_session_gone();
                }
                Err(SendError::SessionGone) => self.log(index, "failed: session not found"),
                Err(SendError::Rejected(reason)) => self.log(index, &reason),
            }

            if let Some(client) = &self.certificates {
                client.after_update(index);
            }
            self.send_extra_updates(plan, index).await;
            if is_nth(index, plan.burst) {
                self.pause(plan).await;
            }
        }

        if let Some(target) = &self.storm_target
            && !target.await_calm().await
        {
            return;
        }
        if self.reconnects_after.is_some() {
            self.final_check().await;
        }
        if let Some(client) = &self.certificates {
            client.final_check().await;
        }
    }

    /// Adds an update to the model, the auditor's history and the sent updates.
    fn record_sent(&mut self, update: SourcedUpdate, request: RequestId) {
        self.model.apply_sent(&update);
        if let Some(client) = &self.certificates {
            client.auditor.with_history(self.session, |history| history.record_sent(&update));
        }
        self.sent.push(SentUpdate {
            update,
            request,
            sent_at: self.clock.now(),
            acknowledgement: None,
            confirmed_in: None,
        });
    }

    /// Sends the stale and unkeyed updates that `plan` has after the update at `index`.
    async fn send_extra_updates(&mut self, plan: CostsPlan, index: usize) {
        if is_nth(index, plan.stale_every) {
            self.send_stale_update().await;
        }
        if is_nth(index, plan.unkeyed_every) {
            self.pause(plan).await;
            let sent_at = self.clock.now();
            let result = self.send_once("unkeyed update", self.unkeyed.next_update()).await;
            self.unkeyed.record(result.as_ref(), sent_at);
        }
    }

    /// Returns when each update is due, and its request. A closed loop has no schedule.
    fn schedule(&self, plan: CostsPlan, start: Moment) -> Vec<(Moment, RequestId)> {
        if plan.closed_loop {
            return vec![];
        }
        let plan_update = |index: u64| {
            let due = start.after(plan.every.0 * (index as u32 / plan.burst));
            (due, self.begin_request(due))
        };
        (0..plan.updates).map(plan_update).collect()
    }

    /// Waits until the next update reaches its node, and returns its request. Without a schedule, it does
    /// so now.
    async fn await_turn(&self, scheduled: Option<(Moment, RequestId)>) -> RequestId {
        let Some((due, request)) = scheduled else {
            let now = self.clock.now().since(Moment::default());
            return self.begin_request(Moment::default().after(now.saturating_sub(self.latency)));
        };
        self.clock.sleep(due.after(self.latency).since(self.clock.now())).await;
        request
    }

    fn begin_request(&self, due: Moment) -> RequestId {
        self.requests.begin(TimedOperation::CostPropagation, &self.session_name, due)
    }

    /// Waits between a response and the next request, in a closed loop.
    async fn pause(&self, plan: CostsPlan) {
        if plan.closed_loop {
            self.clock.sleep(plan.every.0).await;
        }
    }

    /// Sends one update whose expected previous value is wrong, so the session must reject it. The
    /// response is only traced: if the update is applied, later states differ from the model.
    async fn send_stale_update(&mut self) {
        let mut update = Update::default();
        update.edit_b(
            self.rng.random_range(0..self.model.order()),
            Change::Add(1.0),
            Some(f64::MAX),
        );
        self.send_once("stale update", update).await;
    }

    fn record_check(&self, checked: &[Invariant], failure: Option<CheckFailure>) {
        self.findings.record(checked, &self.label, failure);
    }

    fn log(&self, index: usize, message: &str) {
        self.trace.log(self.clock.now(), &self.label, format!("update {} {message}", index + 1));
    }
}

/// Returns whether the update at `index` is every `n`th one. None is if `n` is 0.
fn is_nth(index: usize, n: u32) -> bool {
    n > 0 && (index + 1).is_multiple_of(n as usize)
}

impl SessionPlan {
    /// Returns whether `frame` reports that the version of the last planned update is solved.
    pub(crate) fn is_last_state(&self, frame: &Frame) -> bool {
        let FrameBody::ConvergenceSignal(signal) = frame.body else { return false };
        let settled = signal.settled_version.filter(|_| signal.converged);
        self.costs.zip(settled).is_some_and(|(costs, version)| version.0 >= costs.updates)
    }
}
