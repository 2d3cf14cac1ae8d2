//! What befalls the insides of a simulated node: memory that does not keep what was written, workers that
//! fail, a machine that is slow for a while. Owns what strikes whom, and when.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use weir_solver::advanced::MemoryFault;

use crate::ids::SessionId;
use crate::runtime::environment::Mishaps;
use crate::runtime::mistake::Mistake;
use crate::runtime::moment::Moment;
use crate::simulation::session_plan::FaultPlan;
use crate::simulation::trace::Trace;

/// How many times as long work takes on a slow node.
const SLOWNESS: u32 = 20;

/// The mishaps of a world that are still to come.
#[derive(Debug)]
pub struct PlannedMishaps {
    trace: Trace,
    mistake: Option<Mistake>,
    pending: Mutex<Pending>,
}

#[derive(Debug, Default)]
struct Pending {
    memory: Vec<(SessionId, FaultPlan)>,
    /// When the memory of a session was struck first.
    struck: BTreeMap<SessionId, Moment>,
    /// Workers that are to fail.
    failures: u32,
    is_slow_until: Moment,
    are_queues_full_until: Moment,
}

impl PlannedMishaps {
    pub fn new(trace: Trace, mistake: Option<Mistake>) -> Self {
        Self { trace, mistake, pending: Mutex::default() }
    }

    /// Plans what strikes a session's memory.
    pub fn plan(&self, session: SessionId, faults: &[FaultPlan]) {
        self.pending().memory.extend(faults.iter().map(|fault| (session, *fault)));
    }

    /// Since when there are numbers in a session's memory that nobody wrote there.
    pub fn struck_at(&self, session: SessionId) -> Option<Moment> {
        self.pending().struck.get(&session).copied()
    }

    /// Has the worker fail that next has a session in hand which was solved before.
    pub fn fail_worker(&self) {
        self.pending().failures += 1;
    }

    pub fn slow_down_for(&self, now: Moment, lasts: Duration) {
        let pending = &mut *self.pending();
        pending.is_slow_until = pending.is_slow_until.max(now.after(lasts));
    }

    pub fn fill_queues_for(&self, now: Moment, lasts: Duration) {
        let pending = &mut *self.pending();
        pending.are_queues_full_until = pending.are_queues_full_until.max(now.after(lasts));
    }

    fn pending(&self) -> MutexGuard<'_, Pending> {
        self.pending.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Mishaps for PlannedMishaps {
    fn memory_faults(&self, session: SessionId, now: Moment) -> Vec<MemoryFault> {
        let since = now.since(Moment::default());
        let is_due = |(struck, fault): &mut (SessionId, FaultPlan)| {
            *struck == session && fault.at.0 <= since
        };
        let due = self.pending().memory.extract_if(.., is_due).map(|(_, fault)| fault).collect();
        let due: Vec<FaultPlan> = due;
        if !due.is_empty() {
            self.pending().struck.entry(session).or_insert(now);
        }
        for fault in &due {
            let FaultPlan { target, row, delta, .. } = fault;
            let what = format!("strikes the {target:?} of row {row} by {delta:e}").to_lowercase();
            self.trace.note(now, "memory", what);
        }
        due.into_iter().map(Into::into).collect()
    }

    fn slowness(&self, now: Moment) -> u32 {
        if now < self.pending().is_slow_until { SLOWNESS } else { 1 }
    }

    fn fails_worker(&self, _: Moment) -> bool {
        let failures = &mut self.pending().failures;
        let is_to_fail = *failures > 0;
        *failures -= u32::from(is_to_fail);
        is_to_fail
    }

    fn fills_queues(&self, now: Moment) -> bool {
        now < self.pending().are_queues_full_until
    }

    fn mistake(&self) -> Option<Mistake> {
        self.mistake
    }
}
