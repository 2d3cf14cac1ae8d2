//! Background failover: takes over orphaned sessions that no client is requesting, so that they
//! continue to be solved and persisted.
//!
//! Each node with spare capacity takes over one batch of sessions after another, and the store
//! grants each session to exactly one node. An orphan that a client requests is taken over immediately, in the
//! same way as an evicted session is restored.

use std::collections::BTreeSet;
use std::time::Duration;

use actix::{Actor, ActorContext, ActorFutureExt, AsyncContext, Context, Recipient, WrapFuture};
use futures_util::future::{LocalBoxFuture, join_all};
use weir_policy::ids::SessionId;
use weir_protocol::status::NodeStatus;
use weir_runtime::clock::Clock;
use weir_session::timer::run_later;

use crate::messages::{GetNodeStatus, ListOrphans};

/// Maximum number of sessions that a node takes over from failed nodes in one periodic scan of the
/// shared store.
const MAX_CONCURRENT_TAKEOVERS: usize = 16;

/// A callback that makes this node the owner of a session whose node has failed, by restoring the
/// session from the shared store. Returns whether the session has an owner now.
pub(crate) type TakeOverFn = Box<dyn Fn(SessionId) -> LocalBoxFuture<'static, bool> + Send>;

/// The actor that periodically scans the shared store for sessions whose node has failed, and
/// restores some of them on this node if it has spare capacity.
pub(crate) struct FailoverSupervisor {
    pub clock: Clock,
    /// Delay between scans of the shared store for sessions whose node has failed.
    pub interval: Duration,
    pub status: Recipient<GetNodeStatus>,
    pub orphans: Recipient<ListOrphans>,
    pub take_over: TakeOverFn,
    /// The sessions that have found an owner since the last pause. The store can list one again, if
    /// the takeover is not complete yet, and that must not start another scan at once.
    pub resolved: BTreeSet<SessionId>,
}

impl FailoverSupervisor {
    fn scan(&mut self, ctx: &mut Context<Self>) {
        let status = self.status.send(GetNodeStatus).into_actor(self);
        ctx.spawn(status.map(|status, supervisor, ctx| match status {
            Ok(status) if !status.draining => {
                supervisor.take_over_orphans(free_slots(&status), ctx)
            }
            Ok(_) | Err(_) => ctx.stop(),
        }));
    }

    fn take_over_orphans(&mut self, slots: usize, ctx: &mut Context<Self>) {
        let orphans = self.orphans.send(ListOrphans(slots)).into_actor(self);
        ctx.spawn(orphans.then(|orphans, supervisor, _| {
            // If the store is unavailable, the next scan retries.
            let orphans = orphans.ok().and_then(Result::ok).unwrap_or_default();
            let takeovers = join_all(orphans.iter().copied().map(&supervisor.take_over));
            takeovers.into_actor(supervisor).map(move |owned, supervisor, ctx| {
                let before = supervisor.resolved.len();
                let owned = orphans.into_iter().zip(owned).filter(|(_, is_owned)| *is_owned);
                supervisor.resolved.extend(owned.map(|(session, _)| session));
                if supervisor.resolved.len() > before {
                    supervisor.scan(ctx);
                } else {
                    supervisor.schedule_scan(ctx);
                }
            })
        }));
    }

    fn schedule_scan(&mut self, ctx: &mut Context<Self>) {
        self.resolved.clear();
        run_later(ctx, &self.clock, self.interval, Self::scan);
    }
}

impl Actor for FailoverSupervisor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        self.schedule_scan(ctx);
    }
}

/// Returns how many sessions of failed nodes this node may take over now. A quarter of its session
/// and memory limits is reserved for client requests.
fn free_slots(status: &NodeStatus) -> usize {
    let limit = status.max_running_sessions * 3 / 4;
    if status.memory_usage_mb < 0.75 * status.memory_limit_mb {
        limit.saturating_sub(status.running_sessions).min(MAX_CONCURRENT_TAKEOVERS)
    } else {
        0
    }
}
