//! How a sender makes sure in the end that each of its updates counts once.

use std::time::Duration;

use super::{CostSender, Unanswered};
use crate::node::NodeError;
use crate::policy::durability::life_of;
use crate::policy::invariants::Invariant;
use crate::session::messages::SolutionState;
use crate::simulation::findings::Fault;
use crate::simulation::judge::KnownSystem;
use crate::simulation::machine::Process;

/// How often a client looks whether its system is solved.
const BETWEEN_LOOKS: Duration = Duration::from_millis(1);

impl CostSender {
    /// Sends again what may have been lost with a process or a worker, waits until the session has solved all of
    /// it, and compares.
    pub(super) async fn conclude(&mut self) {
        loop {
            let process = self.machines.process().await;
            match self.settle(&process).await {
                Some(Ok(())) => return,
                Some(Err(Unanswered::Gone)) => return self.note_gone(),
                Some(Err(Unanswered::Refused(why))) => {
                    return self.report(&[], Some((Invariant::RequestsAreAnswered, why)));
                }
                None => self.clock.sleep(self.reconnects_after.unwrap_or_default()).await,
            }
        }
    }

    async fn settle(&mut self, process: &Process) -> Option<Result<(), Unanswered>> {
        let (life, _) = match self.look(process).await? {
            Ok(seen) => seen,
            Err(why) => return Some(Err(why)),
        };
        let may_be_lost = self.may_have_lost();
        for at in 0..self.sent.len() {
            self.sent[at].is_kept &= !may_be_lost;
            if !self.sent[at].is_kept && self.sent[at].confirmed_in != Some(life) {
                match self.offer(at, process).await? {
                    Ok(()) => self.sent[at].confirmed_in = Some(life),
                    Err(why) => return Some(Err(why)),
                }
            }
        }
        let version = match self.look(process).await? {
            // What was confirmed was so for an earlier life.
            Ok((now, _)) if now != life => return None,
            Ok((_, version)) => version,
            Err(why) => return Some(Err(why)),
        };
        loop {
            let reading = process.node.solution(self.session);
            match self.machines.ask(process, reading).await? {
                Ok(state) if life_of(state.system_version.0) != life => return None,
                Ok(state) if state.system_version.0 < version => {
                    let shown = state.system_version.0;
                    let detail =
                        format!("version {shown} is shown after version {version} was told");
                    let fault = (Invariant::StatesAreNotStale, detail);
                    self.report(&[Invariant::StatesAreNotStale], Some(fault));
                    return Some(Ok(()));
                }
                Ok(state) if state.converged => {
                    self.report(&[Invariant::StatesAreNotStale], None);
                    let fault = self.judge(&state, life);
                    self.report(KnownSystem::looks_at(&state), fault);
                    return Some(Ok(()));
                }
                Err(NodeError::UnknownSession(_)) => return Some(Err(Unanswered::Gone)),
                Err(NodeError::Unreachable { .. }) => return None,
                Ok(_) | Err(_) => self.clock.sleep(BETWEEN_LOOKS).await,
            }
        }
    }

    /// The life that the session is in, and the version of its system.
    async fn look(&self, process: &Process) -> Option<Result<(u64, u64), Unanswered>> {
        match self.machines.ask(process, process.node.status(self.session)).await? {
            Ok(status) => {
                let version = status.system_version.0;
                Some(Ok((life_of(version), version)))
            }
            Err(NodeError::UnknownSession(_)) => Some(Err(Unanswered::Gone)),
            Err(_) => None,
        }
    }

    /// What is wrong with the last state, in which all named updates count.
    fn judge(&mut self, state: &SolutionState, life: u64) -> Option<Fault> {
        if self.may_have_lost() {
            self.unnamed.excuse_losses();
        }
        let unnamed = match self.unnamed.counted(&self.known.residual_rows(&state.x), life) {
            Ok(sum) => sum,
            Err(fault) => return Some(fault),
        };
        self.first.change(&unnamed);
        self.known.change(&unnamed);
        self.known.judge(state).map(|fault| self.explain(state).unwrap_or(fault))
    }

    /// The one update that is missing from a state, or counts twice in it, if that is what is wrong.
    fn explain(&self, state: &SolutionState) -> Option<Fault> {
        (0..self.sent.len()).find_map(|at| {
            let mut twice = self.known.clone();
            twice.change(&self.sent[at].delta);
            if twice.judge(state).is_none() {
                let detail = format!("update {} counts twice", at + 1);
                return Some((Invariant::UpdatesCountOnce, detail));
            }
            let mut without = self.first.clone();
            let others = self.sent.iter().enumerate().filter(|(other, _)| *other != at);
            others.for_each(|(_, sent)| without.change(&sent.delta));
            let detail = format!("update {} is missing", at + 1);
            without.judge(state).is_none().then_some((Invariant::AcknowledgedUpdatesCount, detail))
        })
    }
}
