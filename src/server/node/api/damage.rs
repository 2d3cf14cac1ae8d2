//! How requests meet the sessions that this node cannot read, and how those keep their names.

use weir_policy::ids::{SessionId, SessionName};
use weir_protocol::status::{SessionState, StoredSessionStatus};
use weir_protocol::stream::options::StreamOptions;
use weir_session::error::NodeError;

use crate::Node;
use crate::name_registry::lock;
use crate::store_handle::StoreHandle;
use crate::unreadable::Unreadable;

impl Node {
    pub(crate) fn unreadable(&self, session: SessionId) -> Option<Unreadable> {
        self.inner.store.as_ref()?.unreadable.get(session)
    }

    /// Returns the error that the caller receives for an unreadable session.
    pub(crate) fn unreadable_error(&self, session: SessionId, unreadable: Unreadable) -> NodeError {
        let Unreadable { key, error, .. } = unreadable;
        if key.is_some_and(|key| !self.caller.can_access(session, key.name, &key.tenant)) {
            return NodeError::UnknownSession(session);
        }
        NodeError::RestoreFailed { session, error }
    }

    /// Returns whether `session` is unreadable, and known to be the caller's. Only an administrator has
    /// access to a session whose tenant is unknown.
    pub(crate) fn can_delete_unreadable(&self, session: SessionId) -> bool {
        self.unreadable(session).is_some_and(|unreadable| match unreadable.key {
            Some(key) => self.caller.can_access(session, key.name, &key.tenant),
            None => self.caller.can_access_all(),
        })
    }

    /// Marks the damaged sessions among `listed`. A standalone node adds the caller's other ones, whose
    /// names are absent or unreadable. In a cluster, another node may have deleted those.
    pub(crate) fn list_damaged(&self, listed: &mut Vec<StoredSessionStatus>) {
        let Some(store) = &self.inner.store else { return };
        let mut damaged = store.unreadable.all();
        damaged.retain(|_, unreadable| unreadable.is_damaged);

        for status in listed.iter_mut() {
            if damaged.remove(&status.internal_id).is_some() {
                status.state = SessionState::Damaged;
            }
        }
        for (session, Unreadable { key, .. }) in damaged {
            if !store.is_shared && self.can_delete_unreadable(session) {
                listed.push(StoredSessionStatus {
                    session_id: key.map_or(session.into(), |key| key.name),
                    internal_id: session,
                    // No timer ends a damaged session.
                    persistent: true,
                    state: SessionState::Damaged,
                });
            }
        }
    }

    /// Binds the names of a standalone node's unreadable sessions. The readable ones must be bound first,
    /// so that an intact session keeps a name that both claim.
    pub(crate) async fn reserve_unreadable_names(&self, store: &StoreHandle) {
        let sessions = store.unreadable.all();
        for (session, unreadable) in sessions {
            match unreadable.key {
                Some(key) if key.name == session.into() => {}
                Some(key) => {
                    let name = Some(key.name);
                    let stream = StreamOptions { name, ..StreamOptions::default() };
                    self.restore_name(session, &key.tenant, &stream).await;
                }
                None => {
                    lock(&store.unreadable.unidentified).insert(session);
                }
            }
        }
    }

    /// Tries to restore the unidentified sessions of a standalone node, which binds their names.
    ///
    /// # Errors
    /// [`NodeError::NameUncertain`] if one of them may still have `name`.
    pub(crate) async fn identify_stored(&self, name: SessionName) -> Result<(), NodeError> {
        let Some(store) = &self.inner.store else { return Ok(()) };
        let unidentified = &store.unreadable.unidentified;

        let sessions = lock(unidentified).clone();
        for session in sessions {
            // This fails at once if the session is damaged, as opposed to a store that was failing.
            let _ = Box::pin(self.find_or_restore(session)).await;
            if lock(unidentified).contains(&session) {
                return Err(NodeError::NameUncertain { name, session });
            }
        }
        Ok(())
    }
}
