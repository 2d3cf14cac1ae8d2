//! Numbers a session's frames and brings them to everyone who listens; keeps the facts so that a late
//! listener learns what happened before it came, and the latest frames for one that comes again.
//!
//! A listener that has missed frames for good gets the facts first, then the present `x`, and the `gap` last. So a
//! listener that acts on the gap already has everything that it needs. Only an `end` comes after the gap.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::sync::Arc;

use crate::ids::{FrameSequence, SessionId, SubscriptionId, SystemVersion};
use crate::protocol::announcement::Announcement;
use crate::protocol::frame::{Frame, FrameBody, Gap};
use crate::runtime::environment::Environment;
use crate::runtime::mistake::Mistake;
use crate::stream::frame_channel::FrameSender;
use crate::stream::frame_history::FrameHistory;

/// Facts kept for late listeners. A solve has few set-ups and method changes; a live session may have any
/// number, and keeps the newest of them.
const FACTS_MAX: usize = 256;

/// The frames of one session and the listeners they go to.
pub struct Announcer {
    session: SessionId,
    environment: Environment,
    sequence: FrameSequence,
    facts: Vec<Arc<Frame>>,
    history: FrameHistory,
    /// The end of the life before, and the first frame of this one. No frame had the numbers between them.
    unused: Option<(FrameSequence, FrameSequence)>,
    last_update: Option<Arc<Frame>>,
    last_signal: Option<Arc<Frame>>,
    last_check: Option<Arc<Frame>>,
    listeners: BTreeMap<SubscriptionId, Listener>,
}

struct Listener {
    frames: FrameSender,
    include_solution: bool,
    /// Is sent nothing any more. By mistake only.
    is_forgotten: Cell<bool>,
}

/// What a listener that was added has got.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Joined {
    /// The facts so far and the last update, or all frames of this life.
    New,
    /// Every frame that it had missed, or what there still is of a session that has ended.
    Resumed,
    /// The facts that it had missed and the last update. Of the rest it is yet to be told.
    Missed(Gap),
}

impl Announcer {
    /// Keeps the latest frames within `history_bytes_max`.
    pub fn new(session: SessionId, environment: Environment, history_bytes_max: usize) -> Self {
        Self {
            session,
            environment,
            sequence: FrameSequence::default(),
            facts: Vec::new(),
            history: FrameHistory::new(history_bytes_max),
            unused: None,
            last_update: None,
            last_signal: None,
            last_check: None,
            listeners: BTreeMap::new(),
        }
    }

    /// Goes on after the frames of an earlier life.
    /// With `closed_with`, the last of them, there were none after it.
    pub fn go_on_after(&mut self, sequence: FrameSequence, closed_with: Option<FrameSequence>) {
        self.sequence = sequence;
        self.unused = closed_with.map(|last| (last, sequence.next()));
    }

    /// Adds a listener and sends it what it has not had: with `from`, the frames from this one on, and
    /// where they are no longer all kept, as without it, the facts and the last update, in order.
    pub fn add(
        &mut self,
        subscription: SubscriptionId,
        frames: FrameSender,
        include_solution: bool,
        from: Option<FrameSequence>,
    ) -> Joined {
        let listener = Listener { frames, include_solution, is_forgotten: Cell::new(false) };
        let first_of_life = self
            .unused
            .filter(|(end, first)| from.is_some_and(|from| (*end..=*first).contains(&from)));
        let first_of_life = first_of_life.map(|(_, first)| first);
        let (so_far, joined) = match first_of_life.or(from) {
            None => self.all_so_far(),
            Some(from) => match self.history.since(from, self.sequence) {
                Some(missed) if missed.is_empty() => {
                    // Who has had the end is told it again: nothing else would ever come.
                    (Vec::from_iter(self.end().cloned()), Joined::Resumed)
                }
                Some(missed) => {
                    let missed = match include_solution {
                        true => missed,
                        false => without_solutions(&missed),
                    };
                    listener.frames.begin_with(missed, self.environment.node);
                    // Its `x` is another than this life began with, so it needs the present one.
                    let is_new = first_of_life.is_some() && self.end().is_none();
                    (vec![], if is_new { Joined::New } else { Joined::Resumed })
                }
                None => self.so_far_after_a_gap(from),
            },
        };
        listener.send_own(&so_far, &self.environment);
        self.listeners.insert(subscription, listener);
        joined
    }

    fn all_so_far(&self) -> (Vec<Arc<Frame>>, Joined) {
        let so_far = self.so_far(FrameSequence::default());
        let joined = if so_far.last().is_some_and(is_end) { Joined::Resumed } else { Joined::New };
        (so_far, joined)
    }

    fn end(&self) -> Option<&Arc<Frame>> {
        self.facts.last().filter(|last| is_end(last))
    }

    /// What there still is for a listener that wanted everything from this number on.
    fn so_far_after_a_gap(&self, from_sequence: FrameSequence) -> (Vec<Arc<Frame>>, Joined) {
        // A number that was never given names nothing that the listener could have had.
        let is_known = from_sequence <= self.sequence;
        let since = if is_known { from_sequence } else { FrameSequence::default() };
        let mut frames = self.so_far(since);
        // Nothing comes after an end.
        let end = frames.pop_if(|last| is_end(last));
        let Some(end) = end else {
            return (frames, Joined::Missed(Gap { from_sequence, continues_after: self.sequence }));
        };
        let sequence = FrameSequence(end.sequence.0 - 1);
        let body = FrameBody::Gap(Gap { from_sequence, continues_after: sequence });
        let gap = Frame { body, sequence, ..Frame::clone(&end) };
        frames.extend([Arc::new(gap), end]);
        (frames, Joined::Resumed)
    }

    /// The facts and the latest of everything else, from this number on, in order.
    fn so_far(&self, since: FrameSequence) -> Vec<Arc<Frame>> {
        let mut so_far = self.facts.clone();
        so_far.extend(self.last_update.clone());
        so_far.extend(self.last_signal.clone());
        so_far.extend(self.last_check.clone());
        so_far.retain(|frame| frame.sequence >= since);
        so_far.sort_by_key(|frame| frame.sequence);
        so_far
    }

    pub fn remove(&mut self, subscription: SubscriptionId) {
        self.listeners.remove(&subscription);
    }

    /// Numbers these bodies, which speak of this version of the system, keeps the facts among them, and sends them to
    /// every listener.
    pub fn announce(&mut self, system_version: SystemVersion, bodies: Vec<FrameBody>) {
        if bodies.is_empty() {
            return;
        }
        let timestamp = self.environment.clock.wall();
        let mut frames = Vec::with_capacity(bodies.len());
        for body in bodies {
            self.sequence = self.sequence.next();
            let is_lasting = is_lasting(&body);
            let frame = Arc::new(Frame {
                session_id: self.session,
                sequence: self.sequence,
                timestamp,
                system_version,
                body,
            });
            if is_lasting {
                keep(&mut self.facts, Arc::clone(&frame));
            }
            match &frame.body {
                FrameBody::IterationUpdate(_) => self.last_update = Some(Arc::clone(&frame)),
                FrameBody::ConvergenceSignal(_) => self.last_signal = Some(Arc::clone(&frame)),
                FrameBody::VerificationResult(_) => self.last_check = Some(Arc::clone(&frame)),
                _ => {}
            }
            frames.push(frame);
        }
        // What is the same for several listeners is sent as one, so that its text is rendered once.
        let whole: Vec<_> = Announcement::each_of(&frames).collect();
        whole.iter().for_each(|announcement| self.history.push(Arc::clone(announcement)));
        let without_solution = without_solutions(&whole);
        for listener in self.listeners.values() {
            let announcements = match listener.include_solution {
                true => &whole,
                false => &without_solution,
            };
            listener.send(announcements, &self.environment);
        }
    }

    /// Says that [`announce_to`](Self::announce_to) is yet to come for a listener, with this gap if there is one.
    pub fn expect_own(&self, subscription: SubscriptionId, gap: Option<Gap>) {
        if let Some(Listener { frames, .. }) = self.listeners.get(&subscription)
            && (gap.is_some() || frames.is_lossless())
        {
            frames.begin_opening();
        }
    }

    /// Sends one listener what only it needs, under the number of the last frame.
    pub fn announce_to(
        &self,
        subscription: SubscriptionId,
        system_version: SystemVersion,
        bodies: Vec<FrameBody>,
    ) {
        let Some(listener) = self.listeners.get(&subscription) else { return };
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
        listener.send_own(&frames, &self.environment);
        listener.frames.finish_opening(self.environment.node);
    }
}

impl Listener {
    /// Sends what only this listener gets.
    fn send_own(&self, frames: &[Arc<Frame>], environment: &Environment) {
        let whole: Vec<_> = Announcement::each_of(frames).collect();
        match self.include_solution {
            true => self.send(&whole, environment),
            false => self.send(&without_solutions(&whole), environment),
        }
    }

    fn send(&self, announcements: &[Arc<Announcement>], environment: &Environment) {
        for announcement in announcements {
            if environment.makes(Mistake::ForgetsSlowListeners) {
                self.is_forgotten.set(self.is_forgotten.get() || self.frames.is_behind());
            }
            if self.is_forgotten.get() {
                return;
            }
            if environment.makes(Mistake::DropsFrames) && self.frames.is_behind() {
                let mut frames = announcement.frames().to_vec();
                frames.retain(|frame| !frame.body.is_conflatable());
                self.frames.send(&Arc::new(Announcement::new(frames)), environment.node);
            } else {
                self.frames.send(announcement, environment.node);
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

/// The same for who has no use for solutions.
fn without_solutions(announcements: &[Arc<Announcement>]) -> Vec<Arc<Announcement>> {
    let others = |announcement: &Arc<Announcement>| {
        if !announcement.has_solution() {
            return vec![Arc::clone(announcement)];
        }
        let mut frames = announcement.frames().to_vec();
        frames.retain(|frame| !is_solution(frame));
        Announcement::each_of(&frames).collect()
    };
    announcements.iter().flat_map(others).collect()
}

fn keep(facts: &mut Vec<Arc<Frame>>, fact: Arc<Frame>) {
    if facts.len() >= FACTS_MAX {
        let oldest = facts.iter().position(|fact| is_passing(&fact.body));
        facts.remove(oldest.unwrap_or(0));
    }
    facts.push(fact);
}

/// Whether it is of less use to a late listener the older it gets.
fn is_passing(body: &FrameBody) -> bool {
    matches!(
        body,
        FrameBody::Prepared(_)
            | FrameBody::MethodChanged(_)
            | FrameBody::Correction(_)
            | FrameBody::Durability(_)
            | FrameBody::Error { .. }
    )
}

/// Whether a late listener must learn of it.
fn is_lasting(body: &FrameBody) -> bool {
    match body {
        FrameBody::SessionOpened(_)
        | FrameBody::Prepared(_)
        | FrameBody::MethodChanged(_)
        | FrameBody::Correction(_)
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

    fn fact(sequence: u64, body: FrameBody) -> Arc<Frame> {
        Arc::new(Frame {
            session_id: SessionId::from_random_bits(1),
            sequence: FrameSequence(sequence),
            timestamp: Timestamp::default(),
            system_version: SystemVersion::default(),
            body,
        })
    }

    #[test]
    fn of_many_set_ups_the_newest_are_kept_beside_what_stays_true() {
        let end = End {
            reason: EndReason::Deleted,
            detail: String::new(),
            iterations: 0,
            residual_norm: None,
            relative_residual: None,
            elapsed_ms: 0.0,
            flops: 0,
        };
        let mut facts = vec![];
        keep(&mut facts, fact(1, FrameBody::End(end)));
        for sequence in 2..1_000 {
            let prepared = FrameBody::Prepared(Prepared {
                method: MethodName::Direct,
                preconditioner: PreconditionerName::None,
                description: String::new(),
                preparation_time_ms: 0.0,
                memory_usage_mb: 0.0,
            });
            keep(&mut facts, fact(sequence, prepared));
        }
        let numbers: Vec<u64> = facts.iter().map(|fact| fact.sequence.0).collect();
        let newest = 1_000 - (FACTS_MAX as u64 - 1);
        assert!(numbers.into_iter().eq([1].into_iter().chain(newest..1_000)));
    }
}
