//! The sender's final check that each of its updates was applied exactly once.

use std::time::Duration;

use weir_policy::durability::epoch_of;
use weir_policy::invariants::Invariant;
use weir_runtime::traced_message::Label;
use weir_session::error::NodeError;
use weir_session::query::SolutionState;

use super::{CostSender, SendError};
use crate::checks::checker::ReferenceModel;
use crate::checks::findings::CheckFailure;
use crate::cluster::machine::Process;

/// Interval at which a simulated client, after its last update, reads the session's solution until
/// it has converged.
const POLL_INTERVAL: Duration = Duration::from_millis(1);

impl CostSender {
    /// Resends the updates that a crash or a worker panic may have lost, waits for the session to
    /// converge, and checks its state against the model.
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
        let rollbacks = self.machines.rollbacks(self.session);
        let history = Some((epoch, rollbacks.len()));
        let has_replacements = self.has_replacements();
        for index in 0..self.sent.len() {
            let is_safe = self.sent[index]
                .durable()
                .is_some_and(|acknowledgement| acknowledgement.excuse(&rollbacks).is_none());
            if (has_replacements || !is_safe) && self.sent[index].confirmed_in != history {
                match self.try_send(index, process).await? {
                    Ok(()) => self.sent[index].confirmed_in = history,
                    Err(reason) => return Some(Err(reason)),
                }
            }
        }
        self.confirm_storm_updates(process, epoch, &rollbacks).await?;

        let version = match self.epoch_and_version(process).await? {
            // The epoch changed, so the confirmations above no longer hold.
            Ok((current_epoch, _)) if current_epoch != epoch => return None,
            Ok((_, version)) => version,
            Err(reason) => return Some(Err(reason)),
        };
        loop {
            let request = process.node.solution(self.session);
            let label = || Label::new("Read");
            match self.machines.request(process, Some(self.session), label, request).await? {
                Ok(_) if self.machines.rollbacks(self.session).len() > rollbacks.len() => {
                    return None;
                }
                Ok(state) if epoch_of(state.system_version.0) != epoch => return None,
                Ok(state) if state.system_version.0 < version => {
                    let state_version = state.system_version.0;
                    let detail = format!(
                        "a read returned version {state_version} after version {version} was reported"
                    );
                    let failure = (Invariant::StatesAreNotStale, detail);
                    self.record_check(&[Invariant::StatesAreNotStale], Some(failure));
                    return Some(Ok(()));
                }
                Ok(state) if state.converged => {
                    self.record_check(&[Invariant::StatesAreNotStale], None);
                    let failure = if has_replacements {
                        self.check_replaced_system(process, &state).await?
                    } else if let Some(target) = self.storm_target.clone() {
                        self.check_system_after_storms(&target, process, &state, epoch).await?
                    } else {
                        self.check_final_state(&state, epoch)
                    };
                    self.record_check(ReferenceModel::checked_invariants(&state), failure);
                    return Some(Ok(()));
                }
                Err(NodeError::UnknownSession(_)) => return Some(Err(SendError::SessionGone)),
                Err(NodeError::Unreachable { .. }) => return None,
                Ok(_) | Err(_) => self.clock.sleep(POLL_INTERVAL).await,
            }
        }
    }

    /// Returns the session's current epoch and system version.
    async fn epoch_and_version(&self, process: &Process) -> Option<Result<(u64, u64), SendError>> {
        let label = || Label::new("Status");
        let request = process.node.status(self.session);
        match self.machines.request(process, Some(self.session), label, request).await? {
            Ok(status) => {
                let version = status.system_version.0;
                Some(Ok((epoch_of(version), version)))
            }
            Err(NodeError::UnknownSession(_)) => Some(Err(SendError::SessionGone)),
            Err(_) => None,
        }
    }

    /// Checks a session's final solution against the client's own copy of `A` and `b`, in which
    /// every update with an idempotency key is applied exactly once.
    pub(super) fn check_final_state(
        &mut self,
        state: &SolutionState,
        epoch: u64,
    ) -> Option<CheckFailure> {
        let durable =
            self.unkeyed.acknowledgements().filter(|acknowledgement| acknowledgement.is_durable);
        for acknowledgement in durable {
            _ = self.is_loss_excused(acknowledgement);
        }
        let residual = self.model.residual_rows(&state.x);
        let rollbacks = self.machines.rollbacks(self.session);
        let unkeyed = match self.unkeyed.applied_sum(&residual, epoch, &rollbacks) {
            Ok(sum) => sum,
            Err(failure) => return Some(failure),
        };
        self.initial.apply(&unkeyed);
        self.model.apply(&unkeyed);
        self.model.check(state).map(|failure| self.diagnose(state).unwrap_or(failure))
    }

    /// Tries to explain a solution that does not match the client's copy of the system by a single
    /// update that is missing or was applied twice.
    fn diagnose(&self, state: &SolutionState) -> Option<CheckFailure> {
        (0..self.sent.len()).find_map(|index| {
            let mut twice = self.model.clone();
            twice.apply_sent(&self.sent[index].update);
            if twice.check(state).is_none() {
                let detail = format!("update {} was applied twice", index + 1);
                return Some((Invariant::UpdatesApplyOnce, detail));
            }
            let mut without = self.initial.clone();
            let others = self.sent.iter().enumerate().filter(|(other, _)| *other != index);
            for (_, sent) in others {
                _ = without.apply_sent(&sent.update);
            }
            without
                .check(state)
                .is_none()
                .then(|| (Invariant::AcknowledgedUpdatesSurvive, self.describe_loss(index)))
        })
    }
}
