//! Resolving, listing and deleting sessions by name.

use std::sync::Arc;
use std::time::Duration;

use actix::Addr;
use weir_policy::access::{Caller, Permission, Tenant};
use weir_policy::ids::{SessionId, SessionName};
use weir_policy::names::{Binding, NameChange, NameError, NameKey};
use weir_protocol::status::{SessionState, StoredSessionStatus};
use weir_protocol::stream::options::StreamOptions;
use weir_session::error::NodeError;
use weir_store::StorageError;

use crate::Node;
use crate::actors::session_store::SessionStore;
use crate::messages::{GetEvictedStatus, ListPersistent};
use crate::name_registry::{MaintainNames, NameState};
use crate::restore::TAKEOVER_TIMEOUT;

/// Minimum number of lease periods for which an unused route or name stays cached.
const CACHE_LEASES: u32 = 20;
/// Time after which a request stops waiting for the store, and uses a cached name if it has one.
const STORE_TIMEOUT: Duration = Duration::from_secs(2);

impl Node {
    /// Returns the internal ID of the session that has `name` in the caller's tenant. Reads a shared
    /// store, unless `name` is an internal ID, or the session is resident here or its owner is known.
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
        let session = session.filter(|session| self.caller.can_access(*session, name, &key.tenant));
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
        evicted.ok().flatten().is_some_and(|status| {
            self.caller.can_access(session, status.session_id, &status.tenant)
        })
    }

    /// Returns whether the caller's session `name` is in this node's memory, or its owner is known.
    pub fn has_route_to(&self, name: SessionName) -> bool {
        let Some(session) = self.cached_id(name) else { return false };
        match self.inner.index.get(session) {
            Some(handle) => self.caller.can_access(session, handle.name, &handle.tenant),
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
        if self.shared_store().is_none() {
            if names.cached(key).is_none() {
                self.identify_stored(key.name).await?;
            }
            return Ok(names.cached(key));
        }

        // A draining node has handed its sessions over, although they are still resident.
        let is_draining = self.inner.relay.as_ref().is_some_and(|relay| relay.is_draining());
        let cached = names.cached(key).filter(|_| !is_draining);
        let resident = cached.filter(|binding| self.inner.index.get(binding.session).is_some());
        let confirmed = resident.and_then(|binding| self.confirm_local(binding.session, key.name));
        if confirmed.is_some() {
            return Ok(confirmed);
        }

        // The store could be a former primary, so a read of it waits for the replicas. Asking the owner is faster.
        let relay = self.inner.relay.as_ref();
        let routed =
            cached.filter(|binding| relay.is_some_and(|relay| relay.has_route(binding.session)));
        if let Some(binding) = routed
            && self.is_confirmed(key, binding).await
        {
            return Ok(cached);
        }

        let timeout = if cached.is_some() { STORE_TIMEOUT } else { TAKEOVER_TIMEOUT };
        match Box::pin(self.within(timeout, names.apply(key, None))).await {
            // Other nodes may have given up on this node's session, and created the name again.
            Err(_) if resident.is_some() && self.outdated_ms().is_some() => {
                Err(NodeError::LeaseExpired)
            }
            Err(error) => match cached {
                Some(binding) if routed.is_none() && self.is_confirmed(key, binding).await => {
                    Ok(cached)
                }
                Some(_) | None => Err(error),
            },
            found => found,
        }
    }

    /// Asks the owner of the session in `binding` whether the session still has the name in `key`.
    async fn is_confirmed(&self, key: &NameKey, binding: Binding) -> bool {
        // The caller need not have the permission to read.
        let node = self.for_caller(Caller::anonymous()).at_least(None);
        matches!(Box::pin(node.confirm_name(binding.session, key.name)).await, Ok(Some(_)))
    }

    /// Returns the binding of one of this node's sessions if it still has `name`. No other session gets
    /// the name of a session whose owner has a lease.
    pub(crate) fn confirm_local(&self, session: SessionId, name: SessionName) -> Option<Binding> {
        self.inner.names.confirmed(session, name).filter(|_| self.outdated_ms().is_none())
    }

    /// Binds the name of a session that is being restored, unless this node knows it to be bound.
    ///
    /// A standalone node rebuilds its names like this. In a shared store, the name of a stored session is
    /// free only if it has expired. If another session has it by now, this one has only its internal ID.
    pub(crate) async fn restore_name(
        &self,
        session: SessionId,
        tenant: &Tenant,
        stream: &StreamOptions,
    ) {
        let names = &self.inner.names;
        let name = names.adopt(session, tenant, stream, NameState::Unconfirmed);
        if let Some(name) = name.filter(|name| name.state == NameState::Unconfirmed) {
            // After a failure, requests read the name from the store.
            let _ = names.apply(&name.key, Some(NameChange::Bind(name.binding))).await;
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
        bound.retain(|(name, binding)| self.caller.can_access(binding.session, *name, tenant));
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
        // A session is also unknown if it exists, but is not among the caller's.
        let is_visible = self.caller.can_access(session, name, &self.caller.tenant);
        if is_visible && matches!(deleted, Ok(()) | Err(NodeError::UnknownSession(_))) {
            // The owner frees the name too, but in the background, and not if it has crashed.
            let key = NameKey { tenant: self.caller.tenant.clone(), name };
            let release = self.inner.names.apply(&key, Some(NameChange::Release(session)));
            let _ = self.within(STORE_TIMEOUT, release).await;
        }
        deleted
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
