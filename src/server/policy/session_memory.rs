//! The accounts of the memory that a node's sessions use.
//!
//! A session reserves memory before it allocates it. That happens on a worker, which cannot wait for
//! a reply, so the totals are atomic counters and not the state of an actor. Only if a reservation
//! fails does the session send a [`MemoryDemand`] to the directory, which makes room or denies it.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use crate::access::Tenant;
use crate::admission::Overload;
pub use crate::session_size::Claim;
use crate::session_size::SizeLimits;
use crate::tenant_quota::{QuotaError, QuotaKind, SharedQuotas};

/// Additional memory that a session has failed to reserve.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemoryDemand {
    pub bytes: u64,
    pub claim: Claim,
    /// The session is stopped if not even this much is available.
    pub least_bytes: u64,
}

/// The reply to a [`MemoryDemand`] that no eviction can satisfy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemoryDenial {
    pub overload: Overload,
    /// The additional memory that the session could have.
    pub available_bytes: u64,
}

/// The memory that all sessions of a node use, in all and by tenant.
#[derive(Debug)]
pub struct MemoryTotals {
    limits: SizeLimits,
    quotas: SharedQuotas,
    node: Arc<AtomicU64>,
    by_tenant: BTreeMap<Tenant, Weak<AtomicU64>>,
}

impl MemoryTotals {
    pub fn new(limits: SizeLimits, quotas: SharedQuotas) -> Self {
        Self { limits, quotas, node: Arc::default(), by_tenant: BTreeMap::new() }
    }

    pub fn limits(&self) -> SizeLimits {
        self.limits
    }

    pub fn bytes(&self) -> u64 {
        self.node.load(Ordering::Relaxed)
    }

    /// Opens an empty account for a session of `tenant`.
    pub fn open(&mut self, tenant: &Tenant) -> MemoryAccount {
        let known = self.by_tenant.get(tenant).and_then(Weak::upgrade);
        let tenant_total = known.unwrap_or_else(|| {
            self.by_tenant.retain(|_, total| total.strong_count() > 0);
            let total = Arc::default();
            self.by_tenant.insert(tenant.clone(), Arc::downgrade(&total));
            total
        });
        MemoryAccount {
            limits: self.limits,
            quotas: self.quotas.clone(),
            tenant: tenant.clone(),
            node_total: Arc::clone(&self.node),
            tenant_total,
            bytes: AtomicU64::new(0),
        }
    }
}

/// The memory of one session, which counts toward the totals until this is dropped.
#[derive(Debug)]
pub struct MemoryAccount {
    limits: SizeLimits,
    quotas: SharedQuotas,
    tenant: Tenant,
    node_total: Arc<AtomicU64>,
    tenant_total: Arc<AtomicU64>,
    bytes: AtomicU64,
}

impl MemoryAccount {
    pub fn limits(&self) -> SizeLimits {
        self.limits
    }

    pub fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Adds `bytes` if the node and the tenant then still have the margin of `claim`. Otherwise
    /// changes nothing, and returns `false`.
    pub fn try_add(&self, bytes: u64, claim: Claim) -> bool {
        let add_within = |total: &AtomicU64, limit: u64| {
            let most = limit - claim.margin(limit);
            let add = |total: u64| total.checked_add(bytes).filter(|total| *total <= most);
            total.try_update(Ordering::Relaxed, Ordering::Relaxed, add).is_ok()
        };
        if !add_within(&self.tenant_total, self.quota()) {
            return false;
        }
        if !add_within(&self.node_total, self.limits.memory_bytes) {
            self.tenant_total.fetch_sub(bytes, Ordering::Relaxed);
            return false;
        }
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
        true
    }

    /// Sets the usage, even if that exceeds a limit.
    pub fn set(&self, bytes: u64) {
        let change = bytes.wrapping_sub(self.bytes.swap(bytes, Ordering::Relaxed));
        if change != 0 {
            self.node_total.fetch_add(change, Ordering::Relaxed);
            self.tenant_total.fetch_add(change, Ordering::Relaxed);
        }
    }

    /// Sets the usage to `used_bytes`, or to `working_bytes` if that is more and can be reserved. The
    /// difference is then held for the session. Returns the new usage.
    pub fn set_with_room(&self, used_bytes: u64, working_bytes: u64) -> u64 {
        let missing_bytes = working_bytes.saturating_sub(self.bytes());
        let holds_room = used_bytes < working_bytes
            && (missing_bytes == 0 || self.try_add(missing_bytes, Claim::Essential));
        let bytes = if holds_room { working_bytes } else { used_bytes };
        self.set(bytes);
        bytes
    }

    /// Checks that the session could use `bytes` in all if there were no other session.
    ///
    /// # Errors
    /// Returns the limit that is exceeded. The error is permanent.
    pub fn check_alone(&self, bytes: u64, claim: Claim) -> Result<(), Overload> {
        let limit = self.quota();
        let needed = bytes + claim.margin(limit);
        if needed > limit {
            return Err(Overload::Quota(QuotaError { kind: QuotaKind::Memory, limit, needed }));
        }

        let limit_bytes = self.limits.memory_bytes;
        let needed_bytes = bytes + claim.margin(limit_bytes);
        if needed_bytes > limit_bytes {
            return Err(Overload::Memory { needed_bytes, free_bytes: 0, limit_bytes });
        }
        Ok(())
    }

    fn quota(&self) -> u64 {
        self.quotas.get(&self.tenant).memory_bytes.unwrap_or(u64::MAX)
    }
}

impl Drop for MemoryAccount {
    fn drop(&mut self) {
        self.set(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tenant_quota::{QuotaTable, TenantQuotas};

    fn totals(limit_bytes: u64, quota: Option<u64>) -> MemoryTotals {
        let quotas = SharedQuotas::default();
        let default = TenantQuotas { memory_bytes: quota, ..TenantQuotas::default() };
        quotas.set(QuotaTable { default, ..QuotaTable::default() });
        MemoryTotals::new(SizeLimits::new(limit_bytes, limit_bytes), quotas)
    }

    #[test]
    fn reservation_that_the_node_refuses_leaves_the_quota_unused() {
        let mut totals = totals(100, Some(80));
        let [grid, heat] = ["grid", "heat"].map(|name| totals.open(&Tenant::new(name)));
        assert!(!grid.try_add(81, Claim::Essential));
        assert!(heat.try_add(50, Claim::Essential));
        assert!(!grid.try_add(60, Claim::Essential));
        heat.set(0);
        assert!(!grid.try_add(76, Claim::Data));
        assert!(grid.try_add(80, Claim::Essential));
    }
}
