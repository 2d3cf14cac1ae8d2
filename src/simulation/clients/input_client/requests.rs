//! The requests of a client with inputs. Each is retried through random nodes until it succeeds, or
//! the session is lost.

use std::time::Duration;

use weir_policy::durability::Persistence;
use weir_policy::ids::{NodeId, SystemVersion};
use weir_policy::invariants::Invariant;
use weir_policy::reports::ReportError;
use weir_protocol::queries::system::SystemSnapshot;
use weir_protocol::status::SessionStatus;
use weir_runtime::traced_message::Label;
use weir_session::error::NodeError;
use weir_session::messages::UpdateVerdicts;
use weir_session::query::{GetSystem, OutputsResult};
use weir_session::solve::{SourcedUpdate, UpdateVerdict};
use weir_solver::OutputSelection;

use super::sender::Uptime;
use super::{InputClient, InputSession};
use crate::cluster::machine::Process;

/// The time after which a request is given up. It may still be applied later.
const TIMEOUT: Duration = Duration::from_secs(1);
/// Number of delays before a retry that make up the time between two rounds.
const RETRIES_PER_ROUND: u32 = 8;

/// The session is gone, or the store has rolled it back.
pub(super) struct SessionLost;

/// What a session shows at one version.
pub(super) struct SessionView {
    pub status: SessionStatus,
    pub system: SystemSnapshot,
    pub outputs: OutputsResult,
}

impl InputSession<'_> {
    /// Sends the batch `updates` of `sender` until each of them is durable or outdated.
    pub(super) async fn deliver(
        &self,
        sender: &str,
        updates: &[SourcedUpdate],
    ) -> Result<(), SessionLost> {
        let session = self.session;
        let send = async |process: &Process| {
            let request = Box::pin(process.node.apply_updates(session, updates.to_vec()));
            let label = || Label::new("Update").detail(sender);
            let response = self.client.machines.request(process, Some(session), label, request);
            response.await.map(|response| response.map(|verdicts| self.read_verdicts(verdicts)))
        };

        let verdicts = self.retry(send).await?;
        let described = Vec::from_iter(verdicts.iter().map(UpdateVerdict::describe));
        self.client.log(format!("{sender}: {}", described.join("; ")));
        let latest = verdicts.iter().filter_map(version_of).max();
        self.acknowledged.set(self.acknowledged.get().max(latest));
        Ok(())
    }

    /// Returns the verdicts on a batch, or `None` if it must be sent again.
    fn read_verdicts(&self, response: UpdateVerdicts) -> Option<Vec<UpdateVerdict>> {
        let UpdateVerdicts { verdicts, persistence } = response;
        for verdict in &verdicts {
            match verdict {
                UpdateVerdict::Accepted { .. } | UpdateVerdict::Duplicate { .. } => {
                    persistence.filter(|persistence| *persistence == Persistence::Durable)?;
                }
                UpdateVerdict::Report(ReportError::Outdated { .. }) => {}
                UpdateVerdict::OutcomeUnknown | UpdateVerdict::Report(ReportError::Unchecked) => {
                    return None;
                }
                UpdateVerdict::Report(ReportError::ClockSkew(_))
                    if self.client.has_clock_faults =>
                {
                    return None;
                }
                rejection => {
                    let detail = format!("valid readings were rejected: {rejection:?}");
                    self.client.record(Invariant::ClientsAreServed, Some(detail));
                }
            }
        }
        Some(verdicts)
    }

    /// Reads the session at one version that includes all acknowledged readings.
    pub(super) async fn view(&self) -> Result<SessionView, SessionLost> {
        let read = async |process: &Process| {
            self.client.machines.call(process, Box::pin(self.read_view(process))).await
        };
        self.retry(read).await
    }

    /// Returns `None` if an agent has lapsed between the reads, or if the status is from a node that has
    /// lost the session to another.
    async fn read_view(&self, process: &Process) -> Result<Option<SessionView>, NodeError> {
        let status = process.node.status_with_agents(self.session).await?;
        let system = process.node.query(self.session, GetSystem).await?;
        let outputs = process.node.query(self.session, OutputSelection::All).await?;

        let version = status.system_version;
        let is_consistent = !status.agents_unavailable
            && Some(version) >= self.acknowledged.get()
            && [system.system_version, outputs.system_version] == [version; 2];
        Ok(is_consistent.then_some(SessionView { status, system, outputs }))
    }

    /// Repeats `attempt` until it has a result, and counts the downtime meanwhile. An attempt returns
    /// `None` if its connection breaks.
    async fn retry<T>(
        &self,
        attempt: impl AsyncFn(&Process) -> Option<Result<Option<T>, NodeError>>,
    ) -> Result<T, SessionLost> {
        let InputClient { plan, clock, machines, .. } = self.client;
        loop {
            let started = clock.now();
            let was_down = self.is_server_down();
            let response = if machines.is_up() {
                let process = machines.process().await;
                clock.timeout(TIMEOUT, Box::pin(attempt(&process))).await.flatten()
            } else {
                None
            };

            match response {
                Some(Err(NodeError::UnknownSession(_) | NodeError::RestoreFailed { .. })) => {
                    return Err(self.record_loss());
                }
                _ if machines.is_rolled_back(self.session) => return Err(SessionLost),
                Some(Ok(Some(result))) => return Ok(result),
                Some(Ok(None) | Err(_)) | None => {}
            }

            clock.sleep(plan.every.0 / RETRIES_PER_ROUND).await;
            if was_down && self.is_server_down() {
                self.downtime.update(|downtime| downtime + clock.now().since(started));
            }
        }
    }

    /// Returns whether no node runs, or none reaches the store.
    fn is_server_down(&self) -> bool {
        let machines = &self.client.machines;
        let mut nodes = (0..).take(machines.len()).map(NodeId);
        !machines.is_up() || nodes.all(|node| machines.store_unreachable_since(node).is_some())
    }

    pub(super) fn now(&self) -> Uptime {
        Uptime { at: self.client.clock.now(), downtime: self.downtime.get() }
    }

    /// Records that the session is gone. If it had durable readings, only a fault of the store may
    /// cause that.
    fn record_loss(&self) -> SessionLost {
        let client = self.client;
        if self.acknowledged.get().is_some() {
            match client.machines.loss_cause(self.session) {
                Some(cause) => client.log(client.findings.record_loss(cause, "the session")),
                None => {
                    let detail = "the session was lost".to_owned();
                    client.record(Invariant::AcknowledgedUpdatesSurvive, Some(detail));
                }
            }
        }
        SessionLost
    }
}

fn version_of(verdict: &UpdateVerdict) -> Option<SystemVersion> {
    match verdict {
        UpdateVerdict::Accepted { system_version, .. }
        | UpdateVerdict::Duplicate { system_version } => Some(*system_version),
        _ => None,
    }
}
