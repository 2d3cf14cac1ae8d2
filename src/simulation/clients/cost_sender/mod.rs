//! The part of a simulated client that updates a live session: generates random updates, sends them
//! one at a time and traces each outcome. A reconnecting client finally verifies that all of them
//! were applied.

mod final_check;
mod replacements;
mod storms;

use std::rc::Rc;
use std::time::Duration;

use futures_util::future::{Either, select};
use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use weir_policy::access::Permission;
use weir_policy::durability::{Persistence, epoch_of};
use weir_policy::ids::{SessionId, SessionName, SystemVersion, UpdateKey, UpdateSource};
use weir_policy::invariants::Invariant;
use weir_policy::names::NameError;
use weir_protocol::status::cluster::TimedOperation;
use weir_protocol::stream::frame::{Frame, FrameBody};
use weir_runtime::clock::Clock;
use weir_runtime::moment::Moment;
use weir_runtime::traced_message::Label;
use weir_session::error::NodeError;
use weir_session::messages::UpdateVerdicts;
use weir_session::solve::{SourcedUpdate, UpdateVerdict};
use weir_solver::{Change, Update};

use crate::checks::checker::ReferenceModel;
use crate::checks::findings::{CheckFailure, LossCause, SharedFindings};
use crate::clients::acknowledgement::Acknowledgement;
use crate::clients::certificate_client::CertificateClient;
use crate::clients::pool::MachinePool;
use crate::clients::storm::{StormActivity, StormTarget};
use crate::clients::unkeyed::UnkeyedUpdates;
use crate::cluster::machine::Process;
use crate::cluster::store::ChangeKind;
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
    /// Number of rollbacks that `latest_epoch` accounts for.
    pub rollbacks_seen: usize,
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
    /// The epoch and the number of rollbacks when the final check last confirmed the update.
    confirmed_in: Option<(u64, usize)>,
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

/// Maximum time that a draining node takes to exit.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(31);

/// Maximum latency of an update in the absence of faults. This is ten times the latency objective,
/// because a large update may have to wait for a solver run to finish.
const MAX_LATENCY: Duration = Duration::from_millis(100);

/// Time within which a request must get a response or lose its connection, under any fault.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(120);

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
            let is_nth = |every: u32| every > 0 && (index + 1).is_multiple_of(every as usize);
            let update = if is_nth(plan.replace_every) {
                SourcedUpdate::from_system(self.random_system(), None)
            } else if is_nth(plan.assign_every) {
                SourcedUpdate::new(self.random_assignments(), None)
            } else {
                SourcedUpdate::new(self.random_update(plan), None)
            };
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
            if is_nth(plan.stale_every) {
                self.send_stale_update().await;
            }
            if is_nth(plan.unkeyed_every) {
                self.pause(plan).await;
                let sent_at = self.clock.now();
                let result = self.send_once("unkeyed update", self.unkeyed.next_update()).await;
                self.unkeyed.record(result.as_ref(), sent_at);
            }
            if is_nth(plan.burst) {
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

    /// Sends an unkeyed update once. Returns `None` if the connection breaks.
    async fn send_once(
        &self,
        kind: &str,
        update: Update,
    ) -> Option<Result<UpdateVerdicts, NodeError>> {
        let process = self.machines.process().await;
        let sourced = SourcedUpdate::new(update, None);
        let request = process.node.apply_updates(self.session, vec![sourced]);
        let label = || Label::new("Update").detail(kind);
        let result = self.machines.request(&process, Some(self.session), label, request).await;
        let summary = match &result {
            Some(Ok(summary)) => summary.verdicts.iter().map(UpdateVerdict::describe).collect(),
            Some(Err(rejection)) => format!("failed: {rejection}"),
            None => "got no response".to_owned(),
        };
        let location = self.machines.location_suffix(&process);
        self.trace.log(self.clock.now(), &self.label, format!("{kind} {summary}{location}"));
        result
    }

    /// Retries the update at `index` until it gets a response. A client that does not reconnect
    /// tries once.
    async fn deliver(&mut self, index: usize) -> Result<(), SendError> {
        loop {
            let process = self.machines.process().await;
            self.check_name(&process).await;
            match self.try_send(index, &process).await {
                Some(result) => return result,
                None if self.reconnects_after.is_none() => {
                    return Err(SendError::Rejected("got no response: connection lost".into()));
                }
                None => {
                    self.log(index, "got no response");
                    self.clock.sleep(self.reconnects_after.unwrap_or_default()).await;
                }
            }
        }
    }

    /// Checks that `process` resolves the session's name to the session, if it can resolve it.
    async fn check_name(&self, process: &Process) {
        // Before that, the session and its name may be lost with their node.
        let is_durable = self.sent.iter().any(|sent| sent.durable().is_some());
        let Some(name) = self.name.filter(|_| is_durable) else { return };
        let sent_at = self.clock.now();
        let request = Box::pin(process.node.resolve(Permission::Read, name));
        let found = match self.machines.call(process, request).await {
            Some(Ok(session)) => Some(session),
            Some(Err(error)) if error == NameError::Unknown(name).into() => None,
            Some(Err(_)) | None => return,
        };
        let is_excused = || {
            let cause = self.machines.excuse(self.session, ChangeKind::Binding, sent_at);
            cause.inspect(|cause| self.record_loss(*cause, "the name")).is_some()
                || self.is_absence_excused()
        };
        let failure = (found != Some(self.session) && !is_excused()).then(|| {
            let node = self.machines.machine(process).name();
            let found = if found.is_some() { "another session" } else { "no session" };
            (Invariant::NamesAreStable, format!("{node} resolved `{name}` to {found}"))
        });
        self.record_check(&[Invariant::NamesAreStable], failure);
    }

    /// Sends the update at `index` to one process. Returns `None` if it should be retried, for
    /// example because the process crashed or is draining.
    async fn try_send(&mut self, index: usize, process: &Process) -> Option<Result<(), SendError>> {
        let key = UpdateKey::Sequence(index as u64 + 1);
        let source = Some(UpdateSource { node: self.label.clone(), key, sent_at: None });
        let sourced = SourcedUpdate { source, ..self.sent[index].update.clone() };
        let sent_at = self.clock.now();
        self.latest_epoch =
            self.latest_epoch.max(self.machines.stored_epoch(self.session).unwrap_or_default());

        let request = process.node.apply_updates(self.session, vec![sourced]);
        let label = || Label::new("Update").detail(format!("update {}", index + 1));
        let reply = Box::pin(self.machines.request(process, Some(self.session), label, request));
        let result = match select(reply, Box::pin(self.clock.sleep(REQUEST_TIMEOUT))).await {
            Either::Left((result, _)) => result?,
            Either::Right(_) => {
                let detail =
                    format!("update {} got no response within {REQUEST_TIMEOUT:?}", index + 1);
                self.record_check(&[], Some((Invariant::RequestsAreAnswered, detail)));
                return Some(Err(SendError::Rejected("timed out".into())));
            }
        };

        let response = match result {
            Ok(response) if response.verdicts == [UpdateVerdict::OutcomeUnknown] => return None,
            Ok(response) => response,
            Err(NodeError::UnknownSession(_) | NodeError::RestoreFailed { .. }) => {
                return Some(Err(SendError::SessionGone));
            }
            Err(NodeError::Draining) if self.machines.is_cluster() => {
                self.machines.rotate();
                return None;
            }
            Err(NodeError::Ended | NodeError::Draining) if self.reconnects_after.is_some() => {
                let exit = Box::pin(self.machines.machine(process).wait_for_exit(process));
                return match select(exit, Box::pin(self.clock.sleep(SHUTDOWN_TIMEOUT))).await {
                    Either::Left(_) => None,
                    Either::Right(_) => Some(Err(SendError::SessionGone)),
                };
            }
            Err(
                NodeError::Stopped
                | NodeError::Overloaded(_)
                | NodeError::Evicted
                | NodeError::Store(_)
                | NodeError::StoreUnavailable
                | NodeError::LeaseExpired
                | NodeError::StoreFull
                | NodeError::InDoubt
                | NodeError::Unreachable { .. }
                | NodeError::TooManyPending { .. }
                | NodeError::ReplacementPending,
            ) if self.reconnects_after.is_some() => return None,
            Err(rejection) => {
                return Some(Err(SendError::Rejected(format!("failed: {rejection}"))));
            }
        };

        let calm_since = self.storms.calm_since(self.clock.now());
        let waited = self.machines.healthy_time_since(sent_at.max(calm_since));
        let failure = (waited > MAX_LATENCY).then(|| {
            let detail =
                format!("update {} took {waited:?} although no fault was active", index + 1);
            (Invariant::LatencyIsBounded, detail)
        });
        self.record_check(&[Invariant::RequestsAreAnswered, Invariant::LatencyIsBounded], failure);

        let verdict: String = response.verdicts.iter().map(UpdateVerdict::describe).collect();
        self.log(index, &(verdict + &self.machines.location_suffix(process)));
        self.check_ownership(index, sent_at, &response);
        self.track_verdicts(index, sent_at, &response);
        Some(Ok(()))
    }

    /// Checks that an update was accepted by the session's current owner, and that the owner could
    /// reach the store if it acknowledged the update as durable.
    fn check_ownership(&mut self, index: usize, sent_at: Moment, response: &UpdateVerdicts) {
        let accepted = response.verdicts.iter().find_map(|verdict| match verdict {
            UpdateVerdict::Accepted { system_version } => Some(*system_version),
            _ => None,
        });
        let Some(version) = accepted else {
            return;
        };

        let epoch = epoch_of(version.0);
        let rollbacks = self.machines.rollbacks(self.session).len();
        if epoch < self.latest_epoch && self.rollbacks_seen < rollbacks {
            // No node knows of the epochs that the store has lost.
            self.latest_epoch = epoch;
            self.rollbacks_seen = rollbacks;
        }
        let has_two_owners = epoch < self.latest_epoch;
        let failure = has_two_owners.then(|| {
            let latest_epoch = self.latest_epoch;
            let detail = format!(
                "{} accepted update {} in epoch {epoch}, after epoch {latest_epoch} had started",
                self.owner(version),
                index + 1
            );
            (Invariant::SessionsHaveOneOwner, detail)
        });
        self.record_check(&[Invariant::SessionsHaveOneOwner], failure.clone());
        if self.machines.has_clock_skew() {
            let failure = failure.map(|(_, detail)| (Invariant::ClockSkewIsSafe, detail));
            self.record_check(&[Invariant::ClockSkewIsSafe], failure);
        }
        self.latest_epoch = self.latest_epoch.max(epoch);

        if response.persistence != Some(Persistence::Durable) {
            return;
        }
        let owner = self.trace.accepted_by(self.session, version);
        let cut_off = owner.and_then(|owner| self.machines.store_unreachable_since(owner));
        let failure = cut_off.filter(|since| *since <= sent_at).map(|_| {
            let detail = format!(
                "{} acknowledged update {} as durable while it could not reach the store",
                self.owner(version),
                index + 1
            );
            (Invariant::MinoritiesAreSilent, detail)
        });
        self.record_check(&[Invariant::MinoritiesAreSilent], failure);
    }

    fn track_verdicts(&mut self, index: usize, sent_at: Moment, response: &UpdateVerdicts) {
        let sent = &self.sent[index];
        let is_new = matches!(response.verdicts[0], UpdateVerdict::Accepted { .. });
        let sent_at = if is_new { sent_at } else { sent.sent_at };
        let mut acknowledgement = Acknowledgement::new(response, sent_at);
        let version = acknowledgement.map(|acknowledgement| acknowledgement.version);

        if let Some(durable) = sent.durable() {
            let is_lost = is_new || version != Some(durable.version);
            let failure = (is_lost && !self.is_loss_excused(&durable))
                .then(|| (Invariant::AcknowledgedUpdatesSurvive, self.describe_loss(index)));
            self.record_check(&[Invariant::AcknowledgedUpdatesSurvive], failure);
            if let Some(acknowledgement) = &mut acknowledgement {
                acknowledgement.is_durable |= !is_lost;
            }
        }

        let sent = &mut self.sent[index];
        sent.sent_at = sent_at;
        sent.acknowledgement = acknowledgement;
        if let Some(version) = version {
            let received_at = self.clock.now().after(self.latency);
            self.requests.accept(sent.request, self.session, version, received_at);
        }
        if let Some((client, system_version)) = self.certificates.as_ref().zip(version) {
            client.auditor.with_history(self.session, |history| {
                history.record_applied(index, system_version)
            });
        }
    }

    /// Returns whether an injected fault has destroyed a durable update, and records it if so.
    fn is_loss_excused(&self, update: &Acknowledgement) -> bool {
        let rollbacks = self.machines.rollbacks(self.session);
        let excuse = update.excuse(&rollbacks);
        excuse.inspect(|rollback| self.record_loss(rollback.cause, &rollback.to_string())).is_some()
    }

    /// Returns whether an injected fault has destroyed the session, and records it if so.
    fn is_absence_excused(&self) -> bool {
        let cause = self.machines.absence_cause(self.session);
        cause.inspect(|cause| self.record_loss(*cause, "the session")).is_some()
    }

    /// Handles a missing session, which is a violation if its creation or any of its updates was
    /// acknowledged as durable.
    fn on_session_gone(&self) {
        let durable = self.sent.iter().rposition(|sent| sent.durable().is_some());
        let detail = match durable {
            Some(index) => Some(format!("the session is gone, so {}", self.describe_loss(index))),
            None if self.is_creation_durable => {
                Some("the session is gone, although its creation was acknowledged".to_owned())
            }
            None => None,
        };

        let failure = detail
            .filter(|_| !self.is_absence_excused())
            .map(|detail| (Invariant::AcknowledgedUpdatesSurvive, detail));
        self.record_check(&[Invariant::AcknowledgedUpdatesSurvive], failure);
    }

    /// Names the node that accepted updates in the epoch of `version`.
    fn owner(&self, version: SystemVersion) -> String {
        let owner = self.trace.accepted_by(self.session, version);
        owner.map_or_else(|| "the owner".to_owned(), |node| node.to_string())
    }

    fn describe_loss(&self, index: usize) -> String {
        let number = index + 1;
        let Some(Acknowledgement { version, is_durable, .. }) = self.sent[index].acknowledgement
        else {
            return format!("update {number} was lost");
        };
        let owner = self.owner(version);
        let durable = if is_durable { " as durable" } else { "" };
        format!("update {number} was lost after {owner} had acknowledged it{durable}")
    }

    fn record_loss(&self, cause: LossCause, lost: &str) {
        self.trace.log(self.clock.now(), &self.label, self.findings.record_loss(cause, lost));
    }

    fn record_check(&self, checked: &[Invariant], failure: Option<CheckFailure>) {
        self.findings.record(checked, &self.label, failure);
    }

    fn log(&self, index: usize, message: &str) {
        self.trace.log(self.clock.now(), &self.label, format!("update {} {message}", index + 1));
    }

    fn random_update(&mut self, plan: CostsPlan) -> Update {
        let mut update = Update::default();
        for _ in 0..plan.costs {
            let change = self.random_magnitude(plan) * self.rng.random_range(-1.0..1.0);
            update.edit_b(self.random_row(plan), Change::Add(change), None);
        }
        for edit in 0..plan.entries {
            let change = self.random_magnitude(plan) * self.rng.random::<f64>();
            let row = self.random_row(plan);
            let col = if edit % 2 == 0 { row } else { self.random_row(plan) };
            update.edit_entry(row, col, Change::Add(change), None);
        }
        update
    }

    fn random_magnitude(&mut self, plan: CostsPlan) -> f64 {
        match plan.decades {
            0.0 => plan.magnitude,
            decades => plan.magnitude * 10_f64.powf(decades * self.rng.random_range(-0.5..0.5)),
        }
    }

    fn random_row(&mut self, plan: CostsPlan) -> usize {
        let is_hot = plan.hot_rows > 0 && self.rng.random_bool(0.9);
        if is_hot {
            // The hot rows are the first rows, which are neighbors in most systems.
            self.rng.random_range(0..self.model.order().min(plan.hot_rows as usize))
        } else {
            self.rng.random_range(0..self.model.order())
        }
    }
}

impl SessionPlan {
    /// Returns whether `frame` reports that the version of the last planned update is solved.
    pub(crate) fn is_last_state(&self, frame: &Frame) -> bool {
        let FrameBody::ConvergenceSignal(signal) = frame.body else { return false };
        let settled = signal.settled_version.filter(|_| signal.converged);
        self.costs.zip(settled).is_some_and(|(costs, version)| version.0 >= costs.updates)
    }
}
