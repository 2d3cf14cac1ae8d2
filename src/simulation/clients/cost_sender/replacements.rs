//! Replacements of the whole system, and the final check of a session that has had some.
//!
//! Additions commute, but a replacement does not commute with them, and an update that was lost in
//! a failover is resent after later ones. The client therefore resends every update in the final
//! epoch, and replays them in the order of the versions that the session reports.

use rand::RngExt;
use weir_policy::invariants::Invariant;
use weir_protocol::queries::system::SystemSnapshot;
use weir_session::query::{GetSystem, SolutionState};
use weir_session::solve::SourcedUpdate;
use weir_solver::advanced::LinearSystem;
use weir_solver::{Assignments, Update, gallery};

use super::{AttemptError, CostSender, SentUpdate};
use crate::checks::findings::CheckFailure;
use crate::checks::reference_model::ReferenceModel;
use crate::cluster::machine::Process;

impl CostSender {
    /// Returns a resistor grid with up to about twice as many unknowns as the initial system.
    pub(super) fn random_system(&mut self) -> LinearSystem {
        let side = self.rng.random_range(2..=(2 * self.initial.order()).isqrt() + 1);
        gallery::resistor_grid(side, self.rng.random()).expect("the side is at least 2")
    }

    /// Returns new values for all of `b`, and a multiple of `A`.
    pub(super) fn random_assignments(&mut self) -> Update {
        let rows = 0..self.model.order() as u32;
        let b = rows.map(|row| (row, self.rng.random_range(-1.0..1.0))).collect();
        let factor = self.rng.random_range(0.9..1.1);
        let entries = self
            .model
            .entries()
            .map(|((row, col), value)| (row as u32, col as u32, factor * value));
        Update::new().with_assignments(Assignments::new(b, entries.collect()))
    }

    /// Returns whether an update has overwritten others, so that their order matters.
    pub(super) fn has_replacements(&self) -> bool {
        let overwrites = |sent: &SourcedUpdate| {
            sent.is_replacement()
                || sent
                    .content
                    .as_edits()
                    .is_some_and(|update| update.parts().assignments.is_some())
        };
        self.sent.iter().any(|sent| overwrites(&sent.update))
    }

    /// Checks the session's system, bit for bit, and its solved `state` against a replay of the
    /// accepted updates. Asks for a retry if the system of that state could not be read.
    pub(super) async fn check_replaced_system(
        &self,
        process: &Process,
        state: &SolutionState,
    ) -> Result<Option<CheckFailure>, AttemptError> {
        let found = self.read_system(process, state).await.ok_or(AttemptError::Retry)?;
        Ok(match (found, self.replay()) {
            (Err(failure), _) | (_, Err(failure)) => Some(failure),
            (Ok(found), Ok(model)) if found.digests() == model.digests() => model.check(state),
            (Ok(_), Ok(_)) => {
                let version = state.system_version.0;
                let detail = format!("version {version} is not the result of the accepted updates");
                Some((Invariant::UpdatesApplyOnce, detail))
            }
        })
    }

    /// Reads the session's system. Returns `None` unless it is that of `state`.
    pub(super) async fn read_system(
        &self,
        process: &Process,
        state: &SolutionState,
    ) -> Option<Result<ReferenceModel, CheckFailure>> {
        let read = self.machines.call(process, process.node.query(self.session, GetSystem));
        let SystemSnapshot { system_version, matrix, b, .. } = read.await?.ok()?;
        (system_version == state.system_version).then(|| match LinearSystem::new(matrix, b) {
            Ok(system) => Ok(ReferenceModel::new(&system, 0.0)),
            Err(errors) => {
                Err((Invariant::UpdatesApplyOnce, format!("the system is invalid: {errors:?}")))
            }
        })
    }

    /// Checks that each replacement was applied before all later updates. One that was lost is resent
    /// after them, and must then be rejected.
    fn check_order_of_replacements(&self) -> Result<(), CheckFailure> {
        let mut first_later_version = None;
        for (index, sent) in self.sent.iter().enumerate().rev() {
            let number = index + 1;
            match (sent.version(), first_later_version) {
                _ if !sent.update.is_replacement() => {}
                (None, None) => {
                    let detail = format!("update {number}, a valid replacement, was rejected");
                    return Err((Invariant::ClientsAreServed, detail));
                }
                (Some(version), Some(later)) if later < version => {
                    let detail = format!("update {number}, a replacement, undid a later update");
                    return Err((Invariant::AcknowledgedUpdatesSurvive, detail));
                }
                (None, Some(_)) | (Some(_), _) => {}
            }
            first_later_version = first_later_version.into_iter().chain(sent.version()).min();
        }
        Ok(())
    }

    /// Applies the accepted updates to the initial system, in the order of their versions.
    fn replay(&self) -> Result<ReferenceModel, CheckFailure> {
        self.check_order_of_replacements()?;

        let with_version = |sent: &SentUpdate| Some((sent.version()?, sent.update.clone()));
        let mut accepted = Vec::from_iter(self.sent.iter().filter_map(with_version));
        let of_storms = self.storm_target.iter().flat_map(|target| target.accepted(self.session));
        accepted
            .extend(of_storms.map(|(version, update)| (version, SourcedUpdate::new(update, None))));
        accepted.sort_by_key(|(version, _)| *version);

        let mut model = self.initial.clone();
        for (version, update) in accepted {
            if !model.apply_sent(&update) {
                let detail =
                    format!("version {} was accepted with an index out of range", version.0);
                return Err((Invariant::UpdatesApplyOnce, detail));
            }
        }
        Ok(model)
    }
}
