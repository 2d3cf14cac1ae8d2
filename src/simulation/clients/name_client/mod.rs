//! The simulated client that reuses a name. It creates, updates, exports, deletes and imports sessions
//! of that name through random nodes, while a reader checks which session each node serves.

mod reader;

use std::cell::RefCell;
use std::time::Duration;

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use weir_node::{NewSession, Node};
use weir_policy::ids::{SessionId, SessionName, UpdateKey, UpdateSource};
use weir_policy::invariants::Invariant;
use weir_policy::names::NameError;
use weir_protocol::stream::frame::EndReason;
use weir_runtime::clock::Clock;
use weir_runtime::tasks::race;
use weir_session::error::NodeError;
use weir_session::import::ImportedSession;
use weir_session::prepared::PreparedSession;
use weir_session::query::GetSystem;
use weir_session::solve::SourcedUpdate;
use weir_solver::{Change, Update};

use crate::checks::findings::{LossCause, SharedFindings};
use crate::clients::acknowledgement::Acknowledgement;
use crate::clients::pool::MachinePool;
use crate::scenario::session_plan::ReusePlan;
use crate::trace::Trace;

/// Delay before a request is retried.
const RETRY_DELAY: Duration = Duration::from_millis(10);
/// Magnitude of the first diagonal entry after an update.
const DIAGONAL: f64 = 100.0;

pub(crate) struct NameClient {
    pub label: String,
    pub name: SessionName,
    pub plan: ReusePlan,
    pub prepare: Box<dyn Fn() -> PreparedSession>,
    pub clock: Clock,
    pub trace: Trace,
    pub machines: MachinePool,
    pub findings: SharedFindings,
    pub history: RefCell<History>,
}

/// The sessions that have had the name.
#[derive(Default)]
pub(crate) struct History {
    /// In the order of their creation.
    created: Vec<SessionId>,
    /// Those whose deletion was acknowledged.
    deleted: Vec<SessionId>,
    /// The last one, from the time that it is durable until the client deletes or abandons it.
    current: Option<SessionId>,
}

/// A session and its last durable state, which `b[0]` identifies.
#[derive(Clone, Copy)]
struct DurableState {
    session: SessionId,
    marker: f64,
}

impl NameClient {
    pub(crate) async fn run(self, mut rng: ChaCha8Rng) -> bool {
        let reading = Box::pin(self.read(ChaCha8Rng::from_rng(&mut rng)));
        race(Box::pin(self.take_steps(&mut rng)), reading).await;
        Box::pin(self.final_check()).await;
        true
    }

    async fn take_steps(&self, rng: &mut ChaCha8Rng) {
        let mut state = None;
        for _ in 0..self.plan.steps {
            state = match state {
                Some(state) => Box::pin(self.step(state, rng)).await,
                None => Box::pin(self.create(rng)).await,
            };
            self.history.borrow_mut().current = state.map(|state| state.session);
            self.clock.sleep(self.plan.every.0.mul_f64(2.0 * rng.random::<f64>())).await;
        }
    }

    /// Takes one random step. Returns `None` if the client has to start over.
    async fn step(&self, state: DurableState, rng: &mut ChaCha8Rng) -> Option<DurableState> {
        self.check_state(state).await?;

        // Of six steps, two replace the session, one moves it through an export, one repeats its
        // creation, and two update it.
        match rng.random_range(0..6) {
            0 | 1 => {
                self.delete(state.session).await;
                self.create(rng).await
            }
            2 => self.export_and_import(state).await,
            3 => {
                let session = self.open().await;
                self.check_name(state.session, Some(session), "a repeated creation");
                (session == state.session).then_some(state)
            }
            _ => self.update(state.session, rng).await,
        }
    }

    /// Creates a session, after deleting any earlier one that has the name, and updates it.
    async fn create(&self, rng: &mut ChaCha8Rng) -> Option<DurableState> {
        loop {
            let session = self.open().await;
            if !self.history.borrow().created.contains(&session) {
                self.record_creation(session, "created");
                return self.update(session, rng).await;
            }
            self.delete(session).await;
        }
    }

    async fn open(&self) -> SessionId {
        let open = async |node: &Node| {
            let PreparedSession { solver, stream, warnings } = (self.prepare)();
            match node.open(NewSession { solver, stream, warnings, subscriber: None }).await {
                Ok(opened) => Some(opened),
                Err(error) => self.delete_if_damaged(node, error).await,
            }
        };
        self.retry(open).await.session
    }

    /// Sets `b[0]` to a new marker, and the first diagonal entry to a value of random sign.
    async fn update(&self, session: SessionId, rng: &mut ChaCha8Rng) -> Option<DurableState> {
        let marker: f64 = rng.random();
        let diagonal = if rng.random() { DIAGONAL } else { -DIAGONAL };
        let mut update = Update::default();
        update.edit_b(0, Change::Set(marker), None);
        update.edit_entry(0, 0, Change::Set(diagonal), None);
        let key = UpdateKey::Id(marker.to_string().into());
        let source = UpdateSource { node: self.label.clone(), key, sent_at: None };

        let sent_at = self.clock.now();
        let send = async |node: &Node| {
            let updates = vec![SourcedUpdate::new(update.clone(), Some(source.clone()))];
            let response = node.apply_updates(session, updates).await.ok()?;
            self.machines.record_verdicts(session, &response);
            Acknowledgement::new(&response, sent_at).filter(|response| response.is_durable)
        };
        let acknowledgement = self.retry_on_session(session, send).await?;
        self.log(format!(
            "set the diagonal to {diagonal} in version {}",
            acknowledgement.version.0
        ));
        Some(DurableState { session, marker })
    }

    /// Checks that the session has its last durable state. Returns `None` if it has not.
    async fn check_state(&self, state: DurableState) -> Option<()> {
        let DurableState { session, marker } = state;
        let read = async |node: &Node| node.query(session, GetSystem).await.ok();
        let system = self.retry_on_session(session, read).await?;
        let cause =
            self.machines.loss_cause(session).filter(|cause| *cause != LossCause::Corrupted);
        let has_state = system.b[0] == marker;
        let missed = (!has_state).then(|| "the last update".to_owned());
        self.record(Invariant::AcknowledgedUpdatesSurvive, missed, cause);
        has_state.then_some(())
    }

    /// Replaces the session with an import of its export. Returns `None` if the client has to start
    /// over.
    async fn export_and_import(&self, state: DurableState) -> Option<DurableState> {
        let export = async |node: &Node| node.export(state.session).await.ok();
        let (exported, _) = self.retry_on_session(state.session, export).await?;
        let decode = || ImportedSession::from_export(&exported).expect("an export is valid");

        // The store may have lost the name or the last update before the export.
        if decode().prepared.stream.name != Some(self.name) {
            return None;
        }
        self.check_state(state).await?;
        self.delete(state.session).await;

        let import = async |node: &Node| {
            match node.import(decode()).await {
                Ok(session) => Some(Some(session)),
                // An attempt whose response was lost has succeeded.
                Err(error) if error == NameError::Taken(self.name).into() => Some(None),
                Err(error) => self.delete_if_damaged(node, error).await,
            }
        };
        let session = self.retry(import).await?;
        self.record_creation(session, "imported");
        Some(DurableState { session, ..state })
    }

    /// Deletes the session that has the name, which should be `session`.
    async fn delete(&self, session: SessionId) {
        let was_current = self.history.borrow_mut().current.take() == Some(session);
        let delete = async |node: &Node| match node.delete_named(self.name).await {
            Ok(()) => Some(true),
            Err(NodeError::UnknownSession(_)) => Some(false),
            Err(error) if error == NameError::Unknown(self.name).into() => Some(false),
            Err(error) => self.delete_if_damaged(node, error).await,
        };
        let is_deleted = self.retry(delete).await;
        self.log(if is_deleted { "deleted the session" } else { "found no session to delete" });

        let had_name = self.machines.name_loss_cause(self.name).is_none();
        if is_deleted && was_current && had_name {
            self.history.borrow_mut().deleted.push(session);
        }
    }

    /// Deletes a damaged session that holds the name, as its operator would. Returns `None`, so that the
    /// request that failed with `error` is repeated.
    async fn delete_if_damaged<T>(&self, node: &Node, error: NodeError) -> Option<T> {
        if let NodeError::RestoreFailed { session, .. } | NodeError::NameUncertain { session, .. } =
            error
            && matches!(node.status(session).await, Err(NodeError::RestoreFailed { .. }))
            && node.delete(session).await.is_ok()
        {
            self.log("deleted a damaged session");
        }
        None
    }

    /// Sends `request` to random nodes until it returns a value.
    async fn retry<T>(&self, request: impl AsyncFn(&Node) -> Option<T>) -> T {
        loop {
            let process = self.machines.process().await;
            let response = self.machines.call(&process, Box::pin(request(&process.node))).await;
            match response.flatten() {
                Some(response) => return response,
                None => self.clock.sleep(RETRY_DELAY).await,
            }
        }
    }

    /// Like [`retry`](Self::retry), but returns `None` if `session` is missing or has ended. That is a
    /// loss if it was durable.
    async fn retry_on_session<T>(
        &self,
        session: SessionId,
        request: impl AsyncFn(&Node) -> Option<T>,
    ) -> Option<T> {
        let attempt = async |node: &Node| {
            if let Some(response) = request(node).await {
                return Some(Ok(response));
            }
            match node.status(session).await.map(|status| status.end_reason) {
                Err(NodeError::UnknownSession(_) | NodeError::RestoreFailed { .. }) => {
                    Some(Err("the session".to_owned()))
                }
                Ok(None | Some(EndReason::Draining | EndReason::Moved | EndReason::Evicted))
                | Err(_) => None,
                Ok(Some(reason)) => Some(Err(format!("the session ({})", reason.as_str()))),
            }
        };
        let missed = match self.retry(attempt).await {
            Ok(response) => return Some(response),
            Err(missed) => missed,
        };
        if self.history.borrow_mut().current.take() == Some(session) {
            let cause = self.machines.loss_cause(session);
            self.record(Invariant::AcknowledgedUpdatesSurvive, Some(missed), cause);
        }
        None
    }

    fn record_creation(&self, session: SessionId, verb: &str) {
        let created = &mut self.history.borrow_mut().created;
        created.push(session);
        let label = format!("{}#{}", self.name, created.len());
        self.trace.name_session(session, &label);
        self.machines.record_creation(session);
        self.log(format!("{verb} {label}"));
    }

    /// Records a check. If the client has `missed` something, that is a violation unless it has a `cause`.
    fn record(&self, invariant: Invariant, missed: Option<String>, cause: Option<LossCause>) {
        if let Some((missed, cause)) = missed.as_ref().zip(cause) {
            self.log(self.findings.record_loss(cause, missed));
        }
        let failure = missed.filter(|_| cause.is_none());
        let failure = failure.map(|missed| (invariant, format!("the client missed {missed}")));
        self.findings.record(&[invariant], &self.label, failure);
    }

    fn log(&self, message: impl Into<String>) {
        self.trace.log(self.clock.now(), &self.label, message);
    }
}
