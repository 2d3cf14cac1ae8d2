//! Who listens to a session: those who come, late ones, those who go, and what keeps a silent stream
//! alive.

use std::time::Duration;

use weir_solver::advanced::XPartialMax;

use crate::ids::SubscriptionId;
use crate::protocol::frame::{EndReason, FrameBody, Heartbeat};
use crate::runtime::event::{Event, SubscriberLeft};
use crate::session::effect::{Alarm, Effect, Newcomer};
use crate::session::messages::Subscribe;
use crate::session::state::State;
use crate::session::state::summary::solution_of;

impl State {
    /// One more listener; one that is late has missed something.
    pub(super) fn join(&mut self, subscribe: Subscribe, is_late: bool) {
        self.effects.push(Effect::Silence(Alarm::Linger));
        self.note_wanted();
        self.told.subscriptions += 1;
        self.told.listeners += 1;
        self.told.is_listener_awaited = false;
        let subscription = SubscriptionId(self.told.subscriptions);
        subscribe.listener.limit_updates(self.stream.max_x_partial_entries);
        self.effects.push(Effect::Join { subscription, subscribe, is_late });
    }

    /// A listener that came late is there, and has what could be told without the solve.
    pub(super) fn take_newcomer(&mut self, newcomer: Newcomer) {
        self.newcomers.push(newcomer);
        self.serve_newcomers();
    }

    /// Ends the session when nobody has come to listen until then.
    pub(super) fn linger_for(&mut self, linger: Duration) {
        self.effects.push(Effect::Wake(Alarm::Linger, linger));
    }

    /// Gives those that came late the state from which the next updates go on, as soon as the solve is at
    /// home.
    pub(super) fn serve_newcomers(&mut self) {
        if self.life.solve().is_some() {
            self.settle_newcomers(true);
        }
    }

    /// Tells those that came late, `with_state` to those of them that need it: lossless listeners, and
    /// those that have missed frames.
    pub(super) fn settle_newcomers(&mut self, with_state: bool) {
        let is_lossless = self.stream.max_x_partial_entries == XPartialMax::All;
        for newcomer in std::mem::take(&mut self.newcomers) {
            let Newcomer { subscription, include_solution, gap } = newcomer;
            let wants_state = is_lossless || gap.is_some() && include_solution;
            let state = if wants_state && with_state { self.present_state() } else { None };
            let snapshot = state.map(|state| FrameBody::Snapshot(solution_of(&state)));
            let bodies = snapshot.into_iter().chain(gap.map(FrameBody::Gap)).collect();
            let system_version = self.told.system_version;
            self.effects.push(Effect::AnnounceTo { subscription, system_version, bodies });
        }
    }

    pub(super) fn beat(&mut self) {
        if self.has_ended() {
            return;
        }
        let silence = self.now.since(self.told.at);
        let mut next = self.limits.heartbeat_interval.saturating_sub(silence);
        if next.is_zero() && self.parking.is_closing() {
            next = self.limits.heartbeat_interval;
        }
        if next.is_zero() {
            self.announce_heartbeat();
            self.record(Event::HeartbeatSent { session: self.id });
            self.check_at_rest();
            next = self.limits.heartbeat_interval;
        }
        self.effects.push(Effect::Wake(Alarm::Heartbeat, next));
    }

    /// Reports to subscribers at once that their state may be stale, or that it is current again.
    pub(super) fn mark_outdated(&mut self, outdated_ms: Option<u32>) {
        self.told.outdated_ms = outdated_ms;
        if self.told.listeners > 0 && !self.has_ended() {
            self.announce_heartbeat();
        }
    }

    fn announce_heartbeat(&mut self) {
        self.announce(vec![FrameBody::Heartbeat(Heartbeat {
            iteration: self.progress.iteration,
            uptime_ms: self.uptime().as_millis() as u64,
            outdated_ms: self.told.outdated_ms,
        })]);
    }

    pub(super) fn part(&mut self, subscription: SubscriptionId, cause: SubscriberLeft) {
        self.effects.push(Effect::Part(subscription));
        self.told.listeners -= 1;
        self.told.is_listener_awaited |= cause == SubscriberLeft::Aborted;
        self.newcomers.retain(|newcomer| newcomer.subscription != subscription);
        if self.told.listeners == 0 {
            self.note_wanted();
            match self.limits.linger {
                _ if !self.is_attached => {}
                linger if self.told.is_listener_awaited && !self.has_ended() => {
                    self.linger_for(linger.max(self.limits.restart_linger))
                }
                Duration::ZERO => self.end_soon(EndReason::SubscriberDisconnected),
                linger => self.linger_for(linger),
            }
            self.release_stoppers();
        }
    }
}
