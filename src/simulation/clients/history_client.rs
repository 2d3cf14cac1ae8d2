//! The client that replays a recorded history. It sends the updates through random nodes as they become due,
//! and retries them until they are durable. At the end, the session must have the system of the history.

use std::rc::Rc;
use std::time::Duration;

use rand_chacha::ChaCha8Rng;
use weir_policy::durability::Persistence;
use weir_policy::ids::{SessionId, UpdateKey, UpdateSource};
use weir_policy::invariants::Invariant;
use weir_protocol::queries::system::SystemSnapshot;
use weir_runtime::clock::Clock;
use weir_runtime::moment::Moment;
use weir_runtime::traced_message::Label;
use weir_session::error::NodeError;
use weir_session::prepared::PreparedSession;
use weir_session::query::{AlarmWait, AlarmsQuery, GetSystem};
use weir_session::solve::{SourcedUpdate, UpdateVerdict};
use weir_solver::CsrMatrix;

use crate::checks::findings::SharedFindings;
use crate::clients::opening::open_session;
use crate::clients::pool::MachinePool;
use crate::scenario::recorded_history::RecordedHistory;
use crate::scenario::session_plan::SessionPlan;
use crate::trace::Trace;

const RETRY_DELAY: Duration = Duration::from_millis(10);
/// Maximum number of updates in one request, when several are overdue.
const MAX_BATCH: usize = 64;
/// How long the last request waits for the alarms of the last version.
const ALARM_WAIT: Duration = Duration::from_secs(1);

pub(crate) struct HistoryClient {
    pub label: String,
    pub plan: SessionPlan,
    pub history: Rc<RecordedHistory>,
    pub prepare: Box<dyn Fn() -> PreparedSession>,
    pub clock: Clock,
    pub trace: Trace,
    pub machines: MachinePool,
    pub findings: SharedFindings,
}

/// Why a replay has ended early.
struct Interruption(String);

impl HistoryClient {
    pub(crate) async fn run(mut self, rng: ChaCha8Rng) -> bool {
        self.clock.sleep(self.plan.client.opens_at.0).await;
        let session = Box::pin(open_session(&self.machines, &self.clock, &self.prepare)).await;
        self.trace.name_session(session, &self.plan.name);
        self.machines = self.machines.load_balanced(rng);

        let invariant = Invariant::AcknowledgedUpdatesSurvive;
        match (Box::pin(self.replay(session)).await, self.machines.loss_cause(session)) {
            (Ok(()), _) => self.findings.record(&[invariant], &self.label, None),
            (Err(_), Some(cause)) => {
                self.log(self.findings.record_loss(cause, "a part of the replayed history"))
            }
            (Err(Interruption(detail)), None) => {
                self.findings.record(&[invariant], &self.label, Some((invariant, detail)))
            }
        }
        true
    }

    async fn replay(&self, session: SessionId) -> Result<(), Interruption> {
        let updates = &self.history.updates;
        let started = self.clock.now();
        let mut sent = 0;
        while sent < updates.len() {
            self.clock.sleep(self.due_time(started, sent).since(self.clock.now())).await;
            // A replacement must be the only update of its request.
            let is_edit = |index: usize| !updates[index].1.is_replacement();
            let may_follow = |index: &usize| {
                is_edit(sent)
                    && is_edit(*index)
                    && self.due_time(started, *index) <= self.clock.now()
            };
            let end = sent
                + 1
                + (sent + 1..updates.len()).take(MAX_BATCH - 1).take_while(may_follow).count();

            while !self.send(session, sent, end).await? {
                self.clock.sleep(RETRY_DELAY).await;
            }
            sent = end;
        }

        let delay = updates
            .len()
            .checked_sub(1)
            .map(|last| self.clock.now().since(self.due_time(started, last)));
        self.log(format!(
            "replayed {sent} updates, the last one durable after {:?}",
            delay.unwrap_or_default()
        ));
        self.compare_system(session).await?;
        self.count_alarms(session).await;
        Ok(())
    }

    fn due_time(&self, started: Moment, index: usize) -> Moment {
        started.after(self.history.updates[index].0.div_f64(self.plan.system.replay_speed()))
    }

    /// Sends the updates from `start` to before `end`. Returns whether all of them are durable.
    async fn send(
        &self,
        session: SessionId,
        start: usize,
        end: usize,
    ) -> Result<bool, Interruption> {
        let with_key = |index: usize| {
            let key = UpdateKey::Sequence(index as u64 + 1);
            let source = Some(UpdateSource { node: self.label.clone(), key, sent_at: None });
            SourcedUpdate { source, ..self.history.updates[index].1.clone() }
        };
        let process = self.machines.process().await;
        let request = process.node.apply_updates(session, (start..end).map(with_key).collect());
        let label = || Label::new("Update").detail(format!("update {end}"));
        let Some(response) =
            check_present(self.machines.request(&process, Some(session), label, request).await)?
        else {
            return Ok(false);
        };

        for (number, verdict) in (start + 1..).zip(&response.verdicts) {
            match verdict {
                UpdateVerdict::Accepted { .. } | UpdateVerdict::Duplicate { .. } => {}
                UpdateVerdict::OutcomeUnknown => return Ok(false),
                rejection => {
                    return Err(Interruption(format!("update {number} {}", rejection.describe())));
                }
            }
        }
        Ok(response.persistence == Some(Persistence::Durable))
    }

    /// Checks that the session has the bits of the history's last system.
    async fn compare_system(&self, session: SessionId) -> Result<(), Interruption> {
        let SystemSnapshot { matrix, b, .. } = loop {
            let process = self.machines.process().await;
            match check_present(
                self.machines.call(&process, process.node.query(session, GetSystem)).await,
            )? {
                Some(snapshot) => break snapshot,
                None => self.clock.sleep(RETRY_DELAY).await,
            }
        };
        let nonzeros = |matrix: &CsrMatrix| {
            Vec::from_iter(
                matrix
                    .iter()
                    .filter(|(value, _)| **value != 0.0)
                    .map(|(value, position)| (*value, position)),
            )
        };
        let expected = &self.history.final_system;
        let is_same = b == expected.b() && nonzeros(&matrix) == nonzeros(expected.matrix());
        is_same.ok_or_else(|| {
            Interruption("the final system differs from that of the history".to_owned())
        })
    }

    async fn count_alarms(&self, session: SessionId) {
        let process = self.machines.process().await;
        let query = AlarmsQuery { after: 0, limit: usize::MAX - 1, wait: AlarmWait::Check };
        let request = Box::pin(process.node.alarms(session, query, ALARM_WAIT));
        if let Some(Ok(list)) = self.machines.call(&process, request).await {
            self.log(format!("the session has raised {} alarms", list.last_id));
        }
    }

    fn log(&self, message: String) {
        self.trace.log(self.clock.now(), &self.label, message);
    }
}

/// Returns the result of a request, or `None` if it should be retried.
fn check_present<T>(response: Option<Result<T, NodeError>>) -> Result<Option<T>, Interruption> {
    match response {
        Some(Err(NodeError::UnknownSession(_) | NodeError::RestoreFailed { .. })) => {
            Err(Interruption("the session was lost".to_owned()))
        }
        response => Ok(response.and_then(Result::ok)),
    }
}
