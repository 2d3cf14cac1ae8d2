//! [`RecentSessions`]: the sessions whose late writes the store actor must recognize.

use std::collections::VecDeque;

use weir_policy::ids::SessionId;

/// Number of sessions in one list. It is more than can have writes in flight.
const MAX_SESSIONS: usize = 2_000;

/// The latest sessions, newest first.
#[derive(Default)]
pub(super) struct RecentSessions(VecDeque<SessionId>);

impl RecentSessions {
    pub(super) fn contains(&self, session: SessionId) -> bool {
        self.0.contains(&session)
    }

    pub(super) fn insert(&mut self, session: SessionId) {
        self.0.push_front(session);
        self.0.truncate(MAX_SESSIONS);
    }

    pub(super) fn remove(&mut self, session: SessionId) {
        self.0.retain(|other| *other != session);
    }
}
