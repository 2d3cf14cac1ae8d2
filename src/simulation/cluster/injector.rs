//! Injects faults inside a simulated node: memory corruption, worker panics, slowdowns and full
//! queues.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use weir_policy::ids::{NodeId, SessionId, SystemVersion, UpdateKey, UpdateSource};
use weir_runtime::environment::FaultInjector;
use weir_runtime::moment::Moment;
use weir_runtime::seeded_bug::SeededBug;
use weir_runtime::traced_message::{Label, Party, Role};
use weir_solver::Update;
use weir_solver::advanced::MemoryFault;

use crate::checks::subscriber_copy::{Selection, StateDigest};
use crate::cluster::store::Store;
use crate::scenario::session_plan::MemoryFaultPlan;
use crate::trace::Trace;

/// Factor by which work takes longer on a slow node.
const SLOWDOWN_FACTOR: u32 = 20;

/// Holds the pending and active faults inside one simulated node (memory corruption, worker panics,
/// slowdowns and full queues), and tells the node's actors when each applies.
#[derive(Debug)]
pub struct PlannedInjector {
    node: NodeId,
    trace: Trace,
    bug: Option<SeededBug>,
    store: Option<Store>,
    pending: Mutex<Pending>,
    /// The digests of each `x` that the node's live sessions have published, with their versions.
    states: Mutex<BTreeSet<(SessionId, StateDigest, SystemVersion)>>,
    /// The reports and the updates with an ID that the node's sessions have applied.
    updates: Mutex<Vec<AppliedUpdate>>,
}

#[derive(Debug)]
pub(crate) struct AppliedUpdate {
    pub session: SessionId,
    pub version: SystemVersion,
    pub content: AppliedContent,
}

#[derive(Debug)]
pub(crate) enum AppliedContent {
    /// The ID of an update, whose sender knows its edits.
    Id(String),
    /// The edits that a report has amounted to. The agents check those.
    Edits(Update),
}

#[derive(Debug, Default)]
struct Pending {
    memory: Vec<(SessionId, MemoryFaultPlan)>,
    /// Time at which each session's memory was first corrupted.
    corrupted_at: BTreeMap<SessionId, Moment>,
    /// Number of injected worker panics that have been requested but have not happened yet.
    worker_failures: u32,
    slow_until: Moment,
    queues_full_until: Moment,
}

impl PlannedInjector {
    pub fn new(node: NodeId, trace: Trace, bug: Option<SeededBug>, store: Option<Store>) -> Self {
        Self {
            node,
            trace,
            bug,
            store,
            pending: Mutex::default(),
            states: Mutex::default(),
            updates: Mutex::default(),
        }
    }

    /// Schedules corruptions of values of `x`, `A` or `b` in a simulated session's memory, each at
    /// its planned time.
    pub(crate) fn plan_memory_faults(&self, session: SessionId, faults: &[MemoryFaultPlan]) {
        self.pending().memory.extend(faults.iter().map(|fault| (session, *fault)));
    }

    /// Returns the time at which a session's memory was first corrupted.
    pub(crate) fn corrupted_at(&self, session: SessionId) -> Option<Moment> {
        self.pending().corrupted_at.get(&session).copied()
    }

    /// Makes the next worker that runs a session whose system is already solved panic.
    pub(crate) fn fail_worker(&self) {
        self.pending().worker_failures += 1;
    }

    /// Returns the number of requested worker panics that have not happened yet.
    pub(crate) fn pending_worker_failures(&self) -> u32 {
        self.pending().worker_failures
    }

    pub(crate) fn slow_down_for(&self, now: Moment, duration: Duration) {
        let pending = &mut *self.pending();
        pending.slow_until = pending.slow_until.max(now.after(duration));
    }

    pub(crate) fn fill_queues_for(&self, now: Moment, duration: Duration) {
        let pending = &mut *self.pending();
        pending.queues_full_until = pending.queues_full_until.max(now.after(duration));
    }

    /// Returns whether `session` had a state with this digest at one of `versions`.
    pub(crate) fn has_published(
        &self,
        session: SessionId,
        digest: StateDigest,
        versions: &RangeInclusive<SystemVersion>,
    ) -> bool {
        let states = self.states.lock().unwrap_or_else(PoisonError::into_inner);
        let keys = (session, digest, *versions.start())..=(session, digest, *versions.end());
        !versions.is_empty() && states.range(keys).next().is_some()
    }

    /// Takes the reports and the updates with an ID that the node has applied so far.
    pub(crate) fn take_updates(&self) -> Vec<AppliedUpdate> {
        std::mem::take(&mut self.updates.lock().unwrap_or_else(PoisonError::into_inner))
    }

    fn record(&self, session: SessionId, version: SystemVersion, content: AppliedContent) {
        let update = AppliedUpdate { session, version, content };
        self.updates.lock().unwrap_or_else(PoisonError::into_inner).push(update);
    }

    fn pending(&self) -> MutexGuard<'_, Pending> {
        self.pending.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl FaultInjector for PlannedInjector {
    fn memory_faults(&self, session: SessionId, now: Moment) -> Vec<MemoryFault> {
        let elapsed = now.since(Moment::default());
        let is_due = |(target_session, fault): &mut (SessionId, MemoryFaultPlan)| {
            *target_session == session && fault.at.0 <= elapsed
        };
        let due: Vec<MemoryFaultPlan> =
            self.pending().memory.extract_if(.., is_due).map(|(_, fault)| fault).collect();
        if !due.is_empty() {
            self.pending().corrupted_at.entry(session).or_insert(now);
        }
        for fault in &due {
            let MemoryFaultPlan { target, row, delta, .. } = fault;
            let message = format!("corrupted {target:?} in row {row} by {delta:e}").to_lowercase();
            let label = Label::new("fault").detail(message.as_str());
            self.trace.log_note(now, || (Party::Node(self.node, Role::Node), label));
            self.trace.log(now, "memory", message);
        }
        due.into_iter().map(Into::into).collect()
    }

    fn slowdown(&self, now: Moment) -> u32 {
        if now < self.pending().slow_until { SLOWDOWN_FACTOR } else { 1 }
    }

    fn should_fail_worker(&self, _: SessionId) -> bool {
        let worker_failures = &mut self.pending().worker_failures;
        let is_due = *worker_failures > 0;
        *worker_failures -= u32::from(is_due);
        is_due
    }

    fn should_fill_queues(&self, now: Moment) -> bool {
        now < self.pending().queues_full_until
    }

    fn store_hang(&self) -> Duration {
        self.store.as_ref().map_or(Duration::ZERO, |store| store.hang_remaining(self.node))
    }

    fn seeded_bug(&self) -> Option<SeededBug> {
        self.bug
    }

    fn observe_update(&self, session: SessionId, version: SystemVersion, source: &UpdateSource) {
        if let UpdateKey::Id(id) = &source.key {
            self.record(session, version, AppliedContent::Id(id.to_string()));
        }
    }

    fn observe_report(&self, session: SessionId, version: SystemVersion, delta: &Update) {
        self.record(session, version, AppliedContent::Edits(delta.clone()));
    }

    fn observe_state(&self, session: SessionId, version: SystemVersion, x: &[f64]) {
        let digests = [Selection::All, Selection::Listed].map(|selection| selection.digest(x));
        let mut states = self.states.lock().unwrap_or_else(PoisonError::into_inner);
        states.extend(digests.map(|digest| (session, digest, version)));
    }
}
