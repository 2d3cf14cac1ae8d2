//! What the directory knows about a session in memory.

use std::sync::Arc;

use weir_policy::access::Tenant;
use weir_policy::ids::SessionId;
use weir_policy::session_memory::MemoryAccount;
use weir_policy::stored_bytes::StoredBytes;
use weir_runtime::moment::Moment;
use weir_session::handle::SessionHandle;

use super::evicted::Waiters;

/// A session in this node's memory, whether it is running or has ended.
///
/// A session first *terminates*: it ends, is deleted, or is stopped for its memory. It is *released*
/// once it has ended and its work has returned from the workers.
pub(super) struct Entry {
    pub handle: Arc<SessionHandle>,
    /// Larger for a session that was opened or restored later. It breaks ties deterministically.
    pub open_order: u64,
    /// What the session uses and has reserved. It changes while the directory reads it.
    pub memory: Arc<MemoryAccount>,
    /// The usage of which the session has last notified the directory.
    pub reported_bytes: u64,
    /// The session's part of its tenant's stored bytes, while it is persisted.
    pub stored: Option<Arc<StoredBytes>>,
    pub ended_at: Option<Moment>,
    /// Whether the session has ended and no worker holds any of its memory.
    pub is_released: bool,
    /// The session's memory usage when it was stopped for exceeding the limit.
    pub stopped_at_bytes: Option<u64>,
    /// Whether the session has been deleted. Its entry is hidden but remains until its memory is
    /// released.
    pub is_deleted: bool,
    /// Whether the session is idle and can be evicted.
    pub is_idle: bool,
    /// Present while an eviction is in progress: the requests waiting for its outcome.
    pub eviction_waiters: Option<Waiters>,
}

/// The memory that workers or their queue still hold of a session that was evicted or has moved.
pub(super) struct DepartedWork {
    pub session: SessionId,
    pub tenant: Tenant,
    pub memory: Arc<MemoryAccount>,
}

impl Entry {
    /// Returns whether the session is terminating and will free its memory once its in-flight work
    /// returns.
    pub(super) fn is_releasing(&self) -> bool {
        self.is_terminating() && !self.is_released
    }

    pub(super) fn is_terminating(&self) -> bool {
        self.ended_at.is_some() || self.is_deleted || self.stopped_at_bytes.is_some()
    }

    /// Returns whether the session is retained only so that its result can be read.
    pub(super) fn is_purgeable(&self) -> bool {
        self.ended_at.is_some() && self.is_released && !self.is_deleted
    }

    /// Returns whether the session is neither terminating nor being evicted.
    pub(super) fn is_staying(&self) -> bool {
        self.eviction_waiters.is_none() && !self.is_terminating()
    }

    pub(super) fn is_evictable(&self) -> bool {
        self.is_idle && self.is_staying()
    }
}
