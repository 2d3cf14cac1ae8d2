//! How a sender makes sure in the end that each of its updates counts once.

use std::time::Duration;

use super::{CostSender, SendError};
use crate::node::NodeError;
use crate::policy::durability::epoch_of;
use crate::policy::invariants::Invariant;
use crate::session::messages::SolutionState;
use crate::simulation::checker::ReferenceModel;
use crate::simulation::findings::CheckFailure;
use crate::simulation::machine::Process;

/// How often a client looks whether its system is solved.
const POLL_INTERVAL: Duration = Duration::from_millis(1);

impl CostSender {
    /// Sends again what may have been lost with a process or a worker, waits until the session has solved all of
    /// it, and compares.
    pub(super) async fn final_check(&mut self) {
        loop {
            let process = self.machines.process().await;
            match self.resend_and_verify(&process).await {
                Some(Ok(())) => return,
                Some(Err(SendError::SessionGone)) => return self.on_session_gone(),
                Some(Err(SendError::Rejected(reason))) => {
                    return self.record_check(&[], Some((Invariant::RequestsAreAnswered, reason)));
                }
                None => self.clock.sleep(self.reconnects_after.unwrap_or_default()).await,
            }
        }
    }

    async fn resend_and_verify(&mut self, process: &Process) -> Option<Result<(), SendError>> {
        let (epoch, _) = match self.epoch_and_version(process).await? {
            Ok(current) => current,
            Err(reason) => return Some(Err(reason)),
        };
        let may_be_lost = self.may_have_lost();
        for index in 0..self.sent.len() {
            self.sent[index].is_durable &= !may_be_lost;
            if !self.sent[index].is_durable && self.sent[index].confirmed_epoch != Some(epoch) {
                match self.try_send(index, process).await? {
                    Ok(()) => self.sent[index].confirmed_epoch = Some(epoch),
                    Err(reason) => return Some(Err(reason)),
                }
            }
        }
        let version = match self.epoch_and_version(process).await? {
            // What was confirmed was so for an earlier life.
            Ok((current_epoch, _)) if current_epoch != epoch => return None,
            Ok((_, version)) => version,
            Err(reason) => return Some(Err(reason)),
        };
        loop {
            let request = process.node.solution(self.session);
            match self.machines.call(process, request).await? {
                Ok(state) if epoch_of(state.system_version.0) != epoch => return None,
                Ok(state) if state.system_version.0 < version => {
                    let state_version = state.system_version.0;
                    let detail = format!(
                        "version {state_version} is shown after version {version} was told"
                    );
                    let failure = (Invariant::StatesAreNotStale, detail);
                    self.record_check(&[Invariant::StatesAreNotStale], Some(failure));
                    return Some(Ok(()));
                }
                Ok(state) if state.converged => {
                    self.record_check(&[Invariant::StatesAreNotStale], None);
                    let failure = self.check_final_state(&state, epoch);
                    self.record_check(ReferenceModel::checked_invariants(&state), failure);
                    return Some(Ok(()));
                }
                Err(NodeError::UnknownSession(_)) => return Some(Err(SendError::SessionGone)),
                Err(NodeError::Unreachable { .. }) => return None,
                Ok(_) | Err(_) => self.clock.sleep(POLL_INTERVAL).await,
            }
        }
    }

    /// The life that the session is in, and the version of its system.
    async fn epoch_and_version(&self, process: &Process) -> Option<Result<(u64, u64), SendError>> {
        match self.machines.call(process, process.node.status(self.session)).await? {
            Ok(status) => {
                let version = status.system_version.0;
                Some(Ok((epoch_of(version), version)))
            }
            Err(NodeError::UnknownSession(_)) => Some(Err(SendError::SessionGone)),
            Err(_) => None,
        }
    }

    /// What is wrong with the last state, in which all named updates count.
    fn check_final_state(&mut self, state: &SolutionState, epoch: u64) -> Option<CheckFailure> {
        if self.may_have_lost() {
            self.unkeyed.allow_losses();
        }
        let unkeyed = match self.unkeyed.applied_sum(&self.model.residual_rows(&state.x), epoch) {
            Ok(sum) => sum,
            Err(failure) => return Some(failure),
        };
        self.initial.apply(&unkeyed);
        self.model.apply(&unkeyed);
        self.model.check(state).map(|failure| self.diagnose(state).unwrap_or(failure))
    }

    /// The one update that is missing from a state, or counts twice in it, if that is what is wrong.
    fn diagnose(&self, state: &SolutionState) -> Option<CheckFailure> {
        (0..self.sent.len()).find_map(|index| {
            let mut twice = self.model.clone();
            twice.apply(&self.sent[index].update);
            if twice.check(state).is_none() {
                let detail = format!("update {} counts twice", index + 1);
                return Some((Invariant::UpdatesApplyOnce, detail));
            }
            let mut without = self.initial.clone();
            let others = self.sent.iter().enumerate().filter(|(other, _)| *other != index);
            others.for_each(|(_, sent)| without.apply(&sent.update));
            let detail = format!("update {} is missing", index + 1);
            without
                .check(state)
                .is_none()
                .then_some((Invariant::AcknowledgedUpdatesSurvive, detail))
        })
    }
}
