//! A live session that rests: when the directory may move it to the store, how it leaves, and when it ends
//! because nobody has wanted anything of it for too long.
//!
//! It leaves in two steps, each of which the store has to confirm: a checkpoint, so that it can go on from
//! where it is, and the number of its last frame, so that who comes back has missed nothing. Whoever wants
//! something of it on the way has it stay.

use std::time::Duration;

use crate::protocol::frame::EndReason;
use crate::protocol::status::SessionStatus;
use crate::runtime::config::NodeConfig;
use crate::runtime::moment::Moment;
use crate::session::effect::{Effect, Timer};
use crate::session::messages::EvictedSession;
use crate::session::state::State;

/// What is known of a session's rest.
pub struct EvictionState {
    evictable_after: Duration,
    max_idle: Duration,
    last_activity: Moment,
    stage: EvictionStage,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum EvictionStage {
    /// As far as the directory knows.
    Active,
    /// The directory knows that it may be parked.
    Idle,
    /// It was told to leave; its checkpoint is on the way to the store.
    Checkpointing,
    /// The number of its last frame is.
    Closing,
}

impl EvictionState {
    pub fn new(now: Moment, config: &NodeConfig) -> Self {
        Self {
            evictable_after: config.evictable_after,
            max_idle: config.session_idle_timeout,
            last_activity: now,
            stage: EvictionStage::Active,
        }
    }

    /// Nothing may happen to it any more before it has left.
    pub fn is_closing(&self) -> bool {
        self.stage == EvictionStage::Closing
    }
}

impl State {
    /// Somebody wants something of it: it stays.
    pub(super) fn record_activity(&mut self) {
        self.eviction.last_activity = self.now;
        if self.eviction.is_closing() && self.is_running() {
            // The number that the store was given is not its last any more: all of it is kept anew.
            self.log.request_checkpoint();
            self.request_quantum();
        }
        self.cancel_eviction();
    }

    /// Declines to be parked.
    pub(super) fn cancel_eviction(&mut self) {
        if self.eviction.stage != EvictionStage::Active {
            self.eviction.stage = EvictionStage::Active;
            self.effects.push(Effect::IdleChanged { is_idle: false });
        }
    }

    /// Looks again when it may have become idle, or too long so.
    pub(super) fn schedule_idle_check(&mut self) {
        if !self.stream.live {
            return;
        }
        let idle = self.idle_time();
        let EvictionState { evictable_after, max_idle, .. } = self.eviction;
        let next = if idle < evictable_after { evictable_after - idle } else { evictable_after };
        let next = next.min(max_idle.saturating_sub(idle)).max(Duration::from_millis(1));
        self.effects.push(Effect::SetTimer(Timer::IdleCheck, next));
    }

    /// How long nobody has wanted anything of it.
    fn idle_time(&self) -> Duration {
        match self.published.subscribers {
            0 if !self.has_readers() => self.now.since(self.eviction.last_activity),
            _ => Duration::ZERO,
        }
    }

    pub(super) fn on_idle_check(&mut self) {
        if !self.is_running() {
            return;
        }
        let idle = self.idle_time();
        if idle >= self.eviction.max_idle && self.is_quiescent() {
            return self.end(EndReason::Idle);
        }
        if idle >= self.eviction.evictable_after
            && self.eviction.stage == EvictionStage::Active
            && self.is_evictable()
        {
            self.eviction.stage = EvictionStage::Idle;
            self.effects.push(Effect::IdleChanged { is_idle: true });
        }
        self.schedule_idle_check();
    }

    /// Whether it could leave: it rests, nobody listens, and the store has all of it. One that was opened
    /// for its listener waits for it, and does not leave.
    fn is_evictable(&self) -> bool {
        self.is_quiescent()
            && self.published.subscribers == 0
            && self.log.is_empty()
            && self.queries.is_empty()
            && !self.has_readers()
            && !self.is_attached
            && !self.setup.is_running()
            && !self.setup.is_finished()
            && self.log.is_fully_persisted()
    }

    /// The store has taken something: the next step, if the session is leaving.
    pub(super) fn advance_eviction(&mut self) {
        if !self.is_running() || !self.log.is_fully_persisted() {
            return;
        }
        match self.eviction.stage {
            EvictionStage::Active | EvictionStage::Idle => {}
            EvictionStage::Checkpointing if self.log.needs_checkpoint() => {}
            EvictionStage::Checkpointing if self.is_evictable() => {
                self.eviction.stage = EvictionStage::Closing;
                // That of its end, the only one that is still to come.
                let last = self.published.sequence.next();
                self.log.persist_close(last, self.now, &mut self.effects);
            }
            EvictionStage::Checkpointing => self.cancel_eviction(),
            EvictionStage::Closing => self.end(EndReason::Evicted),
        }
    }

    /// What is left to be known of it here. Its end frame is all that is still to come.
    pub(super) fn evicted_session(&self) -> EvictedSession {
        let remaining = self.duration_limit().0.saturating_sub(self.uptime());
        let idle_remaining = self.eviction.max_idle.saturating_sub(self.idle_time());
        let status = SessionStatus { sequence: self.published.sequence.next(), ..self.status() };
        // One that has had to leave is not idle, though it may wait for long.
        let expires_after =
            if self.eviction.is_closing() { remaining.min(idle_remaining) } else { remaining };
        EvictedSession { status, expires_after }
    }

    /// The directory has it leave.
    pub(super) fn on_evict(&mut self) {
        match self.eviction.stage {
            // It has been wanted since, and has said so.
            EvictionStage::Active | EvictionStage::Checkpointing | EvictionStage::Closing => {}
            EvictionStage::Idle if self.is_running() && self.is_evictable() => {
                self.eviction.stage = EvictionStage::Checkpointing;
                self.log.request_checkpoint();
                self.request_quantum();
            }
            EvictionStage::Idle => self.cancel_eviction(),
        }
    }
}
