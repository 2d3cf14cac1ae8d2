//! The `uploads` quota: counts the large request bodies that each tenant is sending to this node.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, Weak};

use crate::node::Node;
use crate::node::name_registry::lock;
use crate::policy::tenant_quota::{QuotaError, QuotaKind, Share};
use crate::runtime::measurement::Measurement;

/// The uploads in progress. Their number is the reference count of their permit.
#[derive(Debug, Default)]
pub(super) struct Uploads(Mutex<BTreeMap<Share, Weak<()>>>);

/// Counts as one upload until it is dropped.
#[derive(Debug)]
pub struct UploadPermit {
    _count: Arc<()>,
}

impl Node {
    /// Returns the share that the caller's requests count toward.
    pub fn share(&self) -> Share {
        Share { tenant: self.caller.tenant.clone(), is_link: self.caller.session_scope.is_some() }
    }

    /// Counts one more upload for the caller's tenant.
    ///
    /// # Errors
    /// Fails if the tenant has reached its quota.
    pub fn begin_upload(&self) -> Result<UploadPermit, QuotaError> {
        let (share, limit) = (self.share(), self.quotas().uploads.unwrap_or(u64::MAX));
        let mut uploads = lock(&self.inner.uploads.0);
        uploads.retain(|_, count| count.strong_count() > 0);
        let count = uploads.get(&share).and_then(Weak::upgrade).unwrap_or_default();
        if Arc::strong_count(&count) as u64 > limit {
            let kind = QuotaKind::Uploads;
            self.inner.environment.recorder.measure(Measurement::QuotaExceeded(kind));
            return Err(QuotaError { kind, limit, needed: 1 });
        }
        uploads.insert(share, Arc::downgrade(&count));
        Ok(UploadPermit { _count: count })
    }
}
