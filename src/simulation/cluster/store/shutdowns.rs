//! Clean shutdowns. One excuses a loss only if the store has rejected a call during it.

use weir_policy::ids::{NodeId, SessionId};
use weir_runtime::moment::Moment;

use super::{Contents, SessionEntry, Store, Writer};

/// The number of the update record with which a node closes a session.
const CLOSE_MARKER_NUMBER: u64 = u64::MAX;

#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Shutdown {
    /// Whether the store was unreachable or full for any call since the shutdown began.
    pub was_hindered: bool,
    /// Time at which the process tried to release its lease, which follows its final commit, or else
    /// exited.
    pub finished_at: Option<Moment>,
}

impl Store {
    /// Records that `node` begins to shut down, and so must replace any damaged records of the
    /// sessions in its memory.
    pub(crate) fn record_shutdown(&self, node: NodeId) {
        let mut contents = self.contents();
        let writer = Writer { node, process: contents.processes[&node] };
        contents.evidence.shutdowns.insert(writer, Shutdown::default());
        for entry in contents.sessions.values_mut().filter(|entry| entry.owner == writer) {
            let is_open = entry.writes > Some(0) && !entry.is_closed();
            entry.is_checkpoint_due = entry.is_damaged && is_open;
        }
    }

    /// Records that `node` has shut down, even if it could not release its lease.
    pub(crate) fn record_exit(&self, node: NodeId) {
        let mut contents = self.contents();
        let writer = Writer { node, process: contents.processes[&node] };
        contents.finish_shutdown(writer);
    }
}

impl Contents {
    pub(super) fn hinder_shutdown(&mut self, writer: Writer) {
        self.evidence.shutdowns.entry(writer).and_modify(|shutdown| shutdown.was_hindered = true);
    }

    pub(super) fn finish_shutdown(&mut self, writer: Writer) {
        let now = self.clock.now();
        if let Some(shutdown) = self.evidence.shutdowns.get_mut(&writer) {
            shutdown.finished_at.get_or_insert(now);
        }
    }

    /// Returns whether the owner of a damaged `entry` has shut down without replacing it, although
    /// it could have.
    pub(super) fn has_omitted_checkpoint(&self, session: SessionId, entry: &SessionEntry) -> bool {
        let shutdown = self.evidence.shutdowns.get(&entry.owner);
        entry.is_checkpoint_due
            && entry.is_closed()
            && shutdown.is_some_and(|shutdown| !shutdown.was_hindered)
            && !self.evidence.dropped.contains(&(entry.owner.node, session))
    }
}

impl SessionEntry {
    /// Returns whether the records end with a close marker.
    pub(super) fn is_closed(&self) -> bool {
        self.updates.contains_key(&CLOSE_MARKER_NUMBER)
    }
}
