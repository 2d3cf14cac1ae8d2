//! Limits on the number of connections, per client address and in total.
//!
//! A connection is *unauthenticated* until one of its requests has been authenticated. At a limit,
//! the oldest unauthenticated connection is evicted in favor of the new one. Rejecting the new one
//! instead would let stalled connections lock out probes, other nodes and clients with credentials.
//! An authenticated connection is evicted only while it is idle, so that keeping connections open
//! gains a tenant nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::Notify;
use weir_policy::quota::Subject;
use weir_runtime::clock::Clock;
use weir_runtime::moment::Moment;

/// Minimum time between two warnings about connections that were closed at a limit.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// Admits the connections of all HTTP threads.
pub(crate) struct ConnectionLimits {
    /// Number of connections at which the server stops accepting.
    capacity: usize,
    max_per_address: usize,
    is_exempt: Box<dyn Fn(IpAddr) -> bool + Send + Sync>,
    clock: Clock,
    table: Mutex<Table>,
}

/// The open connections, identified by numbers that increase with the time of admission.
#[derive(Default)]
struct Table {
    next_id: u64,
    authenticated: BTreeMap<u64, Entry>,
    unauthenticated: BTreeMap<u64, Entry>,
    /// The connections of each address that is not exempt.
    by_address: BTreeMap<Subject, BTreeSet<u64>>,
    next_warning: Moment,
}

#[derive(Clone)]
struct Entry {
    /// `None` if the address is exempt.
    address: Option<Subject>,
    evicted: Arc<Notify>,
    /// Whether a request is in progress.
    is_busy: Arc<AtomicBool>,
}

/// Counts a connection toward the limits until it is dropped.
pub struct ConnectionSlot {
    limits: Arc<ConnectionLimits>,
    id: u64,
    entry: Entry,
    is_authenticated: bool,
}

impl ConnectionLimits {
    /// Creates the limits. `max_per_address` does not apply to addresses that satisfy `is_exempt`.
    pub(crate) fn new(
        capacity: usize,
        max_per_address: usize,
        is_exempt: impl Fn(IpAddr) -> bool + Send + Sync + 'static,
    ) -> Arc<Self> {
        let is_exempt = Box::new(is_exempt);
        let clock = Clock::system();
        let table = Mutex::default();
        Arc::new(Self { capacity, max_per_address, is_exempt, clock, table })
    }

    /// Admits a connection from `peer`, evicting others if necessary. Returns `None` if the address
    /// is at its limit and all its connections are authenticated and busy.
    pub(crate) fn admit(self: &Arc<Self>, peer: IpAddr) -> Option<ConnectionSlot> {
        let address = (!(self.is_exempt)(peer)).then(|| Subject::from_address(peer));
        let mut table = self.table();

        if let Some(ids) = address.as_ref().and_then(|address| table.by_address.get(address))
            && ids.len() >= self.max_per_address
        {
            let victim = table.choose_victim(ids, self.max_per_address);
            self.warn(&mut table, || {
                format!(
                    "{peer} has reached the limit of {} connections; if it is a proxy, pass it to \
                     --trusted-proxy, or else consider raising --max-connections-per-address",
                    self.max_per_address
                )
            });
            let victim = victim?;
            table.evict(victim);
        }

        while table.authenticated.len() > self.capacity / 2
            && let Some(oldest) = table.first_idle(table.authenticated.keys())
        {
            table.evict(oldest);
        }

        // A quarter of the remaining capacity stays free, so that accepting never has to pause.
        let max_unauthenticated = self.capacity.saturating_sub(table.authenticated.len()) * 3 / 4;
        while table.unauthenticated.len() >= max_unauthenticated
            && let Some(&oldest) = table.unauthenticated.keys().next()
        {
            table.evict(oldest);
            self.warn(&mut table, || {
                format!(
                    "closing unauthenticated connections, because the server is near its limit of \
                     {} connections; if they are legitimate, raise the limit on open files",
                    self.capacity
                )
            });
        }

        let entry = Entry { address, evicted: Arc::default(), is_busy: Arc::default() };
        let id = table.insert(entry.clone());
        Some(ConnectionSlot { limits: Arc::clone(self), id, entry, is_authenticated: false })
    }

    fn warn(&self, table: &mut Table, message: impl FnOnce() -> String) {
        let now = self.clock.now();
        if now >= table.next_warning {
            table.next_warning = now.after(WARNING_INTERVAL);
            tracing::warn!(event = "connection_limit", "{}", message());
        }
    }

    fn table(&self) -> MutexGuard<'_, Table> {
        // Ignoring poison is safe: no panic can leave the table partially updated.
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Table {
    fn insert(&mut self, entry: Entry) -> u64 {
        let id = self.next_id;
        self.next_id += 1;
        if let Some(address) = &entry.address {
            self.by_address.entry(address.clone()).or_default().insert(id);
        }
        self.unauthenticated.insert(id, entry);
        id
    }

    /// Chooses which of `ids`, the connections of an address at its limit, gives way to a new one.
    fn choose_victim(&self, ids: &BTreeSet<u64>, max_per_address: usize) -> Option<u64> {
        let unauthenticated =
            || ids.iter().copied().filter(|id| self.unauthenticated.contains_key(id));

        // If there are only a few, they are probably new and about to send their requests.
        let are_few = unauthenticated().nth(max_per_address / 4).is_none();
        if are_few && let Some(idle) = self.first_idle(ids.iter()) {
            return Some(idle);
        }
        unauthenticated().next()
    }

    /// Returns the first of `ids` that is authenticated and idle.
    fn first_idle<'t>(&self, ids: impl Iterator<Item = &'t u64>) -> Option<u64> {
        let is_idle = |entry: &Entry| !entry.is_busy.load(Ordering::Relaxed);
        ids.copied().find(|id| self.authenticated.get(id).is_some_and(is_idle))
    }

    fn evict(&mut self, id: u64) {
        if let Some(entry) = self.unauthenticated.remove(&id).or(self.authenticated.remove(&id)) {
            self.release_address(id, &entry);
            entry.evicted.notify_one();
        }
    }

    fn release_address(&mut self, id: u64, entry: &Entry) {
        if let Some(address) = &entry.address
            && let Some(ids) = self.by_address.get_mut(address)
        {
            ids.remove(&id);
            if ids.is_empty() {
                self.by_address.remove(address);
            }
        }
    }
}

impl ConnectionSlot {
    /// Protects the connection from eviction while it is busy, unless it has been evicted already.
    pub(crate) fn mark_authenticated(&mut self) {
        if !self.is_authenticated {
            let mut table = self.limits.table();
            let entry = table.unauthenticated.remove(&self.id);
            table.authenticated.extend(entry.map(|entry| (self.id, entry)));
            self.is_authenticated = true;
        }
    }

    /// Records the number of requests in progress.
    pub(crate) fn set_open_requests(&self, count: usize) {
        self.entry.is_busy.store(count > 0, Ordering::Relaxed);
    }

    /// Returns a future that resolves when the connection is evicted and must be closed.
    pub fn evicted(&self) -> impl Future<Output = ()> + use<> {
        let evicted = Arc::clone(&self.entry.evicted);
        async move { evicted.notified().await }
    }
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        let mut table = self.limits.table();
        table.unauthenticated.remove(&self.id);
        table.authenticated.remove(&self.id);
        table.release_address(self.id, &self.entry);
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    fn admit(limits: &Arc<ConnectionLimits>, peer: &str) -> Option<ConnectionSlot> {
        limits.admit(peer.parse().unwrap())
    }

    fn is_evicted(slot: &ConnectionSlot) -> bool {
        slot.evicted().now_or_never().is_some()
    }

    #[test]
    fn ipv6_network_shares_one_limit() {
        let limits = ConnectionLimits::new(100, 2, |_| false);
        let peers = ["2001:db8:0:1::1", "2001:db8::1", "2001:db8::2", "2001:db8::3"];
        let mut slots = peers.map(|peer| admit(&limits, peer).unwrap());
        assert_eq!(slots.each_ref().map(is_evicted), [false, true, false, false]);
        for slot in &mut slots {
            slot.mark_authenticated();
        }
        for slot in &slots {
            slot.set_open_requests(1);
        }
        assert!(admit(&limits, "2001:db8::4").is_none());
        drop(slots);
        let table = limits.table();
        assert!(table.by_address.is_empty());
        assert!(table.unauthenticated.is_empty());
        assert!(table.authenticated.is_empty());
    }

    #[test]
    fn idle_connections_give_way_before_a_few_new_ones() {
        let limits = ConnectionLimits::new(100, 8, |_| false);
        let mut idle = [(); 8].map(|()| admit(&limits, "10.0.0.1").unwrap());
        for slot in &mut idle {
            slot.mark_authenticated();
        }
        let new = [(); 4].map(|()| admit(&limits, "10.0.0.1").unwrap());
        assert_eq!(new.each_ref().map(is_evicted), [true, false, false, false]);
        assert_eq!(idle.iter().filter(|slot| is_evicted(slot)).count(), 3);
    }

    #[test]
    fn unauthenticated_connections_never_fill_the_remaining_capacity() {
        let limits = ConnectionLimits::new(8, 1, |_| true);
        let authenticated = [(); 4].map(|()| {
            let mut slot = admit(&limits, "10.0.0.1").unwrap();
            slot.mark_authenticated();
            slot
        });
        let others = [(); 5].map(|()| admit(&limits, "10.0.0.1").unwrap());
        assert_eq!(others.each_ref().map(is_evicted), [true, true, false, false, false]);
        assert!(!authenticated.iter().any(is_evicted));
    }
}
