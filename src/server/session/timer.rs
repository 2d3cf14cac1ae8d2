//! Actor timers driven by the environment's clock, because actix's own timers do not support
//! simulated time.

use std::time::Duration;

use actix::fut::{ActorFutureExt, wrap_future};
use actix::{Actor, AsyncContext, Context, SpawnHandle};
use weir_runtime::clock::Clock;

/// Calls `callback` after `delay`, unless the actor has stopped or the returned handle was
/// cancelled.
pub fn run_later<A: Actor<Context = Context<A>>>(
    ctx: &mut Context<A>,
    clock: &Clock,
    delay: Duration,
    callback: impl FnOnce(&mut A, &mut Context<A>) + 'static,
) -> SpawnHandle {
    ctx.spawn(wrap_future::<_, A>(clock.sleep(delay)).map(|(), actor, ctx| callback(actor, ctx)))
}
