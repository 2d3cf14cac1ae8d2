//! The size of a node's stored sessions, for the node's limit and for each tenant's `stored_bytes`
//! quota. The node's limit rejects only new sessions and longer histories. A quota also rejects updates that store more.
//!
//! A session's size changes on a worker, which must accept or reject an update at once. The totals
//! are therefore atomic counters and not the state of an actor.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use weir_solver::{Network, Update};

use crate::access::Tenant;
use crate::admission::Overload;
use crate::tenant_quota::{QuotaError, QuotaKind, SharedQuotas};

/// The least that a session counts toward its node's limit. Even a tiny one has files or keys, a log
/// and an entry in memory, and takes time at each start, so their number must be bounded too.
pub const MIN_SESSION_BYTES: u64 = 256 << 10;

/// The number of stored sessions that any `stored_bytes` quota allows, if their systems fit.
const MIN_TENANT_SESSIONS: u64 = 100;

/// The stored bytes of all tenants on one node.
#[derive(Debug)]
pub struct StoredTotals {
    limit_bytes: u64,
    quotas: SharedQuotas,
    node_total: Arc<AtomicU64>,
    /// Each session of a tenant holds one strong reference to its total.
    by_tenant: BTreeMap<Tenant, Weak<AtomicU64>>,
}

impl StoredTotals {
    pub fn new(limit_bytes: u64, quotas: SharedQuotas) -> Self {
        Self { limit_bytes, quotas, node_total: Arc::default(), by_tenant: BTreeMap::new() }
    }

    /// Returns what all sessions count toward the node's limit.
    pub fn bytes(&self) -> u64 {
        self.node_total.load(Ordering::Relaxed)
    }

    pub fn limit_bytes(&self) -> u64 {
        self.limit_bytes
    }

    /// Charges `tenant` for a new session of `bytes`.
    ///
    /// # Errors
    /// [`Overload::Quota`] or [`Overload::Stored`] if the tenant or the node has no room for it.
    pub fn admit(&mut self, tenant: &Tenant, bytes: u64) -> Result<StoredBytes, Overload> {
        self.check_session_count(tenant).map_err(Overload::Quota)?;
        let stored_bytes = self.bytes();
        let stored = self.charge(tenant, 0);
        stored.grow_to(bytes).map_err(Overload::Quota)?;

        let needed_bytes = bytes.max(MIN_SESSION_BYTES);
        let limit_bytes = self.limit_bytes;
        if stored_bytes + needed_bytes > limit_bytes {
            return Err(Overload::Stored { needed_bytes, stored_bytes, limit_bytes });
        }
        Ok(stored)
    }

    /// Keeps a tenant from using up the node's limit with tiny sessions, which its quota barely counts.
    fn check_session_count(&self, tenant: &Tenant) -> Result<(), QuotaError> {
        let Some(limit) = self.quotas.get(tenant).stored_bytes else { return Ok(()) };
        let sessions = self.by_tenant.get(tenant).map_or(0, Weak::strong_count) as u64;
        if sessions < MIN_TENANT_SESSIONS.max(limit / MIN_SESSION_BYTES) {
            return Ok(());
        }
        Err(QuotaError { kind: QuotaKind::StoredBytes, limit, needed: MIN_SESSION_BYTES })
    }

    /// Charges `tenant` for a session of `bytes`, even if that exceeds a limit.
    pub fn charge(&mut self, tenant: &Tenant, bytes: u64) -> StoredBytes {
        let total = self.by_tenant.get(tenant).and_then(Weak::upgrade).unwrap_or_else(|| {
            self.by_tenant.retain(|_, total| total.strong_count() > 0);
            let total = Arc::default();
            self.by_tenant.insert(tenant.clone(), Arc::downgrade(&total));
            total
        });
        self.node_total.fetch_add(MIN_SESSION_BYTES, Ordering::Relaxed);
        let stored = StoredBytes {
            tenant: tenant.clone(),
            quotas: self.quotas.clone(),
            total,
            node_total: Arc::clone(&self.node_total),
            node_limit: self.limit_bytes,
            bytes: AtomicU64::new(0),
        };
        stored.set(bytes);
        stored
    }
}

/// The size of one persisted session, which counts toward the totals of its tenant and its node until
/// it is dropped. Only one thread at a time may change it.
#[derive(Debug)]
pub struct StoredBytes {
    tenant: Tenant,
    quotas: SharedQuotas,
    total: Arc<AtomicU64>,
    node_total: Arc<AtomicU64>,
    node_limit: u64,
    bytes: AtomicU64,
}

impl StoredBytes {
    /// Returns the tenant's quota, if it has one.
    pub fn limit(&self) -> Option<u64> {
        self.quotas.get(&self.tenant).stored_bytes
    }

    /// Raises the size to at least `needed`.
    ///
    /// # Errors
    /// Fails, and changes nothing, if the size grows and the tenant would exceed its quota.
    pub fn grow_to(&self, needed: u64) -> Result<(), QuotaError> {
        let added = needed.saturating_sub(self.bytes.load(Ordering::Relaxed));
        if added == 0 {
            return Ok(());
        }
        let limit = self.limit().unwrap_or(u64::MAX);
        let add = |total: u64| total.checked_add(added).filter(|total| *total <= limit);
        let updated = self.total.try_update(Ordering::Relaxed, Ordering::Relaxed, add);
        updated.map_err(|_| QuotaError { kind: QuotaKind::StoredBytes, limit, needed })?;
        self.replace(needed);
        Ok(())
    }

    /// Works like [`grow_to`](Self::grow_to), but also observes the node's limit, as a new session does.
    ///
    /// # Errors
    /// [`Overload::Quota`] or [`Overload::Stored`] if the tenant or the node has no room.
    pub fn admit_growth_to(&self, needed: u64) -> Result<(), Overload> {
        let needed_bytes = needed.saturating_sub(self.bytes.load(Ordering::Relaxed));
        let stored_bytes = self.node_total.load(Ordering::Relaxed);
        let limit_bytes = self.node_limit;
        if needed_bytes > 0 && stored_bytes + needed_bytes > limit_bytes {
            return Err(Overload::Stored { needed_bytes, stored_bytes, limit_bytes });
        }
        self.grow_to(needed).map_err(Overload::Quota)
    }

    /// Sets the size, even if the tenant then exceeds its quota.
    pub fn set(&self, bytes: u64) {
        let before = self.replace(bytes);
        self.total.fetch_add(bytes.wrapping_sub(before), Ordering::Relaxed);
    }

    /// Sets the size and updates the node's total. Returns the previous size.
    fn replace(&self, bytes: u64) -> u64 {
        let before = self.bytes.swap(bytes, Ordering::Relaxed);
        let change = bytes.max(MIN_SESSION_BYTES).wrapping_sub(before.max(MIN_SESSION_BYTES));
        self.node_total.fetch_add(change, Ordering::Relaxed);
        before
    }
}

impl Drop for StoredBytes {
    fn drop(&mut self) {
        self.set(0);
        self.node_total.fetch_sub(MIN_SESSION_BYTES, Ordering::Relaxed);
    }
}

/// Estimates the size of a checkpoint's `A`, `b` and `x`.
pub fn checkpoint_bytes(unknowns: usize, nonzeros: usize) -> u64 {
    12 * nonzeros as u64 + 20 * unknowns as u64
}

/// Estimates what a network adds to a checkpoint.
pub fn network_bytes(network: Option<&Network>) -> u64 {
    network.map_or(0, Network::memory_bytes)
}

/// Returns the encoded size of the names, edges and outputs in an update. O(edits).
pub fn network_edit_bytes(update: &Update) -> usize {
    let size = |edits| postcard::serialized_size(edits).expect("counting cannot fail");
    update.network_edits().map_or(0, size)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tenant_quota::{QuotaTable, TenantQuotas};

    #[test]
    fn only_growth_beyond_the_tenants_total_is_rejected() {
        let quotas = SharedQuotas::default();
        let default = TenantQuotas { stored_bytes: Some(100), ..TenantQuotas::default() };
        quotas.set(QuotaTable { default, ..QuotaTable::default() });
        let mut totals = StoredTotals::new(u64::MAX, quotas);
        let grid = Tenant::new("grid");
        let first = totals.charge(&grid, 70);
        let second = totals.charge(&grid, 50);
        assert_eq!(second.grow_to(50), Ok(()), "a tenant that is over its quota loses nothing");
        assert_eq!(totals.charge(&Tenant::new("heat"), 0).grow_to(100), Ok(()));
        first.set(40);
        let error = QuotaError { kind: QuotaKind::StoredBytes, limit: 100, needed: 61 };
        assert_eq!([61, 60].map(|bytes| second.grow_to(bytes)), [Err(error), Ok(())]);
        drop(first);
        assert_eq!(second.grow_to(100), Ok(()));
    }
}
