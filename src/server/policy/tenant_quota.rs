//! Tenant quotas: how many sessions, uploads and bytes one tenant may have on one node.
//!
//! The quotas on sessions and memory are a second `Capacity` within the node's, so the rules of
//! `admission` apply to both. `stored_bytes` enforces the quota of that name.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, PoisonError, RwLock};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use weir_solver::advanced::ByteSize;

use crate::access::Tenant;

/// A resource that a tenant has a quota for, named as in `access.yaml`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum QuotaKind {
    /// The number of running sessions.
    Sessions,
    /// The memory of all sessions, in bytes.
    Memory,
    /// The size of the persisted systems, in bytes.
    StoredBytes,
    /// The number of large request bodies that are being received or decoded.
    Uploads,
}

impl QuotaKind {
    pub const ALL: [Self; 4] = [Self::Sessions, Self::Memory, Self::StoredBytes, Self::Uploads];

    pub fn as_str(self) -> &'static str {
        match self {
            Self::Sessions => "sessions",
            Self::Memory => "memory",
            Self::StoredBytes => "stored_bytes",
            Self::Uploads => "uploads",
        }
    }
}

/// The quotas of one tenant on one node. `None` means unlimited.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct TenantQuotas {
    pub sessions: Option<u64>,
    pub memory_bytes: Option<u64>,
    pub stored_bytes: Option<u64>,
    pub uploads: Option<u64>,
}

/// The quotas of all tenants.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct QuotaTable {
    /// The quotas of each tenant that is not in `tenants`.
    pub default: TenantQuotas,
    pub tenants: BTreeMap<Tenant, TenantQuotas>,
}

/// The quotas that are in force. All clones see a new table as soon as it is set.
#[derive(Debug, Clone, Default)]
pub struct SharedQuotas(Arc<RwLock<QuotaTable>>);

impl SharedQuotas {
    pub fn get(&self, tenant: &Tenant) -> TenantQuotas {
        // Poisoning is harmless: the table is only ever replaced whole.
        let table = self.0.read().unwrap_or_else(PoisonError::into_inner);
        *table.tenants.get(tenant).unwrap_or(&table.default)
    }

    pub fn set(&self, table: QuotaTable) {
        *self.0.write().unwrap_or_else(PoisonError::into_inner) = table;
    }
}

/// The quota that a request would exceed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub struct QuotaError {
    pub kind: QuotaKind,
    pub limit: u64,
    /// The amount that the request or session needs, apart from the tenant's other usage.
    pub needed: u64,
}

impl QuotaError {
    /// Returns whether the request exceeds the quota by itself, so that a retry cannot succeed.
    pub fn is_permanent(self) -> bool {
        self.needed > self.limit
    }

    /// Returns what the client or the operator can do.
    pub fn hint(self) -> String {
        let remedy = match self.kind {
            _ if self.is_permanent() => "",
            QuotaKind::Sessions | QuotaKind::Memory => "retry later, delete a session, or ",
            QuotaKind::StoredBytes => "delete a live session, or ",
            QuotaKind::Uploads => "retry when another upload has finished, or ",
        };
        let name = self.kind.as_str();
        format!("{remedy}ask the operator to raise `{name}` under `quotas` in the access file")
    }
}

impl fmt::Display for QuotaError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { kind, limit, needed } = *self;
        let name = kind.as_str();
        match kind {
            QuotaKind::Sessions | QuotaKind::Uploads => {
                write!(f, "the tenant has reached its `{name}` quota of {limit}")
            }
            QuotaKind::Memory | QuotaKind::StoredBytes => write!(
                f,
                "the session needs {}, which would take the tenant over its `{name}` quota of {}",
                ByteSize(needed),
                ByteSize(limit)
            ),
        }
    }
}

/// The callers that divide one share of a node's capacity for request bodies. The holders of a
/// tenant's signed links have a share of their own, because they need not belong to the tenant.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Share {
    pub tenant: Tenant,
    pub is_link: bool,
}
