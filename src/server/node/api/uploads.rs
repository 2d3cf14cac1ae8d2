//! The `uploads` quota: counts the large request bodies that each tenant is sending to this node.

use weir_policy::tenant_quota::{QuotaError, QuotaKind, Share};
use weir_runtime::measurement::Measurement;

use crate::Node;
use crate::api::slots::Slot;

impl Node {
    /// Returns the share that the caller's requests count toward.
    pub fn share(&self) -> Share {
        Share { tenant: self.caller.tenant.clone(), is_link: self.caller.session_scope.is_some() }
    }

    /// Counts one more upload for the caller's tenant.
    ///
    /// # Errors
    /// Fails if the tenant has reached its quota.
    pub fn begin_upload(&self) -> Result<Slot, QuotaError> {
        let share = self.share();
        let limit = self.quotas().uploads.unwrap_or(u64::MAX);
        self.inner.uploads.take(share, limit).ok_or_else(|| {
            let kind = QuotaKind::Uploads;
            self.inner.environment.recorder.measure(Measurement::QuotaExceeded(kind));
            QuotaError { kind, limit, needed: 1 }
        })
    }
}
