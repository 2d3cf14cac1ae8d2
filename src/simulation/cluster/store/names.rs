//! Checks that the nodes keep a name and its session together in a shared store.
//!
//! If they do not, a client sees that only if a node fails within microseconds of a certain write. The store
//! sees it at every such write.

use weir_policy::ids::{NodeId, SessionId};
use weir_policy::invariants::Invariant::NamesAreStable;
use weir_policy::names::NameTable;
use weir_protocol::storage::record::SessionRecord;

use super::{Contents, Store};
use crate::checks::findings::Findings;

impl Contents {
    /// Checks that a new session has its name. Otherwise a takeover could bind that after a client has
    /// deleted another session of the same name.
    pub(super) fn check_first_checkpoint(&self, node: NodeId, session: SessionId, record: &[u8]) {
        let key = SessionRecord::peek_name(session, record);
        let Some(key) = key.filter(|key| self.lease.is_some() && key.name != session.into()) else {
            return;
        };
        if self.names.0.get(&key).is_none_or(|binding| binding.session != session) {
            let detail = format!("a session was stored before it had the name `{}`", key.name);
            self.record_name_error(node, session, detail);
        }
    }

    /// Checks that each name that `node` has just removed from those `before` was that of a deleted session.
    /// Otherwise a creator that was only frozen could still store it.
    pub(super) fn check_freed_names(&self, node: NodeId, before: &NameTable) {
        for (key, binding) in before.0.iter().filter(|(key, _)| !self.names.0.contains_key(key)) {
            if !self.sessions.get(&binding.session).is_some_and(|entry| entry.state.is_deleted) {
                let detail = format!("`{}` was freed before its session was deleted", key.name);
                self.record_name_error(node, binding.session, detail);
            }
        }
    }

    fn record_name_error(&self, node: NodeId, session: SessionId, detail: String) {
        let mut notes = self.evidence.notes();
        if !notes.sessions.contains_key(&session) {
            notes.name_errors.push((self.clock.now(), node, detail));
        }
    }
}

impl Store {
    /// Adds a violation for each name that was separated from its session.
    pub(crate) fn check_names(&self, findings: &mut Findings) {
        let errors = self.contents().evidence.notes().name_errors.clone();
        for (at, node, detail) in errors {
            let failure = Some((NamesAreStable, detail));
            findings.record(at, &[NamesAreStable], &node.to_string(), failure);
        }
    }
}
