//! The sender's final check that each of its updates was applied exactly once.

use std::time::Duration;

use weir_policy::durability::epoch_of;
use weir_policy::invariants::Invariant;
use weir_runtime::traced_message::Label;
use weir_session::error::NodeError;
use weir_session::query::SolutionState;

use super::{AttemptError, CostSender, SendError};
use crate::checks::findings::CheckFailure;
use crate::checks::reference_model::ReferenceModel;
use crate::cluster::machine::Process;

/// Interval at which a simulated client, after its last update, reads the session's solution until
/// it has converged.
const POLL_INTERVAL: Duration = Duration::from_millis(1);

impl CostSender {
    /// Resends the updates that a crash or a worker panic may have lost, waits for the session to
    /// converge, and checks its state against the model.
    pub(super) async fn final_check(&mut self) {
        // After a rollback, the client cannot know which updates the session should have.
        while !self.machines.is_rolled_back(self.session) {
            let process = self.machines.process().await;
            match self.resend_and_verify(&process).await {
                Ok(()) => return,
                Err(AttemptError::GiveUp(SendError::SessionGone)) => return self.on_session_gone(),
                Err(AttemptError::GiveUp(SendError::Rejected(reason))) => {
                    return self.record_check(&[], Some((Invariant::RequestsAreAnswered, reason)));
                }
                Err(AttemptError::Retry) => {
                    self.clock.sleep(self.reconnects_after.unwrap_or_default()).await;
                }
            }
        }
    }

    async fn resend_and_verify(&mut self, process: &Process) -> Result<(), AttemptError> {
        let epoch = epoch_of(self.current_version(process).await?);

        let has_replacements = self.has_replacements();
        for index in 0..self.sent.len() {
            let is_safe = self.sent[index].durable().is_some();
            let is_confirmed = self.sent[index].confirmed_in == Some(epoch);
            if (has_replacements || !is_safe) && !is_confirmed {
                self.try_send(index, process).await?;
                self.sent[index].confirmed_in = Some(epoch);
            }
        }
        self.confirm_storm_updates(process, epoch).await.ok_or(AttemptError::Retry)?;

        let version = self.current_version(process).await?;
        if epoch_of(version) != epoch {
            // The confirmations above no longer hold.
            return Err(AttemptError::Retry);
        }
        self.verify_solution(process, epoch, version).await
    }

    /// Reads the solution until it has converged, and checks it. No read may be older than `version`.
    /// Asks for a retry if the connection breaks, or the session has left `epoch`.
    async fn verify_solution(
        &mut self,
        process: &Process,
        epoch: u64,
        version: u64,
    ) -> Result<(), AttemptError> {
        loop {
            let request = process.node.solution(self.session);
            let label = || Label::new("Read");
            let response = self.machines.request(process, Some(self.session), label, request).await;

            match response.ok_or(AttemptError::Retry)? {
                Ok(_) if self.machines.is_rolled_back(self.session) => {
                    return Err(AttemptError::Retry);
                }
                Ok(state) if epoch_of(state.system_version.0) != epoch => {
                    return Err(AttemptError::Retry);
                }
                Ok(state) if state.system_version.0 < version => {
                    let state_version = state.system_version.0;
                    let detail = format!(
                        "a read returned version {state_version} after version {version} was reported"
                    );
                    let failure = (Invariant::StatesAreNotStale, detail);
                    self.record_check(&[Invariant::StatesAreNotStale], Some(failure));
                    return Ok(());
                }
                Ok(state) if state.converged => {
                    self.record_check(&[Invariant::StatesAreNotStale], None);
                    return self.verify_converged(process, &state, epoch).await;
                }
                Err(NodeError::UnknownSession(_) | NodeError::RestoreFailed { .. }) => {
                    return Err(AttemptError::GiveUp(SendError::SessionGone));
                }
                Err(NodeError::Unreachable { .. }) => return Err(AttemptError::Retry),
                Ok(_) | Err(_) => self.clock.sleep(POLL_INTERVAL).await,
            }
        }
    }

    /// Records the check of a converged `state` that suits the kinds of updates that it has had.
    async fn verify_converged(
        &mut self,
        process: &Process,
        state: &SolutionState,
        epoch: u64,
    ) -> Result<(), AttemptError> {
        let failure = if self.has_replacements() {
            self.check_replaced_system(process, state).await?
        } else if let Some(target) = self.storm_target.clone() {
            self.check_system_after_storms(&target, process, state, epoch).await?
        } else {
            self.check_final_state(state, epoch)
        };
        self.record_check(ReferenceModel::checked_invariants(state), failure);
        Ok(())
    }

    /// Reads the session's current system version.
    async fn current_version(&self, process: &Process) -> Result<u64, AttemptError> {
        let label = || Label::new("Status");
        let request = process.node.status(self.session);
        match self.machines.request(process, Some(self.session), label, request).await {
            Some(Ok(status)) => Ok(status.system_version.0),
            Some(Err(NodeError::UnknownSession(_) | NodeError::RestoreFailed { .. })) => {
                Err(AttemptError::GiveUp(SendError::SessionGone))
            }
            Some(Err(_)) | None => Err(AttemptError::Retry),
        }
    }

    /// Checks a session's final solution against the client's own copy of `A` and `b`, in which
    /// every update with an idempotency key is applied exactly once.
    pub(super) fn check_final_state(
        &mut self,
        state: &SolutionState,
        epoch: u64,
    ) -> Option<CheckFailure> {
        let residual = self.model.residual_rows(&state.x);
        let unkeyed = match self.unkeyed.applied_sum(&residual, epoch) {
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
