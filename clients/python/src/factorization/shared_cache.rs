//! The cache of factors as native code sees it, which may run without the GIL.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};

use weir_solver::FactorizationCache;

use crate::memory::{self, Size};
use crate::threads::ProcessLocal;

/// The cache of the package, for callers that cannot ask Python for it. Python owns it.
pub(crate) static CURRENT_CACHE: ProcessLocal<Weak<SharedCache>> = ProcessLocal::new();

/// A cache of factors that shrinks when memory is scarce.
pub(crate) struct SharedCache {
    pub factors: FactorizationCache,
    /// The limit while memory is plentiful.
    max_bytes: AtomicU64,
}

impl SharedCache {
    pub(super) fn new(max_bytes: u64) -> Arc<Self> {
        Arc::new(Self { factors: FactorizationCache::new(max_bytes), max_bytes: max_bytes.into() })
    }

    /// Returns the cache of the package, or one that retains nothing while the package has none.
    pub(crate) fn current() -> Arc<Self> {
        CURRENT_CACHE.lock().upgrade().unwrap_or_else(|| Self::new(0))
    }

    pub(super) fn set_max_bytes(&self, max_bytes: u64) {
        self.max_bytes.store(max_bytes, Relaxed);
        self.factors.set_max_bytes(max_bytes);
    }

    /// Adapts the limit to the free memory, before a matrix of this `size` is factorized.
    pub(crate) fn fit_to_free_memory(&self, size: Size) {
        if let Some(limit) = memory::cache_limit(size, || self.factors.memory_bytes()) {
            self.factors.set_max_bytes(limit.min(self.max_bytes.load(Relaxed)));
        }
    }
}
