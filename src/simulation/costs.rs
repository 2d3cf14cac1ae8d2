//! A client that changes the costs of a live session: draws its updates, sends one at a time, and tells
//! the trace what became of each. One that comes back makes sure in the end that all of them count.

mod concluding;

use std::time::Duration;

use futures_util::future::{Either, select};
use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use weir_solver::{Change, Update};

use crate::ids::{SessionId, UpdateKey, UpdateSource};
use crate::policy::durability::{Persistence, life_of};
use crate::policy::invariants::Invariant;
use crate::protocol::frame::{Frame, FrameBody};
use crate::runtime::clock::Clock;
use crate::runtime::moment::Moment;
use crate::session::messages::{CostVerdicts, CostsUnavailable};
use crate::session::solve::{CostVerdict, SourcedDelta};
use crate::simulation::certificates::CertificateAsker;
use crate::simulation::chronicle::Party;
use crate::simulation::findings::{Fault, SharedFindings};
use crate::simulation::judge::KnownSystem;
use crate::simulation::machine::Process;
use crate::simulation::machines::Machines;
use crate::simulation::session_plan::{CostsPlan, SessionPlan};
use crate::simulation::trace::Trace;
use crate::simulation::unnamed::UnnamedUpdates;

/// The sending half of a client.
pub struct CostSender {
    pub who: String,
    /// The session's, as the scenario has it.
    pub name: String,
    pub draws: ChaCha8Rng,
    pub clock: Clock,
    pub trace: Trace,
    pub machines: Machines,
    pub session: SessionId,
    /// n.
    pub order: usize,
    /// When it tries again after its connection broke, if it does.
    pub reconnects_after: Option<Duration>,
    /// The system as it was opened.
    pub first: KnownSystem,
    /// The same with all updates that were sent.
    pub known: KnownSystem,
    pub sent: Vec<Sent>,
    pub unnamed: UnnamedUpdates,
    /// The latest life in which the session was seen: nothing may be called kept in an earlier one any more.
    pub kept_in: u64,
    pub findings: SharedFindings,
    /// Where the nodes are validators.
    pub certificates: Option<CertificateAsker>,
}

/// An update that was sent.
pub struct Sent {
    delta: Update,
    /// The life of the session in which it was said last that it counts.
    confirmed_in: Option<u64>,
    /// It would outlast the process, so it was said.
    is_kept: bool,
}

/// Why an update got no verdict.
enum Unanswered {
    /// The session is no more.
    Gone,
    Refused(String),
}

/// A node whose sessions end because it is being stopped is gone after this long.
const STOPPING: Duration = Duration::from_secs(31);

/// An update is answered within this time where nothing is wrong: ten times what is promised, for large ones may
/// wait for the end of a run.
const ANSWER_MAX: Duration = Duration::from_millis(100);

/// Whatever befalls a node, a request is answered, or its connection breaks, within this time.
const PATIENCE: Duration = Duration::from_secs(120);

impl CostSender {
    /// Sends the planned updates, each when the one before it was answered. One that comes back sees to it that
    /// all of them count in the end.
    pub async fn send(mut self, plan: CostsPlan) {
        let plan = if plan.randomized { plan.draw(&mut self.draws) } else { plan };
        let now = self.clock.now().since(Default::default());
        self.clock.sleep(plan.starts_at.0.saturating_sub(now)).await;
        for at in 0..plan.updates as usize {
            let delta = self.draw(plan);
            self.known.change(&delta);
            if let Some(asker) = &self.certificates {
                asker.audit.account(self.session, |account| account.send(&delta));
            }
            self.sent.push(Sent { delta, confirmed_in: None, is_kept: false });
            match self.deliver(at).await {
                Ok(()) => {}
                Err(Unanswered::Gone) if self.reconnects_after.is_some() => {
                    return self.note_gone();
                }
                Err(Unanswered::Gone) => self.note(at, "not taken: the session is gone"),
                Err(Unanswered::Refused(why)) => self.note(at, &why),
            }
            self.certificates.iter().for_each(|asker| asker.ask_after(at));
            let is_nth = |every: u32| every > 0 && (at + 1).is_multiple_of(every as usize);
            if is_nth(plan.stale_every) {
                self.contradict().await;
            }
            if is_nth(plan.unkeyed_every) {
                self.clock.sleep(plan.every.0).await;
                let answer = self.send_once("unnamed update", self.unnamed.next()).await;
                self.unnamed.note(answer.as_ref());
            }
            if is_nth(plan.burst) {
                self.clock.sleep(plan.every.0).await;
            }
        }
        if self.reconnects_after.is_some() {
            self.conclude().await;
        }
        if let Some(asker) = &self.certificates {
            asker.conclude().await;
        }
    }

    /// Reports a cost as a change of one that never was. It is sent once; whether it was refused shows in the
    /// states that follow.
    async fn contradict(&mut self) {
        let mut delta = Update::default();
        delta.edit_rhs(self.draws.random_range(0..self.order), Change::Add(1.0), Some(f64::MAX));
        self.send_once("contradiction", delta).await;
    }

    /// Sends an update without a name. There is no answer where the connection breaks.
    async fn send_once(
        &self,
        what: &str,
        delta: Update,
    ) -> Option<Result<CostVerdicts, CostsUnavailable>> {
        let process = self.machines.process().await;
        let update = SourcedDelta::new(delta, None);
        let applying = process.node.apply_costs(self.session, vec![update]);
        let answer = self.machines.ask(&process, applying).await;
        let told = match &answer {
            Some(Ok(told)) => told.verdicts.iter().map(describe).collect(),
            Some(Err(refusal)) => format!("not taken: {refusal}"),
            None => "not answered".to_owned(),
        };
        let place = self.machines.place_of(&process);
        self.trace.note(self.clock.now(), &self.who, format!("{what} {told}{place}"));
        answer
    }

    /// Sends an update until it is answered.
    async fn deliver(&mut self, at: usize) -> Result<(), Unanswered> {
        loop {
            let process = self.machines.process().await;
            match self.offer(at, &process).await {
                Some(answer) => return answer,
                None if self.reconnects_after.is_none() => {
                    return Err(Unanswered::Refused("not answered: the connection broke".into()));
                }
                None => {
                    self.note(at, "not answered");
                    self.clock.sleep(self.reconnects_after.unwrap_or_default()).await;
                }
            }
        }
    }

    /// Sends an update to one process; none where it dies or stops meanwhile.
    async fn offer(&mut self, at: usize, process: &Process) -> Option<Result<(), Unanswered>> {
        let key = UpdateKey::Sequence(at as u64 + 1);
        let source = Some(UpdateSource { node: self.who.clone(), key, sent_at: None });
        let update = SourcedDelta::new(self.sent[at].delta.clone(), source);
        let asked = self.clock.now();
        self.kept_in = self.kept_in.max(self.machines.life_of(self.session).unwrap_or_default());
        let applying = process.node.apply_costs(self.session, vec![update]);
        let answering = Box::pin(self.machines.ask(process, applying));
        let answer = match select(answering, Box::pin(self.clock.sleep(PATIENCE))).await {
            Either::Left((answer, _)) => answer?,
            Either::Right(_) => {
                let detail = format!("update {} has had no answer for {PATIENCE:?}", at + 1);
                self.report(&[], Some((Invariant::RequestsAreAnswered, detail)));
                return Some(Err(Unanswered::Refused("never answered".into())));
            }
        };
        let told = match answer {
            Ok(told) if told.verdicts == [CostVerdict::OutcomeUnknown] => return None,
            Ok(told) => told,
            Err(CostsUnavailable::UnknownSession(_) | CostsUnavailable::Unreadable(_)) => {
                return Some(Err(Unanswered::Gone));
            }
            Err(CostsUnavailable::Draining) if self.machines.are_several() => {
                self.machines.turn();
                return None;
            }
            Err(CostsUnavailable::Ended | CostsUnavailable::Draining)
                if self.reconnects_after.is_some() =>
            {
                let stopping = Box::pin(self.machines.of(process).death_of(process));
                return match select(stopping, Box::pin(self.clock.sleep(STOPPING))).await {
                    Either::Left(_) => None,
                    Either::Right(_) => Some(Err(Unanswered::Gone)),
                };
            }
            Err(
                CostsUnavailable::Stopped
                | CostsUnavailable::Refused(_)
                | CostsUnavailable::Parked
                | CostsUnavailable::StoreSilent
                | CostsUnavailable::LeaseExpired
                | CostsUnavailable::Unsettled
                | CostsUnavailable::Unreachable(_)
                | CostsUnavailable::TooManyPending { .. },
            ) if self.reconnects_after.is_some() => return None,
            Err(refusal) => {
                return Some(Err(Unanswered::Refused(format!("not taken: {refusal}"))));
            }
        };
        let waited = self.machines.calm_since(asked);
        let fault = (waited > ANSWER_MAX).then(|| {
            let detail =
                format!("update {} was answered after {waited:?} in which all was well", at + 1);
            (Invariant::LatenciesAreKept, detail)
        });
        self.report(&[Invariant::RequestsAreAnswered, Invariant::LatenciesAreKept], fault);
        let verdict: String = told.verdicts.iter().map(describe).collect();
        self.note(at, &(verdict + &self.machines.place_of(process)));
        self.write_down(at, asked, &told);
        self.judge_ownership(at, asked, &told);
        self.learn(at, &told);
        Some(Ok(()))
    }

    /// Tells the report what was sent, and what came of it.
    fn write_down(&self, at: usize, asked: Moment, told: &CostVerdicts) {
        let now = self.clock.now();
        self.trace.chronicle(|chronicle| {
            let client = || Party::Client(self.name.clone());
            let session = || Party::Session(self.session);
            chronicle.tell(asked, client(), session(), format!("update {}", at + 1));
            for verdict in &told.verdicts {
                chronicle.tell(now, session(), client(), describe(verdict));
                if let CostVerdict::Accepted { system_version } = verdict {
                    chronicle.send(now, self.session, system_version.0, asked);
                }
            }
        });
    }

    /// Whether what was called kept may be.
    fn judge_ownership(&mut self, at: usize, asked: Moment, told: &CostVerdicts) {
        let accepted = told.verdicts.iter().find_map(|verdict| match verdict {
            CostVerdict::Accepted { system_version } => Some(*system_version),
            _ => None,
        });
        let Some(version) = accepted.filter(|_| told.standing == Some(Persistence::Durable)) else {
            return;
        };
        let life = life_of(version.0);
        if self.may_have_lost() {
            // Nobody is left who knows of a later life than the store does.
            self.kept_in =
                self.kept_in.min(self.machines.life_of(self.session).unwrap_or_default());
        }
        let has_two = life < self.kept_in;
        let fault = has_two.then(|| {
            let kept_in = self.kept_in;
            let detail =
                format!("update {} is called kept in life {life}, after life {kept_in}", at + 1);
            (Invariant::SessionsHaveOneOwner, detail)
        });
        self.report(&[Invariant::SessionsHaveOneOwner], fault.clone());
        if self.machines.has_wrong_clock() {
            let fault = fault.map(|(_, detail)| (Invariant::ClocksDecideNothing, detail));
            self.report(&[Invariant::ClocksDecideNothing], fault);
        }
        self.kept_in = self.kept_in.max(life);
        let owner = self.trace.accepted_by(self.session, version);
        let cut_off = owner.and_then(|owner| self.machines.cut_off_since(owner));
        let fault = cut_off.filter(|since| *since <= asked).map(|_| {
            let detail = format!("update {} is called kept without the store", at + 1);
            (Invariant::MinoritiesAreSilent, detail)
        });
        self.report(&[Invariant::MinoritiesAreSilent], fault);
    }

    fn learn(&mut self, at: usize, told: &CostVerdicts) {
        let counts = told.verdicts.iter().all(|verdict| {
            matches!(verdict, CostVerdict::Accepted { .. } | CostVerdict::Duplicate { .. })
        });
        self.sent[at].is_kept = counts && told.standing == Some(Persistence::Durable);
        if let Some(asker) = &self.certificates
            && let [
                CostVerdict::Accepted { system_version }
                | CostVerdict::Duplicate { system_version },
            ] = told.verdicts[..]
        {
            asker.audit.account(self.session, |account| account.count(at, system_version));
        }
    }

    /// Whether nobody is left who knew what was called kept.
    fn may_have_lost(&self) -> bool {
        self.machines.may_have_lost(self.session)
    }

    /// The session is gone, which it may not be when any of its updates was said to be kept.
    fn note_gone(&self) {
        let kept = self.sent.iter().filter(|sent| sent.is_kept).count();
        let may_be_lost = self.may_have_lost();
        let fault = (kept > 0 && !may_be_lost).then(|| {
            let detail =
                format!("the session is gone with {kept} updates that were said to be kept");
            (Invariant::AcknowledgedUpdatesCount, detail)
        });
        self.report(&[Invariant::AcknowledgedUpdatesCount], fault);
    }

    fn report(&self, looked_at: &[Invariant], fault: Option<Fault>) {
        self.findings.borrow_mut().note(looked_at, &self.who, fault);
    }

    fn note(&self, at: usize, what: &str) {
        self.trace.note(self.clock.now(), &self.who, format!("update {} {what}", at + 1));
    }

    fn draw(&mut self, plan: CostsPlan) -> Update {
        let mut delta = Update::default();
        for _ in 0..plan.costs {
            let change = self.draw_magnitude(plan) * self.draws.random_range(-1.0..1.0);
            delta.edit_rhs(self.draw_row(plan), Change::Add(change), None);
        }
        for edit in 0..plan.entries {
            let change = self.draw_magnitude(plan) * self.draws.random::<f64>();
            let row = self.draw_row(plan);
            let col = if edit % 2 == 0 { row } else { self.draw_row(plan) };
            delta.edit_entry(row, col, Change::Add(change), None);
        }
        delta
    }

    fn draw_magnitude(&mut self, plan: CostsPlan) -> f64 {
        match plan.decades {
            0.0 => plan.magnitude,
            decades => plan.magnitude * 10_f64.powf(decades * self.draws.random_range(-0.5..0.5)),
        }
    }

    fn draw_row(&mut self, plan: CostsPlan) -> usize {
        let is_hot = plan.hot_rows > 0 && self.draws.random_bool(0.9);
        match is_hot {
            // The first ones, which in most systems are neighbours.
            true => self.draws.random_range(0..self.order.min(plan.hot_rows as usize)),
            false => self.draws.random_range(0..self.order),
        }
    }
}

fn describe(verdict: &CostVerdict) -> String {
    match verdict {
        CostVerdict::OutcomeUnknown => "outcome unknown".to_owned(),
        CostVerdict::Elsewhere(_, owner) => format!("left for {owner}"),
        CostVerdict::Accepted { system_version } => {
            format!("counts from version {}", system_version.0)
        }
        CostVerdict::Duplicate { system_version } => {
            format!("has counted since version {}", system_version.0)
        }
        CostVerdict::Refused(faults) => match faults.first() {
            Some(fault) => format!("refused: {fault}"),
            None => "rejected".to_owned(),
        },
        CostVerdict::NameTaken { system_version } => {
            format!("refused: another has had this name since version {}", system_version.0)
        }
        CostVerdict::TooOld(_) => "refused: too old to tell whether it has counted".to_owned(),
        CostVerdict::Report(refusal) => format!("refused: {refusal:?}"),
        CostVerdict::TooManyIds => "refused: too many ids at a time".to_owned(),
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
