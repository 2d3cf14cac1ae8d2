//! Finding one of this node's sessions for a caller.

use std::sync::Arc;

use weir_policy::access::{Permission, Tenant};
use weir_policy::ids::{SessionId, SessionName};
use weir_session::error::NodeError;
use weir_session::handle::SessionHandle;

use crate::Node;
use crate::messages::{
    CapacityShortfall, FindSession, GetEvictedStatus, RestoreError, SessionLookup,
};

impl Node {
    /// Fails with `UnknownSession` if the caller cannot access this session, which has `name` in `tenant`.
    pub(crate) fn check_visible(
        &self,
        session: SessionId,
        name: SessionName,
        tenant: &Tenant,
    ) -> Result<(), NodeError> {
        if self.caller.can_access(session, name, tenant) {
            Ok(())
        } else {
            Err(NodeError::UnknownSession(session))
        }
    }

    /// Checks `permission` and returns a session's handle, restoring the session from the store if
    /// necessary.
    pub(crate) async fn find(
        &self,
        permission: Permission,
        session: SessionId,
    ) -> Result<Arc<SessionHandle>, NodeError> {
        self.require(permission)?;
        let handle = match self.inner.index.get(session) {
            Some(handle) => handle,
            None => {
                // Do not restore a session for a caller that is known to have no access to it.
                let evicted = self.inner.directory.send(GetEvictedStatus(session)).await?;
                if let Some(status) = evicted {
                    self.check_visible(session, status.session_id, &status.tenant)?;
                }
                Box::pin(self.find_or_restore(session)).await?
            }
        };
        self.check_visible(session, handle.name, &handle.tenant)?;
        Ok(handle)
    }

    /// Looks up a session in the directory, waiting for an eviction to finish and restoring the
    /// session if necessary.
    pub(crate) async fn find_or_restore(
        &self,
        session: SessionId,
    ) -> Result<Arc<SessionHandle>, NodeError> {
        loop {
            match self.inner.directory.send(FindSession(session)).await? {
                SessionLookup::Local(handle) => return Ok(handle),
                SessionLookup::NotFound => {
                    let error = self
                        .unreadable(session)
                        .map_or(RestoreError::Missing, RestoreError::Unreadable);
                    return Err(self.restore_error(session, error));
                }
                SessionLookup::Draining => return Err(NodeError::Draining),
                SessionLookup::InTransit { done, claim } => {
                    if let Some(claim) = claim {
                        self.spawn_restore(session, claim.accept());
                    }
                    // A success carries no handle, so the lookup is repeated.
                    if let Ok(Err(error)) = done.await {
                        return Err(self.restore_error(session, error));
                    }
                }
            }
        }
    }

    /// Returns the error that the caller receives if `session` cannot be restored.
    fn restore_error(&self, session: SessionId, error: RestoreError) -> NodeError {
        match error {
            RestoreError::Missing => NodeError::UnknownSession(session),
            RestoreError::OwnedElsewhere(owner) => NodeError::OwnedElsewhere { session, owner },
            RestoreError::NoCapacity(CapacityShortfall { key, overload, .. }) => {
                match self.check_visible(session, key.name, &key.tenant) {
                    Ok(()) => overload.into(),
                    Err(unknown) => unknown,
                }
            }
            RestoreError::Rejected(error) => error,
            RestoreError::Store(error) => error.into(),
            RestoreError::Unreadable(unreadable) => self.unreadable_error(session, unreadable),
        }
    }
}
