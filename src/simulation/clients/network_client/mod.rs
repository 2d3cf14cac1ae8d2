//! The simulated client of a network. It sends storms of outages, reconnections and other updates
//! through random nodes, while it watches and queries the outputs, and reads the alarms. Between storms it leaves, so that
//! the session can be evicted. Each result is recomputed for the version that it names.

mod alarms;
pub(crate) mod checks;
mod history;
mod readers;

use std::cell::{Cell, RefCell};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join5;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use weir_policy::ids::{SessionId, SystemVersion, UpdateKey, UpdateSource};
use weir_policy::invariants::Invariant;
use weir_protocol::alarms::Alarm;
use weir_protocol::stream::watch::Watch;
use weir_runtime::clock::Clock;
use weir_runtime::tasks::race;
use weir_runtime::traced_message::Label;
use weir_session::error::NodeError;
use weir_session::messages::UpdateVerdicts;
use weir_session::prepared::PreparedSession;
use weir_session::solve::{SourcedUpdate, UpdateVerdict};
use weir_solver::OutputSelection;

use crate::checks::edge_table::EdgeTable;
use crate::checks::findings::{LossCause, SharedFindings};
use crate::clients::acknowledgement::Acknowledgement;
use crate::clients::network_client::checks::{
    Comparison, Expectation, check_outputs, check_states,
};
use crate::clients::network_client::readers::Reported;
use crate::clients::opening::open_session;
use crate::clients::pool::MachinePool;
use crate::scenario::session_plan::CostsPlan;
use crate::trace::Trace;

/// Delay before a request is retried, or the watches are compared again.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Time without faults within which a watch must report the current state.
const WATCH_TIMEOUT: Duration = Duration::from_secs(5);
/// Probability that a storm pauses after an update until the watches have caught up.
const CATCH_UP_PROBABILITY: f64 = 0.25;
/// Probability that a request has several updates, and the most that it then has.
const BATCH_PROBABILITY: f64 = 0.25;
const MAX_BATCH: u64 = 4;
/// Dead band of the watch of the limits.
const DEAD_BAND: f64 = 0.02;

pub(crate) struct NetworkClient {
    pub label: String,
    /// The session's name in the trace.
    pub name: String,
    pub costs: CostsPlan,
    pub opens_at: Duration,
    pub has_history: bool,
    /// The network as it is when the session is opened.
    pub table: EdgeTable,
    pub prepare: Box<dyn Fn() -> PreparedSession>,
    pub clock: Clock,
    pub trace: Trace,
    pub machines: MachinePool,
    pub findings: SharedFindings,
}

/// A client's record of its open session.
struct NetworkSession<'a> {
    client: &'a NetworkClient,
    session: SessionId,
    /// The network after each number of updates that were sent.
    tables: RefCell<Vec<EdgeTable>>,
    /// The updates that were acknowledged as durable, in order.
    durable: RefCell<Vec<DurableUpdate>>,
    observations: RefCell<Vec<Observation>>,
    /// The alarms that the client has read, from the first.
    alarms: RefCell<Vec<Alarm>>,
    is_gone: Cell<bool>,
}

#[derive(Clone)]
struct DurableUpdate {
    update: SourcedUpdate,
    /// The number of the last update that was sent in the same request.
    batch_end: usize,
    acknowledgement: Acknowledgement,
}

/// A result that is checked at the end, because it may name a version before its acknowledgement.
struct Observation {
    invariant: Invariant,
    version: SystemVersion,
    /// Number of updates that were acknowledged before the request.
    min_updates: usize,
    compare: Box<dyn Fn(&EdgeTable) -> Comparison>,
}

impl NetworkClient {
    /// Sends the planned updates and checks all results. After the store has rolled the session back, a
    /// version no longer identifies a network, so the client continues in a new session.
    pub(crate) async fn run(mut self, mut rng: ChaCha8Rng) -> bool {
        self.clock.sleep(self.opens_at).await;
        let mut session = Box::pin(self.open()).await;
        let now = self.clock.now().since(Default::default());
        self.clock.sleep(self.costs.starts_at.0.saturating_sub(now)).await;
        self.machines = self.machines.load_balanced(ChaCha8Rng::from_rng(&mut rng));

        let mut remaining = self.costs.updates;
        loop {
            remaining -= self.run_session(session, remaining, &mut rng).await;
            if remaining == 0 {
                return true;
            }
            session = Box::pin(self.open()).await;
        }
    }

    /// Sends up to `updates` updates, and returns how many were acknowledged.
    async fn run_session(&self, session: SessionId, updates: u64, rng: &mut ChaCha8Rng) -> u64 {
        let session = NetworkSession {
            client: self,
            session,
            tables: RefCell::new(vec![self.table.clone()]),
            durable: RefCell::default(),
            observations: RefCell::default(),
            alarms: RefCell::default(),
            is_gone: Cell::new(false),
        };

        let remaining = || updates - session.durable.borrow().len() as u64;
        while remaining() > 0 && session.is_intact() {
            session.storm(remaining().min(self.costs.burst.into()), rng).await;
            if remaining() > 0 && session.is_intact() {
                self.clock.sleep(self.costs.every.0).await;
            }
        }

        for observation in session.observations.take() {
            session.check(&observation);
        }
        Box::pin(session.check_last_update()).await;
        Box::pin(session.check_alarms()).await;
        Box::pin(session.check_history()).await;
        updates - remaining()
    }

    async fn open(&self) -> SessionId {
        let session = open_session(&self.machines, &self.clock, &self.prepare).await;
        self.trace.name_session(session, &self.name);
        session
    }
}

impl NetworkSession<'_> {
    /// Sends a burst of `updates`, while two watches and the queries run. One watch follows the
    /// limits, and the other the value of every second output.
    async fn storm(&self, updates: u64, rng: &mut ChaCha8Rng) {
        let table = &self.client.table;
        let listed =
            (0..table.limits.len()).step_by(2).map(|index| table.output_name(index).into());
        let listed = Watch { outputs: OutputSelection::Listed(listed.collect()), dead_band: 0.0 };
        let limits = Watch { outputs: OutputSelection::Limited, dead_band: DEAD_BAND };
        let states = Reported::default();
        let values = Reported::default();
        let reading = join5(
            Box::pin(self.watch(limits, &states, ChaCha8Rng::from_rng(rng))),
            Box::pin(self.watch(listed, &values, ChaCha8Rng::from_rng(rng))),
            Box::pin(self.query(ChaCha8Rng::from_rng(rng))),
            Box::pin(self.follow_alarms(ChaCha8Rng::from_rng(rng))),
            Box::pin(self.read_past(self.client.has_history.then(|| ChaCha8Rng::from_rng(rng)))),
        );

        let sending = async {
            let mut remaining = updates;
            while remaining > 0 {
                let is_batch = rng.random_bool(BATCH_PROBABILITY);
                let count =
                    if is_batch { rng.random_range(2..=MAX_BATCH).min(remaining) } else { 1 };
                let batch = Vec::from_iter((0..count).map(|_| self.next_update(rng)));
                Box::pin(self.deliver(batch)).await;
                remaining -= count;
                if remaining == 0 || rng.random_bool(CATCH_UP_PROBABILITY) {
                    self.await_watches(&states, &values).await;
                }
            }
        };

        race(sending, reading.map(drop)).await;
    }

    /// Makes a random change of the latest network, and returns the update for it.
    fn next_update(&self, rng: &mut ChaCha8Rng) -> SourcedUpdate {
        let mut table = self.latest_table();
        let update = table.change(rng, self.client.costs.magnitude);
        let mut tables = self.tables.borrow_mut();
        let key = UpdateKey::Sequence(tables.len() as u64);
        tables.push(table);
        let source = UpdateSource { node: self.client.label.clone(), key, sent_at: None };
        SourcedUpdate::new(update, Some(source))
    }

    /// Retries a batch of updates until all are acknowledged as durable.
    async fn deliver(&self, batch: Vec<SourcedUpdate>) {
        let clock = &self.client.clock;
        let batch_end = self.durable.borrow().len() + batch.len();
        let sent_at = clock.now();
        let as_durable = |UpdateVerdicts { verdicts, persistence }| -> Option<Vec<_>> {
            let acknowledge = |(update, verdict): (&SourcedUpdate, &UpdateVerdict)| {
                let acknowledgement = Acknowledgement::for_verdict(verdict, persistence, sent_at)?;
                let durable = DurableUpdate { update: update.clone(), batch_end, acknowledgement };
                acknowledgement.is_durable.then_some(durable)
            };
            batch.iter().zip(&verdicts).map(acknowledge).collect()
        };

        while self.is_intact() {
            if let Some(durable) = self.send(batch_end, &batch).await.and_then(as_durable)
                && self.is_intact()
            {
                return self.durable.borrow_mut().extend(durable);
            }
            clock.sleep(POLL_INTERVAL).await;
        }
    }

    /// Sends a batch once, whose last update has this `number`. Returns `None` if it gets no verdicts.
    async fn send(&self, number: usize, batch: &[SourcedUpdate]) -> Option<UpdateVerdicts> {
        let NetworkClient { label, machines, clock, trace, .. } = self.client;
        let process = machines.process().await;
        let session = self.session;
        let request = process.node.apply_updates(session, batch.to_vec());
        let request_label = || Label::new("Update").detail(format!("update {number}"));
        let response = machines.request(&process, Some(session), request_label, request).await?;
        if let Err(NodeError::UnknownSession(_) | NodeError::RestoreFailed { .. }) = response {
            self.is_gone.set(true);
            if !self.durable.borrow().is_empty() {
                self.record_loss(machines.loss_cause(session), "the session");
            }
        }
        let response = response
            .ok()
            .filter(|response| !response.verdicts.contains(&UpdateVerdict::OutcomeUnknown))?;
        for (number, verdict) in (number + 1 - batch.len()..).zip(&response.verdicts) {
            trace.log(clock.now(), label, format!("update {number} {}", verdict.describe()));
        }
        Some(response)
    }

    /// Checks that the session has its last durable update, and with it all earlier ones.
    async fn check_last_update(&self) {
        let number = self.durable.borrow().len();
        let last = self.durable.borrow().last().cloned();
        let Some(DurableUpdate { update, acknowledgement, .. }) = last else { return };

        let survivor = UpdateVerdict::Duplicate { system_version: acknowledgement.version };
        while self.is_intact() {
            match self
                .send(number, std::slice::from_ref(&update))
                .await
                .filter(|_| self.is_intact())
            {
                Some(response) if response.verdicts == [survivor.clone()] => {
                    return self.record(Invariant::AcknowledgedUpdatesSurvive, Ok(()));
                }
                Some(_) => return self.record_loss(None, &format!("update {number}")),
                None => self.client.clock.sleep(POLL_INTERVAL).await,
            }
        }
    }

    /// Records that durable data is missing, which is a violation unless it has a `cause`.
    fn record_loss(&self, cause: Option<LossCause>, lost: &str) {
        let NetworkClient { label, trace, findings, .. } = self.client;
        match cause {
            Some(cause) => {
                trace.log(self.client.clock.now(), label, findings.record_loss(cause, lost))
            }
            None => {
                self.record(Invariant::AcknowledgedUpdatesSurvive, Err(format!("{lost} was lost")))
            }
        }
    }

    /// Checks that both watches come to report the current state.
    async fn await_watches(&self, states: &Reported, values: &Reported) {
        let NetworkClient { machines, clock, .. } = self.client;
        let table = self.latest_table();
        let compare = || {
            let states = states.borrow();
            let values = values.borrow();
            let (states, values) = states.as_ref().zip(values.as_ref()).ok_or("it has no frame")?;
            check_states(&table, states, DEAD_BAND)?;

            // The watch of the values lists every second output.
            let listed = self.client.table.limits.len().div_ceil(2);
            let last_frame = &values[values.len().saturating_sub(listed)..];
            check_outputs(&table, last_frame, Expectation { is_solved: true, dead_band: 0.0 })
        };

        let started = clock.now();
        // The next update finds out whether a corrupt record has cost the session.
        while self.is_intact() && machines.loss_cause(self.session).is_none() {
            let comparison = compare().map_err(|detail| format!("a watch is stale: {detail}"));
            if comparison.is_ok() || machines.healthy_time_since(started) > WATCH_TIMEOUT {
                return self.record(Invariant::WatchesAreCurrent, comparison);
            }
            clock.sleep(POLL_INTERVAL).await;
        }
    }

    /// Compares a result with the network of its version. A version that no acknowledgement names
    /// comes from a restore or a lost write, and may include updates of the batch that was then in flight.
    fn check(&self, observation: &Observation) {
        let Observation { invariant, version, min_updates, compare } = observation;
        let tables = self.tables.borrow();
        let durable = self.durable.borrow();

        // The number of durable updates that `version` includes, and the version of the last of them.
        let updates = durable.partition_point(|sent| sent.acknowledgement.version <= *version);
        let last_included = durable[..updates].last();
        let last_version =
            last_included.map_or(SystemVersion(0), |sent| sent.acknowledgement.version);
        let batch_end = durable.get(updates).map_or(tables.len() - 1, |next| next.batch_end);
        let in_flight =
            if last_version == *version { &[] } else { &tables[updates + 1..=batch_end] };

        let comparison = if updates < *min_updates {
            Err(format!("it lacks update {min_updates}, which was acknowledged before"))
        } else {
            match compare(&tables[updates]) {
                Err(_) if in_flight.iter().any(|table| compare(table).is_ok()) => Ok(()),
                comparison => comparison,
            }
        };
        self.record(
            *invariant,
            comparison.map_err(|detail| format!("at version {}: {detail}", version.0)),
        );
    }

    fn latest_table(&self) -> EdgeTable {
        self.tables.borrow().last().expect("the initial table is never removed").clone()
    }

    /// Returns `false` once the session is gone, or the store has rolled it back.
    fn is_intact(&self) -> bool {
        !self.is_gone.get() && !self.client.machines.is_rolled_back(self.session)
    }

    fn observe(&self, observation: Observation) {
        if self.is_intact() {
            self.observations.borrow_mut().push(observation);
        }
    }

    fn record(&self, invariant: Invariant, comparison: Comparison) {
        let failure = comparison.err().map(|detail| (invariant, detail));
        self.client.findings.record(&[invariant], &self.client.label, failure);
    }
}
