//! Resolving, listing and deleting sessions by name.

use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use actix::Addr;

use crate::ids::{SessionId, SessionName};
use crate::node::messages::{CanReportMissing, GetEvictedStatus, ListPersistent, SyncName};
use crate::node::name_registry::{MaintainNames, Names, lock};
use crate::node::session_store::SessionStore;
use crate::node::{Node, NodeError, POLL_INTERVAL, StoreHandle, TAKEOVER_TIMEOUT};
use crate::policy::access::Permission;
use crate::policy::names::{Binding, NameChange, NameError, NameKey};
use crate::protocol::status::{SessionState, StoredSessionStatus};
use crate::runtime::moment::Moment;
use crate::runtime::storage::StorageError;
use crate::session::messages::SessionError;

/// Maximum number of names that a cluster node caches. Each takes about 150 bytes.
const MAX_CACHED_NAMES: usize = 1 << 16;
/// Minimum number of lease periods for which an unused route or name stays cached.
const CACHE_LEASES: u32 = 20;
/// Time after which a request stops waiting for the store, and uses a cached name if it has one.
const STORE_TIMEOUT: Duration = Duration::from_secs(2);

impl Names {
    /// Applies `change`, if any, and returns the name's binding afterward.
    pub(super) async fn apply(
        &self,
        key: &NameKey,
        change: Option<NameChange>,
    ) -> Result<Option<Binding>, NodeError> {
        let Some(store) = &self.shared else { return Ok(lock(&self.table).apply(key, change)) };
        if let Some(NameChange::Release(session)) = change {
            self.remember_release(key, session);
        }
        let binding = store.send(SyncName { key: key.clone(), change }).await??;
        let cache = &mut lock(&self.table).0;
        if let Some(binding) = binding {
            if cache.len() >= MAX_CACHED_NAMES {
                cache.clear();
            }
            cache.insert(key.clone(), binding);
        }
        Ok(binding)
    }

    /// Binds the name of a session that already exists, which the limit therefore does not stop.
    pub(super) async fn rebind(&self, key: &NameKey, binding: Binding) -> Result<(), NodeError> {
        let change = NameChange::Bind { binding, max_persistent: usize::MAX };
        self.apply(key, Some(change)).await.map(drop)
    }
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
        let key = || NameKey { tenant: self.caller.tenant.clone(), name };
        let cached = || lock(&self.inner.names.table).apply(&key(), None).map(|it| it.session);
        let Some(session) = name.as_internal_id().or_else(cached) else { return false };
        if let Some(handle) = self.inner.index.get(session) {
            return self.caller.can_access(session, &handle.tenant);
        }
        if self.inner.relay.as_ref().is_some_and(|relay| relay.has_route(session)) {
            return true;
        }
        let evicted = self.inner.directory.send(GetEvictedStatus(session)).await;
        evicted.ok().flatten().is_some_and(|status| self.caller.can_access(session, &status.tenant))
    }

    pub(super) fn maintain_names(&self) {
        if let Some(store) = self.shared_store() {
            let names = Arc::downgrade(&self.inner.names);
            store.do_send(MaintainNames { names, interval: self.inner.max_session_duration / 2 });
        }
    }

    /// Periodically forgets unused routes and their names, because a node does not learn that
    /// another one has deleted a session. Both are retained while the store is unavailable.
    pub(super) fn expire_caches(&self, lease: Option<Duration>) {
        let Some((relay, lease)) = self.inner.relay.clone().zip(lease) else { return };
        let node = self.clone();
        Arc::clone(&relay).spawn_until_drain(move || async move {
            loop {
                node.inner.environment.clock.sleep(CACHE_LEASES * lease).await;
                if node.outdated_ms().is_none() {
                    relay.expire_routes();
                    let names = &node.inner.names;
                    let is_used = |session| names.is_owned(session) || relay.has_route(session);
                    lock(&names.table).0.retain(|_, binding| is_used(binding.session));
                }
            }
        });
    }

    /// Returns the binding of a name. Falls back to the cache while a shared store is unavailable.
    pub(super) async fn find_binding(&self, key: &NameKey) -> Result<Option<Binding>, NodeError> {
        let names = &self.inner.names;
        let is_verified = self.outdated_ms().is_none()
            && self
                .inner
                .store
                .iter()
                .all(|it| it.health.resets() == names.verified_resets.load(SeqCst));
        // A draining node has handed its sessions over, although they are still resident.
        let is_draining = self.inner.relay.as_ref().is_some_and(|relay| relay.is_draining());
        let cached = lock(&names.table).apply(key, None).filter(|_| !is_draining);
        let is_resident = cached.is_some_and(|it| self.inner.index.get(it.session).is_some());
        let Some(store) = self.shared_store().filter(|_| !(is_resident && is_verified)) else {
            return Ok(cached);
        };
        let timeout = if cached.is_some() { STORE_TIMEOUT } else { TAKEOVER_TIMEOUT };
        match Box::pin(self.within(timeout, self.read_binding(store, key))).await {
            Ok(None) => {
                lock(&names.table).0.remove(key);
                Ok(None)
            }
            // Other nodes may have given up on this node's session, and created the name again.
            Err(_) if is_resident && self.outdated_ms().is_some() => {
                Err(SessionError::LeaseExpired.into())
            }
            Err(_) if is_resident => Ok(cached),
            // If the cached session is gone, another one may have its name by now.
            Err(error) => match cached {
                Some(binding) if self.exists(binding).await => Ok(cached),
                Some(_) | None => Err(error),
            },
            found => found,
        }
    }

    /// Reads a binding from the shared store. If the store may just have lost data, waits until the
    /// name stands for an existing session, or the owners have had time to bind their names again.
    async fn read_binding(
        &self,
        store: &Addr<SessionStore>,
        key: &NameKey,
    ) -> Result<Option<Binding>, NodeError> {
        let clock = &self.inner.environment.clock;
        let is_complete = |store: &StoreHandle| {
            store.health.with_lease(|it| it.can_take_over(clock.now().since(Moment::default())))
                == Some(true)
        };
        loop {
            match self.inner.names.apply(key, None).await? {
                Some(binding)
                    if self.inner.store.iter().all(is_complete) || self.exists(binding).await =>
                {
                    return Ok(Some(binding));
                }
                None if store.send(CanReportMissing).await? => return Ok(None),
                Some(_) | None => clock.sleep(POLL_INTERVAL).await,
            }
        }
    }

    /// Returns whether the session responds, or the caller may not ask it.
    async fn exists(&self, binding: Binding) -> bool {
        matches!(Box::pin(self.status(binding.session)).await, Ok(_) | Err(NodeError::Forbidden(_)))
    }

    /// Returns the caller's sessions that exist according to their names, whether or not a node has
    /// loaded them: the persistent ones in a cluster, and all named ones otherwise.
    pub(super) async fn list_bound(&self) -> Result<Vec<StoredSessionStatus>, NodeError> {
        let (names, tenant) = (&self.inner.names, &self.caller.tenant);
        let mut bound = match self.shared_store() {
            Some(store) => {
                let listed = async { Ok(store.send(ListPersistent(tenant.clone())).await??) };
                self.within(STORE_TIMEOUT, listed).await?
            }
            None => {
                let table = lock(&names.table);
                let own = table.0.iter().filter(|(key, _)| key.tenant == *tenant);
                own.map(|(key, binding)| (key.name, *binding)).collect()
            }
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

    /// Waits until all owners have had time to rewrite what a shared store may have lost.
    pub(super) async fn await_complete_store(&self) -> Result<(), NodeError> {
        let Some(store) = self.shared_store() else { return Ok(()) };
        let complete = async {
            while !store.send(CanReportMissing).await? {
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
