//! How each session of a node is reached, for all who have something to do with one. The directory writes it;
//! everybody else reads it where he is, because to ask the directory would wake its thread for every request.
//!
//! This index is the one thing that actors share. Together with inline runs it took a third off the time of a
//! single change over HTTP. A session on its way to the store or back is not in it; the directory is asked for that
//! one.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, PoisonError, RwLock};

use crate::ids::SessionId;
use crate::session::messages::SessionHandle;

/// The sessions that can be reached at once: not those that leave for the store, have left, or were deleted.
#[derive(Debug, Clone, Default)]
pub struct SessionIndex(Arc<RwLock<BTreeMap<SessionId, Arc<SessionHandle>>>>);

impl SessionIndex {
    /// O(log sessions). To be let go of soon: a session lasts as long as somebody holds its handle.
    pub fn get(&self, session: SessionId) -> Option<Arc<SessionHandle>> {
        // Nothing that could panic leaves the map half changed.
        let sessions = self.0.read().unwrap_or_else(PoisonError::into_inner);
        let is_resident =
            |handle: &&Arc<SessionHandle>| !handle.has_departed.load(Ordering::Relaxed);
        sessions.get(&session).filter(is_resident).cloned()
    }

    /// Has a session reached over `handle`, or not at all.
    pub fn set(&self, session: SessionId, handle: Option<Arc<SessionHandle>>) {
        let mut sessions = self.0.write().unwrap_or_else(PoisonError::into_inner);
        let previous = match handle {
            Some(handle) => sessions.insert(session, handle),
            None => sessions.remove(&session),
        };
        drop(sessions);
        drop(previous);
    }
}
