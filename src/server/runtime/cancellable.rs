//! An asynchronous actor response that is dropped when its caller stops waiting.
//!
//! actix runs a `ResponseFuture` to completion even after the caller has timed out or disconnected,
//! so the future keeps whatever it holds, such as a slot in a bounded queue of waiters.

use actix::dev::{MessageResponse, OneshotSender};
use actix::{Actor, Message};
use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;

use crate::tasks::race;

/// An actor's asynchronous response whose future is dropped as soon as the caller stops waiting for
/// it. A message sent with `do_send` has no caller and runs to completion.
pub struct Cancellable<T>(LocalBoxFuture<'static, T>);

impl<T> Cancellable<T> {
    pub fn new(response: impl Future<Output = T> + 'static) -> Self {
        Self(response.boxed_local())
    }
}

impl<A: Actor, M: Message> MessageResponse<A, M> for Cancellable<M::Result> {
    fn handle(self, _: &mut A::Context, caller: Option<OneshotSender<M::Result>>) {
        actix_rt::spawn(async move {
            let Some(mut caller) = caller else { return drop(self.0.await) };
            if let Some(response) = race(self.0.map(Some), caller.closed().map(|()| None)).await {
                drop(caller.send(response));
            }
        });
    }
}
