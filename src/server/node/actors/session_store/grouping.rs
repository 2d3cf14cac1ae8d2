//! Lets concurrent updates share a commit on a fast disk, where few would arrive during a sync.
//!
//! A commit takes about as much CPU time as the solve of a small update. After one with several writes,
//! the next therefore waits until it has as many updates, or until [`GROUP_INTERVAL`] has passed.
//!
//! - A client that awaits each acknowledgement makes one write per commit, and never waits.
//! - Several such clients wait only for each other.
//! - A store that takes the whole interval for a commit does not wait either.
//!
//! Solutions are published before their commit. The wait delays acknowledgements, and with them a stream's next
//! batch for the same session.
//!
//! Source: PostgreSQL's `commit_delay` and `commit_siblings`.

use std::time::Duration;

use actix::{AsyncContext, Context};
use weir_policy::durability::Durability;
use weir_session::messages::Persist;
use weir_session::timer::run_later;

use super::SessionStore;

/// The time from the start of one commit until the next no longer waits for further updates. A timer can
/// take a millisecond more.
const GROUP_INTERVAL: Duration = Duration::from_millis(1);

impl SessionStore {
    /// Commits the queued writes. If they are several, the next commit waits for as many updates.
    pub(super) fn commit_group(&mut self, ctx: &mut Context<Self>) {
        if let Some(deadline) = self.timers.group_deadline.take() {
            ctx.cancel_future(deadline);
        }

        let started = self.now();
        let writes = self.queue.take();
        let is_shared = writes.len() > 1;
        let weight = writes.iter().map(Persist::weight).sum();
        for write in writes {
            self.stage(write);
        }
        self.commit(ctx);

        let elapsed = self.now() - started + self.storage.commit_latency();
        let wait = GROUP_INTERVAL.saturating_sub(elapsed);
        if is_shared && !wait.is_zero() && self.durability == Durability::Sync {
            self.queue.await_weight(weight);
            let deadline = run_later(ctx, &self.environment.clock, wait, Self::commit_soon);
            self.timers.group_deadline = Some(deadline);
        }
    }
}
