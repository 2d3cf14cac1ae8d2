//! The part of the final check that covers the updates of storms.

use weir_session::query::SolutionState;
use weir_session::solve::UpdateVerdict;
use weir_solver::{Change, Update};

use super::{AttemptError, CostSender};
use crate::checks::findings::CheckFailure;
use crate::clients::acknowledgement::Acknowledgement;
use crate::clients::storm::{Status, StormTarget, find_miscounted_updates};
use crate::cluster::machine::Process;

/// Number of updates that are sent again in one request.
const BATCH_SIZE: usize = 500;

impl CostSender {
    /// Resends the updates of storms that `epoch` may lack, after which the outcome of each is known.
    /// Returns `None` if that must be tried again.
    pub(super) async fn confirm_storm_updates(&self, process: &Process, epoch: u64) -> Option<()> {
        let Some(target) = &self.storm_target else { return Some(()) };
        for batch in target.unconfirmed(self.session, epoch).chunks(BATCH_SIZE) {
            let sent_at = self.clock.now();
            let updates = batch.iter().map(|(_, update)| update.clone()).collect();
            let request = process.node.apply_updates(self.session, updates);
            let response = self.machines.call(process, request).await?.ok()?;
            self.machines.record_verdicts(self.session, &response);

            for ((index, _), verdict) in batch.iter().zip(&response.verdicts) {
                let sent_at = match verdict {
                    UpdateVerdict::OutcomeUnknown => return None,
                    UpdateVerdict::Duplicate { .. } => target.first_sent_at(*index),
                    _ => sent_at,
                };

                let acknowledgement =
                    Acknowledgement::for_verdict(verdict, response.persistence, sent_at);
                target.set_status(
                    *index,
                    acknowledgement.map_or(Status::NotApplied, Status::Accepted),
                );
                if let Some(Acknowledgement { version, .. }) = acknowledgement {
                    self.requests.accept(
                        target.request(*index),
                        self.session,
                        version,
                        self.clock.now(),
                    );
                }
            }
        }
        Some(())
    }

    /// Checks the system and the solved `state` of a session whose updates all commute. Asks for a
    /// retry if the system of that state could not be read.
    pub(super) async fn check_system_after_storms(
        &mut self,
        target: &StormTarget,
        process: &Process,
        state: &SolutionState,
        epoch: u64,
    ) -> Result<Option<CheckFailure>, AttemptError> {
        let found = match self.read_system(process, state).await.ok_or(AttemptError::Retry)? {
            Ok(found) => found,
            Err(failure) => return Ok(Some(failure)),
        };

        // The agents check the costs that they report.
        let mut reported = Update::default();
        for row in 0..target.reserved_rows().min(found.order()) {
            reported.edit_b(row, Change::Set(found.cost(row)), None);
        }
        let accepted = target.accepted(self.session).into_iter().map(|(_, update)| update);
        for update in accepted.chain([reported]) {
            self.initial.apply(&update);
            self.model.apply(&update);
        }

        // This also adds the unkeyed updates to the model.
        let failure = self.check_final_state(state, epoch);
        Ok(find_miscounted_updates(&found, &self.model).or(failure))
    }
}
