//! A node's connection to its store, and what the store reports about the cluster.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;

use actix::Addr;
use weir_policy::durability::{Durability, StoreActivity};
use weir_runtime::environment::Environment;
use weir_runtime::moment::Moment;
use weir_session::actor::StoreLink;
use weir_session::write_queue::WriteQueue;
use weir_store::SessionLog;

use crate::Node;
use crate::actors::lease::{Lease, LeaseRenewer};
use crate::actors::session_directory::SessionDirectory;
use crate::actors::session_store::SessionStore;
use crate::placement::Placement;
use crate::store_health::{Membership, StoreHealth};
use crate::unreadable::UnreadableSessions;

/// The address, settings and shared state of the node's session store.
#[derive(Debug, Clone)]
pub(crate) struct StoreHandle {
    pub writes: WriteQueue,
    pub address: Addr<SessionStore>,
    /// Present if the store is shared.
    pub renewer: Option<Addr<LeaseRenewer>>,
    pub durability: Durability,
    pub store_activity: StoreActivity,
    pub health: Arc<StoreHealth>,
    pub restored: Arc<AtomicUsize>,
    pub unreadable: Arc<UnreadableSessions>,
    /// Whether other nodes use the same store.
    pub is_shared: bool,
}

impl StoreHandle {
    /// Starts the store's actor, and for a shared store the actor that renews the node's lease.
    pub(crate) fn start(
        mut storage: Box<dyn SessionLog>,
        durability: Durability,
        environment: &Environment,
        placement: Placement,
        directory: &Addr<SessionDirectory>,
    ) -> Self {
        let store_activity = StoreActivity::default();
        let health = Arc::<StoreHealth>::default();
        let is_shared = storage.cluster().is_some();
        let lease = storage.cluster().and_then(|cluster| {
            let leases = cluster.take_leases()?;
            Some(Lease::acquire(
                leases,
                cluster.lease_duration(),
                environment.clone(),
                Arc::clone(&health),
            ))
        });

        let store = SessionStore::new(
            storage,
            durability,
            environment.clone(),
            directory.clone().recipient(),
            store_activity.clone(),
            Arc::clone(&health),
            lease.clone(),
        );
        let writes = store.queue.clone();
        let address = placement.executor().start(|_| store);

        let renewer = lease.map(|lease| {
            let renewer = LeaseRenewer::new(lease, address.downgrade().recipient());
            placement.executor().start(|_| renewer)
        });

        Self {
            writes,
            address,
            renewer,
            durability,
            store_activity,
            health,
            restored: Arc::default(),
            unreadable: Arc::default(),
            is_shared,
        }
    }

    /// Returns a new session's connection to the store.
    pub(crate) fn link(&self) -> StoreLink {
        let health = Arc::clone(&self.health);
        let admits_updates = move |session, now: Moment| {
            let has_lease = health.outdated_for(now.since(Moment::default())).is_none();
            has_lease && health.check_writable(Some(session)).is_ok()
        };
        StoreLink {
            admits_updates: Box::new(admits_updates),
            writes: self.writes.clone(),
            queued: self.address.clone().recipient(),
            delete: self.address.clone().recipient(),
            durability: self.durability,
            store_activity: self.store_activity.clone(),
        }
    }

    /// Returns whether a deletion must be committed before it is acknowledged. This holds for
    /// synchronous durability, so that a restart cannot bring the session back, and for a shared
    /// store, where another node may own the session.
    pub(crate) fn flushes_deletes(&self) -> bool {
        self.durability == Durability::Sync || self.is_shared
    }
}

impl Node {
    /// Returns this node's latest view of the cluster, or `None` if it has no shared store.
    pub fn membership(&self) -> Option<Membership> {
        self.inner.store.as_ref()?.health.membership()
    }

    /// Returns the milliseconds since this node's lease expired, or `None` if it is valid or
    /// the store is not shared.
    pub fn outdated_ms(&self) -> Option<u32> {
        let now = self.inner.environment.clock.now().since(Moment::default());
        let store = self.inner.store.as_ref().filter(|store| store.is_shared)?;
        // A node that has never renewed its lease has none.
        let outdated =
            store.health.with_lease(|lease| lease.stale_for(now)).unwrap_or(Some(now))?;
        Some(u32::try_from(outdated.as_millis()).unwrap_or(u32::MAX))
    }

    /// Returns warnings about store and cluster settings that put sessions at risk.
    pub fn store_warnings(&self) -> Vec<String> {
        let Some(Membership { own, others, mut warnings, .. }) = self.membership() else {
            return vec![];
        };
        if own.address.socket.ip().is_loopback()
            && let Some(other) =
                others.iter().find(|other| !other.address.socket.ip().is_loopback())
        {
            warnings.push(format!(
                "the node at {} cannot reach this node, which advertises the loopback address {}; \
                 set `--advertise` to an address that other nodes can reach",
                other.address.socket, own.address.socket
            ));
        }
        warnings
    }
}
