//! The directory's enforcement of tenants' quotas on sessions and memory.
//!
//! A tenant's sessions are admitted, evicted and stopped by the same rules as a node's, but only
//! the tenant's own sessions make room. A persisted session that does not fit stays in the store.

use actix::{Handler, MessageResult};
use weir_policy::access::Tenant;
use weir_policy::admission::{self, Admission, Capacity, Overload};
use weir_policy::tenant_quota::{QuotaError, QuotaKind};
use weir_runtime::measurement::Measurement;

use crate::actors::session_directory::{Pool, SessionDirectory};
use crate::messages::CheckCapacity;

impl Pool {
    pub(super) fn contains(&self, tenant: &Tenant) -> bool {
        match self {
            Self::Node => true,
            Self::Tenant(own) => own == tenant,
        }
    }

    /// Returns the error for a session that exceeds this pool's capacity with `overload`.
    pub(super) fn error(&self, overload: Overload) -> Overload {
        match (self, overload) {
            (Self::Node, _)
            | (
                _,
                Overload::Streams { .. }
                | Overload::Backup { .. }
                | Overload::Quota(_)
                | Overload::Stored { .. },
            ) => overload,
            (Self::Tenant(_), Overload::Sessions { limit }) => {
                let limit = limit as u64;
                Overload::Quota(QuotaError { kind: QuotaKind::Sessions, limit, needed: 1 })
            }
            (Self::Tenant(_), Overload::Memory { needed_bytes, limit_bytes, .. }) => {
                Overload::Quota(QuotaError {
                    kind: QuotaKind::Memory,
                    limit: limit_bytes,
                    needed: needed_bytes,
                })
            }
        }
    }
}

impl SessionDirectory {
    /// Returns the pool of `tenant`, unless it has no quota on sessions or memory.
    pub(super) fn tenant_pool(&self, tenant: &Tenant) -> Option<Pool> {
        let quotas = self.quotas.get(tenant);
        quotas.sessions.or(quotas.memory_bytes).map(|_| Pool::Tenant(tenant.clone()))
    }

    pub(super) fn capacity_of(&self, pool: &Pool) -> Capacity {
        let Pool::Tenant(tenant) = pool else { return self.capacity };
        let quotas = self.quotas.get(tenant);
        let sessions = quotas.sessions.and_then(|sessions| usize::try_from(sessions).ok());
        Capacity {
            max_running_sessions: sessions.unwrap_or(usize::MAX),
            max_ended_sessions: usize::MAX,
            max_memory_bytes: quotas.memory_bytes.unwrap_or(u64::MAX),
        }
    }

    /// Checks that the quotas of `tenant` allow another session, without making room for it.
    fn check_quotas(&self, tenant: &Tenant, needed_bytes: u64) -> Result<(), Overload> {
        let Some(pool) = self.tenant_pool(tenant) else { return Ok(()) };
        match admission::admit(self.load(&pool), self.capacity_of(&pool), needed_bytes) {
            Admission::Reject(overload) => Err(pool.error(overload)),
            Admission::Admit
            | Admission::PurgeOldestEnded
            | Admission::EvictLargestIdle
            | Admission::AwaitRelease => Ok(()),
        }
    }

    /// Adds `overload` to the metrics if it concerns a quota.
    pub(super) fn count_exceeded_quota(&self, overload: Overload) {
        if let Overload::Quota(error) = overload {
            self.environment.recorder.measure(Measurement::QuotaExceeded(error.kind));
        }
    }
}

impl Handler<CheckCapacity> for SessionDirectory {
    type Result = MessageResult<CheckCapacity>;

    fn handle(&mut self, message: CheckCapacity, _: &mut Self::Context) -> Self::Result {
        let CheckCapacity { tenant, needed_bytes } = message;
        let checked = self.check_quotas(&tenant, needed_bytes).and_then(|()| {
            if self.free_capacity().fits(needed_bytes) {
                Ok(())
            } else {
                Err(self.overload(&Pool::Node, needed_bytes))
            }
        });
        MessageResult(checked.inspect_err(|overload| self.count_exceeded_quota(*overload)))
    }
}
