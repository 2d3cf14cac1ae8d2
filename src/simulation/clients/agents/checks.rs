//! The checks of a session with agents. The agents report concurrently, so a check notes which
//! reports are applied before it reads, and allows for those that are sent while it does.

use std::time::Duration;

use weir_policy::cost_merge::CostAggregation;
use weir_policy::durability::epoch_of;
use weir_policy::invariants::Invariant::{FalseReportsAreMasked, OnlySilentAgentsExpire};
use weir_policy::reports::membership::AgentState;
use weir_protocol::status::{SessionState, SessionStatus};
use weir_session::error::NodeError;
use weir_session::query::{SolutionState, Unknowns};

use super::{Agents, AppliedReport};
use crate::checks::findings::CheckFailure;
use crate::clients::pool::MachinePool;
use crate::trace::details::Reading;

/// How long a check waits for the session to solve the latest reports, before it is skipped.
const SOLVE_TIMEOUT: Duration = Duration::from_secs(1);
/// Number of times to live within which all agents must expire after the last report. Faults of the
/// store delay an expiry while the session still responds.
const MAX_EXPIRY_WAITS: u32 = 50;

impl Agents {
    /// Returns the latest applied report of each agent.
    fn applied_reports(&self) -> Vec<Option<AppliedReport>> {
        self.histories.borrow().iter().map(|history| history.applied).collect()
    }

    /// Returns whether a state of `epoch` must still have `report`, or a later one of its agent.
    fn must_count(&self, machines: &MachinePool, report: &AppliedReport, epoch: u64) -> bool {
        let age = self.clock.now().since(report.acknowledgement.sent_at);
        report.acknowledgement.must_survive(epoch)
            && !machines.is_rolled_back(self.session)
            && self.plan.time_to_live().is_none_or(|time_to_live| age < time_to_live)
    }

    /// Checks that each reported entry of `b` lies within the range of the true reports. Skips the
    /// check and returns `None` unless the state must include a report of every honest agent.
    pub(super) async fn check_masking(&self, machines: &MachinePool) -> Option<()> {
        let applied = self.applied_reports();
        let version =
            applied.iter().flatten().map(|report| report.acknowledgement.version).max()?;

        let process = machines.process().await;
        let read = process.node.read_solved(self.session, version, SOLVE_TIMEOUT, Unknowns::ALL);
        let read = machines.call(&process, read).await?.ok()?;
        let state = read.state.filter(|state| state.system_version >= version)?;

        let residuals = self.model.residual_rows(&state.x);
        let aggregate = Vec::from_iter(residuals[..self.rows()].iter().map(|residual| -residual));
        let reading = Reading::Aggregate { value: aggregate[0] };
        self.trace.log_reading(self.clock.now(), &self.session_name, reading);

        if self.plan.aggregation() == Some(CostAggregation::Sum) {
            return None;
        }

        let epoch = epoch_of(state.system_version.0);
        let counted = |report: &Option<AppliedReport>| {
            report.filter(|report| self.must_count(machines, report, epoch))
        };
        let honest = &applied[..usize::from(self.plan.honest)];
        let honest: Vec<AppliedReport> = honest.iter().map(counted).collect::<Option<_>>()?;

        // A later version may still be being solved.
        let failure = if !state.converged && state.system_version == version {
            Some((FalseReportsAreMasked, format!("version {} did not converge", version.0)))
        } else {
            self.find_unmasked(&state, &aggregate, &honest)
        };
        self.findings.record(&[FalseReportsAreMasked], &self.label, failure);
        Some(())
    }

    /// Describes the first entry of `aggregate` that is outside the range of the true reports, from
    /// those in `honest` on.
    fn find_unmasked(
        &self,
        state: &SolutionState,
        aggregate: &[f64],
        honest: &[AppliedReport],
    ) -> Option<CheckFailure> {
        let histories = self.histories.borrow();
        let possible = histories.iter().zip(honest);
        let possible = possible.flat_map(|(history, applied)| &history.sent[applied.index..]);
        let true_reports = Vec::from_iter(possible.filter(|report| !report.is_false));
        let slack = state.residual_norm + 1e-9;

        aggregate.iter().enumerate().find_map(|(row, value)| {
            let reported = || true_reports.iter().map(|report| report.values[row]);
            let min = reported().reduce(f64::min)?;
            let max = reported().reduce(f64::max)?;
            (!(min - slack..=max + slack).contains(value)).then(|| {
                let detail = format!(
                    "b[{row}] is {value:.3e}, but the true reports range from {min:.3e} to {max:.3e}"
                );
                (FalseReportsAreMasked, detail)
            })
        })
    }

    /// Reads the status. Returns `None` if the node does not respond.
    async fn status(&self, machines: &MachinePool) -> Option<Result<SessionStatus, NodeError>> {
        let process = machines.process().await;
        machines.call(&process, process.node.status_with_agents(self.session)).await
    }

    /// Checks that each agent that has reported within its time to live is an active member with its
    /// values.
    pub(super) async fn check_members(&self, machines: &MachinePool) {
        let applied = self.applied_reports();
        let Some(Ok(status)) = self.status(machines).await else { return };
        // The list is read after the rest of the status, and must be of the same epoch.
        let Some(Ok(later)) = self.status(machines).await else { return };
        let epoch = epoch_of(status.system_version.0);
        if status.agents_unavailable
            || status.state == SessionState::Ended
            || epoch != epoch_of(later.system_version.0)
        {
            return;
        }

        let is_active = |name: &String| {
            let agent = status.agents.iter().find(|agent| agent.node_id == *name);
            agent.is_some_and(|agent| {
                agent.state == AgentState::Active && agent.entries == self.rows()
            })
        };
        // A node that has lost its lease still returns the status of its own, earlier epoch.
        let must_be_listed = |report: AppliedReport| {
            epoch_of(report.acknowledgement.version.0) <= epoch
                && self.must_count(machines, &report, epoch)
        };
        let recent = (0..self.plan.count()).zip(applied);
        let recent = recent.filter(|(_, report)| report.is_some_and(must_be_listed));
        let inactive =
            recent.map(|(index, _)| self.agent_label(index)).find(|name| !is_active(name));

        let failure = inactive.map(|name| {
            let detail = format!("{name} has reported within its time to live, but is not active");
            (OnlySilentAgentsExpire, detail)
        });
        self.findings.record(&[OnlySilentAgentsExpire], &self.label, failure);
    }

    /// Waits until no agent is active. Each outage restarts their time to live, so only the time in
    /// which the session responds counts toward the limit.
    pub(super) async fn check_all_expire(&self, machines: &MachinePool, time_to_live: Duration) {
        let mut responses = 0;
        while responses < MAX_EXPIRY_WAITS {
            self.clock.sleep(time_to_live).await;
            match self.status(machines).await {
                Some(Ok(status)) => {
                    let active = status.membership.map_or(0, |membership| membership.active);
                    if active == 0 || status.state == SessionState::Ended {
                        return self.findings.record(&[OnlySilentAgentsExpire], &self.label, None);
                    }
                    responses += 1;
                }
                Some(Err(NodeError::UnknownSession(_) | NodeError::RestoreFailed { .. })) => return,
                Some(Err(_)) | None => machines.rotate(),
            }
        }

        let detail =
            format!("agents are still active after {MAX_EXPIRY_WAITS} times their time to live");
        self.findings.record(&[], &self.label, Some((OnlySilentAgentsExpire, detail)));
    }
}
