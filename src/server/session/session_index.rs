//! A shared map from session IDs to handles. The directory writes it and other actors read it
//! directly, because messaging the directory would wake its thread for every request.
//!
//! Together with inline quanta, this index cut the latency
//! of a single HTTP update by a third. Sessions that are being evicted or restored are not in the
//! index and must be looked up in the directory.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, PoisonError, RwLock};

use weir_policy::ids::SessionId;
use weir_runtime::moment::Moment;

use crate::handle::SessionHandle;

/// The handles of resident sessions, which excludes those that are departing, evicted or deleted.
#[derive(Debug, Clone, Default)]
pub struct SessionIndex(Arc<RwLock<BTreeMap<SessionId, Arc<SessionHandle>>>>);

impl SessionIndex {
    /// Returns the handle of a resident session. O(log sessions).
    ///
    /// Drop the handle promptly, because it keeps the session's actor alive.
    pub fn get(&self, session: SessionId) -> Option<Arc<SessionHandle>> {
        // Poisoning is harmless: no panic can leave the map partly modified.
        let sessions = self.0.read().unwrap_or_else(PoisonError::into_inner);
        let is_resident =
            |handle: &&Arc<SessionHandle>| !handle.has_departed.load(Ordering::Relaxed);
        sessions.get(&session).filter(is_resident).cloned()
    }

    /// Returns the arrival time of the oldest unsettled update of any session. O(sessions).
    pub fn stale_since(&self) -> Option<Moment> {
        let sessions = self.0.read().unwrap_or_else(PoisonError::into_inner);
        sessions.values().filter_map(|handle| handle.stale_since.get()).min()
    }

    /// Returns the number of active agents of all sessions. O(sessions).
    pub fn active_agents(&self) -> usize {
        let sessions = self.0.read().unwrap_or_else(PoisonError::into_inner);
        sessions.values().map(|handle| handle.gauges.active_agents.load(Ordering::Relaxed)).sum()
    }

    /// Sets a session's handle, or removes it if `handle` is `None`.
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
