//! Numbers a session's frames and fans them out to its subscribers.
//!
//! Frames that a late subscriber needs, such as setups, method changes and errors, are retained.
//! Recent frames are also stored for replay after a reconnect.
//!
//! If the missed frames are no longer available, a subscriber receives the retained frames, then
//! the current `x`, then a `gap` frame. It therefore has everything that it needs when it handles
//! the gap. Only `end` follows `gap` in the catch-up.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::sync::Arc;

use crate::ids::{FrameSequence, SessionId, SubscriptionId, SystemVersion};
use crate::protocol::frame::{Frame, FrameBody, Gap};
use crate::protocol::published_frames::PublishedFrames;
use crate::runtime::environment::Environment;
use crate::runtime::seeded_bug::SeededBug;
use crate::stream::frame_channel::FrameSender;
use crate::stream::frame_history::FrameHistory;

/// Maximum number of frames retained for late subscribers. A single solve has few setups and method
/// changes, but a live session can have any number, so the oldest are dropped.
const MAX_RETAINED_FRAMES: usize = 256;

/// Numbers one session's frames, sends them to all of its subscribers, and stores those needed by
/// subscribers that join late or reconnect.
pub struct Publisher {
    session: SessionId,
    environment: Environment,
    sequence: FrameSequence,
    retained: Vec<Arc<Frame>>,
    history: FrameHistory,
    /// The last sequence number before the session was restored and the first after it, if the
    /// session had been closed cleanly. The numbers in between were never used.
    sequence_jump: Option<(FrameSequence, FrameSequence)>,
    last_update: Option<Arc<Frame>>,
    last_signal: Option<Arc<Frame>>,
    last_verification: Option<Arc<Frame>>,
    subscribers: BTreeMap<SubscriptionId, Subscriber>,
}

struct Subscriber {
    frames: FrameSender,
    include_solution: bool,
    /// Whether the seeded bug `StarvesSlowSubscribers` has stopped all delivery to this subscriber.
    is_starved: Cell<bool>,
}

/// How a new subscriber was brought up to date with a session's stream: from its current state, by
/// replaying all missed frames, or with a gap.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CatchUp {
    /// The subscriber received the retained frames and the last iteration update, or every frame
    /// since the session was restored. It may still need a snapshot of `x`.
    Fresh,
    /// The subscriber received every frame that it missed, or the remaining frames of an ended
    /// session.
    Resumed,
    /// The subscriber received the retained frames that it missed and the last iteration update.
    /// The `gap` frame has yet to be sent.
    Gap(Gap),
}

impl Publisher {
    /// Creates a publisher whose replay history uses at most `max_history_bytes`.
    pub fn new(session: SessionId, environment: Environment, max_history_bytes: usize) -> Self {
        Self {
            session,
            environment,
            sequence: FrameSequence::default(),
            retained: Vec::new(),
            history: FrameHistory::new(max_history_bytes),
            sequence_jump: None,
            last_update: None,
            last_signal: None,
            last_verification: None,
            subscribers: BTreeMap::new(),
        }
    }

    /// Continues numbering after `sequence`, for a restored session.
    ///
    /// `final_sequence` is the last frame published before the restore, if the session was closed
    /// cleanly.
    pub fn resume_after(&mut self, sequence: FrameSequence, final_sequence: Option<FrameSequence>) {
        self.sequence = sequence;
        self.sequence_jump = final_sequence.map(|last| (last, sequence.next()));
    }

    /// Adds a subscriber and sends it the frames that it has not seen.
    ///
    /// Replays from sequence `from` if the history reaches back that far. Otherwise, or if `from`
    /// is `None`, sends the retained frames and the last iteration update, in order.
    pub fn subscribe(
        &mut self,
        subscription: SubscriptionId,
        frames: FrameSender,
        include_solution: bool,
        from: Option<FrameSequence>,
    ) -> CatchUp {
        let subscriber = Subscriber { frames, include_solution, is_starved: Cell::new(false) };
        let epoch_start = self
            .sequence_jump
            .filter(|(end, first)| from.is_some_and(|from| (*end..=*first).contains(&from)));
        let epoch_start = epoch_start.map(|(_, first)| first);
        let (backlog, catch_up) = match epoch_start.or(from) {
            None => self.full_backlog(),
            Some(from) => match self.history.since(from, self.sequence) {
                Some(missed) if missed.is_empty() => {
                    // Repeat the `end` frame, if any, or the subscriber would wait forever.
                    (Vec::from_iter(self.end_frame().cloned()), CatchUp::Resumed)
                }
                Some(missed) => {
                    let missed = match include_solution {
                        true => missed,
                        false => without_solutions(&missed),
                    };
                    subscriber.frames.replay(missed, self.environment.node);
                    // The subscriber's `x` differs from the one that this epoch started with.
                    let needs_snapshot = epoch_start.is_some() && self.end_frame().is_none();
                    (vec![], if needs_snapshot { CatchUp::Fresh } else { CatchUp::Resumed })
                }
                None => self.backlog_after_gap(from),
            },
        };
        subscriber.send_private(&backlog, &self.environment);
        self.subscribers.insert(subscription, subscriber);
        catch_up
    }

    fn full_backlog(&self) -> (Vec<Arc<Frame>>, CatchUp) {
        let backlog = self.backlog(FrameSequence::default());
        let catch_up =
            if backlog.last().is_some_and(is_end) { CatchUp::Resumed } else { CatchUp::Fresh };
        (backlog, catch_up)
    }

    fn end_frame(&self) -> Option<&Arc<Frame>> {
        self.retained.last().filter(|last| is_end(last))
    }

    /// Returns the backlog for a subscriber whose frames from `from_sequence` onward cannot be
    /// replayed.
    fn backlog_after_gap(&self, from_sequence: FrameSequence) -> (Vec<Arc<Frame>>, CatchUp) {
        // A sequence number that was never issued says nothing about what the subscriber has seen.
        let is_known = from_sequence <= self.sequence;
        let since = if is_known { from_sequence } else { FrameSequence::default() };
        let mut frames = self.backlog(since);
        // The `gap` frame must precede `end`.
        let end = frames.pop_if(|last| is_end(last));
        let Some(end) = end else {
            return (frames, CatchUp::Gap(Gap { from_sequence, continues_after: self.sequence }));
        };
        let sequence = FrameSequence(end.sequence.0 - 1);
        let body = FrameBody::Gap(Gap { from_sequence, continues_after: sequence });
        let gap = Frame { body, sequence, ..Frame::clone(&end) };
        frames.extend([Arc::new(gap), end]);
        (frames, CatchUp::Resumed)
    }

    /// Returns the retained frames and the latest iteration update, signal and verification result,
    /// in order, from sequence `since` onward.
    fn backlog(&self, since: FrameSequence) -> Vec<Arc<Frame>> {
        let mut backlog = self.retained.clone();
        backlog.extend(self.last_update.clone());
        backlog.extend(self.last_signal.clone());
        backlog.extend(self.last_verification.clone());
        backlog.retain(|frame| frame.sequence >= since);
        backlog.sort_by_key(|frame| frame.sequence);
        backlog
    }

    pub fn unsubscribe(&mut self, subscription: SubscriptionId) {
        self.subscribers.remove(&subscription);
    }

    /// Turns `bodies` into numbered frames for `system_version` and sends them to every subscriber.
    pub fn publish(&mut self, system_version: SystemVersion, bodies: Vec<FrameBody>) {
        if bodies.is_empty() {
            return;
        }
        let timestamp = self.environment.clock.wall();
        let mut frames = Vec::with_capacity(bodies.len());
        for body in bodies {
            self.sequence = self.sequence.next();
            let is_retained = is_retained(&body);
            let frame = Arc::new(Frame {
                session_id: self.session,
                sequence: self.sequence,
                timestamp,
                system_version,
                body,
            });
            if is_retained {
                retain_frame(&mut self.retained, Arc::clone(&frame));
            }
            match &frame.body {
                FrameBody::IterationUpdate(_) => self.last_update = Some(Arc::clone(&frame)),
                FrameBody::ConvergenceSignal(_) => self.last_signal = Some(Arc::clone(&frame)),
                FrameBody::VerificationResult(_) => {
                    self.last_verification = Some(Arc::clone(&frame))
                }
                _ => {}
            }
            frames.push(frame);
        }
        // Subscribers share each group of frames, so its text is rendered only once.
        let full: Vec<_> = PublishedFrames::batches(&frames).collect();
        full.iter().for_each(|published| self.history.push(Arc::clone(published)));
        let without_solution = without_solutions(&full);
        for subscriber in self.subscribers.values() {
            let batch = match subscriber.include_solution {
                true => &full,
                false => &without_solution,
            };
            subscriber.send(batch, &self.environment);
        }
    }

    /// Holds back a subscriber's initial batch until [`publish_to`](Self::publish_to), if it
    /// expects a snapshot or a `gap` frame.
    pub fn begin_catch_up(&self, subscription: SubscriptionId, gap: Option<Gap>) {
        if let Some(Subscriber { frames, .. }) = self.subscribers.get(&subscription)
            && (gap.is_some() || frames.is_lossless())
        {
            frames.begin_catch_up();
        }
    }

    /// Sends frames to a single subscriber and completes its catch-up. They reuse the latest
    /// sequence number.
    pub fn publish_to(
        &self,
        subscription: SubscriptionId,
        system_version: SystemVersion,
        bodies: Vec<FrameBody>,
    ) {
        let Some(subscriber) = self.subscribers.get(&subscription) else { return };
        let frame = |body| {
            Arc::new(Frame {
                session_id: self.session,
                sequence: self.sequence,
                timestamp: self.environment.clock.wall(),
                system_version,
                body,
            })
        };
        let frames: Vec<_> = bodies.into_iter().map(frame).collect();
        subscriber.send_private(&frames, &self.environment);
        subscriber.frames.finish_catch_up(self.environment.node);
    }
}

impl Subscriber {
    /// Sends frames that are not shared with other subscribers.
    fn send_private(&self, frames: &[Arc<Frame>], environment: &Environment) {
        let full: Vec<_> = PublishedFrames::batches(frames).collect();
        match self.include_solution {
            true => self.send(&full, environment),
            false => self.send(&without_solutions(&full), environment),
        }
    }

    fn send(&self, batch: &[Arc<PublishedFrames>], environment: &Environment) {
        for published in batch {
            if environment.has_seeded_bug(SeededBug::StarvesSlowSubscribers) {
                self.is_starved.set(self.is_starved.get() || self.frames.is_lagging());
            }
            if self.is_starved.get() {
                return;
            }
            if environment.has_seeded_bug(SeededBug::DropsFrames) && self.frames.is_lagging() {
                let mut frames = published.frames().to_vec();
                frames.retain(|frame| !frame.body.is_conflatable());
                self.frames.send(&Arc::new(PublishedFrames::new(frames)), environment.node);
            } else {
                self.frames.send(published, environment.node);
            }
        }
    }
}

fn is_end(frame: &Arc<Frame>) -> bool {
    matches!(frame.body, FrameBody::End(_))
}

fn is_solution(frame: &Frame) -> bool {
    matches!(frame.body, FrameBody::Solution(_))
}

/// Returns `batch` without its `solution` frames.
fn without_solutions(batch: &[Arc<PublishedFrames>]) -> Vec<Arc<PublishedFrames>> {
    let strip_solution = |published: &Arc<PublishedFrames>| {
        if !published.has_solution() {
            return vec![Arc::clone(published)];
        }
        let mut frames = published.frames().to_vec();
        frames.retain(|frame| !is_solution(frame));
        PublishedFrames::batches(&frames).collect()
    };
    batch.iter().flat_map(strip_solution).collect()
}

fn retain_frame(retained: &mut Vec<Arc<Frame>>, frame: Arc<Frame>) {
    let is_replacement = |frame: &Frame| matches!(frame.body, FrameBody::SystemReplaced(_));
    if is_replacement(&frame) {
        retained.retain(|earlier| !is_replacement(earlier));
    }
    if retained.len() >= MAX_RETAINED_FRAMES {
        let oldest = retained.iter().position(|frame| is_transient(&frame.body));
        retained.remove(oldest.unwrap_or(0));
    }
    retained.push(frame);
}

/// Returns whether a retained frame loses relevance with age, so that it can be dropped first.
fn is_transient(body: &FrameBody) -> bool {
    matches!(
        body,
        FrameBody::Prepared(_)
            | FrameBody::MethodChanged(_)
            | FrameBody::Correction(_)
            | FrameBody::Durability(_)
            | FrameBody::Error { .. }
    )
}

/// Returns whether a frame must be stored for subscribers that join late, as setups, solutions and
/// errors are, but progress updates and heartbeats are not.
fn is_retained(body: &FrameBody) -> bool {
    match body {
        FrameBody::SessionOpened(_)
        | FrameBody::Prepared(_)
        | FrameBody::MethodChanged(_)
        | FrameBody::Correction(_)
        | FrameBody::SystemReplaced(_)
        | FrameBody::Restored(_)
        | FrameBody::Durability(_)
        | FrameBody::Solution(_)
        | FrameBody::Error { .. }
        | FrameBody::End(_) => true,
        FrameBody::Snapshot(_)
        | FrameBody::Gap(_)
        | FrameBody::IterationUpdate(_)
        | FrameBody::CostsAccepted(_)
        | FrameBody::ConvergenceSignal(_)
        | FrameBody::VerificationResult(_)
        | FrameBody::Heartbeat(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use weir_solver::{MethodName, PreconditionerName};

    use super::*;
    use crate::protocol::frame::{End, EndReason, Prepared};
    use crate::protocol::timestamp::Timestamp;

    fn frame(sequence: u64, body: FrameBody) -> Arc<Frame> {
        Arc::new(Frame {
            session_id: SessionId::from_random_bits(1),
            sequence: FrameSequence(sequence),
            timestamp: Timestamp::default(),
            system_version: SystemVersion::default(),
            body,
        })
    }

    #[test]
    fn retention_drops_oldest_transient_frames_first() {
        let end = End {
            reason: EndReason::Deleted,
            detail: String::new(),
            iterations: 0,
            residual_norm: None,
            relative_residual: None,
            elapsed_ms: 0.0,
            flops: 0,
        };
        let mut retained = vec![];
        retain_frame(&mut retained, frame(1, FrameBody::End(end)));
        for sequence in 2..1_000 {
            let prepared = FrameBody::Prepared(Prepared {
                method: MethodName::Direct,
                preconditioner: PreconditionerName::None,
                description: String::new(),
                preparation_time_ms: 0.0,
                memory_usage_mb: 0.0,
            });
            retain_frame(&mut retained, frame(sequence, prepared));
        }
        let numbers: Vec<u64> = retained.iter().map(|frame| frame.sequence.0).collect();
        let newest = 1_000 - (MAX_RETAINED_FRAMES as u64 - 1);
        assert!(numbers.into_iter().eq([1].into_iter().chain(newest..1_000)));
    }
}
