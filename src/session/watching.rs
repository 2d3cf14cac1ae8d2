//! Watches one listener of a session: tells the session when it has gone, and gives it up when it takes
//! nothing for too long.

use std::pin::pin;
use std::time::Duration;

use actix::Recipient;
use futures_util::future::{Either, select};

use crate::ids::{SessionId, SubscriptionId};
use crate::runtime::environment::Environment;
use crate::runtime::event::{Event, SubscriberLeft};
use crate::session::messages::ListenerGone;
use crate::stream::frame_channel::ListenerWatch;

/// Who is watched, and who wants to know.
pub struct ListenerWatcher {
    pub session: SessionId,
    pub subscription: SubscriptionId,
    pub listener: ListenerWatch,
    pub gone: Recipient<ListenerGone>,
}

impl ListenerWatcher {
    /// Resolves when there is nothing left to watch and the session knows it.
    pub async fn watch(self, environment: Environment, stall_timeout: Duration) {
        let Self { session, subscription, listener, gone } = self;
        let recorder = &environment.recorder;
        recorder.record(Event::SubscriberJoined { session, subscription });
        let cause = until_it_has_gone(&listener, &environment, stall_timeout).await;
        let count = listener.conflated();
        if count > 0 {
            recorder.record(Event::FramesConflated { session, subscription, count });
        }
        recorder.record(Event::SubscriberLeft { session, subscription, cause });
        gone.do_send(ListenerGone { subscription, cause });
    }
}

/// Resolves when a listener has left, or has taken nothing for `stall_timeout`; it is cut off then.
pub async fn until_it_has_gone(
    listener: &ListenerWatch,
    environment: &Environment,
    stall_timeout: Duration,
) -> SubscriberLeft {
    let clock = &environment.clock;
    let (mut seen_taken, mut last_progress) = (0, clock.now());
    let mut leaving = pin!(listener.has_left());
    loop {
        // Four looks per limit, so that a listener is ended at most a quarter late.
        let next_look = pin!(clock.sleep(stall_timeout / 4));
        match select(leaving.as_mut(), next_look).await {
            Either::Left((true, _)) => return SubscriberLeft::Completed,
            Either::Left((false, _)) if listener.is_cut_off() => return SubscriberLeft::Aborted,
            Either::Left((false, _)) => return SubscriberLeft::Disconnected,
            Either::Right(((), _)) => {}
        }
        let (now, taken) = (clock.now(), listener.taken());
        if listener.is_idle() || taken != seen_taken {
            (seen_taken, last_progress) = (taken, now);
        } else if now.since(last_progress) >= stall_timeout {
            listener.cut();
            return SubscriberLeft::Stalled;
        }
    }
}
