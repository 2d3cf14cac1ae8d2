//! Resolving, listing and deleting sessions by name.

mod conflicts;

use std::sync::Arc;
use std::time::Duration;

use actix::Addr;
use weir_policy::access::{Caller, Permission};
use weir_policy::ids::{SessionId, SessionName};
use weir_policy::names::{Binding, NO_TOKEN, NameChange, NameError, NameKey};
use weir_protocol::status::{SessionState, StoredSessionStatus};
use weir_session::error::NodeError;
use weir_store::StorageError;
use weir_swarm::message::SessionRequest;

use crate::Node;
use crate::actors::session_store::SessionStore;
use crate::messages::{GetEvictedStatus, IsStoreComplete, ListPersistent, NameLookup};
use crate::name_registry::{MaintainNames, NameState, OwnedName};
use crate::restore::{POLL_INTERVAL, TAKEOVER_TIMEOUT};

/// Minimum number of lease periods for which an unused route or name stays cached.
const CACHE_LEASES: u32 = 20;
/// Time after which a request stops waiting for the store, and uses a cached name if it has one.
const STORE_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns the error of a creation that must be repeated, because the session that it was to join is gone.
pub(super) fn lost_meanwhile() -> NodeError {
    StorageError::new("the session of that name was lost meanwhile").into()
}

impl Node {
    /// Returns the internal ID of the session that has `name` in the caller's tenant. Reads a shared
    /// store, unless `name` is an internal ID or the session is resident on this node.
    ///
    /// # Errors
    /// [`NodeError::Forbidden`] without `permission`, [`NameError::Unknown`], [`NodeError::Store`].
    pub async fn resolve(
        &self,
        permission: Permission,
        name: SessionName,
    ) -> Result<SessionId, NodeError> {
        self.require(permission)?;
        if let Some(session) = name.as_internal_id() {
            return Ok(session);
        }
        let key = NameKey { tenant: self.caller.tenant.clone(), name };
        let binding = self.find_binding(&key).await.map_err(|error| self.redact(error))?;
        let session = binding.map(|binding| binding.session);
        let session = session.filter(|session| self.caller.can_access(*session, &key.tenant));
        Ok(session.ok_or(NameError::Unknown(name))?)
    }

    /// Returns whether this node has the caller's session `name`, or knows its owner without asking
    /// the store.
    pub async fn can_locate(&self, name: SessionName) -> bool {
        if self.has_route_to(name) {
            return true;
        }
        let Some(session) = self.cached_id(name) else { return false };
        let evicted = self.inner.directory.send(GetEvictedStatus(session)).await;
        evicted.ok().flatten().is_some_and(|status| self.caller.can_access(session, &status.tenant))
    }

    /// Returns whether the caller's session `name` is in this node's memory, or its owner is known.
    pub fn has_route_to(&self, name: SessionName) -> bool {
        let Some(session) = self.cached_id(name) else { return false };
        match self.inner.index.get(session) {
            Some(handle) => self.caller.can_access(session, &handle.tenant),
            None => self.inner.relay.as_ref().is_some_and(|relay| relay.has_route(session)),
        }
    }

    fn cached_id(&self, name: SessionName) -> Option<SessionId> {
        let key = || NameKey { tenant: self.caller.tenant.clone(), name };
        let cached = || self.inner.names.cached(&key()).map(|binding| binding.session);
        name.as_internal_id().or_else(cached)
    }

    pub(crate) fn maintain_names(&self) {
        if let Some(store) = self.shared_store() {
            let names = Arc::downgrade(&self.inner.names);
            store.do_send(MaintainNames { names, interval: self.inner.max_session_duration / 2 });
        }
    }

    /// Periodically forgets unused routes and their names, because a node does not learn that
    /// another one has deleted a session. Both are retained while the store is unavailable.
    pub(crate) fn expire_caches(&self, lease: Option<Duration>) {
        let Some((relay, lease)) = self.inner.relay.clone().zip(lease) else { return };
        let node = self.clone();
        Arc::clone(&relay).spawn_until_drain(move || async move {
            loop {
                node.inner.environment.clock.sleep(CACHE_LEASES * lease).await;
                if node.outdated_ms().is_none() {
                    relay.expire_routes();
                    let names = &node.inner.names;
                    names.retain_cached(|session| {
                        names.is_owned(session) || relay.has_route(session)
                    });
                }
            }
        });
    }

    /// Returns the binding of a name. Falls back to the cache while a shared store is unavailable.
    pub(crate) async fn find_binding(&self, key: &NameKey) -> Result<Option<Binding>, NodeError> {
        let names = &self.inner.names;
        let Some(store) = self.inner.store.as_ref().filter(|store| store.is_shared) else {
            if names.cached(key).is_none() {
                self.identify_stored(key.name).await?;
            }
            return Ok(names.cached(key));
        };

        // A draining node has handed its sessions over, although they are still resident.
        let is_draining = self.inner.relay.as_ref().is_some_and(|relay| relay.is_draining());
        let cached = names.cached(key).filter(|_| !is_draining);
        let resident = cached.filter(|binding| self.inner.index.get(binding.session).is_some());
        let confirmed = resident.and_then(|binding| self.confirm_local(binding.session, key.name));
        if let Some(binding) = confirmed
            && names.is_verified_after(store.health.resets())
        {
            return Ok(Some(binding));
        }

        let timeout = if cached.is_some() { STORE_TIMEOUT } else { TAKEOVER_TIMEOUT };
        match Box::pin(self.within(timeout, self.read_binding(key))).await {
            Ok(None) => {
                names.forget_cached(key);
                Ok(None)
            }
            // Other nodes may have given up on this node's session, and created the name again.
            Err(_) if resident.is_some() && self.outdated_ms().is_some() => {
                Err(NodeError::LeaseExpired)
            }
            Err(error) => match cached {
                Some(binding) if self.is_confirmed(key, binding).await => Ok(cached),
                Some(_) | None => Err(error),
            },
            found => found,
        }
    }

    /// Reads a binding from the shared store. While the store is incomplete, waits unless the session's
    /// owner confirms the binding.
    async fn read_binding(&self, key: &NameKey) -> Result<Option<Binding>, NodeError> {
        loop {
            let NameLookup { binding, is_final } = self.inner.names.apply(key, None).await?;
            if is_final {
                return Ok(binding);
            }
            if let Some(found) = binding
                && self.is_confirmed(key, found).await
            {
                return Ok(binding);
            }
            self.inner.environment.clock.sleep(POLL_INTERVAL).await;
        }
    }

    /// Asks the owner of the session in `binding` whether the session still has the name in `key`.
    async fn is_confirmed(&self, key: &NameKey, binding: Binding) -> bool {
        // The caller need not have the permission to read.
        let node = self.for_caller(Caller::anonymous()).at_least(None);
        let query = SessionRequest::ConfirmName(key.name);
        matches!(Box::pin(node.query_binding(binding.session, query)).await, Ok(Some(_)))
    }

    /// Returns the binding of one of this node's sessions if it still has `name`. No other session gets
    /// the name of a session whose owner has a lease, whatever the store has lost.
    pub(crate) fn confirm_local(&self, session: SessionId, name: SessionName) -> Option<Binding> {
        self.inner.names.confirmed(session, name).filter(|_| self.outdated_ms().is_none())
    }

    /// Binds the name of a new session of this node, once the store is complete. Returns the binding
    /// that the name then has.
    pub(crate) async fn bind_local(&self, session: SessionId) -> Result<Binding, NodeError> {
        let names = &self.inner.names;
        let bind = async {
            loop {
                let OwnedName { key, binding, state } =
                    names.owned(session).ok_or(NodeError::UnknownSession(session))?;
                if state == NameState::Bound && binding.token != NO_TOKEN {
                    return Ok(binding);
                }
                let lookup = names.apply(&key, Some(NameChange::Bind { binding })).await?;
                if let Some(bound) = lookup.binding.filter(|_| lookup.is_final) {
                    return Ok(bound);
                }
                self.inner.environment.clock.sleep(POLL_INTERVAL).await;
            }
        };
        self.within(TAKEOVER_TIMEOUT, bind).await
    }

    /// Makes sure that a binding in a shared store has a token, so that no earlier session can return
    /// and take its name.
    pub(crate) async fn require_token(&self, binding: Binding) -> Result<(), NodeError> {
        if binding.token != NO_TOKEN || self.shared_store().is_none() {
            return Ok(());
        }

        let bound = Box::pin(self.query_binding(binding.session, SessionRequest::BindName)).await;
        match bound {
            Ok(Some(bound)) if bound.session == binding.session => Ok(()),
            Err(error) if !error.is_gone() => Err(error),
            Ok(_) | Err(_) => Err(lost_meanwhile()),
        }
    }

    /// Frees a name if `session`, to which it is bound, no longer exists. Returns whether it did.
    pub(crate) async fn release_if_gone(
        &self,
        key: &NameKey,
        session: SessionId,
    ) -> Result<bool, NodeError> {
        match self.status(session).await {
            Ok(_) => Ok(false),
            Err(NodeError::UnknownSession(_)) => {
                self.inner.names.apply(key, Some(NameChange::Release(session))).await?;
                Ok(true)
            }
            Err(error) => Err(error),
        }
    }

    /// Returns the caller's sessions that exist according to their names, whether or not a node has
    /// loaded them: the persistent ones in a cluster, and all named ones otherwise.
    pub(crate) async fn list_bound(&self) -> Result<Vec<StoredSessionStatus>, NodeError> {
        let names = &self.inner.names;
        let tenant = &self.caller.tenant;
        let mut bound = match self.shared_store() {
            Some(store) => {
                let listed = async { Ok(store.send(ListPersistent(tenant.clone())).await??) };
                self.within(STORE_TIMEOUT, listed).await?
            }
            None => names.cached_of_tenant(tenant),
        };
        bound.retain(|(_, binding)| self.caller.can_access(binding.session, tenant));
        let statuses = bound.into_iter().map(|(session_id, binding)| StoredSessionStatus {
            session_id,
            internal_id: binding.session,
            persistent: binding.is_persistent,
            state: SessionState::Evicted,
        });
        Ok(statuses.collect())
    }

    /// Stops and deletes the session that has `name`, and frees the name.
    ///
    /// # Errors
    /// Any error of [`resolve`](Self::resolve) or [`delete`](Self::delete).
    pub async fn delete_named(&self, name: SessionName) -> Result<(), NodeError> {
        let session = self.resolve(Permission::Solve, name).await?;
        let deleted = self.delete(session).await;
        if let Ok(()) | Err(NodeError::UnknownSession(_)) = deleted {
            // The owner frees the name too, but in the background, and not if it has crashed.
            let key = NameKey { tenant: self.caller.tenant.clone(), name };
            let release = self.inner.names.apply(&key, Some(NameChange::Release(session)));
            let _ = self.within(STORE_TIMEOUT, release).await;
        }
        deleted
    }

    /// Waits until the nodes have repaired what a shared store may have lost.
    pub(crate) async fn await_complete_store(&self) -> Result<(), NodeError> {
        let Some(store) = self.shared_store() else { return Ok(()) };
        let complete = async {
            while !store.send(IsStoreComplete).await? {
                self.inner.environment.clock.sleep(POLL_INTERVAL).await;
            }
            Ok(())
        };
        self.within(TAKEOVER_TIMEOUT, complete).await
    }

    fn shared_store(&self) -> Option<&Addr<SessionStore>> {
        self.inner.store.as_ref().filter(|store| store.is_shared).map(|store| &store.address)
    }

    async fn within<T>(
        &self,
        timeout: Duration,
        request: impl Future<Output = Result<T, NodeError>>,
    ) -> Result<T, NodeError> {
        let response = self.inner.environment.clock.timeout(timeout, request).await;
        response.unwrap_or_else(|| Err(StorageError::new("timed out reading session names").into()))
    }
}
