//! Memory accounting and cancellation checks for the multigrid setup. Memory is reserved before it
//! is allocated.

use super::error::AmgError;
use crate::types::cancel::CancelToken;

/// Counts the bytes used to build a multigrid hierarchy, and rejects reservations
/// beyond the limit or after cancellation.
#[derive(Debug, Clone)]
pub(super) struct MemoryBudget {
    used_bytes: u64,
    limit_bytes: u64,
    cancel: CancelToken,
}

impl MemoryBudget {
    pub(crate) fn new(limit_bytes: u64, cancel: CancelToken) -> Self {
        Self { used_bytes: 0, limit_bytes, cancel }
    }

    /// Reserves `bytes` that are about to be allocated.
    ///
    /// # Errors
    /// Returns [`AmgError::OutOfMemoryBudget`] if the limit would be exceeded, or
    /// [`AmgError::Cancelled`] if the setup was cancelled. Nothing is reserved in either case.
    pub(crate) fn reserve(&mut self, bytes: u64) -> Result<(), AmgError> {
        if self.cancel.is_cancelled() {
            return Err(AmgError::Cancelled);
        }
        let needed_bytes = self.used_bytes.saturating_add(bytes);
        let limit_bytes = self.limit_bytes;
        if needed_bytes > limit_bytes {
            return Err(AmgError::OutOfMemoryBudget { needed_bytes, limit_bytes });
        }
        self.used_bytes = needed_bytes;
        Ok(())
    }

    /// Releases reserved `bytes` that were freed or never allocated.
    pub(crate) fn release(&mut self, bytes: u64) {
        assert!(bytes <= self.used_bytes, "released more bytes than were reserved");
        self.used_bytes -= bytes;
    }

    pub(crate) fn used_bytes(&self) -> u64 {
        self.used_bytes
    }
}
