//! What a set-up holds, counted before it is allocated, and whether anybody still wants it.

use super::error::AmgError;
use crate::types::cancel::CancelToken;

/// Bytes held by a set-up and how many there may be.
#[derive(Debug, Clone)]
pub(super) struct MemoryBudget {
    used_bytes: u64,
    peak_bytes: u64,
    limit_bytes: u64,
    cancel: CancelToken,
}

impl MemoryBudget {
    pub fn new(limit_bytes: u64, cancel: CancelToken) -> Self {
        Self { used_bytes: 0, peak_bytes: 0, limit_bytes, cancel }
    }

    /// Counts `bytes` that are about to be allocated.
    ///
    /// # Errors
    /// [`AmgError::OutOfMemoryBudget`] when they do not fit; then they are not counted.
    /// [`AmgError::Cancelled`] when nobody wants the hierarchy any more.
    pub fn reserve(&mut self, bytes: u64) -> Result<(), AmgError> {
        if self.cancel.is_cancelled() {
            return Err(AmgError::Cancelled);
        }
        let needed_bytes = self.used_bytes.saturating_add(bytes);
        let limit_bytes = self.limit_bytes;
        if needed_bytes > limit_bytes {
            return Err(AmgError::OutOfMemoryBudget { needed_bytes, limit_bytes });
        }
        self.used_bytes = needed_bytes;
        self.peak_bytes = self.peak_bytes.max(needed_bytes);
        Ok(())
    }

    /// Counts `bytes` off that were freed, or never allocated after all.
    pub fn release(&mut self, bytes: u64) {
        assert!(bytes <= self.used_bytes, "more is given back than was taken");
        self.used_bytes -= bytes;
    }

    pub fn used_bytes(&self) -> u64 {
        self.used_bytes
    }

    pub fn peak_bytes(&self) -> u64 {
        self.peak_bytes
    }
}
