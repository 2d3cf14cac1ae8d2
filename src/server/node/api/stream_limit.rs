//! The limit on the number of subscriber streams that are open on a node.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use weir_policy::admission::Overload;

/// Counts the open streams. Each holds one permit.
#[derive(Debug)]
pub(crate) struct StreamLimit {
    permits: Arc<Semaphore>,
    max_streams: usize,
}

impl StreamLimit {
    pub(crate) fn new(max_streams: usize) -> Self {
        let max_streams = max_streams.min(Semaphore::MAX_PERMITS);
        Self { permits: Arc::new(Semaphore::new(max_streams)), max_streams }
    }

    /// Takes the permit for one more stream, unless the limit is reached.
    pub(crate) fn try_acquire(&self) -> Result<OwnedSemaphorePermit, Overload> {
        let permit = Arc::clone(&self.permits).try_acquire_owned();
        permit.map_err(|_| Overload::Streams { limit: self.max_streams })
    }

    pub(crate) fn max_streams(&self) -> usize {
        self.max_streams
    }

    pub(crate) fn open_streams(&self) -> usize {
        self.max_streams - self.permits.available_permits()
    }
}
