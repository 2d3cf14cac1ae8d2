//! Read-your-writes: the checks that a request passes on the session's owner before it reaches the
//! session.
//!
//! A node whose lease has expired cannot tell whether it alone is cut off from the store or all
//! nodes are. It therefore stops serving its persisted sessions until the store has confirmed that
//! it still owns them.

use std::sync::Arc;
use std::time::Duration;

use weir_policy::access::Permission;
use weir_policy::epochs::VersionError;
use weir_policy::ids::{SessionId, SystemVersion};
use weir_runtime::seeded_bug::SeededBug;
use weir_session::error::NodeError;
use weir_session::handle::SessionHandle;
use weir_session::messages::Outdated;
use weir_session::query::GetStatus;

use crate::Node;
use crate::messages::ListSessions;

impl Node {
    /// Returns a handle whose requests fail if their session has lost `version`, for example in a
    /// failover. Reads that do not wait also fail if the session has not reached it yet.
    #[must_use]
    pub fn at_least(&self, version: Option<SystemVersion>) -> Self {
        Self { at_least: version, ..self.clone() }
    }

    /// Finds a session that this node still owns and that has not lost the version set with
    /// `at_least`. A session handle belongs to one epoch, so the version check holds for every
    /// response that comes through it.
    pub(crate) async fn find_consistent(
        &self,
        permission: Permission,
        session: SessionId,
    ) -> Result<Arc<SessionHandle>, NodeError> {
        let handle = self.find(permission, session).await?;
        self.check_lease(&handle)?;
        self.at_least.map_or(Ok(()), |required| handle.epochs.check(required))?;
        Ok(handle)
    }

    /// Finds a session for a read that does not wait. Unlike `find_consistent`, it also fails if
    /// the session has not yet reached the version set with `at_least`.
    pub(crate) async fn find_at_version(
        &self,
        session: SessionId,
    ) -> Result<Arc<SessionHandle>, NodeError> {
        let handle = self.find_consistent(Permission::Read, session).await?;
        if let Some(required) = self.at_least
            && handle.query(GetStatus).await?.system_version < required
        {
            return Err(VersionError::NotReached { required }.into());
        }
        Ok(handle)
    }

    /// Fails if another node may have taken over the session. Reads repeat this check after
    /// waiting.
    pub(crate) fn check_lease(&self, handle: &SessionHandle) -> Result<(), NodeError> {
        let is_outdated = handle.is_persisted && self.outdated_ms().is_some();
        let environment = &self.inner.environment;
        let store = &self.inner.store;
        let is_ignored = environment.has_seeded_bug(SeededBug::ContinuesWithoutLease)
            || store.as_ref().is_some_and(|store| store.health.continues_alone(environment));
        if is_outdated && !is_ignored { Err(NodeError::LeaseExpired) } else { Ok(()) }
    }

    /// Fails if the store cannot accept a new session, or an update of `session`.
    pub(crate) fn check_writable(&self, session: Option<SessionId>) -> Result<(), NodeError> {
        let Some(store) = &self.inner.store else { return Ok(()) };
        store.health.check_writable(session)?;
        if session.is_none() && self.outdated_ms().is_some() {
            Err(NodeError::LeaseExpired)
        } else {
            Ok(())
        }
    }

    /// Spawns a task that tells the subscribers of persisted sessions that their data may be
    /// outdated while this node's lease in the shared store is expired. The lease's thread cannot
    /// do this, because it may be blocked on I/O.
    pub(crate) fn watch_lease(&self, lease: Option<Duration>) {
        let (Some(relay), Some(lease)) = (&self.inner.relay, lease) else { return };
        let node = self.clone();
        relay.spawn_until_drain(move || async move {
            let mut previous = None;
            loop {
                node.inner.environment.clock.sleep(lease / 3).await;
                let outdated_ms = node.outdated_ms();
                if std::mem::replace(&mut previous, outdated_ms).or(outdated_ms).is_none() {
                    continue;
                }
                let Ok((handles, _)) = node.inner.directory.send(ListSessions).await else {
                    return;
                };
                for handle in handles.iter().filter(|handle| handle.is_persisted) {
                    handle.address.do_send(Outdated(outdated_ms));
                }
            }
        });
    }
}
