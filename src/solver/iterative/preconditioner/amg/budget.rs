//! Memory accounting and cancellation checks for the multigrid setup. Memory is reserved before it
//! is allocated.

use std::cell::Cell;
use std::ops::{Deref, DerefMut};

use super::error::AmgError;
use crate::types::cancel::CancelToken;

/// Counts the bytes used to build a multigrid hierarchy, and rejects reservations
/// beyond the limit or after cancellation.
#[derive(Debug)]
pub(super) struct MemoryBudget {
    used_bytes: Cell<u64>,
    limit_bytes: u64,
    cancel: CancelToken,
}

impl MemoryBudget {
    pub(crate) fn new(limit_bytes: u64, cancel: CancelToken) -> Self {
        Self { used_bytes: Cell::new(0), limit_bytes, cancel }
    }

    /// Reserves `bytes` that are about to be allocated.
    ///
    /// # Errors
    /// Returns [`AmgError::OutOfMemoryBudget`] if the limit would be exceeded, or
    /// [`AmgError::Cancelled`] if the setup was cancelled. Nothing is reserved in either case.
    pub(crate) fn reserve(&self, bytes: u64) -> Result<(), AmgError> {
        if self.cancel.is_cancelled() {
            return Err(AmgError::Cancelled);
        }
        let needed_bytes = self.used_bytes().saturating_add(bytes);
        let limit_bytes = self.limit_bytes;
        if needed_bytes > limit_bytes {
            return Err(AmgError::OutOfMemoryBudget { needed_bytes, limit_bytes });
        }
        self.used_bytes.set(needed_bytes);
        Ok(())
    }

    /// Releases reserved `bytes` that were freed or never allocated.
    pub(crate) fn release(&self, bytes: u64) {
        assert!(bytes <= self.used_bytes(), "released more bytes than were reserved");
        self.used_bytes.set(self.used_bytes() - bytes);
    }

    /// Reserves `bytes`, and then builds a temporary value of that size.
    ///
    /// # Errors
    /// See [`reserve`](Self::reserve).
    pub(crate) fn allocate<T>(
        &self,
        bytes: u64,
        build: impl FnOnce() -> T,
    ) -> Result<Temporary<'_, T>, AmgError> {
        self.reserve(bytes)?;
        Ok(self.adopt(bytes, build()))
    }

    /// Makes a `value` temporary for which `bytes` are already reserved.
    pub(crate) fn adopt<T>(&self, bytes: u64, value: T) -> Temporary<'_, T> {
        Temporary { value, bytes, budget: self }
    }

    pub(crate) fn used_bytes(&self) -> u64 {
        self.used_bytes.get()
    }
}

/// A value that only the setup needs. Dropping it releases its bytes.
pub(super) struct Temporary<'b, T> {
    value: T,
    bytes: u64,
    budget: &'b MemoryBudget,
}

impl<T> Deref for Temporary<'_, T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.value
    }
}

impl<T> DerefMut for Temporary<'_, T> {
    fn deref_mut(&mut self) -> &mut T {
        &mut self.value
    }
}

impl<T> Drop for Temporary<'_, T> {
    fn drop(&mut self) {
        self.budget.release(self.bytes);
    }
}
