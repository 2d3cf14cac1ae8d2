//! Cancellation of a request's computation when its client disconnects.

use weir_solver::CancelToken;

/// A guard that cancels its token when the handler's future is dropped.
#[derive(Debug, Default)]
pub(crate) struct CancelOnDrop(CancelToken);

impl CancelOnDrop {
    pub(crate) fn token(&self) -> CancelToken {
        self.0.clone()
    }
}

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.cancel();
    }
}
