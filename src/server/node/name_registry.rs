//! The registry that maps session names to internal IDs.
//!
//! A standalone node holds the names in memory, and rebuilds them from its sessions' records at
//! startup. In a cluster they are in the shared store, and each node caches them. A name is released
//! only when its session is gone, so a cached binding is current while that session is resident,
//! unless the store has lost data or this node's lease since the names were last verified, or the node is
//! draining.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use actix::{Message, Recipient};

use crate::ids::SessionId;
use crate::node::messages::SyncName;
use crate::policy::access::Tenant;
use crate::policy::names::{Binding, NameChange, NameKey, NameTable};
use crate::protocol::stream_options::StreamOptions;
use crate::session::session_index::SessionIndex;

/// Number of released names to remember, in case the store loses their release.
const MAX_RELEASED: usize = 1_000;

/// Node → SessionStore: has the names of this node's sessions bound again whenever the shared store
/// may have lost them, and at least once per `interval`.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct MaintainNames {
    pub names: Weak<Names>,
    pub interval: Duration,
}

/// A node's view of the session names.
#[derive(Debug)]
pub struct Names {
    /// All names, or a cache of them if there is a `shared` store.
    pub(super) table: Mutex<NameTable>,
    /// The names of the sessions that this node owns, including evicted ones.
    pub(super) owned: Mutex<BTreeMap<SessionId, (NameKey, Binding)>>,
    released: Mutex<VecDeque<(NameKey, SessionId)>>,
    resident: SessionIndex,
    pub(super) shared: Option<Recipient<SyncName>>,
    /// The number of resets of the store before the owned names were last verified.
    pub(super) verified_resets: AtomicU64,
}

impl Names {
    pub fn new(resident: SessionIndex, shared: Option<Recipient<SyncName>>) -> Self {
        Self {
            table: Mutex::default(),
            owned: Mutex::default(),
            released: Mutex::default(),
            resident,
            shared,
            verified_resets: AtomicU64::default(),
        }
    }

    /// Records that this node owns `session`. Returns the name and binding that the session needs,
    /// if any.
    pub fn adopt(
        &self,
        session: SessionId,
        tenant: &Tenant,
        stream: &StreamOptions,
    ) -> Option<(NameKey, Binding)> {
        let name = stream.name.or(stream.persistent.then(|| session.into()))?;
        let (request_digest, is_persistent) = (stream.request_digest, stream.persistent);
        let key = NameKey { tenant: tenant.clone(), name };
        let entry = (key, Binding { session, request_digest, is_persistent });
        lock(&self.owned).insert(session, entry.clone());
        Some(entry)
    }

    /// Returns the changes that repeat the recent releases, and bind the names of this
    /// node's sessions, regardless of the limit.
    pub fn to_changes(&self) -> Vec<(NameKey, Option<NameChange>)> {
        let released = lock(&self.released).clone().into_iter();
        let releases = released.map(|(key, session)| (key, Some(NameChange::Release(session))));
        let bind = |(key, binding): &(NameKey, Binding)| {
            (key.clone(), Some(NameChange::Bind { binding: *binding, max_persistent: usize::MAX }))
        };
        releases.chain(lock(&self.owned).values().map(bind)).collect()
    }

    /// Caches the bindings that the store has for these names. Another session may have taken one.
    pub fn refresh(&self, found: impl Iterator<Item = (NameKey, Option<Binding>)>, resets: u64) {
        lock(&self.table).0.extend(found.filter_map(|(key, binding)| Some((key, binding?))));
        self.verified_resets.store(resets, Ordering::SeqCst);
    }

    /// Returns whether `session` is one of this node's named or persistent sessions.
    pub fn is_owned(&self, session: SessionId) -> bool {
        lock(&self.owned).contains_key(&session)
    }

    /// Returns whether `session` is one of this node's persistent sessions.
    pub fn is_persistent(&self, session: SessionId) -> bool {
        lock(&self.owned).get(&session).is_some_and(|(_, binding)| binding.is_persistent)
    }

    /// Records that `session` has left this node. Its name stays bound.
    pub fn disown(&self, session: SessionId) {
        lock(&self.owned).remove(&session);
    }

    /// Frees the name of a session that the store lacks, but only once, because an owner that is cut
    /// off may return with it.
    pub fn release_lost(&self, session: SessionId) {
        self.release(session);
        lock(&self.released).retain(|it| it.1 != session);
    }

    pub(super) fn remember_release(&self, key: &NameKey, session: SessionId) {
        let mut released = lock(&self.released);
        released.push_front((key.clone(), session));
        released.truncate(MAX_RELEASED);
    }

    /// Frees the name of a session that this node has removed. A shared store is updated in the
    /// background. If that fails, the next client that creates or deletes the name frees it.
    pub fn release(&self, session: SessionId) {
        // An ended session is retained for some time after its records are deleted.
        if self.resident.get(session).is_some() {
            return;
        }
        let Some((key, _)) = lock(&self.owned).remove(&session) else { return };
        let change = Some(NameChange::Release(session));
        lock(&self.table).apply(&key, change);
        if let Some(store) = &self.shared {
            self.remember_release(&key, session);
            store.do_send(SyncName { key, change });
        }
    }
}

pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
