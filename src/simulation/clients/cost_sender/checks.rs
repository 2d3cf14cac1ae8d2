//! The checks of the response to each update.
//!
//! Durable data may be missing only if a fault has destroyed data of the session. The loss is then
//! recorded with its cause, and is no violation.

use std::time::Duration;

use weir_policy::access::Permission;
use weir_policy::durability::{Persistence, epoch_of};
use weir_policy::ids::SystemVersion;
use weir_policy::invariants::Invariant;
use weir_policy::names::NameError;
use weir_runtime::moment::Moment;
use weir_session::messages::UpdateVerdicts;
use weir_session::solve::UpdateVerdict;

use super::CostSender;
use crate::checks::findings::LossCause;
use crate::clients::acknowledgement::Acknowledgement;
use crate::cluster::machine::Process;

/// Maximum latency of an update in the absence of faults. This is ten times the latency objective,
/// because a large update may have to wait for a solver run to finish.
const MAX_LATENCY: Duration = Duration::from_millis(100);

impl CostSender {
    /// Checks that `process` resolves the session's name to the session, if it can resolve it.
    pub(super) async fn check_name(&self, process: &Process) {
        // Before that, the session and its name may be lost with their node.
        let is_durable = self.sent.iter().any(|sent| sent.durable().is_some());
        let Some(name) = self.name.filter(|_| is_durable) else { return };

        let request = Box::pin(process.node.resolve(Permission::Read, name));
        let found = match self.machines.call(process, request).await {
            Some(Ok(session)) => Some(session),
            Some(Err(error)) if error == NameError::Unknown(name).into() => None,
            Some(Err(_)) | None => return,
        };

        let cause = self.machines.loss_cause(self.session).or(self.machines.name_loss_cause(name));
        let is_violation = found != Some(self.session) && !self.record_loss(cause, "the name");
        let failure = is_violation.then(|| {
            let node = self.machines.machine(process).name();
            let found = if found.is_some() { "another session" } else { "no session" };
            (Invariant::NamesAreStable, format!("{node} resolved `{name}` to {found}"))
        });
        self.record_check(&[Invariant::NamesAreStable], failure);
    }

    /// Checks that the response to an update came in time, not counting faults and storms.
    pub(super) fn check_latency(&self, index: usize, sent_at: Moment) {
        let calm_since = self.storms.calm_since(self.clock.now());
        let waited = self.machines.healthy_time_since(sent_at.max(calm_since));
        let failure = (waited > MAX_LATENCY).then(|| {
            let detail =
                format!("update {} took {waited:?} although no fault was active", index + 1);
            (Invariant::LatencyIsBounded, detail)
        });
        self.record_check(&[Invariant::RequestsAreAnswered, Invariant::LatencyIsBounded], failure);
    }

    /// Checks that an update was accepted by the session's current owner, and that the owner could
    /// reach the store if it acknowledged the update as durable.
    pub(super) fn check_ownership(
        &mut self,
        index: usize,
        sent_at: Moment,
        response: &UpdateVerdicts,
    ) {
        let accepted = response.verdicts.iter().find_map(|verdict| match verdict {
            UpdateVerdict::Accepted { system_version, .. } => Some(*system_version),
            _ => None,
        });
        let Some(version) = accepted else {
            return;
        };

        self.check_epoch(index, version);
        if response.persistence == Some(Persistence::Durable) {
            self.check_store_was_reachable(index, sent_at, version);
        }
    }

    /// Checks that `version` is not of an epoch that a later one has replaced.
    fn check_epoch(&mut self, index: usize, version: SystemVersion) {
        // No node knows of the epochs that the store has lost.
        if self.machines.is_rolled_back(self.session) {
            return;
        }

        let epoch = epoch_of(version.0);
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
    }

    /// Checks that the node that has acknowledged `version` as durable could reach the store.
    fn check_store_was_reachable(&self, index: usize, sent_at: Moment, version: SystemVersion) {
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

    /// Records the response to the update at `index`. If an earlier response was durable, checks
    /// that this one is a duplicate with the same version.
    pub(super) fn track_verdicts(
        &mut self,
        index: usize,
        sent_at: Moment,
        response: &UpdateVerdicts,
    ) {
        let sent = &self.sent[index];
        let is_new = matches!(response.verdicts[0], UpdateVerdict::Accepted { .. });
        let sent_at = if is_new { sent_at } else { sent.sent_at };
        let mut acknowledgement = Acknowledgement::new(response, sent_at);
        let version = acknowledgement.map(|acknowledgement| acknowledgement.version);

        if let Some(durable) = sent.durable() {
            let is_lost = is_new || version != Some(durable.version);
            // A corrupt record may cost the session, but never a part of its updates.
            let cause = self.machines.loss_cause(self.session);
            let cause = cause.filter(|cause| *cause != LossCause::Corrupted);
            let failure = (is_lost && !self.record_loss(cause, &format!("update {}", index + 1)))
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

    /// Handles a missing session, which is a violation if its creation or any of its updates was
    /// acknowledged as durable.
    pub(super) fn on_session_gone(&self) {
        let durable = self.sent.iter().rposition(|sent| sent.durable().is_some());
        let detail = match durable {
            Some(index) => Some(format!("the session is gone, so {}", self.describe_loss(index))),
            None if self.is_creation_durable => {
                Some("the session is gone, although its creation was acknowledged".to_owned())
            }
            None => None,
        };

        let failure = detail
            .filter(|_| !self.record_loss(self.machines.loss_cause(self.session), "the session"))
            .map(|detail| (Invariant::AcknowledgedUpdatesSurvive, detail));
        self.record_check(&[Invariant::AcknowledgedUpdatesSurvive], failure);
    }

    /// Names the node that accepted updates in the epoch of `version`.
    fn owner(&self, version: SystemVersion) -> String {
        let owner = self.trace.accepted_by(self.session, version);
        owner.map_or_else(|| "the owner".to_owned(), |node| node.to_string())
    }

    pub(super) fn describe_loss(&self, index: usize) -> String {
        let number = index + 1;
        let Some(Acknowledgement { version, is_durable, .. }) = self.sent[index].acknowledgement
        else {
            return format!("update {number} was lost");
        };
        let owner = self.owner(version);
        let durable = if is_durable { " as durable" } else { "" };
        format!("update {number} was lost after {owner} had acknowledged it{durable}")
    }

    /// Records that the client has missed what is `lost` if that has a `cause`, and returns whether it has.
    fn record_loss(&self, cause: Option<LossCause>, lost: &str) -> bool {
        let Some(cause) = cause else { return false };
        self.trace.log(self.clock.now(), &self.label, self.findings.record_loss(cause, lost));
        true
    }
}
