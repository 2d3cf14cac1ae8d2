//! [`RecentSessions`]: the sessions whose late writes the store actor must recognize.

use std::collections::VecDeque;

use weir_policy::ids::SessionId;

/// Number of sessions in one list. It is more than can have writes in flight.
const MAX_SESSIONS: usize = 2_000;

/// A value for each of the latest sessions, newest first.
pub(super) struct RecentSessions<T>(VecDeque<(SessionId, T)>);

impl<T> RecentSessions<T> {
    pub(super) fn new() -> Self {
        Self(VecDeque::new())
    }

    pub(super) fn get(&self, session: SessionId) -> Option<&T> {
        self.0.iter().find(|(other, _)| *other == session).map(|(_, value)| value)
    }

    pub(super) fn contains(&self, session: SessionId) -> bool {
        self.get(session).is_some()
    }

    pub(super) fn insert(&mut self, session: SessionId, value: T) {
        self.0.push_front((session, value));
        self.0.truncate(MAX_SESSIONS);
    }

    pub(super) fn remove(&mut self, session: SessionId) {
        self.0.retain(|(other, _)| *other != session);
    }
}
