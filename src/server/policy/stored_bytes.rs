//! Accounting for the `stored_bytes` quota: the size of each tenant's persisted systems on a node.
//!
//! A session's size changes on a worker, which must accept or reject an update at once. The totals
//! are therefore atomic counters and not the state of an actor.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use weir_solver::{Network, Update};

use crate::access::Tenant;
use crate::tenant_quota::{QuotaError, QuotaKind, SharedQuotas};

/// The stored bytes of all tenants on one node.
#[derive(Debug)]
pub struct StoredTotals {
    quotas: SharedQuotas,
    by_tenant: BTreeMap<Tenant, Weak<AtomicU64>>,
}

impl StoredTotals {
    pub fn new(quotas: SharedQuotas) -> Self {
        Self { quotas, by_tenant: BTreeMap::new() }
    }

    /// Charges `tenant` for a session of `bytes`, even if that exceeds its quota.
    pub fn charge(&mut self, tenant: &Tenant, bytes: u64) -> StoredBytes {
        let total = self.by_tenant.get(tenant).and_then(Weak::upgrade).unwrap_or_else(|| {
            self.by_tenant.retain(|_, total| total.strong_count() > 0);
            let total = Arc::default();
            self.by_tenant.insert(tenant.clone(), Arc::downgrade(&total));
            total
        });
        let tenant = tenant.clone();
        let quotas = self.quotas.clone();
        let stored = StoredBytes { tenant, quotas, total, bytes: AtomicU64::new(0) };
        stored.set(bytes);
        stored
    }
}

/// The size of one persisted session, which counts toward its tenant's total until it is dropped.
/// Only one thread at a time may change it.
#[derive(Debug)]
pub struct StoredBytes {
    tenant: Tenant,
    quotas: SharedQuotas,
    total: Arc<AtomicU64>,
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
        let updated = self.total.fetch_update(Ordering::Relaxed, Ordering::Relaxed, add);
        updated.map_err(|_| QuotaError { kind: QuotaKind::StoredBytes, limit, needed })?;
        self.bytes.store(needed, Ordering::Relaxed);
        Ok(())
    }

    /// Sets the size, even if the tenant then exceeds its quota.
    pub fn set(&self, bytes: u64) {
        let before = self.bytes.swap(bytes, Ordering::Relaxed);
        self.total.fetch_add(bytes.wrapping_sub(before), Ordering::Relaxed);
    }
}

impl Drop for StoredBytes {
    fn drop(&mut self) {
        self.set(0);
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
    let size =
        |edits| postcard::serialize_with_flavor(edits, postcard::ser_flavors::Size::default());
    update.network_edits().map_or(0, |edits| size(edits).expect("counting cannot fail"))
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
        let mut totals = StoredTotals::new(quotas);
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
