//! How a sender gets an update to its session: the attempts, and the errors after which it retries.

use std::time::Duration;

use futures_util::future::{Either, select};
use weir_policy::ids::{UpdateKey, UpdateSource};
use weir_policy::invariants::Invariant;
use weir_runtime::traced_message::Label;
use weir_session::error::NodeError;
use weir_session::messages::UpdateVerdicts;
use weir_session::solve::{SourcedUpdate, UpdateVerdict};
use weir_solver::Update;

use super::{AttemptError, CostSender, SendError};
use crate::cluster::machine::Process;

/// Maximum time that a draining node takes to exit.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(31);

/// Time within which a request must get a response or lose its connection, under any fault.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(120);

impl CostSender {
    /// Retries the update at `index` until it gets a response. A client that does not reconnect
    /// tries once.
    pub(super) async fn deliver(&mut self, index: usize) -> Result<(), SendError> {
        loop {
            let process = self.machines.process().await;
            self.check_name(&process).await;
            match self.try_send(index, &process).await {
                Ok(()) => return Ok(()),
                Err(AttemptError::GiveUp(error)) => return Err(error),
                Err(AttemptError::Retry) if self.reconnects_after.is_none() => {
                    return Err(SendError::Rejected("got no response: connection lost".into()));
                }
                Err(AttemptError::Retry) => {
                    self.log(index, "got no response");
                    self.clock.sleep(self.reconnects_after.unwrap_or_default()).await;
                }
            }
        }
    }

    /// Sends the update at `index` to one process, and checks the response.
    pub(super) async fn try_send(
        &mut self,
        index: usize,
        process: &Process,
    ) -> Result<(), AttemptError> {
        let key = UpdateKey::Sequence(index as u64 + 1);
        let source = Some(UpdateSource { node: self.label.clone(), key, sent_at: None });
        let sourced = SourcedUpdate { source, ..self.sent[index].update.clone() };
        let sent_at = self.clock.now();
        self.latest_epoch =
            self.latest_epoch.max(self.machines.stored_epoch(self.session).unwrap_or_default());

        let request = process.node.apply_updates(self.session, vec![sourced]);
        let label = || Label::new("Update").detail(format!("update {}", index + 1));
        let reply = Box::pin(self.machines.request(process, Some(self.session), label, request));
        let result = match select(reply, Box::pin(self.clock.sleep(REQUEST_TIMEOUT))).await {
            Either::Left((result, _)) => result.ok_or(AttemptError::Retry)?,
            Either::Right(_) => {
                let detail =
                    format!("update {} got no response within {REQUEST_TIMEOUT:?}", index + 1);
                self.record_check(&[], Some((Invariant::RequestsAreAnswered, detail)));
                return Err(AttemptError::GiveUp(SendError::Rejected("timed out".into())));
            }
        };

        let response = match result {
            Ok(response) if response.verdicts == [UpdateVerdict::OutcomeUnknown] => {
                return Err(AttemptError::Retry);
            }
            Ok(response) => response,
            Err(error) => return Err(self.on_send_error(process, &error).await),
        };
        self.check_latency(index, sent_at);

        let verdict: String = response.verdicts.iter().map(UpdateVerdict::describe).collect();
        self.log(index, &(verdict + &self.machines.location_suffix(process)));
        self.check_ownership(index, sent_at, &response);
        self.track_verdicts(index, sent_at, &response);
        Ok(())
    }

    /// Decides whether to retry after an error response. It may first wait for the process to exit.
    async fn on_send_error(&self, process: &Process, error: &NodeError) -> AttemptError {
        let reconnects = self.reconnects_after.is_some();
        match error {
            NodeError::UnknownSession(_) | NodeError::RestoreFailed { .. } => {
                AttemptError::GiveUp(SendError::SessionGone)
            }
            NodeError::Draining if self.machines.is_cluster() => {
                self.machines.rotate();
                AttemptError::Retry
            }
            NodeError::Ended | NodeError::Draining if reconnects => {
                let exit = Box::pin(self.machines.machine(process).wait_for_exit(process));
                match select(exit, Box::pin(self.clock.sleep(SHUTDOWN_TIMEOUT))).await {
                    Either::Left(_) => AttemptError::Retry,
                    Either::Right(_) => AttemptError::GiveUp(SendError::SessionGone),
                }
            }
            NodeError::Stopped
            | NodeError::Overloaded(_)
            | NodeError::Evicted
            | NodeError::Store(_)
            | NodeError::StoreUnavailable
            | NodeError::LeaseExpired
            | NodeError::StoreFull
            | NodeError::InDoubt
            | NodeError::Unreachable { .. }
            | NodeError::TooManyPending { .. }
            | NodeError::ReplacementPending
                if reconnects =>
            {
                AttemptError::Retry
            }
            rejection => AttemptError::GiveUp(SendError::Rejected(format!("failed: {rejection}"))),
        }
    }

    /// Sends an unkeyed update once. Returns `None` if the connection breaks.
    pub(super) async fn send_once(
        &self,
        kind: &str,
        update: Update,
    ) -> Option<Result<UpdateVerdicts, NodeError>> {
        let process = self.machines.process().await;
        let sourced = SourcedUpdate::new(update, None);
        let request = process.node.apply_updates(self.session, vec![sourced]);
        let label = || Label::new("Update").detail(kind);
        let result = self.machines.request(&process, Some(self.session), label, request).await;
        let summary = match &result {
            Some(Ok(summary)) => summary.verdicts.iter().map(UpdateVerdict::describe).collect(),
            Some(Err(rejection)) => format!("failed: {rejection}"),
            None => "got no response".to_owned(),
        };
        let location = self.machines.location_suffix(&process);
        self.trace.log(self.clock.now(), &self.label, format!("{kind} {summary}{location}"));
        result
    }
}
