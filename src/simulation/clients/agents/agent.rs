//! One simulated agent, which signs its reports and retries each until it is applied.

use std::time::Duration;

use weir_policy::durability::Persistence;
use weir_policy::ids::PublicKey;
use weir_policy::invariants::Invariant;
use weir_policy::reports::{Action, CostReport, ReportError};
use weir_protocol::costs::signed_bytes;
use weir_protocol::values::keys::{Hex, SigningKey};
use weir_runtime::traced_message::Label;
use weir_session::error::NodeError;
use weir_session::messages::UpdateVerdicts;
use weir_session::solve::{SourcedUpdate, UpdateVerdict};

use super::{Agents, AppliedReport, SentReport, Turn};
use crate::clients::acknowledgement::Acknowledgement;
use crate::clients::pool::MachinePool;
use crate::cluster::machine::Process;
use crate::trace::details::Reading;

/// Delay before an agent resends a report that the session has neither applied nor rejected.
const RETRY_DELAY: Duration = Duration::from_millis(10);

/// The confidence that an agent states in a true report.
const HONEST_CONFIDENCE: f64 = 0.5;

pub(super) struct Agent<'a> {
    pub group: &'a Agents,
    pub index: u8,
    pub machines: MachinePool,
}

impl Agent<'_> {
    /// Sends each report when it is due and the previous one is applied.
    pub(super) async fn run(self, turns: Vec<Turn>) {
        let Agents { clock, requests, .. } = self.group;
        for turn in &turns {
            clock.sleep(turn.due.since(clock.now())).await;
            if self.take_turn(turn).await.is_none() {
                for unsent in turns.iter().filter(|unsent| unsent.round >= turn.round) {
                    requests.abandon(unsent.request, clock.now());
                }
                return;
            }

            self.group.check_masking(&self.machines).await;
            if self.group.plan.time_to_live.is_some() {
                self.group.check_members(&self.machines).await;
            }

            // The agents take turns, so that one fresh certificate is requested per round.
            let is_certifying =
                turn.round % u16::from(self.group.plan.count()) == u16::from(self.index);
            if let Some(certificates) = self.group.certificates.as_ref().filter(|_| is_certifying) {
                certificates.request(&format!("round {}", turn.round));
            }
        }
    }

    /// Sends the report of one turn. Returns `None` if the session is gone.
    async fn take_turn(&self, turn: &Turn) -> Option<()> {
        let Agents { clock, requests, session, histories, plan, .. } = self.group;
        let position = usize::from(self.index);
        let index = histories.borrow()[position].sent.len();
        if index == 0 && plan.time_to_live.is_some() {
            let name = self.group.agent_label(self.index);
            self.deliver(CostReport::for_action(name, Action::Join)).await?;
        }

        let acknowledgement = self.deliver(self.create_report(turn)).await?;
        requests.accept(turn.request, *session, acknowledgement.version, clock.now());
        histories.borrow_mut()[position].applied = Some(AppliedReport { index, acknowledgement });
        Some(())
    }

    /// Creates the report of a turn, and records it as sent. A false one has full confidence.
    fn create_report(&self, turn: &Turn) -> CostReport {
        let Agents { clock, trace, session_name, histories, .. } = self.group;
        let is_false = self.group.lies(self.index);
        let (center, confidence) =
            if is_false { (turn.false_value, 1.0) } else { (turn.true_value, HONEST_CONFIDENCE) };
        let noise = &turn.noise[..self.group.rows()];
        let values = Vec::from_iter(noise.iter().map(|factor| center * factor));

        let reading = Reading::Report { agent: self.index, value: values[0], is_false };
        trace.log_reading(clock.now(), session_name, reading);

        let costs = (0..).zip(values.iter().copied()).collect();
        histories.borrow_mut()[usize::from(self.index)].sent.push(SentReport { values, is_false });
        CostReport {
            agent: self.group.agent_label(self.index),
            sent_at: Some(turn.round.into()),
            confidence,
            costs,
            ..CostReport::default()
        }
    }

    /// Signs a report and retries it until it is applied, registering its agent whenever the node
    /// does not know it. Returns `None` if the session is gone or rejects the report.
    async fn deliver(&self, mut report: CostReport) -> Option<Acknowledgement> {
        let secret = SigningKey::from_secret(blake3::hash(report.agent.as_bytes()).into());
        if report.action == Action::Report {
            let signature = secret.sign(&signed_bytes(self.group.session, &report));
            report.signature = Some(signature.0.into());
        }

        let sent_at = self.group.clock.now();
        loop {
            let process = self.machines.process().await;
            let log = |message: &str| self.log(&process, &report.agent, message);
            let (verdict, persistence) = match self.send(&process, &report).await {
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
                    UpdateVerdict::Accepted { system_version, .. }
                    | UpdateVerdict::Duplicate { system_version },
                ) => {
                    log(&format!("report applied at version {}", system_version.0));
                    let is_durable = persistence == Some(Persistence::Durable);
                    return Some(Acknowledgement { version: system_version, sent_at, is_durable });
                }
                Some(UpdateVerdict::Report(ReportError::UnknownAgent { .. })) => {
                    if self.register(&process, &report.agent, &secret).await {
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
                    let detail = format!("a valid report was rejected: {rejection:?}");
                    let failure = (Invariant::ClientsAreServed, detail);
                    self.group.findings.record(&[], &report.agent, Some(failure));
                    return None;
                }
            }

            self.group.clock.sleep(RETRY_DELAY).await;
        }
    }

    /// Sends a report once. Returns `None` if the connection breaks.
    async fn send(
        &self,
        process: &Process,
        report: &CostReport,
    ) -> Option<Result<UpdateVerdicts, NodeError>> {
        let session = self.group.session;
        let update = SourcedUpdate::from_report(report.clone());
        let request = process.node.apply_updates(session, vec![update]);
        self.machines.request(process, Some(session), || describe(report), request).await
    }

    /// Registers an agent's public key, and returns whether the node has accepted it.
    async fn register(&self, process: &Process, agent: &str, secret: &SigningKey) -> bool {
        let key = PublicKey(Hex::from(secret.verifying_key()).0);
        let request = process.node.register_agent(agent, key);
        self.machines.call(process, request).await == Some(Ok(()))
    }

    fn log(&self, process: &Process, agent: &str, message: &str) {
        let message = format!("{message}{}", self.machines.location_suffix(process));
        self.group.trace.log(self.group.clock.now(), agent, message);
    }
}

fn describe(report: &CostReport) -> Label {
    match report.costs.first() {
        Some((row, value)) => Label::new("Report").values(format!("b[{row}] = {value:.3e}")),
        None => Label::new("Join"),
    }
}
