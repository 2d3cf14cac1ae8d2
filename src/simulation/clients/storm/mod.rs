//! Cost storms: open-loop load from concurrent senders, which does not slow down when the server does.
//!
//! Each sender writes to a real NDJSON update stream of a node, and so meets the server's window,
//! batching and backpressure. Three things are checked:
//!
//! - `connection`: a stream never holds more updates than its window.
//! - This module: the nodes stay within their memory limit, and afterward the backlog drains and `x`
//!   settles.
//! - `target`: an accepted update is applied exactly once, and a rejected one never.

mod connection;
mod sender;
mod target;
mod verifications;

use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{join, join_all};
use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use weir_policy::invariants::Invariant;
use weir_protocol::status::cluster::TimedOperation;
use weir_runtime::clock::Clock;
use weir_runtime::moment::Moment;
use weir_runtime::tasks::race;
use weir_runtime::traced_message::Label;
use weir_session::error::NodeError;
use weir_session::query::Unknowns;

use self::sender::{Attempt, Sender};
pub(crate) use self::target::{Status, StormTarget, find_miscounted_updates};
use crate::checks::findings::SharedFindings;
use crate::clients::memory_checks::check_memory;
use crate::clients::pool::MachinePool;
use crate::scenario::LinkPlan;
use crate::scenario::duration::ScenarioDuration;
use crate::scenario::faults::FaultKind;
use crate::scenario::storm_plan::StormPlan;
use crate::trace::Trace;
use crate::trace::request_log::RequestLog;

/// Delay before a session is asked again whether it has settled.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// When the storms of a run have loaded the cluster. Clones share state.
#[derive(Clone, Default)]
pub(crate) struct StormActivity(Rc<Activity>);

#[derive(Default)]
struct Activity {
    /// Number of storms that have started and not drained.
    running: Cell<usize>,
    /// The latest time at which a storm that has started offers updates.
    offered_until: Cell<Moment>,
    drained_at: Cell<Moment>,
}

impl StormActivity {
    /// Returns the time since which no storm has been running, as of `now`.
    pub(crate) fn calm_since(&self, now: Moment) -> Moment {
        if self.0.running.get() > 0 { now } else { self.0.drained_at.get() }
    }
}

/// One storm of a run.
pub(crate) struct Storm {
    /// The name in the trace, such as `storm-1`.
    pub label: String,
    pub plan: StormPlan,
    /// Each of them [expects](StormTarget::expect_storm) this storm.
    pub targets: Vec<Rc<StormTarget>>,
    pub activity: StormActivity,
    pub link: LinkPlan,
    pub clock: Clock,
    pub trace: Trace,
    pub machines: MachinePool,
    pub requests: RequestLog,
    pub findings: SharedFindings,
}

impl Storm {
    /// Waits for the start of the storm, offers its updates and checks that it drains.
    pub(crate) async fn run(self, mut rng: ChaCha8Rng) {
        self.clock.sleep(self.start().since(self.clock.now())).await;
        self.announce();

        let attempts = self.create_updates(&mut rng);
        let senders = self.create_senders(&attempts, &mut rng);
        let draining = async {
            let sending = join_all(senders.into_iter().map(Sender::run));
            join(sending, self.verify_all(&mut rng)).await;
            join_all(self.targets.iter().map(|target| self.await_settled(target))).await;
            true
        };
        let draining = race(draining, self.await_deadline().map(|()| false));
        let (has_drained, ()) = join(draining, self.check_memory_at_end()).await;

        self.conclude(&attempts, has_drained);
    }

    fn start(&self) -> Moment {
        Moment::default().after(self.plan.at)
    }

    fn end(&self) -> Moment {
        self.start().after(self.plan.duration)
    }

    fn announce(&self) {
        let Activity { running, offered_until, .. } = &*self.activity.0;
        running.update(|count| count + 1);
        offered_until.update(|until| until.max(self.end()));
        self.machines.count_fault(FaultKind::CostStorm);

        let session = self.plan.session.as_deref().unwrap_or("all sessions");
        let duration = ScenarioDuration(self.plan.duration);
        self.trace.log(
            self.clock.now(),
            "fault",
            format!("cost_storm on {session} for {duration}"),
        );
        let first_sender = self.machines.for_client(&self.sender_label(0));
        first_sender.trace_note(|| {
            Label::new("fault").detail("cost_storm").values(format!("for {duration}"))
        });
    }

    fn sender_label(&self, index: u32) -> String {
        format!("client/{}/sender-{}", self.label, index + 1)
    }

    /// Returns the node that the sender or verification request with this zero-based `index` tries first.
    fn node_of(&self, index: u32) -> u16 {
        self.plan.node.unwrap_or((index as usize % self.machines.len()) as u16)
    }

    /// Creates all updates, each for a random target. They count as offered whether or not they are sent.
    fn create_updates(&self, rng: &mut ChaCha8Rng) -> Vec<Attempt> {
        let create = |number| {
            let target = Rc::clone(&self.targets[rng.random_range(0..self.targets.len())]);
            let due = self.start().after(self.plan.due_after(number));
            let request = self.requests.begin(TimedOperation::CostPropagation, target.name(), due);
            let update = target.add_update(&self.plan, request, rng);
            Attempt { target, update, request, due, failures: 0 }
        };
        (0..self.plan.count()).map(create).collect()
    }

    /// Deals the updates out to the senders in turn.
    fn create_senders(&self, attempts: &[Attempt], rng: &mut ChaCha8Rng) -> Vec<Sender<'_>> {
        let create = |index: u32| {
            let label = self.sender_label(index);
            let machines = self.machines.starting_at(self.node_of(index)).for_client(&label);
            let latency = self.link.sample(rng.random());
            let own = attempts.iter().skip(index as usize).step_by(self.plan.senders as usize);
            Sender::new(self, label, machines, latency, own.cloned())
        };
        (0..self.plan.senders).map(create).collect()
    }

    /// Waits until a session has solved all updates that it has accepted so far, or is gone.
    async fn await_settled(&self, target: &StormTarget) {
        while let Some(session) = target.session() {
            let process = self.machines.process().await;
            let settling = async {
                let version = process.node.status(session).await?.system_version;
                let read = process.node.read_solved(session, version, POLL_INTERVAL, Unknowns::ALL);
                let state = read.await?.state;
                Ok(state.is_some_and(|state| state.converged && state.system_version >= version))
            };
            match self.machines.call(&process, settling).await {
                Some(
                    Ok(true) | Err(NodeError::UnknownSession(_) | NodeError::RestoreFailed { .. }),
                ) => return,
                Some(Ok(false)) | None => {}
                Some(Err(_)) => self.machines.rotate(),
            }
            self.clock.sleep(POLL_INTERVAL).await;
        }
    }

    /// Waits until `drains_within` has passed without a storm's updates and without another fault.
    async fn await_deadline(&self) {
        loop {
            let quiet = self.machines.healthy_time_since(self.activity.0.offered_until.get());
            if quiet > self.plan.drains_within {
                return;
            }
            self.clock.sleep((self.plan.drains_within - quiet).max(POLL_INTERVAL)).await;
        }
    }

    /// Checks the memory of all nodes when the last update is due, and the backlog is usually largest.
    async fn check_memory_at_end(&self) {
        self.clock.sleep(self.end().since(self.clock.now())).await;
        for process in self.machines.running() {
            if let Some(failure) = check_memory(&self.machines, &self.clock, &process).await {
                self.findings.record(&[Invariant::MemoryIsBounded], &self.label, failure);
            }
        }
    }

    /// Accounts for every update, and lets the sessions' clients continue with their final checks.
    fn conclude(&self, attempts: &[Attempt], has_drained: bool) {
        let mut counts = BTreeMap::<&str, usize>::new();
        for Attempt { target, update, .. } in attempts {
            let name = match target.status(*update) {
                Status::Accepted(_) => "accepted",
                Status::NotApplied => "not applied",
                Status::InDoubt => "in doubt",
            };
            *counts.entry(name).or_default() += 1;
        }
        let counts = Vec::from_iter(counts.iter().map(|(name, count)| format!("{count} {name}")));
        let account = format!("{} offered, {}", attempts.len(), counts.join(", "));
        self.trace.log(self.clock.now(), &self.label, format!("ended: {account}"));

        let failure = (!has_drained).then(|| {
            let limit = ScenarioDuration(self.plan.drains_within);
            let backlog = match self.plan.verifications {
                0 => "the backlog",
                _ => "the backlog of updates and verifications",
            };
            let detail = format!(
                "{backlog} had not drained and settled {limit} after the storm ({account}); if the \
                 nodes need longer for this load, raise `drains_within`"
            );
            (Invariant::StormsDrain, detail)
        });
        self.findings.record(&[Invariant::StormsDrain], &self.label, failure);

        self.activity.0.running.update(|count| count - 1);
        self.activity.0.drained_at.set(self.clock.now());
        for target in &self.targets {
            target.end_storm();
        }
    }
}
