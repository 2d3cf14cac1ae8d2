//! A session's subscribers: joining, catch-up for late subscribers, leaving, and heartbeats on a
//! quiet stream.

use std::time::Duration;

use weir_solver::advanced::PartialXLimit;

use crate::ids::SubscriptionId;
use crate::protocol::frame::{EndReason, FrameBody, Heartbeat};
use crate::runtime::event::{Event, LeaveReason};
use crate::session::effect::{Effect, LateJoiner, Timer};
use crate::session::messages::Subscribe;
use crate::session::state::State;
use crate::session::state::summary::to_solution;

impl State {
    /// Adds a subscriber. `is_late` is true if it joins after the session has started.
    pub(super) fn on_subscribe(&mut self, subscribe: Subscribe, is_late: bool) {
        self.effects.push(Effect::CancelTimer(Timer::Linger));
        self.record_activity();
        self.published.subscriptions += 1;
        self.published.subscribers += 1;
        self.published.awaits_reconnect = false;
        let subscription = SubscriptionId(self.published.subscriptions);
        subscribe.subscriber.set_max_entries(self.stream.max_x_partial_entries);
        self.effects.push(Effect::Subscribe { subscription, subscribe, is_late });
    }

    /// Queues a subscriber that joined after the session opened. Its catch-up is completed as soon
    /// as no worker holds the solve.
    pub(super) fn on_late_join(&mut self, joiner: LateJoiner) {
        self.late_joiners.push(joiner);
        self.serve_late_joiners();
    }

    /// Schedules the session to end after `linger` unless a subscriber joins.
    pub(super) fn start_linger(&mut self, linger: Duration) {
        self.effects.push(Effect::SetTimer(Timer::Linger, linger));
    }

    /// Completes the catch-up of queued late subscribers, with a snapshot of `x` where one is
    /// needed. Does nothing unless the session holds the solve.
    pub(super) fn serve_late_joiners(&mut self) {
        if self.lifecycle.solve().is_some() {
            self.catch_up_late_joiners(true);
        }
    }

    /// Completes the catch-up of subscribers that joined after the session opened, with a `gap`
    /// frame for those that missed frames.
    ///
    /// If `with_state` is set, a subscriber first receives a snapshot of `x` if the stream carries
    /// every changed entry, or if it missed frames and requested the solution.
    pub(super) fn catch_up_late_joiners(&mut self, with_state: bool) {
        let is_lossless = self.stream.max_x_partial_entries == PartialXLimit::All;
        for joiner in std::mem::take(&mut self.late_joiners) {
            let LateJoiner { subscription, include_solution, gap } = joiner;
            let wants_state = is_lossless || gap.is_some() && include_solution;
            let state = if wants_state && with_state { self.current_state() } else { None };
            let snapshot = state.map(|state| FrameBody::Snapshot(to_solution(&state)));
            let bodies = snapshot.into_iter().chain(gap.map(FrameBody::Gap)).collect();
            let system_version = self.published.system_version;
            self.effects.push(Effect::PublishTo { subscription, system_version, bodies });
        }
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
        self.late_joiners.retain(|joiner| joiner.subscription != subscription);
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
