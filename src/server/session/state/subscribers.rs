//! A session's subscribers: joining, leaving, and heartbeats on a quiet stream.

use std::time::Duration;

use weir_policy::ids::SubscriptionId;
use weir_protocol::stream::frame::{EndReason, FrameBody, Heartbeat};
use weir_runtime::event::{Event, LeaveReason};

use crate::effect::{Effect, Timer};
use crate::messages::Subscribe;
use crate::state::State;

/// The subscribers of a session. The publisher has their queues.
#[derive(Debug, Default)]
pub(super) struct Subscribers {
    count: usize,
    /// The number of subscribers that have ever joined, which is also the latest ID.
    joined: u64,
    /// Whether a subscriber's connection broke and no subscriber has joined since.
    awaits_reconnect: bool,
}

impl Subscribers {
    pub(super) fn count(&self) -> usize {
        self.count
    }

    pub(super) fn is_empty(&self) -> bool {
        self.count == 0
    }

    fn join(&mut self) -> SubscriptionId {
        self.count += 1;
        self.joined += 1;
        self.awaits_reconnect = false;
        SubscriptionId(self.joined)
    }

    fn leave(&mut self, cause: LeaveReason) {
        self.count -= 1;
        self.awaits_reconnect |= cause == LeaveReason::Aborted;
    }
}

impl State {
    pub(super) fn on_subscribe(&mut self, subscribe: Subscribe) {
        self.effects.push(Effect::CancelTimer(Timer::Linger));
        self.record_activity();
        let subscription = self.subscribers.join();
        self.effects.push(Effect::Subscribe { subscription, subscribe });
    }

    /// Schedules the session to end after `linger` unless a subscriber joins.
    pub(super) fn start_linger(&mut self, linger: Duration) {
        self.effects.push(Effect::SetTimer(Timer::Linger, linger));
    }

    /// Publishes a heartbeat if the stream has been quiet for a whole interval, and sets the timer
    /// for the next time that can be the case.
    pub(super) fn on_heartbeat_timer(&mut self) {
        if self.has_ended() {
            return;
        }
        let interval = self.limits.heartbeat_interval;
        let silence = self.now.since(self.published.published_at);
        if silence < interval {
            self.effects.push(Effect::SetTimer(Timer::Heartbeat, interval - silence));
            return;
        }

        // After the close marker of an eviction, only the `end` frame may be published.
        if !self.eviction.is_closing() {
            self.publish_heartbeat();
            self.record(Event::HeartbeatSent { session: self.id });
            self.verify_while_idle();
        }
        self.effects.push(Effect::SetTimer(Timer::Heartbeat, interval));
    }

    /// Sends subscribers an immediate heartbeat to report that another node may have owned the
    /// session for `outdated_ms`, or, with `None`, that ownership is confirmed again.
    pub(super) fn mark_outdated(&mut self, outdated_ms: Option<u32>) {
        self.published.outdated_ms = outdated_ms;
        if !self.subscribers.is_empty() && !self.has_ended() {
            self.publish_heartbeat();
        }
    }

    fn publish_heartbeat(&mut self) {
        self.publish(vec![FrameBody::Heartbeat(Heartbeat {
            iteration: self.progress.iteration,
            uptime_ms: self.uptime().as_millis() as u64,
            outdated_ms: self.published.outdated_ms,
        })]);
    }

    pub(super) fn on_subscriber_gone(&mut self, subscription: SubscriptionId, cause: LeaveReason) {
        self.effects.push(Effect::Unsubscribe(subscription));
        self.subscribers.leave(cause);

        if self.subscribers.is_empty() {
            self.record_activity();
            if self.is_attached {
                self.linger_or_end();
            }
            self.notify_stop_waiters();
        }
    }

    /// Ends a session whose last subscriber has left, at once or unless another one joins in time.
    /// After a broken connection, it waits at least `restart_linger`.
    fn linger_or_end(&mut self) {
        let linger = self.limits.linger;
        if self.subscribers.awaits_reconnect && !self.has_ended() {
            self.start_linger(linger.max(self.limits.restart_linger));
        } else if linger.is_zero() {
            self.request_end(EndReason::SubscriberDisconnected);
        } else {
            self.start_linger(linger);
        }
    }
}
