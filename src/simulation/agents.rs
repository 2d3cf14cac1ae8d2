//! Simulated agents, honest and Byzantine, that report the same entries of `b` to a session.
//!
//! After each report the checker reads `x`, recovers the aggregated `b` as `A x`, and checks that
//! it lies within the range of the honest reports. If agents have a time to live, it also checks
//! that exactly the silent ones expire.

use std::time::Duration;

use rand::RngExt;
use rand::seq::SliceRandom;
use rand_chacha::ChaCha8Rng;
use weir_policy::durability::{Persistence, epoch_of};
use weir_policy::ids::{PublicKey, SessionId, SystemVersion};
use weir_policy::invariants::Invariant;
use weir_policy::reports::membership::AgentState;
use weir_policy::reports::{Action, CostReport, ReportError};
use weir_protocol::cluster::TimedOperation;
use weir_protocol::costs::signed_bytes;
use weir_protocol::keys::{Hex, SigningKey};
use weir_protocol::status::{SessionState, SessionStatus};
use weir_runtime::clock::Clock;
use weir_runtime::traced_message::Label;
use weir_session::error::NodeError;
use weir_session::messages::UpdateVerdicts;
use weir_session::query::{SolutionState, Unknowns};
use weir_session::solve::{SourcedUpdate, UpdateVerdict};
use weir_solver::{Change, Update};

use crate::acknowledgement::Acknowledgement;
use crate::agents_plan::AgentsPlan;
use crate::checker::ReferenceModel;
use crate::findings::{CheckFailure, SharedFindings};
use crate::pool::MachinePool;
use crate::request_log::RequestLog;
use crate::trace::Trace;

/// Number of entries of `b`, counted from row 0, for which each simulated agent reports a value.
pub(crate) const REPORTED_ROWS: usize = 3;
/// Delay before a simulated agent resends its values for `b` if the session has neither applied nor
/// rejected them.
const RETRY_DELAY: Duration = Duration::from_millis(10);
/// How long the simulator waits for a session to solve the system that includes an agent's latest
/// report, before it skips the check of that report.
const SOLVE_TIMEOUT: Duration = Duration::from_secs(1);
/// Number of times to live within which all agents must expire after the last report. Faults of the
/// store delay an expiry while the session still responds.
const MAX_EXPIRY_WAITS: u32 = 50;

/// Simulates honest and Byzantine agents that report values for entries of `b` to one session, and
/// checks that the aggregated values stay within the range of the honest ones.
pub(crate) struct Agents {
    pub label: String,
    pub rng: ChaCha8Rng,
    pub clock: Clock,
    pub trace: Trace,
    pub machines: MachinePool,
    pub session: SessionId,
    /// The scenario's name for the session.
    pub session_name: String,
    /// Number of unknowns.
    pub order: usize,
    pub model: ReferenceModel,
    pub findings: SharedFindings,
    pub requests: RequestLog,
}

/// An agent's values for `b` that the session has applied, with the resulting system version and
/// whether they are durable.
struct AppliedReport {
    agent: String,
    costs: Vec<(u32, f64)>,
    acknowledgement: Acknowledgement,
}

impl Agents {
    /// Has each simulated agent report values for `b` once per round, in random order, and checks
    /// the aggregated values after each report. Stops early if the session disappears.
    pub(crate) async fn run(mut self, plan: AgentsPlan) {
        // Set the model's `b` to 0 in the reported rows, so that its residual there is `−A x`.
        let mut zero_rows = Update::default();
        (0..REPORTED_ROWS.min(self.order))
            .for_each(|row| _ = zero_rows.edit_b(row, Change::Set(0.0), None));
        self.model.apply(&zero_rows);

        let time_to_live = plan.time_to_live();
        let mut agent_order: Vec<u8> = (0..plan.honest + plan.byzantine).collect();
        let mut latest: Vec<Option<AppliedReport>> = agent_order.iter().map(|_| None).collect();
        for round in 1..=plan.rounds {
            agent_order.shuffle(&mut self.rng);
            let true_value = self.rng.random_range(-1.0..1.0);
            let false_value =
                self.rng.random_range(-1.0..1.0) * 10_f64.powi(self.rng.random_range(1..28));
            for &agent in &agent_order {
                self.clock.sleep(plan.every.0).await;
                if plan.silence > 0.0 && self.rng.random_bool(plan.silence) {
                    continue;
                }

                let (kind, center, confidence) = if agent < plan.honest {
                    ("honest", true_value, 0.5)
                } else {
                    ("byzantine", false_value, 1.0)
                };
                let rows = 0..REPORTED_ROWS.min(self.order) as u32;
                let agent_report = CostReport {
                    agent: format!("{}/{kind}-{agent}", self.label),
                    sent_at: Some(round.into()),
                    confidence,
                    costs: rows
                        .map(|row| (row, center * self.rng.random_range(0.9..1.1)))
                        .collect(),
                    ..CostReport::default()
                };

                if time_to_live.is_some() && latest[usize::from(agent)].is_none() {
                    let join = CostReport::for_action(agent_report.agent.clone(), Action::Join);
                    if self.deliver(join).await.is_none() {
                        return;
                    }
                }

                let operation = TimedOperation::CostPropagation;
                let request = self.requests.begin(operation, &self.session_name, self.clock.now());
                let Some(applied) = self.deliver(agent_report).await else {
                    return self.requests.reject(request, self.clock.now());
                };
                let version = applied.acknowledgement.version;
                self.requests.accept(request, self.session, version, self.clock.now());

                latest[usize::from(agent)] = Some(applied);
                let honest = &latest[..usize::from(plan.honest)];
                self.check_masking(honest, version, time_to_live).await;
                if let Some(time_to_live) = time_to_live {
                    self.check_members(&latest, time_to_live).await;
                }
            }
        }

        if let Some(time_to_live) = time_to_live {
            self.check_all_expire(time_to_live).await;
        }
    }

    /// Returns whether a state of `epoch` must still have the values of `report`.
    fn must_count(
        &self,
        report: &AppliedReport,
        epoch: u64,
        time_to_live: Option<Duration>,
    ) -> bool {
        let age = self.clock.now().since(report.acknowledgement.sent_at);
        let rollbacks = self.machines.rollbacks(self.session);
        report.acknowledgement.must_survive(epoch, &rollbacks)
            && time_to_live.is_none_or(|time_to_live| age < time_to_live)
    }

    /// Reads the status. Returns `None` if the node does not respond.
    async fn status(&self) -> Option<Result<SessionStatus, NodeError>> {
        let process = self.machines.process().await;
        self.machines.call(&process, process.node.status_with_agents(self.session)).await
    }

    /// Checks that each agent that has reported within `time_to_live` is an active member with its
    /// values.
    async fn check_members(&self, latest: &[Option<AppliedReport>], time_to_live: Duration) {
        let Some(Ok(status)) = self.status().await else { return };
        // The list is read after the rest of the status, and must be of the same epoch.
        let Some(Ok(later)) = self.status().await else { return };
        let epoch = epoch_of(status.system_version.0);
        if status.agents_unavailable
            || status.state == SessionState::Ended
            || epoch != epoch_of(later.system_version.0)
        {
            return;
        }

        let is_listed = |report: &AppliedReport| {
            let agent = status.agents.iter().find(|agent| agent.node_id == report.agent);
            agent.is_some_and(|agent| {
                agent.state == AgentState::Active && agent.entries == report.costs.len()
            })
        };
        let mut recent = latest
            .iter()
            .flatten()
            .filter(|report| self.must_count(report, epoch, Some(time_to_live)));
        let failure = recent.find(|report| !is_listed(report)).map(|report| {
            let detail =
                format!("{} has reported within its time to live, but is not active", report.agent);
            (Invariant::OnlySilentAgentsExpire, detail)
        });
        self.findings.record(&[Invariant::OnlySilentAgentsExpire], &self.label, failure);
    }

    /// Waits until no agent is active. Each outage restarts their time to live, so only the time in
    /// which the session responds counts toward the limit.
    async fn check_all_expire(&self, time_to_live: Duration) {
        let mut responses = 0;
        while responses < MAX_EXPIRY_WAITS {
            self.clock.sleep(time_to_live).await;
            match self.status().await {
                Some(Ok(status)) => {
                    let active = status.membership.map_or(0, |membership| membership.active);
                    if active == 0 || status.state == SessionState::Ended {
                        return self.findings.record(
                            &[Invariant::OnlySilentAgentsExpire],
                            &self.label,
                            None,
                        );
                    }
                    responses += 1;
                }
                Some(Err(NodeError::UnknownSession(_) | NodeError::RestoreFailed { .. })) => return,
                Some(Err(_)) | None => self.machines.rotate(),
            }
        }

        let detail =
            format!("agents are still active after {MAX_EXPIRY_WAITS} times their time to live");
        self.findings.record(&[], &self.label, Some((Invariant::OnlySilentAgentsExpire, detail)));
    }

    /// Signs a report and retries it until it is applied, registering its agent whenever the node
    /// does not know it. Returns `None` if the session is gone or rejects the report.
    async fn deliver(&self, mut report: CostReport) -> Option<AppliedReport> {
        let secret = SigningKey::from_secret(blake3::hash(report.agent.as_bytes()).into());
        if report.action == Action::Report {
            report.signature = Some(secret.sign(&signed_bytes(self.session, &report)).0.into());
        }
        let sent_at = self.clock.now();
        loop {
            let process = self.machines.process().await;
            let log = |message: &str| {
                let message = format!("{message}{}", self.machines.location_suffix(&process));
                self.trace.log(self.clock.now(), &report.agent, message);
            };
            let request = process
                .node
                .apply_updates(self.session, vec![SourcedUpdate::from_report(report.clone())]);
            let label = || Label::new("Report").detail(report.agent.as_str());
            let request = self.machines.request(&process, Some(self.session), label, request);
            let (verdict, persistence) = match request.await {
                Some(Ok(UpdateVerdicts { mut verdicts, persistence })) => {
                    (verdicts.pop(), persistence)
                }
                Some(Err(
                    NodeError::UnknownSession(_)
                    | NodeError::RestoreFailed { .. }
                    | NodeError::Ended,
                )) => {
                    log("session not found");
                    return None;
                }
                Some(Err(_)) | None => (None, None),
            };
            match verdict {
                Some(
                    UpdateVerdict::Accepted { system_version }
                    | UpdateVerdict::Duplicate { system_version },
                ) => {
                    log(&format!("report applied at version {}", system_version.0));
                    let is_durable = persistence == Some(Persistence::Durable);
                    let acknowledgement =
                        Acknowledgement { version: system_version, sent_at, is_durable };
                    return Some(AppliedReport {
                        agent: report.agent,
                        costs: report.costs,
                        acknowledgement,
                    });
                }
                Some(UpdateVerdict::Report(ReportError::UnknownAgent { .. })) => {
                    let key = PublicKey(Hex::from(secret.verifying_key()).0);
                    let joined = self
                        .machines
                        .call(&process, process.node.register_agent(&report.agent, key))
                        .await;
                    if joined == Some(Ok(())) {
                        log("joined");
                        continue;
                    }
                    log("failed to join");
                }
                Some(
                    UpdateVerdict::OutcomeUnknown | UpdateVerdict::Report(ReportError::Unchecked),
                )
                | None => {
                    log("report got no verdict");
                    self.machines.rotate();
                }
                Some(rejection) => {
                    let failure = (
                        Invariant::ClientsAreServed,
                        format!("a valid report was rejected: {rejection:?}"),
                    );
                    self.findings.record(&[], &report.agent, Some(failure));
                    return None;
                }
            }
            self.clock.sleep(RETRY_DELAY).await;
        }
    }

    /// Checks that each reported entry of `b` lies within the range of the honest reports, in a
    /// solved state at `version` or later. Skips the check and returns `None` unless that state
    /// must include the latest report of every honest agent.
    async fn check_masking(
        &self,
        honest: &[Option<AppliedReport>],
        version: SystemVersion,
        time_to_live: Option<Duration>,
    ) -> Option<()> {
        let process = self.machines.process().await;
        let read = process.node.read_solved(self.session, version, SOLVE_TIMEOUT, Unknowns::ALL);
        let read = self.machines.call(&process, read).await;
        let state = read?.ok()?.state.filter(|state| state.system_version >= version)?;
        let epoch = epoch_of(state.system_version.0);
        let must_be_applied =
            |report: &&AppliedReport| self.must_count(report, epoch, time_to_live);
        let honest: Vec<_> =
            honest.iter().map(|it| it.as_ref().filter(must_be_applied)).collect::<Option<_>>()?;
        let failure = self.masking_failure(&state, version, &honest);
        self.findings.record(&[Invariant::FalseReportsAreMasked], &self.label, failure);
        Some(())
    }

    fn masking_failure(
        &self,
        state: &SolutionState,
        version: SystemVersion,
        honest: &[&AppliedReport],
    ) -> Option<CheckFailure> {
        // A storm may have sent a later version, which is still being solved.
        if !state.converged && state.system_version == version {
            let detail = format!("version {} did not converge", state.system_version.0);
            return Some((Invariant::FalseReportsAreMasked, detail));
        }
        let slack = state.residual_norm + 1e-9;
        self.model.residual_rows(&state.x).iter().take(REPORTED_ROWS).enumerate().find_map(
            |(row, residual)| {
                let (merged, reported) = (-residual, honest.iter().map(|it| it.costs[row].1));
                let (min, max) =
                    (reported.clone().fold(f64::MAX, f64::min), reported.fold(f64::MIN, f64::max));
                (!(min - slack..=max + slack).contains(&merged)).then(|| {
                    let detail =
                        format!("b[{row}] is {merged:e}, but the honest reports range from {min:e} to {max:e}");
                    (Invariant::FalseReportsAreMasked, detail)
                })
            },
        )
    }
}
