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
use crate::session::effect::{Alarm, Effect};
use crate::session::messages::ParkedSession;
use crate::session::state::State;

/// What is known of a session's rest.
pub struct Parking {
    parkable_after: Duration,
    idle_max: Duration,
    last_wanted: Moment,
    stage: ParkingStep,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ParkingStep {
    /// As far as the directory knows.
    Wanted,
    /// The directory knows that it may be parked.
    Idle,
    /// It was told to leave; its checkpoint is on the way to the store.
    Leaving,
    /// The number of its last frame is.
    Closing,
}

impl Parking {
    pub fn new(now: Moment, config: &NodeConfig) -> Self {
        Self {
            parkable_after: config.parkable_after,
            idle_max: config.session_idle_max,
            last_wanted: now,
            stage: ParkingStep::Wanted,
        }
    }

    /// Nothing may happen to it any more before it has left.
    pub fn is_closing(&self) -> bool {
        self.stage == ParkingStep::Closing
    }
}

impl State {
    /// Somebody wants something of it: it stays.
    pub(super) fn note_wanted(&mut self) {
        self.parking.last_wanted = self.now;
        if self.parking.is_closing() && self.is_running() {
            // The number that the store was given is not its last any more: all of it is kept anew.
            self.log.want_checkpoint();
            self.request_quantum();
        }
        self.stay();
    }

    /// Declines to be parked.
    pub(super) fn stay(&mut self) {
        if self.parking.stage != ParkingStep::Wanted {
            self.parking.stage = ParkingStep::Wanted;
            self.effects.push(Effect::Rests { is_idle: false });
        }
    }

    /// Looks again when it may have become idle, or too long so.
    pub(super) fn watch_idleness(&mut self) {
        if !self.stream.live {
            return;
        }
        let idle = self.idle_for();
        let Parking { parkable_after, idle_max, .. } = self.parking;
        let next = if idle < parkable_after { parkable_after - idle } else { parkable_after };
        let next = next.min(idle_max.saturating_sub(idle)).max(Duration::from_millis(1));
        self.effects.push(Effect::Wake(Alarm::Idleness, next));
    }

    /// How long nobody has wanted anything of it.
    fn idle_for(&self) -> Duration {
        match self.told.listeners {
            0 if !self.is_read() => self.now.since(self.parking.last_wanted),
            _ => Duration::ZERO,
        }
    }

    pub(super) fn judge_idleness(&mut self) {
        if !self.is_running() {
            return;
        }
        let idle = self.idle_for();
        if idle >= self.parking.idle_max && self.is_at_rest() {
            return self.end(EndReason::Idle);
        }
        if idle >= self.parking.parkable_after
            && self.parking.stage == ParkingStep::Wanted
            && self.is_parkable()
        {
            self.parking.stage = ParkingStep::Idle;
            self.effects.push(Effect::Rests { is_idle: true });
        }
        self.watch_idleness();
    }

    /// Whether it could leave: it rests, nobody listens, and the store has all of it. One that was opened
    /// for its listener waits for it, and does not leave.
    fn is_parkable(&self) -> bool {
        self.is_at_rest()
            && self.told.listeners == 0
            && self.log.is_empty()
            && self.questions.is_empty()
            && !self.is_read()
            && !self.is_attached
            && !self.set_up.is_out()
            && !self.set_up.is_back()
            && self.log.is_complete()
    }

    /// The store has taken something: the next step, if the session is leaving.
    pub(super) fn go_on_parking(&mut self) {
        if !self.is_running() || !self.log.is_complete() {
            return;
        }
        match self.parking.stage {
            ParkingStep::Wanted | ParkingStep::Idle => {}
            ParkingStep::Leaving if self.log.is_due() => {}
            ParkingStep::Leaving if self.is_parkable() => {
                self.parking.stage = ParkingStep::Closing;
                // That of its end, the only one that is still to come.
                let last = self.told.sequence.next();
                self.log.keep_closing(last, self.now, &mut self.effects);
            }
            ParkingStep::Leaving => self.stay(),
            ParkingStep::Closing => self.end(EndReason::Evicted),
        }
    }

    /// What is left to be known of it here. Its end frame is all that is still to come.
    pub(super) fn parked(&self) -> ParkedSession {
        let left = self.duration_limit().0.saturating_sub(self.uptime());
        let idle_left = self.parking.idle_max.saturating_sub(self.idle_for());
        let status = SessionStatus { sequence: self.told.sequence.next(), ..self.status() };
        // One that has had to leave is not idle, though it may wait for long.
        let expires_after = if self.parking.is_closing() { left.min(idle_left) } else { left };
        ParkedSession { status, expires_after }
    }

    /// The directory has it leave.
    pub(super) fn park(&mut self) {
        match self.parking.stage {
            // It has been wanted since, and has said so.
            ParkingStep::Wanted | ParkingStep::Leaving | ParkingStep::Closing => {}
            ParkingStep::Idle if self.is_running() && self.is_parkable() => {
                self.parking.stage = ParkingStep::Leaving;
                self.log.want_checkpoint();
                self.request_quantum();
            }
            ParkingStep::Idle => self.stay(),
        }
    }
}
