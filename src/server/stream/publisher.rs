//! Fans out a session's frames to its subscribers. The session has already numbered them.
//!
//! Frames that a late subscriber needs, such as setups, method changes and errors, are retained.
//! Recent frames are also stored for replay after a reconnect.
//!
//! A subscriber that joins late, or whose missed frames are no longer available, receives the
//! retained frames and the latest state, with a snapshot of `x`. In the second case a `gap` frame
//! follows, so the subscriber has everything that it needs when it handles the gap. Only `end`
//! follows `gap` in the catch-up.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use weir_policy::ids::{FrameSequence, SessionId, SessionName, SubscriptionId, SystemVersion};
use weir_protocol::stream::follow::Follow;
use weir_protocol::stream::frame::{CostsAccepted, Frame, FrameBody, Gap};
use weir_protocol::stream::published_frames::PublishedFrames;
use weir_protocol::values::timestamp::Timestamp;
use weir_runtime::environment::Environment;
use weir_runtime::seeded_bug::SeededBug;

use crate::frame_channel::FrameSender;
use crate::frame_history::FrameHistory;
use crate::latest_state::LatestState;
use crate::retained_frames::RetainedFrames;
use crate::selection::{locate, new_labels, select_frame};

/// Maximum number of entries that are estimated for all subscribers of a session together.
const MAX_ESTIMATED_ENTRIES: usize = 1_000;

/// The content of a frame, and the number that its session has given to it.
#[derive(Debug)]
pub struct NumberedBody {
    pub sequence: FrameSequence,
    pub body: FrameBody,
}

/// Sends one session's frames to all of its subscribers, and stores those needed by
/// subscribers that join late or reconnect.
pub struct Publisher {
    session: SessionId,
    name: Option<SessionName>,
    environment: Environment,
    /// The number of the latest frame.
    sequence: FrameSequence,
    system_version: SystemVersion,
    retained: RetainedFrames,
    history: FrameHistory,
    /// Present if the session was restored after it had been closed cleanly.
    sequence_jump: Option<SequenceJump>,
    latest: LatestState,
    /// Sequence number of the latest iteration update of a live solve.
    last_live_update: FrameSequence,
    /// `last_live_update` as of the latest catch-up that skipped frames. A subscriber that stopped
    /// at an earlier retained frame may have been interrupted before it received `x`.
    skipped_through: FrameSequence,
    /// Sequence number of the latest frame that changed labels.
    last_relabeled: FrameSequence,
    subscribers: BTreeMap<SubscriptionId, Subscriber>,
    /// The result of `followed_entries`, until the subscribers change.
    followed: Option<Arc<[u32]>>,
}

/// The sequence numbers on the two sides of a restore. Those in between were never used.
#[derive(Clone, Copy)]
struct SequenceJump {
    last_before: FrameSequence,
    first_after: FrameSequence,
}

/// Who receives a stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Audience {
    Tenant,
    /// The holder of a signed link, who may be outside the tenant and learns nothing about agents.
    LinkHolder,
}

struct Subscriber {
    frames: FrameSender,
    audience: Audience,
    requested: Follow,
    /// `requested`, with the current positions in place of labels.
    follow: Follow,
    /// Whether the seeded bug `StarvesSlowSubscribers` has stopped all delivery to this subscriber.
    is_starved: Cell<bool>,
}

impl Publisher {
    /// Creates a publisher whose replay history uses at most `max_history_bytes`.
    pub fn new(
        session: SessionId,
        name: Option<SessionName>,
        environment: Environment,
        max_history_bytes: usize,
    ) -> Self {
        Self {
            session,
            name,
            environment,
            sequence: FrameSequence::default(),
            system_version: SystemVersion::default(),
            retained: RetainedFrames::default(),
            history: FrameHistory::new(max_history_bytes),
            sequence_jump: None,
            latest: LatestState::default(),
            last_live_update: FrameSequence::default(),
            skipped_through: FrameSequence::default(),
            last_relabeled: FrameSequence::default(),
            subscribers: BTreeMap::new(),
            followed: None,
        }
    }

    /// Records that the frames of a restored session continue after `sequence`.
    ///
    /// `final_sequence` is the last frame published before the restore, if the session was closed
    /// cleanly.
    pub fn resume_after(&mut self, sequence: FrameSequence, final_sequence: Option<FrameSequence>) {
        self.sequence = sequence;
        self.sequence_jump = final_sequence
            .map(|last_before| SequenceJump { last_before, first_after: sequence.next() });
    }

    /// Adds a subscriber and sends it the frames that it has not seen.
    ///
    /// Replays from sequence `from` if the history reaches back that far. Otherwise, or if `from`
    /// is `None`, sends the retained frames and the latest state, in order.
    pub fn subscribe(
        &mut self,
        subscription: SubscriptionId,
        frames: FrameSender,
        audience: Audience,
        requested: Follow,
        from: Option<FrameSequence>,
    ) {
        let follow = locate(&requested, (0..).zip(self.latest.labels()));
        let from = from.map(|from| match self.sequence_jump {
            Some(jump) if (jump.last_before..=jump.first_after).contains(&from) => jump.first_after,
            _ => from,
        });

        let replayed = from.and_then(|from| self.replay(from, &requested));
        let missed = replayed.unwrap_or_else(|| self.skip_to_latest(from, &follow));
        frames.replay(select(&missed, &follow, audience));

        let subscriber =
            Subscriber { frames, audience, requested, follow, is_starved: Cell::new(false) };
        self.subscribers.insert(subscription, subscriber);
        self.followed = None;
    }

    /// Returns every frame from `from` onward, or `None` if some are no longer available or the
    /// subscriber may lack the `x` that they change.
    fn replay(
        &mut self,
        from: FrameSequence,
        follow: &Follow,
    ) -> Option<Vec<Arc<PublishedFrames>>> {
        let last_received = FrameSequence(from.0.saturating_sub(1));
        let may_lack_x =
            from <= self.skipped_through && self.retained.may_have_included(last_received);
        let may_have_moved =
            matches!(follow, Follow::Labeled { .. }) && from <= self.last_relabeled;
        if (may_lack_x && follow.includes_solution()) || may_have_moved {
            return None;
        }

        let missed = self.history.since(from, self.sequence)?;
        // Repeat the `end` frame, if any, or the subscriber would wait forever.
        if missed.is_empty()
            && let Some(end) = self.end_frame()
        {
            return Some(vec![Arc::new(PublishedFrames::new(vec![Arc::clone(end)]))]);
        }
        Some(missed)
    }

    /// Returns the catch-up of a subscriber that gets no replay, and records that it skips frames.
    fn skip_to_latest(
        &mut self,
        from: Option<FrameSequence>,
        follow: &Follow,
    ) -> Vec<Arc<PublishedFrames>> {
        self.skipped_through = self.last_live_update;
        let backlog = match from {
            Some(from) => self.backlog_after_gap(from, follow),
            None => self.backlog(FrameSequence::default(), follow),
        };
        PublishedFrames::batches(&backlog).collect()
    }

    fn end_frame(&self) -> Option<&Arc<Frame>> {
        self.retained.frames().last().filter(|last| is_end(last))
    }

    /// Returns the backlog for a subscriber whose frames from `from_sequence` onward cannot be
    /// replayed.
    fn backlog_after_gap(&self, from_sequence: FrameSequence, follow: &Follow) -> Vec<Arc<Frame>> {
        // A sequence number that was never issued says nothing about what the subscriber has seen.
        let is_known = from_sequence <= self.sequence;
        let since = if is_known { from_sequence } else { FrameSequence::default() };
        let mut frames = self.backlog(since, follow);
        // The `gap` frame must precede `end`.
        let end = frames.pop_if(|last| is_end(last));
        let sequence = FrameSequence(self.sequence.0 - u64::from(end.is_some()));
        let body = FrameBody::Gap(Gap { from_sequence, continues_after: sequence });
        frames
            .push(Arc::new(Frame { sequence, ..self.frame(body, self.environment.clock.wall()) }));
        frames.extend(end);
        frames
    }

    /// Returns the retained frames and the latest state, in order, from sequence `since` onward.
    fn backlog(&self, since: FrameSequence, follow: &Follow) -> Vec<Arc<Frame>> {
        let mut backlog = self.retained.frames().to_vec();
        backlog.retain(|frame| frame.sequence >= since);
        let omits_snapshot = self.environment.has_seeded_bug(SeededBug::OmitsSnapshot);
        backlog.extend(self.latest.frames(since, follow.includes_solution() && !omits_snapshot));
        // The sort is stable, so a snapshot follows the frame whose number it repeats.
        backlog.sort_by_key(|frame| frame.sequence);
        backlog
    }

    /// Returns a frame with the latest sequence number and system version.
    fn frame(&self, body: FrameBody, timestamp: Timestamp) -> Frame {
        let Self { session: session_id, name, sequence, system_version, .. } = *self;
        Frame { session_id, name, sequence, timestamp, system_version, body }
    }

    pub fn unsubscribe(&mut self, subscription: SubscriptionId) {
        self.subscribers.remove(&subscription);
        self.followed = None;
    }

    /// Returns the entries to estimate during a long solve: the lists of the subscribers, oldest
    /// first, as far as they fit.
    pub fn followed_entries(&mut self) -> Arc<[u32]> {
        Arc::clone(self.followed.get_or_insert_with(|| {
            let mut all = BTreeSet::new();
            for subscriber in self.subscribers.values() {
                let Follow::Entries(entries) = &subscriber.follow else { continue };
                if entries.len() > MAX_ESTIMATED_ENTRIES {
                    continue;
                }
                let added = entries.iter().filter(|index| !all.contains(*index)).count();
                if all.len() + added <= MAX_ESTIMATED_ENTRIES {
                    all.extend(entries.iter().copied());
                }
            }
            all.into_iter().collect()
        }))
    }

    /// Turns `bodies` into frames for `system_version` and sends them to every subscriber.
    pub fn publish(&mut self, system_version: SystemVersion, bodies: Vec<NumberedBody>) {
        if bodies.is_empty() {
            return;
        }

        self.system_version = system_version;
        let timestamp = self.environment.clock.wall();
        let mut frames = Vec::with_capacity(bodies.len());
        let mut estimates = None;
        let relabeled_before = self.last_relabeled;
        for NumberedBody { sequence, body } in bodies {
            if let FrameBody::Estimates(_) = body {
                estimates = Some(body);
                continue;
            }
            self.sequence = sequence;
            frames.push(self.add_frame(body, timestamp));
        }

        let full: Vec<_> = PublishedFrames::batches(&frames).collect();
        for published in &full {
            self.history.push(Arc::clone(published));
        }

        // Subscribers that follow the same entries share their frames, which are rendered only once.
        let mut selections = BTreeMap::new();
        let estimates = estimates.map(|body| Arc::new(self.frame(body, timestamp)));
        for subscriber in self.subscribers.values() {
            let follow = &subscriber.follow;
            let audience = subscriber.audience;
            let batch = selections
                .entry((follow, audience))
                .or_insert_with(|| select(&full, follow, audience));
            let estimates = estimates.as_ref().filter(|_| !subscriber.frames.is_lagging());
            subscriber.send(batch, &self.environment);
            if let Some(own) = estimates.and_then(|all| select_frame(all, follow)) {
                subscriber.frames.send(&Arc::new(PublishedFrames::new(vec![own])));
            }
        }

        if self.last_relabeled != relabeled_before {
            for subscriber in self.subscribers.values_mut() {
                subscriber.drop_positions(self.latest.labels());
            }
            self.followed = None;
        }
    }

    /// Builds the frame with the current sequence number, and records what later subscribers need
    /// of it.
    fn add_frame(&mut self, body: FrameBody, timestamp: Timestamp) -> Arc<Frame> {
        let frame = Arc::new(self.frame(body, timestamp));
        self.retained.offer(&frame);
        if frame.update().is_some_and(|update| update.live.is_some()) {
            self.last_live_update = self.sequence;
        }

        if new_labels(&frame).next().is_some() || matches!(frame.body, FrameBody::SystemReplaced(_))
        {
            self.last_relabeled = self.sequence;
            for subscriber in self.subscribers.values_mut() {
                subscriber.add_positions(&frame);
            }
        }

        self.latest.apply(&frame);
        frame
    }
}

impl Subscriber {
    /// Also follows the positions that `frame` gives to the requested labels.
    fn add_positions(&mut self, frame: &Frame) {
        if let (Follow::Labeled { labels, .. }, Follow::Entries(indices)) =
            (&self.requested, &self.follow)
        {
            let current =
                Follow::Labeled { indices: Arc::clone(indices), labels: Arc::clone(labels) };
            self.follow = locate(&current, new_labels(frame));
        }
    }

    /// Stops following the positions that the requested labels have left.
    fn drop_positions(&mut self, labels: &[String]) {
        if let Follow::Entries(indices) = &self.follow {
            let current =
                indices.iter().filter_map(|&index| Some((index, labels.get(index as usize)?)));
            self.follow = locate(&self.requested, current);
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
                self.frames.send(&Arc::new(PublishedFrames::new(frames)));
            } else {
                self.frames.send(published);
            }
        }
    }
}

fn is_end(frame: &Arc<Frame>) -> bool {
    matches!(frame.body, FrameBody::End(_))
}

/// Returns `batch` as a subscriber with `follow` receives it. Unchanged groups stay shared.
fn select(
    batch: &[Arc<PublishedFrames>],
    follow: &Follow,
    audience: Audience,
) -> Vec<Arc<PublishedFrames>> {
    let select_one = |frame: &Arc<Frame>| match (&frame.body, audience) {
        // Omitting the frame would leave a gap in the sequence numbers.
        (FrameBody::AgentChanged(_), Audience::LinkHolder) => {
            let body = FrameBody::CostsAccepted(CostsAccepted::default());
            Some(Arc::new(Frame { body, ..**frame }))
        }
        _ => select_frame(frame, follow),
    };
    let select_group = |published: &Arc<PublishedFrames>| {
        let frames: Vec<_> = published.frames().iter().filter_map(select_one).collect();
        if frames.iter().map(Arc::as_ptr).eq(published.frames().iter().map(Arc::as_ptr)) {
            vec![Arc::clone(published)]
        } else {
            PublishedFrames::batches(&frames).collect()
        }
    };
    batch.iter().flat_map(select_group).collect()
}
