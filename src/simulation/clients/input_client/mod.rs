//! The simulated client of a network with inputs. It plays the agents that report some of them, and
//! the bridges that set the others.
//!
//! A run has rounds. In each, every `sender` measures its inputs, and `requests` delivers what is due
//! until it is durable. Nothing is in flight after that, so `checks` can compare the session with an
//! exact model.

mod checks;
mod requests;
mod sender;

use std::cell::Cell;
use std::time::Duration;

use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use weir_policy::ids::{SessionId, SystemVersion};
use weir_policy::invariants::Invariant;
use weir_runtime::clock::Clock;
use weir_session::prepared::PreparedSession;
use weir_session::solve::SourcedUpdate;
use weir_solver::Update;

use self::requests::SessionLost;
use self::sender::{Measurement, Punctuality, Sender};
use crate::checks::edge_table::EdgeTable;
use crate::checks::findings::SharedFindings;
use crate::checks::input_model::{InputModel, input_definitions};
use crate::clients::opening::open_session;
use crate::clients::pool::MachinePool;
use crate::scenario::inputs_plan::InputsPlan;
use crate::trace::Trace;

/// The longest time for which agents stay away. After twice as long, an input forgets them, and those
/// that remain may be mostly Byzantine.
const MAX_ABSENCE: Duration = Duration::from_secs(300);

pub(crate) struct InputClient {
    pub label: String,
    /// The session's name in the trace.
    pub name: String,
    pub plan: InputsPlan,
    pub opens_at: Duration,
    /// The network without its inputs.
    pub table: EdgeTable,
    /// Whether the wall clock of a node is wrong at some time of the run.
    pub has_clock_faults: bool,
    pub prepare: Box<dyn Fn() -> PreparedSession>,
    pub clock: Clock,
    pub trace: Trace,
    pub machines: MachinePool,
    pub findings: SharedFindings,
}

/// A client's record of its open session.
struct InputSession<'a> {
    client: &'a InputClient,
    session: SessionId,
    rng: &'a mut ChaCha8Rng,
    /// The honest agents come first.
    senders: Vec<Sender>,
    model: InputModel,
    /// The latest version that was acknowledged as durable.
    acknowledged: Cell<Option<SystemVersion>>,
    /// A lower bound on the time for which all nodes, or the store, have been down.
    downtime: Cell<Duration>,
}

impl InputClient {
    /// Runs all rounds. If the store loses the session or rolls it back, starts over in a new one.
    pub(crate) async fn run(mut self, mut rng: ChaCha8Rng) -> bool {
        self.clock.sleep(self.opens_at).await;
        let mut session = self.open().await;
        self.machines = self.machines.load_balanced(ChaCha8Rng::from_rng(&mut rng));

        while Box::pin(self.run_session(session, &mut rng)).await.is_err() {
            self.log("starting over with a new session");
            session = self.open().await;
        }
        true
    }

    async fn open(&self) -> SessionId {
        let session = Box::pin(open_session(&self.machines, &self.clock, &self.prepare)).await;
        self.trace.name_session(session, &self.name);
        session
    }

    async fn run_session(
        &self,
        session: SessionId,
        rng: &mut ChaCha8Rng,
    ) -> Result<(), SessionLost> {
        let mut session = InputSession {
            client: self,
            session,
            rng,
            senders: Sender::all(&self.plan),
            model: InputModel::default(),
            acknowledged: Cell::default(),
            downtime: Cell::default(),
        };
        if self.plan.declared_later {
            session.declare_inputs().await?;
        }

        // The session learns all agents of each input from the first and the last of these rounds.
        for round in 1..=self.plan.rounds {
            let is_punctual = round == 1 || round == self.plan.rounds;
            session
                .round(if is_punctual { Punctuality::OnTime } else { Punctuality::Late })
                .await?;
        }
        if self.plan.agents_fail {
            session.fail_and_return().await?;
        }
        session.flush().await
    }

    fn log(&self, message: impl Into<String>) {
        self.trace.log(self.clock.now(), &self.label, message);
    }

    /// Records a check of `invariant`, and its `failure`, if any.
    fn record(&self, invariant: Invariant, failure: Option<String>) {
        let failure = failure.map(|detail| (invariant, detail));
        self.findings.record(&[invariant], &self.label, failure);
    }
}

impl InputSession<'_> {
    async fn declare_inputs(&self) -> Result<(), SessionLost> {
        let mut update = Update::default();
        for input in input_definitions(&self.client.table) {
            update.add_input(input);
        }
        self.deliver("declaration", &[SourcedUpdate::new(update, None)]).await
    }

    /// Has each running sender measure its inputs, and delivers what is then due.
    async fn round(&mut self, punctuality: Punctuality) -> Result<(), SessionLost> {
        let measurement = Measurement::draw(self.client.clock.wall(), self.rng);
        for sender in self.senders.iter_mut().filter(|sender| sender.is_running) {
            sender.measure(&measurement, punctuality, self.rng);
        }
        self.deliver_due().await
    }

    /// Lets some of the honest agents fail until the session has noticed, and return one at a time.
    async fn fail_and_return(&mut self) -> Result<(), SessionLost> {
        let InputClient { plan, clock, .. } = self.client;
        let failed = 0..usize::from(self.rng.random_range(1..=plan.honest));
        for sender in &mut self.senders[failed.clone()] {
            sender.is_running = false;
            self.client.log(format!("{} fails", sender.name));
        }

        let failed_at = clock.now();
        while clock.now().since(failed_at) < MAX_ABSENCE {
            self.round(Punctuality::Late).await?;
            if self.check_failures_noticed(failed_at) {
                break;
            }
        }
        self.round(Punctuality::Late).await?;

        for index in failed {
            self.senders[index].is_running = true;
            self.client.log(format!("{} returns", self.senders[index].name));
            self.round(Punctuality::Late).await?;
        }
        Ok(())
    }

    /// Delivers all readings that are still delayed.
    async fn flush(&mut self) -> Result<(), SessionLost> {
        for sender in &mut self.senders {
            sender.stop_delaying();
        }
        self.deliver_due().await
    }

    /// Delivers the due readings of the running senders in random order, checks the session, and waits
    /// for the next round.
    async fn deliver_due(&mut self) -> Result<(), SessionLost> {
        let mut order = Vec::from_iter(0..self.senders.len());
        order.retain(|index| self.senders[*index].is_running);
        order.shuffle(self.rng);

        for index in order {
            let downtime = self.downtime.get();
            self.deliver_due_of(index).await?;
            // If an outage has silenced the other agents, their next reports would hide that.
            if self.downtime.get() > downtime {
                self.check().await?;
            }
        }

        self.check().await?;
        self.client.clock.sleep(self.client.plan.every.0).await;
        Ok(())
    }

    async fn deliver_due_of(&mut self, index: usize) -> Result<(), SessionLost> {
        let due = self.senders[index].take_due(self.rng);
        if due.is_empty() {
            return Ok(());
        }

        let started = self.now();
        let sender = &self.senders[index];
        let updates = Vec::from_iter(due.iter().map(|readings| sender.encode(readings)));
        self.deliver(&sender.name, &updates).await?;

        for readings in &due {
            self.model.record(sender.origin, readings);
        }
        self.senders[index].record_delivery(started, self.client.clock.now());
        Ok(())
    }
}
