//! A session's subscribers: joining, leaving, and heartbeats on a quiet stream.

use std::time::Duration;

use weir_policy::ids::SubscriptionId;
use weir_protocol::stream::frame::{EndReason, FrameBody, Heartbeat};
use weir_runtime::event::{Event, LeaveReason};

use crate::effect::{Effect, Timer};
use crate::messages::Subscribe;
use crate::state::State;

impl State {
    pub(super) fn on_subscribe(&mut self, subscribe: Subscribe) {
        self.effects.push(Effect::CancelTimer(Timer::Linger));
        self.record_activity();
        self.published.subscriptions += 1;
        self.published.subscribers += 1;
        self.published.awaits_reconnect = false;
        let subscription = SubscriptionId(self.published.subscriptions);
        self.effects.push(Effect::Subscribe { subscription, subscribe });
    }

    /// Schedules the session to end after `linger` unless a subscriber joins.
    pub(super) fn start_linger(&mut self, linger: Duration) {
        self.effects.push(Effect::SetTimer(Timer::Linger, linger));
    }

    pub(super) fn on_heartbeat_timer(&mut self) {
        if self.has_ended() {
            return;
        }
        let silence = self.now.since(self.published.published_at);
        let mut next = self.limits.heartbeat_interval.saturating_sub(silence);
        if next.is_zero() && self.eviction.is_closing() {
            next = self.limits.heartbeat_interval;
        }
        if next.is_zero() {
            self.publish_heartbeat();
            self.record(Event::HeartbeatSent { session: self.id });
            self.verify_while_idle();
            next = self.limits.heartbeat_interval;
        }
        self.effects.push(Effect::SetTimer(Timer::Heartbeat, next));
    }

    /// Sends subscribers an immediate heartbeat to report that another node may have owned the
    /// session for `outdated_ms`, or, with `None`, that ownership is confirmed again.
    pub(super) fn mark_outdated(&mut self, outdated_ms: Option<u32>) {
        self.published.outdated_ms = outdated_ms;
        if self.published.subscribers > 0 && !self.has_ended() {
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
        self.published.subscribers -= 1;
        self.published.awaits_reconnect |= cause == LeaveReason::Aborted;

        if self.published.subscribers == 0 {
            self.record_activity();
            match self.limits.linger {
                _ if !self.is_attached => {}
                linger if self.published.awaits_reconnect && !self.has_ended() => {
                    self.start_linger(linger.max(self.limits.restart_linger))
                }
                Duration::ZERO => self.request_end(EndReason::SubscriberDisconnected),
                linger => self.start_linger(linger),
            }
            self.notify_stop_waiters();
        }
    }
}
