//! A client that changes the costs of a live session: draws its updates, sends one at a time, and tells
//! the trace what became of each. One that comes back makes sure in the end that all of them count.

mod final_check;

use std::time::Duration;

use futures_util::future::{Either, select};
use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use weir_solver::{Change, Update};

use crate::ids::{SessionId, UpdateKey, UpdateSource};
use crate::policy::durability::{Persistence, epoch_of};
use crate::policy::invariants::Invariant;
use crate::protocol::frame::{Frame, FrameBody};
use crate::runtime::clock::Clock;
use crate::runtime::moment::Moment;
use crate::session::messages::{SessionError, UpdateVerdicts};
use crate::session::solve::{SourcedUpdate, UpdateVerdict};
use crate::simulation::certificate_client::CertificateClient;
use crate::simulation::checker::ReferenceModel;
use crate::simulation::findings::{CheckFailure, SharedFindings};
use crate::simulation::machine::Process;
use crate::simulation::pool::MachinePool;
use crate::simulation::report::Participant;
use crate::simulation::session_plan::{CostsPlan, SessionPlan};
use crate::simulation::trace::Trace;
use crate::simulation::unkeyed::UnkeyedUpdates;

/// The sending half of a client.
pub struct CostSender {
    pub label: String,
    /// The session's, as the scenario has it.
    pub name: String,
    pub rng: ChaCha8Rng,
    pub clock: Clock,
    pub trace: Trace,
    pub machines: MachinePool,
    pub session: SessionId,
    /// n.
    pub order: usize,
    /// When it tries again after its connection broke, if it does.
    pub reconnects_after: Option<Duration>,
    /// The system as it was opened.
    pub initial: ReferenceModel,
    /// The same with all updates that were sent.
    pub model: ReferenceModel,
    pub sent: Vec<SentUpdate>,
    pub unkeyed: UnkeyedUpdates,
    /// The latest life in which the session was seen: nothing may be called kept in an earlier one any more.
    pub latest_epoch: u64,
    pub findings: SharedFindings,
    /// Where the nodes are validators.
    pub certificates: Option<CertificateClient>,
}

/// An update that was sent.
pub struct SentUpdate {
    update: Update,
    /// The life of the session in which it was said last that it counts.
    confirmed_epoch: Option<u64>,
    /// It would outlast the process, so it was said.
    is_durable: bool,
}

/// Why an update got no verdict.
enum SendError {
    /// The session is no more.
    SessionGone,
    Rejected(String),
}

/// A node whose sessions end because it is being stopped is gone after this long.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(31);

/// An update is answered within this time where nothing is wrong: ten times what is promised, for large ones may
/// wait for the end of a run.
const MAX_LATENCY: Duration = Duration::from_millis(100);

/// Whatever befalls a node, a request is answered, or its connection breaks, within this time.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(120);

impl CostSender {
    /// Sends the planned updates, each when the one before it was answered. One that comes back sees to it that
    /// all of them count in the end.
    pub async fn run(mut self, plan: CostsPlan) {
        let plan = if plan.randomized { plan.randomize(&mut self.rng) } else { plan };
        let now = self.clock.now().since(Default::default());
        self.clock.sleep(plan.starts_at.0.saturating_sub(now)).await;
        for index in 0..plan.updates as usize {
            let update = self.random_update(plan);
            self.model.apply(&update);
            if let Some(client) = &self.certificates {
                client.auditor.with_history(self.session, |history| history.record_sent(&update));
            }
            self.sent.push(SentUpdate { update, confirmed_epoch: None, is_durable: false });
            match self.deliver(index).await {
                Ok(()) => {}
                Err(SendError::SessionGone) if self.reconnects_after.is_some() => {
                    return self.on_session_gone();
                }
                Err(SendError::SessionGone) => self.log(index, "not taken: the session is gone"),
                Err(SendError::Rejected(reason)) => self.log(index, &reason),
            }
            self.certificates.iter().for_each(|client| client.after_update(index));
            let is_nth = |every: u32| every > 0 && (index + 1).is_multiple_of(every as usize);
            if is_nth(plan.stale_every) {
                self.send_stale_update().await;
            }
            if is_nth(plan.unkeyed_every) {
                self.clock.sleep(plan.every.0).await;
                let result = self.send_once("unnamed update", self.unkeyed.next_update()).await;
                self.unkeyed.record(result.as_ref());
            }
            if is_nth(plan.burst) {
                self.clock.sleep(plan.every.0).await;
            }
        }
        if self.reconnects_after.is_some() {
            self.final_check().await;
        }
        if let Some(client) = &self.certificates {
            client.final_check().await;
        }
    }

    /// Reports a cost as a change of one that never was. It is sent once; whether it was refused shows in the
    /// states that follow.
    async fn send_stale_update(&mut self) {
        let mut update = Update::default();
        update.edit_rhs(self.rng.random_range(0..self.order), Change::Add(1.0), Some(f64::MAX));
        self.send_once("contradiction", update).await;
    }

    /// Sends an update without a name. There is no answer where the connection breaks.
    async fn send_once(
        &self,
        kind: &str,
        update: Update,
    ) -> Option<Result<UpdateVerdicts, SessionError>> {
        let process = self.machines.process().await;
        let sourced = SourcedUpdate::new(update, None);
        let request = process.node.apply_updates(self.session, vec![sourced]);
        let result = self.machines.call(&process, request).await;
        let summary = match &result {
            Some(Ok(summary)) => summary.verdicts.iter().map(describe).collect(),
            Some(Err(rejection)) => format!("not taken: {rejection}"),
            None => "not answered".to_owned(),
        };
        let location = self.machines.location_suffix(&process);
        self.trace.log(self.clock.now(), &self.label, format!("{kind} {summary}{location}"));
        result
    }

    /// Sends an update until it is answered.
    async fn deliver(&mut self, index: usize) -> Result<(), SendError> {
        loop {
            let process = self.machines.process().await;
            match self.try_send(index, &process).await {
                Some(result) => return result,
                None if self.reconnects_after.is_none() => {
                    return Err(SendError::Rejected("not answered: the connection broke".into()));
                }
                None => {
                    self.log(index, "not answered");
                    self.clock.sleep(self.reconnects_after.unwrap_or_default()).await;
                }
            }
        }
    }

    /// Sends an update to one process; none where it dies or stops meanwhile.
    async fn try_send(&mut self, index: usize, process: &Process) -> Option<Result<(), SendError>> {
        let key = UpdateKey::Sequence(index as u64 + 1);
        let source = Some(UpdateSource { node: self.label.clone(), key, sent_at: None });
        let sourced = SourcedUpdate::new(self.sent[index].update.clone(), source);
        let sent_at = self.clock.now();
        self.latest_epoch =
            self.latest_epoch.max(self.machines.stored_epoch(self.session).unwrap_or_default());
        let request = process.node.apply_updates(self.session, vec![sourced]);
        let reply = Box::pin(self.machines.call(process, request));
        let result = match select(reply, Box::pin(self.clock.sleep(REQUEST_TIMEOUT))).await {
            Either::Left((result, _)) => result?,
            Either::Right(_) => {
                let detail =
                    format!("update {} has had no answer for {REQUEST_TIMEOUT:?}", index + 1);
                self.record_check(&[], Some((Invariant::RequestsAreAnswered, detail)));
                return Some(Err(SendError::Rejected("never answered".into())));
            }
        };
        let response = match result {
            Ok(response) if response.verdicts == [UpdateVerdict::OutcomeUnknown] => return None,
            Ok(response) => response,
            Err(SessionError::UnknownSession(_) | SessionError::Unreadable(_)) => {
                return Some(Err(SendError::SessionGone));
            }
            Err(SessionError::Draining) if self.machines.is_cluster() => {
                self.machines.rotate();
                return None;
            }
            Err(SessionError::Ended | SessionError::Draining)
                if self.reconnects_after.is_some() =>
            {
                let exit = Box::pin(self.machines.machine(process).wait_for_exit(process));
                return match select(exit, Box::pin(self.clock.sleep(SHUTDOWN_TIMEOUT))).await {
                    Either::Left(_) => None,
                    Either::Right(_) => Some(Err(SendError::SessionGone)),
                };
            }
            Err(
                SessionError::Stopped
                | SessionError::Rejected(_)
                | SessionError::Evicted
                | SessionError::StoreUnavailable
                | SessionError::LeaseExpired
                | SessionError::InDoubt
                | SessionError::Unreachable(_)
                | SessionError::TooManyPending { .. },
            ) if self.reconnects_after.is_some() => return None,
            Err(rejection) => {
                return Some(Err(SendError::Rejected(format!("not taken: {rejection}"))));
            }
        };
        let waited = self.machines.healthy_time_since(sent_at);
        let failure = (waited > MAX_LATENCY).then(|| {
            let detail =
                format!("update {} was answered after {waited:?} in which all was well", index + 1);
            (Invariant::LatencyIsBounded, detail)
        });
        self.record_check(&[Invariant::RequestsAreAnswered, Invariant::LatencyIsBounded], failure);
        let verdict: String = response.verdicts.iter().map(describe).collect();
        self.log(index, &(verdict + &self.machines.location_suffix(process)));
        self.record_verdicts(index, sent_at, &response);
        self.check_ownership(index, sent_at, &response);
        self.track_verdicts(index, &response);
        Some(Ok(()))
    }

    /// Tells the report what was sent, and what came of it.
    fn record_verdicts(&self, index: usize, sent_at: Moment, response: &UpdateVerdicts) {
        let now = self.clock.now();
        self.trace.with_report(|report| {
            let client = || Participant::Client(self.name.clone());
            let session = || Participant::Session(self.session);
            report.record_message(sent_at, client(), session(), format!("update {}", index + 1));
            for verdict in &response.verdicts {
                report.record_message(now, session(), client(), describe(verdict));
                if let UpdateVerdict::Accepted { system_version } = verdict {
                    report.record_update(now, self.session, system_version.0, sent_at);
                }
            }
        });
    }

    /// Whether what was called kept may be.
    fn check_ownership(&mut self, index: usize, sent_at: Moment, response: &UpdateVerdicts) {
        let accepted = response.verdicts.iter().find_map(|verdict| match verdict {
            UpdateVerdict::Accepted { system_version } => Some(*system_version),
            _ => None,
        });
        let Some(version) = accepted.filter(|_| response.persistence == Some(Persistence::Durable))
        else {
            return;
        };
        let epoch = epoch_of(version.0);
        if self.may_have_lost() {
            // Nobody is left who knows of a later life than the store does.
            self.latest_epoch =
                self.latest_epoch.min(self.machines.stored_epoch(self.session).unwrap_or_default());
        }
        let has_two_owners = epoch < self.latest_epoch;
        let failure = has_two_owners.then(|| {
            let latest_epoch = self.latest_epoch;
            let detail = format!(
                "update {} is called kept in life {epoch}, after life {latest_epoch}",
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
        let owner = self.trace.accepted_by(self.session, version);
        let cut_off = owner.and_then(|owner| self.machines.store_unreachable_since(owner));
        let failure = cut_off.filter(|since| *since <= sent_at).map(|_| {
            let detail = format!("update {} is called kept without the store", index + 1);
            (Invariant::MinoritiesAreSilent, detail)
        });
        self.record_check(&[Invariant::MinoritiesAreSilent], failure);
    }

    fn track_verdicts(&mut self, index: usize, response: &UpdateVerdicts) {
        let is_applied = response.verdicts.iter().all(|verdict| {
            matches!(verdict, UpdateVerdict::Accepted { .. } | UpdateVerdict::Duplicate { .. })
        });
        self.sent[index].is_durable =
            is_applied && response.persistence == Some(Persistence::Durable);
        if let Some(client) = &self.certificates
            && let [
                UpdateVerdict::Accepted { system_version }
                | UpdateVerdict::Duplicate { system_version },
            ] = response.verdicts[..]
        {
            client.auditor.with_history(self.session, |history| {
                history.record_applied(index, system_version)
            });
        }
    }

    /// Whether nobody is left who knew what was called kept.
    fn may_have_lost(&self) -> bool {
        self.machines.may_have_lost(self.session)
    }

    /// The session is gone, which it may not be when any of its updates was said to be kept.
    fn on_session_gone(&self) {
        let durable = self.sent.iter().filter(|sent| sent.is_durable).count();
        let may_be_lost = self.may_have_lost();
        let failure = (durable > 0 && !may_be_lost).then(|| {
            let detail =
                format!("the session is gone with {durable} updates that were said to be kept");
            (Invariant::AcknowledgedUpdatesSurvive, detail)
        });
        self.record_check(&[Invariant::AcknowledgedUpdatesSurvive], failure);
    }

    fn record_check(&self, checked: &[Invariant], failure: Option<CheckFailure>) {
        self.findings.borrow_mut().record(checked, &self.label, failure);
    }

    fn log(&self, index: usize, message: &str) {
        self.trace.log(self.clock.now(), &self.label, format!("update {} {message}", index + 1));
    }

    fn random_update(&mut self, plan: CostsPlan) -> Update {
        let mut update = Update::default();
        for _ in 0..plan.costs {
            let change = self.random_magnitude(plan) * self.rng.random_range(-1.0..1.0);
            update.edit_rhs(self.random_row(plan), Change::Add(change), None);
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
        match is_hot {
            // The first ones, which in most systems are neighbours.
            true => self.rng.random_range(0..self.order.min(plan.hot_rows as usize)),
            false => self.rng.random_range(0..self.order),
        }
    }
}

fn describe(verdict: &UpdateVerdict) -> String {
    match verdict {
        UpdateVerdict::OutcomeUnknown => "outcome unknown".to_owned(),
        UpdateVerdict::OwnedElsewhere(_, owner) => format!("left for {owner}"),
        UpdateVerdict::Accepted { system_version } => {
            format!("counts from version {}", system_version.0)
        }
        UpdateVerdict::Duplicate { system_version } => {
            format!("has counted since version {}", system_version.0)
        }
        UpdateVerdict::Rejected(errors) => match errors.first() {
            Some(error) => format!("refused: {error}"),
            None => "rejected".to_owned(),
        },
        UpdateVerdict::KeyConflict { system_version } => {
            format!("refused: another has had this name since version {}", system_version.0)
        }
        UpdateVerdict::TooOld(_) => "refused: too old to tell whether it has counted".to_owned(),
        UpdateVerdict::Report(rejection) => format!("refused: {rejection:?}"),
        UpdateVerdict::TooManyIds => "refused: too many ids at a time".to_owned(),
    }
}

impl SessionPlan {
    /// Whether this frame says that the last planned update was worked in.
    pub fn is_last_state(&self, frame: &Frame) -> bool {
        let FrameBody::ConvergenceSignal(signal) = frame.body else { return false };
        let settled = signal.settled_version.filter(|_| signal.converged);
        self.costs.zip(settled).is_some_and(|(costs, version)| version.0 >= costs.updates)
    }
}
