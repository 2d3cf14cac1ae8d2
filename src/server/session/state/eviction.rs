//! Idle live sessions: when they may be evicted to the store, the eviction protocol, and the idle
//! timeout.
//!
//! Eviction takes two writes, each of which the store must acknowledge. A checkpoint lets the
//! session resume from its current state. A close marker with the last sequence number lets
//! subscribers resume without a gap. Any request in between cancels the eviction.

use std::time::Duration;

use weir_protocol::status::SessionStatus;
use weir_protocol::storage::record::CloseMarker;
use weir_protocol::stream::frame::EndReason;
use weir_protocol::values::timestamp::Timestamp;
use weir_runtime::config::NodeConfig;
use weir_runtime::moment::Moment;

use crate::effect::{Effect, Timer};
use crate::messages::EvictedSession;
use crate::solve::Solve;
use crate::state::State;

/// Keeps the idle check from spinning while a busy session is past its idle timeout.
const MIN_IDLE_CHECK_DELAY: Duration = Duration::from_millis(1);

/// A session's idle tracking and eviction progress.
pub(crate) struct EvictionState {
    evictable_after: Duration,
    max_idle: Duration,
    last_activity: Moment,
    /// The last idle check at which the node had no lease, so that no client could use the session.
    last_outage: Moment,
    /// The unused time before the session was restored. Activity and outages reset it.
    earlier_unused_time: Duration,
    stage: EvictionStage,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum EvictionStage {
    /// The session is not offered for eviction: the node's session directory considers it in use.
    Active,
    /// The directory has been notified that the session may be evicted.
    Idle,
    /// Eviction has started, and the checkpoint is being written.
    Checkpointing,
    /// The close marker, which records the sequence number of the last frame, is being written.
    Closing,
}

impl EvictionState {
    pub(crate) fn new(now: Moment, config: &NodeConfig, unused_time: Duration) -> Self {
        // After a restart, clients get the time to reconnect.
        let max_unused_time = config.session_idle_timeout.saturating_sub(config.linger);
        Self {
            evictable_after: config.evictable_after,
            max_idle: config.session_idle_timeout,
            last_activity: now,
            last_outage: now,
            earlier_unused_time: unused_time.min(max_unused_time),
            stage: EvictionStage::Active,
        }
    }

    pub(crate) fn is_in_progress(&self) -> bool {
        matches!(self.stage, EvictionStage::Checkpointing | EvictionStage::Closing)
    }

    /// Returns whether the close marker, which records the sequence number of the last frame, has
    /// been sent to the store. The session must then publish nothing but its `end` frame.
    pub(crate) fn is_closing(&self) -> bool {
        self.stage == EvictionStage::Closing
    }
}

impl State {
    /// Records client activity, which resets the idle time and cancels any eviction.
    pub(super) fn record_activity(&mut self) {
        self.eviction.last_activity = self.now;
        self.eviction.earlier_unused_time = Duration::ZERO;
        self.last_activity = self.wall_time();
        if self.eviction.is_closing() && self.is_running() {
            // The close marker no longer names the last frame, so replace it with a new checkpoint.
            self.log.request_checkpoint();
            self.request_quantum();
        }
        self.cancel_eviction();
    }

    /// Cancels any eviction and notifies the directory that the session is active.
    pub(super) fn cancel_eviction(&mut self) {
        if self.eviction.stage != EvictionStage::Active {
            self.eviction.stage = EvictionStage::Active;
            self.effects.push(Effect::IdleChanged { is_idle: false });
        }
    }

    /// Sets a timer for when the session could become evictable or reach its idle timeout.
    pub(super) fn schedule_idle_check(&mut self) {
        if !self.stream.live {
            return;
        }
        let idle = self.idle_time();
        let evictable_after = self.eviction.evictable_after;
        let mut delay =
            if idle < evictable_after { evictable_after - idle } else { evictable_after };
        let until_timeout = self.time_until_idle_timeout();
        // A persistent session outlives its idle timeout.
        if !until_timeout.is_zero() || !self.stream.is_persistent() {
            delay = delay.min(until_timeout);
        }
        self.effects.push(Effect::SetTimer(Timer::IdleCheck, delay.max(MIN_IDLE_CHECK_DELAY)));
    }

    /// Returns the time since the last activity, or zero while there are subscribers or readers.
    fn idle_time(&self) -> Duration {
        if self.is_in_use() { Duration::ZERO } else { self.now.since(self.eviction.last_activity) }
    }

    fn is_in_use(&self) -> bool {
        !self.subscribers.is_empty() || self.has_readers()
    }

    /// Returns the time for which clients could have used the session, but have not.
    pub(super) fn unused_time(&self) -> Duration {
        if self.is_in_use() {
            return Duration::ZERO;
        }
        let on_this_node = self.idle_time().min(self.now.since(self.eviction.last_outage));
        self.eviction.earlier_unused_time + on_this_node
    }

    pub(super) fn time_until_idle_timeout(&self) -> Duration {
        self.eviction.max_idle.saturating_sub(self.unused_time())
    }

    pub(super) fn on_idle_check(&mut self) {
        if !self.is_running() {
            return;
        }
        if self.published.outdated_ms.is_some() {
            self.eviction.last_outage = self.now;
            self.eviction.earlier_unused_time = Duration::ZERO;
        }
        if self.is_abandoned() {
            return self.request_end(EndReason::Idle);
        }

        if self.idle_time() >= self.eviction.evictable_after
            && self.eviction.stage == EvictionStage::Active
            && self.is_evictable()
        {
            self.eviction.stage = EvictionStage::Idle;
            self.effects.push(Effect::IdleChanged { is_idle: true });
        }

        let has_timed_out = self.time_until_idle_timeout().is_zero();
        let wants_eviction = has_timed_out && self.stream.is_persistent();
        if wants_eviction && self.eviction.stage == EvictionStage::Idle {
            self.effects.push(Effect::RequestEviction);
        }
        self.schedule_idle_check();
    }

    /// Returns whether the session has no work, subscribers or readers and is fully persisted. A
    /// session that was opened for a subscriber is never evictable, because it waits for that
    /// subscriber. Neither is one whose agents can expire, or that can raise an alarm without a request.
    fn is_evictable(&self) -> bool {
        self.is_quiescent()
            && self.subscribers.is_empty()
            && self.log.is_empty()
            && self.queries.is_empty()
            && !self.has_readers()
            && !self.is_attached
            && !self.can_agents_expire()
            && !self.can_raise_alarms()
            && !self.setup.is_running()
            && !self.setup.is_finished()
            && self.log.is_fully_persisted()
    }

    /// Returns whether a delay can end, or a feed can bring a version that must be checked.
    fn can_raise_alarms(&self) -> bool {
        let has_checks = self.lifecycle.solve().is_some_and(Solve::has_checks);
        self.alarms.has_delayed() || (has_checks && !self.stream.feeds.is_empty())
    }

    /// Moves an eviction to its next stage after the store has acknowledged a write.
    pub(super) fn advance_eviction(&mut self) {
        if !self.is_running() || !self.log.is_fully_persisted() {
            return;
        }
        match self.eviction.stage {
            EvictionStage::Active | EvictionStage::Idle => {}
            EvictionStage::Checkpointing if self.log.needs_checkpoint() => {}
            EvictionStage::Checkpointing if self.is_evictable() => {
                self.eviction.stage = EvictionStage::Closing;
                // Only the `end` frame is still to be published.
                let last = self.published.sequence.next();
                self.log.persist_close(CloseMarker::after(last), self.now, &mut self.effects);
            }
            EvictionStage::Checkpointing => self.cancel_eviction(),
            EvictionStage::Closing => self.end(EndReason::Evicted),
        }
    }

    /// Returns the metadata that the directory holds after eviction. Its sequence number includes
    /// the `end` frame, which is not published yet.
    pub(super) fn evicted_session(&self) -> EvictedSession {
        let expires_after = self.expires_after();
        let sequence = self.published.sequence.next();
        let expires_at = self.wall_time_after(expires_after);
        let mut status = SessionStatus { sequence, expires_at, solver_load: 0.0, ..self.status() };
        // No further write of this epoch will be confirmed to the session.
        if let Some(history) = &mut status.history {
            history.stored_version = Some(status.system_version);
        }
        EvictedSession { status, expires_after: expires_after.unwrap_or(Duration::MAX) }
    }

    pub(super) fn wall_time_after(&self, delay: Option<Duration>) -> Option<Timestamp> {
        let delay = i64::try_from(delay?.as_micros()).ok()?;
        Some(Timestamp {
            unix_microseconds: self.wall_time().unix_microseconds.checked_add(delay)?,
        })
    }

    /// Starts evicting the session to the store at the directory's request, by taking a checkpoint.
    /// Declines if the session is no longer idle.
    pub(super) fn on_evict(&mut self) {
        match self.eviction.stage {
            // The session became active and has notified the directory, or is already being
            // evicted.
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
