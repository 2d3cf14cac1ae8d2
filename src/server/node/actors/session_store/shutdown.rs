//! The final commit of a draining node.
//!
//! A shared store may be failing over just then. The node therefore retries until its drain timeout, and
//! holds its lease meanwhile, so that no other node restores a session without its last checkpoint.

use std::time::Duration;

use actix::{Context, Handler, ResponseFuture};
use tokio::sync::oneshot;
use weir_runtime::moment::Moment;
use weir_session::timer::run_later;

use super::SessionStore;
use crate::messages::{CloseStore, ReleaseAll};

const RETRY_DELAY: Duration = Duration::from_millis(50);

impl SessionStore {
    /// Closes the store once everything is written, or at `deadline`. Then sends `done` the number of
    /// sessions with a failed write, plus the number of writes that are still pending.
    fn close_by(
        &mut self,
        deadline: Moment,
        done: Option<oneshot::Sender<usize>>,
        ctx: &mut Context<Self>,
    ) {
        self.retry_unwritten(ctx);
        self.commit(ctx);
        self.save_copies();

        let has_unwritten = !self.pending.writes.is_empty() || self.unwritten.has_waiting();
        let can_retry = self.lease.is_some() && self.environment.clock.now() < deadline;
        if has_unwritten && can_retry {
            let retry = move |store: &mut Self, ctx: &mut _| store.close_by(deadline, done, ctx);
            run_later(ctx, &self.environment.clock, RETRY_DELAY, retry);
            return;
        }

        self.storage.close();
        if let Some(lease) = &self.lease {
            lease.release();
        }
        if let Some(done) = done {
            let _ = done
                .send(self.sticky_errors.len() + self.pending.writes.len() + self.unsaved.len());
        }
    }
}

impl Handler<ReleaseAll> for SessionStore {
    type Result = ();

    fn handle(&mut self, ReleaseAll { deadline }: ReleaseAll, ctx: &mut Self::Context) {
        // No later renewal would notice that the store has lost an evicted session.
        self.renew_lease(ctx);
        self.close_by(deadline, None, ctx);
    }
}

impl Handler<CloseStore> for SessionStore {
    type Result = ResponseFuture<usize>;

    fn handle(
        &mut self,
        CloseStore { deadline }: CloseStore,
        ctx: &mut Self::Context,
    ) -> Self::Result {
        let (done, closed) = oneshot::channel();
        self.close_by(deadline, Some(done), ctx);
        Box::pin(async move { closed.await.expect("the caller holds the actor's address") })
    }
}
