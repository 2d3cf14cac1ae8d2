//! The registry that maps session names to internal IDs.
//!
//! A standalone node holds the names in memory, and rebuilds them from its sessions' records at
//! startup. In a cluster they are in the shared store, and each node caches them. Each node also
//! knows the names of its own sessions, which it resolves without the store while it has a lease.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use actix::{Message, Recipient};
use weir_policy::access::Tenant;
use weir_policy::ids::{SessionId, SessionName};
use weir_policy::names::{Binding, NameChange, NameKey, NameTable};
use weir_protocol::stream::options::StreamOptions;
use weir_session::error::NodeError;
use weir_session::session_index::SessionIndex;

use crate::messages::SyncName;

/// Maximum number of names that a cluster node caches. Each takes about 150 bytes.
const MAX_CACHED_NAMES: usize = 1 << 16;

/// Node → SessionStore: has the names of this node's sessions renewed after each interruption of the
/// lease, and at least once per `interval`.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(crate) struct MaintainNames {
    pub names: Weak<Names>,
    pub interval: Duration,
}

/// A node's view of the session names.
#[derive(Debug)]
pub(crate) struct Names {
    /// All names, or a cache of them if there is a `shared` store.
    table: Mutex<NameTable>,
    /// The names of the sessions that this node owns, including evicted ones.
    owned: Mutex<BTreeMap<SessionId, OwnedName>>,
    /// The owned sessions whose state is [`NameState::Unbound`], which each commit looks up.
    unbound: Mutex<BTreeSet<SessionId>>,
    resident: SessionIndex,
    shared: Option<Recipient<SyncName>>,
}

/// The name of one of this node's sessions.
#[derive(Debug, Clone)]
pub(crate) struct OwnedName {
    pub key: NameKey,
    pub binding: Binding,
    pub state: NameState,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NameState {
    /// The session is new, and must not be stored before it has its name.
    Unbound,
    /// The session has its name, but its creation can still fail. Requests for it wait.
    Creating,
    /// The session has not been seen with its name since it was restored, or has been seen without it.
    Unconfirmed,
    Bound,
}

impl Names {
    pub(crate) fn new(resident: SessionIndex, shared: Option<Recipient<SyncName>>) -> Self {
        Self {
            table: Mutex::default(),
            owned: Mutex::default(),
            unbound: Mutex::default(),
            resident,
            shared,
        }
    }

    /// Applies `change`, if any, and returns the name's binding afterward.
    pub(crate) async fn apply(
        &self,
        key: &NameKey,
        change: Option<NameChange>,
    ) -> Result<Option<Binding>, NodeError> {
        if let Some(store) = &self.shared {
            return Ok(store.send(SyncName { key: key.clone(), change }).await??);
        }
        let binding = lock(&self.table).apply(key, change);
        self.update_state(change, binding);
        Ok(binding)
    }

    /// Records what the shared store has after `change`.
    pub(crate) fn observe(
        &self,
        key: &NameKey,
        change: Option<NameChange>,
        binding: Option<Binding>,
    ) {
        self.update_state(change, binding);
        let cache = &mut lock(&self.table).0;
        if cache.len() >= MAX_CACHED_NAMES {
            cache.clear();
        }
        match binding {
            Some(binding) => cache.insert(key.clone(), binding),
            None => cache.remove(key),
        };
    }

    /// Updates the state of a name of this node's own, which has the binding `found` after `change`.
    fn update_state(&self, change: Option<NameChange>, found: Option<Binding>) {
        let Some(NameChange::Bind(requested) | NameChange::Renew(requested)) = change else {
            return;
        };
        let session = requested.session;
        let has_name = found.is_some_and(|found| found.session == session);

        let mut owned = lock(&self.owned);
        let Some(name) = owned.get_mut(&session) else { return };
        name.state = match name.state {
            NameState::Unbound if has_name => {
                lock(&self.unbound).remove(&session);
                NameState::Creating
            }
            NameState::Unconfirmed | NameState::Bound if has_name => NameState::Bound,
            NameState::Unconfirmed | NameState::Bound => NameState::Unconfirmed,
            state @ (NameState::Unbound | NameState::Creating) => state,
        };
    }

    /// Returns a name's binding as this node last saw it.
    pub(crate) fn cached(&self, key: &NameKey) -> Option<Binding> {
        lock(&self.table).0.get(key).copied()
    }

    /// Returns the names of `tenant` as this node last saw them.
    pub(crate) fn cached_of_tenant(&self, tenant: &Tenant) -> Vec<(SessionName, Binding)> {
        let table = lock(&self.table);
        let bindings = table.0.iter().filter(|(key, _)| key.tenant == *tenant);
        bindings.map(|(key, binding)| (key.name, *binding)).collect()
    }

    /// Forgets the cached names except for those of the sessions for which `is_used` holds.
    pub(crate) fn retain_cached(&self, is_used: impl Fn(SessionId) -> bool) {
        lock(&self.table).0.retain(|_, binding| is_used(binding.session));
    }

    /// Records that this node owns `session`, unless it is known to. Returns the session's name, if it
    /// needs one.
    pub(crate) fn adopt(
        &self,
        session: SessionId,
        tenant: &Tenant,
        stream: &StreamOptions,
        state: NameState,
    ) -> Option<OwnedName> {
        let is_persistent = stream.is_persistent();
        let name = stream.name.or(is_persistent.then(|| session.into()))?;
        let key = NameKey { tenant: tenant.clone(), name };
        let request_digest = stream.request_digest;
        let binding = Binding { session, request_digest, is_persistent };
        if state == NameState::Unbound {
            lock(&self.unbound).insert(session);
        }
        Some(lock(&self.owned).entry(session).or_insert(OwnedName { key, binding, state }).clone())
    }

    /// Returns the name of `session`, if it is one of this node's named or persistent sessions.
    pub(crate) fn owned(&self, session: SessionId) -> Option<OwnedName> {
        lock(&self.owned).get(&session).cloned()
    }

    pub(crate) fn is_owned(&self, session: SessionId) -> bool {
        lock(&self.owned).contains_key(&session)
    }

    /// Returns whether `session` is one of this node's persistent sessions.
    pub(crate) fn is_persistent(&self, session: SessionId) -> bool {
        self.owned(session).is_some_and(|name| name.binding.is_persistent)
    }

    /// Returns whether `session` is being created on this node.
    pub(crate) fn is_new(&self, session: SessionId) -> bool {
        let is_new =
            |name: &OwnedName| matches!(name.state, NameState::Unbound | NameState::Creating);
        lock(&self.owned).get(&session).is_some_and(is_new)
    }

    /// Returns the new sessions that do not have their names yet.
    pub(crate) fn unbound(&self) -> BTreeSet<SessionId> {
        lock(&self.unbound).clone()
    }

    /// Ends the creation of `session`. Its `state` is `Bound` if that has succeeded.
    pub(crate) fn finish_creation(&self, session: SessionId, state: NameState) {
        lock(&self.owned).entry(session).and_modify(|name| name.state = state);
        lock(&self.unbound).remove(&session);
    }

    /// Returns the binding of `session` if it is this node's, and had `name` when the store was last
    /// asked.
    pub(crate) fn confirmed(&self, session: SessionId, name: SessionName) -> Option<Binding> {
        let owned = self.owned(session)?;
        (owned.state == NameState::Bound && owned.key.name == name).then_some(owned.binding)
    }

    /// Returns the changes that renew the names of this node's sessions.
    pub(crate) fn renewals(&self) -> Vec<(NameKey, Option<NameChange>)> {
        let owned = lock(&self.owned);
        let bound = owned.values().filter(|name| name.state != NameState::Unbound);
        bound.map(|name| (name.key.clone(), Some(NameChange::Renew(name.binding)))).collect()
    }

    /// Records that `session` has left this node. Its name stays bound.
    pub(crate) fn disown(&self, session: SessionId) {
        lock(&self.owned).remove(&session);
    }

    /// Frees the name of a session that this node has removed. A shared store is updated in the
    /// background. If that fails, the next client that creates or deletes the name frees it.
    pub(crate) fn release(&self, session: SessionId) {
        // An ended session is retained for some time after its records are deleted.
        if self.resident.get(session).is_some() {
            return;
        }
        let Some(OwnedName { key, .. }) = lock(&self.owned).remove(&session) else { return };
        let change = Some(NameChange::Release(session));
        lock(&self.table).apply(&key, change);
        if let Some(store) = &self.shared {
            store.do_send(SyncName { key, change });
        }
    }
}

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
