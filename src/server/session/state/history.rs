//! The session's side of its history: it makes sure that every durable version is in some record.
//!
//! The store retains whole logs (`weir_policy::history`), but a log lacks the updates that went into a
//! checkpoint directly, and those whose write has failed. So the session holds on to each update until it is
//! durable, and every checkpoint carries the ones that are not. `crate::history` reads the result.

use std::collections::VecDeque;
use std::time::Duration;

use weir_policy::history::HistorySpan;
use weir_policy::ids::SystemVersion;
use weir_policy::stored_bytes::network_edit_bytes;
use weir_protocol::history::Provenance;
use weir_protocol::retention::HistoryStatus;
use weir_protocol::status::whole_milliseconds;
use weir_protocol::storage::record::{CheckpointHistory, UpdateRecord};
use weir_runtime::moment::Moment;

use crate::effect::{Effect, Timer};
use crate::messages::RestoredState;
use crate::solve::QuantumReport;
use crate::state::State;
use crate::update_log::StateDurability;

pub(crate) struct HistoryWriter {
    /// The span as it was at the moment `started`, on this node.
    span: HistorySpan,
    started: Moment,
    /// The latest version, and who has produced it.
    version: SystemVersion,
    provenance: Provenance,
    restored_from: Option<SystemVersion>,
    /// The updates that may not be in the store, and their size.
    unconfirmed: VecDeque<UpdateRecord>,
    bytes: u64,
    /// The version that is durable once the write with each ticket has succeeded.
    writes: VecDeque<(u64, SystemVersion)>,
    stored_version: Option<SystemVersion>,
    /// The latest version that no updates lead to: the start of the history, or a replacement.
    unlogged_system: Option<SystemVersion>,
}

impl HistoryWriter {
    /// Starts a history with the next checkpoint, which has this `version`.
    pub(crate) fn new(version: SystemVersion, provenance: Provenance, now: Moment) -> Self {
        Self {
            span: HistorySpan { first_version: version, run_time: Duration::ZERO },
            started: now,
            version,
            provenance,
            restored_from: None,
            unconfirmed: VecDeque::new(),
            bytes: 0,
            writes: VecDeque::new(),
            stored_version: None,
            unlogged_system: Some(version),
        }
    }

    /// Continues the history of a `restored` session instead.
    pub(crate) fn continuing(self, restored: &RestoredState) -> Self {
        Self {
            span: restored.history_span,
            restored_from: Some(restored.durable_version),
            unlogged_system: None,
            ..self
        }
    }

    /// Notes the versions that a quantum has produced, up to `version`.
    pub(crate) fn record(&mut self, report: &QuantumReport, version: SystemVersion) {
        self.version = version;
        for update in &report.updates {
            self.bytes += memory_bytes(update);
            self.unconfirmed.push_back(update.clone());
        }

        let last = report.updates.last().filter(|last| last.version == version);
        let provenance =
            last.and_then(|last| last.provenance.as_deref()).or(report.replaced_by.as_ref());
        if let Some(provenance) = provenance {
            self.provenance = provenance.clone();
        }
        if report.is_replaced() {
            self.unlogged_system = Some(version);
        }
    }

    pub(crate) fn memory_bytes(&self) -> u64 {
        self.bytes
    }
}

/// Estimates the size of an update in memory.
fn memory_bytes(update: &UpdateRecord) -> u64 {
    const UPDATE_BYTES: usize = 512;
    const EDIT_BYTES: usize = 48;
    let values = update.report.as_ref().map_or(0, |report| report.value_count());
    let edits =
        update.delta.len() + update.translated.as_ref().map_or(0, |plain| plain.len()) + values;
    (UPDATE_BYTES + EDIT_BYTES * edits + network_edit_bytes(&update.delta)) as u64
}

impl State {
    /// Returns what a checkpoint of the latest version must carry, and plans the next one.
    /// O(unconfirmed updates).
    pub(super) fn history_for_checkpoint(&mut self) -> Option<CheckpointHistory> {
        let (history, retention) = self.history.as_mut().zip(self.stream.history)?;
        let run_time = history.span.run_time + self.now.since(history.started);
        self.effects.push(Effect::SetTimer(Timer::HistoryExpiry, retention.expiry_interval()));
        Some(CheckpointHistory {
            span: HistorySpan { run_time, ..history.span },
            provenance: history.provenance.clone(),
            restored_from: history.restored_from,
            unlogged: history.unconfirmed.iter().cloned().collect(),
        })
    }

    /// Takes a checkpoint. Without it, a quiet session would retain its updates until they fill a segment.
    pub(super) fn on_history_expiry(&mut self) {
        if self.history.is_some() && self.is_running() && !self.eviction.is_in_progress() {
            self.log.request_checkpoint();
            self.request_quantum();
        }
    }

    /// Notes that the last write includes the latest version. Call it after each write of updates or a
    /// checkpoint.
    pub(super) fn mark_history_sent(&mut self) {
        if let Some(history) = &mut self.history
            && let StateDurability::AfterWrite { ticket } = self.log.state_durability()
            && history.writes.back().is_none_or(|(last, _)| *last < ticket)
        {
            history.writes.push_back((ticket, history.version));
        }
    }

    /// Releases the updates that have become durable.
    pub(super) fn confirm_history(&mut self) {
        let Some(history) = &mut self.history else { return };
        let is_durable =
            |(ticket, _): &mut (u64, SystemVersion)| self.log.is_durable_through(*ticket);
        while let Some((_, version)) = history.writes.pop_front_if(is_durable) {
            history.stored_version = Some(version);
        }

        let is_stored = |update: &mut UpdateRecord| Some(update.version) <= history.stored_version;
        while let Some(update) = history.unconfirmed.pop_front_if(is_stored) {
            history.bytes -= memory_bytes(&update);
        }
    }

    /// Returns whether updates must wait until the first checkpoint of the history or a replacement is
    /// stored. Only that checkpoint has its system, and the store would drop it for a later one in the
    /// same commit. While the store fails, nothing waits, and the history may get a gap.
    pub(super) fn awaits_history(&self) -> bool {
        let is_pending = |history: &HistoryWriter| history.stored_version < history.unlogged_system;
        let is_on_its_way = self.log.needs_checkpoint()
            || matches!(self.log.state_durability(), StateDurability::AfterWrite { .. });
        self.history.as_ref().is_some_and(is_pending) && is_on_its_way && !self.log.is_failing()
    }

    pub(super) fn history_status(&self) -> Option<HistoryStatus> {
        let (history, retention) = self.history.as_ref().zip(self.stream.history)?;
        Some(HistoryStatus {
            duration_ms: whole_milliseconds(retention.duration),
            max_bytes: retention.max_bytes,
            stored_version: history.stored_version,
        })
    }
}
