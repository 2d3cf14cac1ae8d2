//! A session's memory usage, when the directory learns of it, and the wait for memory that is not free.

use weir_policy::scheduling::Lane;
use weir_policy::session_memory::{MemoryDemand, MemoryDenial};
use weir_policy::session_size::Claim;
use weir_policy::stored_bytes::checkpoint_bytes;
use weir_solver::MethodName;

use crate::effect::Effect;
use crate::solve::{Quantum, Solve, SourcedUpdate};
use crate::state::State;
use crate::state::history::HistoryWriter;
use crate::state::lifecycle::Lifecycle;

/// Maximum freed memory that a session may leave unreported, provided that it is at most a quarter
/// of the reported usage.
const MAX_UNREPORTED_FREED_BYTES: u64 = 1 << 20;

/// `hybrid` may settle for less memory than its first choice needs, if that is at least this many
/// copies of the system. With less, it would take a method that may never converge.
const MIN_ADAPTED_COPIES: u64 = 2;

/// A quantum that waits for memory. To the rest of the session, it is on a worker.
pub(super) enum ParkedQuantum {
    /// It waits for the directory's reply to this demand.
    ForRoom(Box<Quantum>, MemoryDemand),
    /// It takes a checkpoint, and waits until the previous one has been written.
    ForWrite(Box<Quantum>),
}

/// The bytes that a session uses, and those of which it has last notified the directory.
pub(super) struct MemoryUsage {
    bytes: u64,
    reported_bytes: u64,
}

impl MemoryUsage {
    /// Creates a usage that the directory knows, or that the caller is about to report.
    pub(super) fn reported(bytes: u64) -> Self {
        Self { bytes, reported_bytes: bytes }
    }

    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Changes the usage, and returns the report for the directory if one is due. Small decreases
    /// are not reported, because they occur with every quantum.
    fn set(&mut self, bytes: u64) -> Option<Effect> {
        self.bytes = bytes;
        let negligible_bytes = (self.reported_bytes / 4).min(MAX_UNREPORTED_FREED_BYTES);
        if (self.reported_bytes - negligible_bytes..=self.reported_bytes).contains(&bytes) {
            return None;
        }
        self.reported_bytes = bytes;
        Some(Effect::MemoryChanged(bytes))
    }
}

impl State {
    pub(super) fn memory_usage_mb(&self) -> f64 {
        self.memory.bytes as f64 / 1e6
    }

    /// Sets the session's account to the memory of `solve`, of setups and checkpoints, of the
    /// coordinator's replica, of the alarms, and of the labels here and in the publisher. Returns the charge.
    pub(super) fn charge_usage(&self, solve: &Solve) -> u64 {
        // A checkpoint cannot wait for room, because evictions need one. Its room is always held.
        let next_checkpoint = self.log.durability().map_or(0, |_| solve.size().checkpoint_bytes);
        let checkpoint_bytes = self.log.memory_bytes().max(next_checkpoint);
        let replica_bytes = self.coordinator_bytes(self.summary.unknowns, self.summary.nonzeros);
        let label_bytes = 2 * self.summary.labels.memory_bytes();
        let bytes = solve.memory_bytes()
            + self.setup.bytes()
            + checkpoint_bytes
            + replica_bytes
            + label_bytes
            + self.alarms.memory_bytes()
            + self.history.as_ref().map_or(0, HistoryWriter::memory_bytes);
        let working_bytes = solve.size().working_bytes(self.log.durability().is_some());
        solve.record_usage(bytes, if self.stream.live { working_bytes } else { 0 })
    }

    /// Notifies the directory of the memory usage, if that has changed enough.
    pub(super) fn report_memory(&mut self, bytes: u64) {
        self.effects.extend(self.memory.set(bytes));
    }

    /// Recomputes and reports memory usage if the session is running and no worker holds the solve.
    pub(super) fn refresh_memory(&mut self) {
        if let Lifecycle::Local(solve) = &self.lifecycle {
            self.report_memory(self.charge_usage(solve));
        }
    }

    /// Sends `quantum` to a worker, unless it must wait for memory first.
    pub(super) fn submit(&mut self, mut quantum: Box<Quantum>) {
        if self.must_await_write(&quantum) {
            self.parked = Some(ParkedQuantum::ForWrite(quantum));
        } else if let Some(demand) = quantum.solve.take_demand() {
            let least_bytes = self.least_bytes(&quantum.solve, demand);
            let demand = MemoryDemand { least_bytes, ..demand };
            self.effects.push(Effect::MakeRoom(demand));
            self.parked = Some(ParkedQuantum::ForRoom(quantum, demand));
        } else {
            self.can_expedite = matches!(quantum.lane, Lane::Short | Lane::Heavy);
            self.effects.push(Effect::RunQuantum(quantum));
        }
    }

    /// Returns whether `quantum` would put a second checkpoint in flight, for which there is no room.
    fn must_await_write(&self, quantum: &Quantum) -> bool {
        if self.log.memory_bytes() == 0 || self.has_ended() {
            return false;
        }
        let Quantum { solve, input, .. } = quantum;
        let takes_checkpoint = input.recording.checkpoint
            || input.updates.iter().any(SourcedUpdate::is_replacement)
            || solve.growth_work(&input.updates).is_some();
        takes_checkpoint && !solve.try_reserve_checkpoint()
    }

    /// Returns the part of `demand` without which the session should rather be stopped.
    ///
    /// A live session that has been serving makes do with less where it can. One that is not stored
    /// always does, because stopping would end it.
    fn least_bytes(&self, solve: &Solve, demand: MemoryDemand) -> u64 {
        let is_serving = self.stream.live && self.has_solved;
        if demand.claim != Claim::Essential || !is_serving {
            demand.least_bytes
        } else if !self.log.is_stored() {
            0
        } else if solve.solver().options().method == MethodName::Hybrid {
            let system_bytes = checkpoint_bytes(self.summary.unknowns, self.summary.nonzeros);
            demand.least_bytes.min(MIN_ADAPTED_COPIES * system_bytes)
        } else {
            demand.least_bytes
        }
    }

    pub(super) fn on_room_made(&mut self, result: Result<(), MemoryDenial>) {
        let Some(ParkedQuantum::ForRoom(mut quantum, demand)) = self.parked.take() else {
            unreachable!("the directory replies once to each demand");
        };
        if let Err(denial) = result {
            quantum.solve.deny(demand, denial);
        }
        self.submit(quantum);
    }

    /// Submits a quantum that has waited for a write, once that has completed or no longer matters.
    pub(super) fn resume_after_write(&mut self) {
        let is_ready = self.log.memory_bytes() == 0 || self.has_ended();
        let has_waited = |parked: &mut _| is_ready && matches!(parked, ParkedQuantum::ForWrite(_));
        if let Some(ParkedQuantum::ForWrite(quantum)) = self.parked.take_if(has_waited) {
            self.submit(quantum);
        }
    }
}
