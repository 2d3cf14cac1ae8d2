//! The registry that maps session names to internal IDs.
//!
//! A standalone node holds the names in memory, and rebuilds them from its sessions' records at
//! startup. In a cluster they are in the shared store, and each node caches them. Each node also
//! remembers the bindings of its own sessions, so that it can repeat them if the store loses them.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use actix::{Message, Recipient};
use weir_policy::access::Tenant;
use weir_policy::ids::{SessionId, SessionName};
use weir_policy::names::{Binding, NO_TOKEN, NameChange, NameKey, NameTable};
use weir_protocol::stream::options::StreamOptions;
use weir_session::error::NodeError;
use weir_session::session_index::SessionIndex;

use crate::messages::{NameLookup, SyncName};

/// Maximum number of names that a cluster node caches. Each takes about 150 bytes.
const MAX_CACHED_NAMES: usize = 1 << 16;
/// Number of released names to remember, in case the store loses their release.
const MAX_RELEASED: usize = 1_000;

/// Node → SessionStore: has the names of this node's sessions bound again whenever the shared store
/// may have lost them, and at least once per `interval`.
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
    released: Mutex<VecDeque<(NameKey, SessionId)>>,
    resident: SessionIndex,
    shared: Option<Recipient<SyncName>>,
    /// The number of resets of the store before the owned names were last verified.
    verified_resets: AtomicU64,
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
    /// The session is being created, and has not got its name yet.
    New,
    /// The store was not asked since the session was taken over.
    Unconfirmed,
    /// The store has bound the name to another session. Only a complete store can give it back,
    /// because an incomplete one may just have lost that binding.
    Contested,
    Bound,
}

impl NameState {
    pub(crate) fn is_unsettled(self) -> bool {
        matches!(self, Self::Unconfirmed | Self::Contested)
    }
}

impl Names {
    pub(crate) fn new(resident: SessionIndex, shared: Option<Recipient<SyncName>>) -> Self {
        Self {
            table: Mutex::default(),
            owned: Mutex::default(),
            released: Mutex::default(),
            resident,
            shared,
            verified_resets: AtomicU64::default(),
        }
    }

    /// Applies `change`, if any, and returns the name's binding afterward.
    pub(crate) async fn apply(
        &self,
        key: &NameKey,
        change: Option<NameChange>,
    ) -> Result<NameLookup, NodeError> {
        if let Some(store) = &self.shared {
            return Ok(store.send(SyncName { key: key.clone(), change }).await??);
        }
        // Without a shared store no binding is lost, so none needs a token.
        let binding = lock(&self.table).apply(key, change, NO_TOKEN);
        let lookup = NameLookup { binding, is_final: true };
        self.update_state(key, change, lookup);
        Ok(lookup)
    }

    /// Records what the shared store has after `change`.
    pub(crate) fn observe(&self, key: &NameKey, change: Option<NameChange>, lookup: NameLookup) {
        self.update_state(key, change, lookup);
        let Some(binding) = lookup.binding else { return };
        let cache = &mut lock(&self.table).0;
        if cache.len() >= MAX_CACHED_NAMES {
            cache.clear();
        }
        cache.insert(key.clone(), binding);
    }

    /// Updates the state of a name of this node's own after an attempt to bind it.
    fn update_state(&self, key: &NameKey, change: Option<NameChange>, lookup: NameLookup) {
        let Some(NameChange::Bind { binding } | NameChange::Rebind(binding)) = change else {
            return;
        };
        let mut owned = lock(&self.owned);
        let Some(name) = owned.get_mut(&binding.session).filter(|name| name.key == *key) else {
            return;
        };
        match lookup.binding.filter(|found| found.session == binding.session) {
            Some(_) if name.state == NameState::Contested && !lookup.is_final => {}
            Some(found) => {
                name.binding = found;
                name.state = NameState::Bound;
            }
            None if name.state == NameState::New => {}
            None => name.state = NameState::Contested,
        }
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

    pub(crate) fn forget_cached(&self, key: &NameKey) {
        lock(&self.table).0.remove(key);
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
        let binding = Binding { session, request_digest, is_persistent, token: NO_TOKEN };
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
        self.owned(session).is_some_and(|name| name.state == NameState::New)
    }

    /// Returns the binding of `session` if it is this node's, and had `name` when the store was last
    /// asked.
    pub(crate) fn confirmed(&self, session: SessionId, name: SessionName) -> Option<Binding> {
        let owned = self.owned(session)?;
        (owned.state == NameState::Bound && owned.key.name == name).then_some(owned.binding)
    }

    pub(crate) fn unsettled(&self) -> Vec<OwnedName> {
        let owned = lock(&self.owned);
        owned.values().filter(|name| name.state.is_unsettled()).cloned().collect()
    }

    /// Gives one of this node's sessions another name, which has yet to be bound.
    pub(crate) fn rename(&self, session: SessionId, name: SessionName) -> Option<OwnedName> {
        let mut owned = lock(&self.owned);
        let renamed = owned.get_mut(&session)?;
        renamed.key.name = name;
        renamed.state = NameState::Unconfirmed;
        Some(renamed.clone())
    }

    /// Returns the changes that repeat the recent releases, and bind the names of this node's sessions
    /// again.
    pub(crate) fn to_changes(&self) -> Vec<(NameKey, Option<NameChange>)> {
        let released = lock(&self.released).clone().into_iter();
        let releases = released.map(|(key, session)| (key, Some(NameChange::Release(session))));
        let owned = lock(&self.owned);
        let existing = owned.values().filter(|name| name.state != NameState::New);
        let bindings =
            existing.map(|name| (name.key.clone(), Some(NameChange::Rebind(name.binding))));
        releases.chain(bindings).collect()
    }

    /// Records that the names were bound again after so many `resets` of the store.
    pub(crate) fn record_verification(&self, resets: u64) {
        self.verified_resets.store(resets, Ordering::SeqCst);
    }

    pub(crate) fn is_verified_after(&self, resets: u64) -> bool {
        self.verified_resets.load(Ordering::SeqCst) == resets
    }

    /// Records that `session` has left this node. Its name stays bound.
    pub(crate) fn disown(&self, session: SessionId) {
        lock(&self.owned).remove(&session);
    }

    /// Frees the name of a session that the store lacks, but only once, because an owner that is cut
    /// off may return with it.
    pub(crate) fn release_lost(&self, session: SessionId) {
        self.release(session);
        self.forget_release(session);
    }

    /// Stops repeating the release of a session's name.
    pub(crate) fn forget_release(&self, session: SessionId) {
        lock(&self.released).retain(|(_, released)| *released != session);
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
        lock(&self.table).apply(&key, change, NO_TOKEN);
        if let Some(store) = &self.shared {
            let mut released = lock(&self.released);
            released.push_front((key.clone(), session));
            released.truncate(MAX_RELEASED);
            store.do_send(SyncName { key, change });
        }
    }
}

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
