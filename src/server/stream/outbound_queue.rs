//! The queue of frames for one subscriber, with conflation.
//!
//! Once the queue is full, a new iteration update, convergence signal or `costs_accepted` frame
//! absorbs the previous one of its kind. Other frames are never dropped. A slow subscriber therefore
//! uses bounded memory and still receives the latest state.
//!
//! A conflated iteration update carries the entries of those that it replaces. Entries never move
//! past a frame that relies on them, so the subscriber's copy of `x` stays exact.

use std::collections::VecDeque;
use std::sync::Arc;

use weir_protocol::stream::frame::{ConvergenceSignal, EndReason, Frame, FrameBody};
use weir_protocol::stream::published_frames::PublishedFrames;

/// Number of progress frames queued for a slow subscriber at which newer ones start to be merged
/// (conflated) instead of queued.
const MAX_CONFLATABLE: usize = 256;
/// Number of queued entries of `x` at which conflation starts (about 5 MB). A single iteration
/// update may exceed it.
const MAX_ENTRIES: usize = 1 << 18;
/// Number of queued frames at which a subscriber is disconnected. Only frames that cannot be
/// conflated can reach it.
const MAX_FRAMES: usize = 1 << 14;
/// A subscriber is also disconnected once its queue holds this many times the entries of `x` at
/// which conflation starts, or of the largest group of frames if that is more.
const OVERFLOW_FACTOR: usize = 16;
/// Number of frames at which a batch for one socket write is complete. Frames that were published
/// together are not split, so a batch may overshoot.
const MAX_BATCH_FRAMES: usize = 128;
/// Number of entries of `x` at which a batch of frames for one socket write is complete. The last
/// group of frames may overshoot.
const MAX_BATCH_ENTRIES: usize = 1 << 16;
/// Size of an index and a value in an iteration update.
const BYTES_PER_ENTRY: u64 = 12;

/// A non-empty run of frames, in order, that is handed to the socket at once.
#[derive(Debug)]
pub struct FrameBatch(pub Vec<Arc<PublishedFrames>>);

impl FrameBatch {
    pub fn frames(&self) -> impl Iterator<Item = &Arc<Frame>> {
        self.0.iter().flat_map(|published| published.frames())
    }

    /// Removes a trailing `end` frame with the given reason and returns whether there was one. The
    /// batch may become empty.
    pub fn drop_end(&mut self, reason: EndReason) -> bool {
        let has_reason =
            |frame: &Arc<Frame>| matches!(&frame.body, FrameBody::End(end) if end.reason == reason);
        let Some(last) = self.0.pop_if(|last| last.frames().last().is_some_and(has_reason)) else {
            return false;
        };
        self.0.extend(PublishedFrames::batches(&last.frames()[..last.frames().len() - 1]));
        true
    }

    /// Returns whether the batch finishes with an `end` frame.
    pub fn is_last(&self) -> bool {
        let last = self.0.last().and_then(|published| published.frames().last());
        last.is_some_and(|frame| matches!(frame.body, FrameBody::End(_)))
    }
}

/// The FIFO queue of frames that wait to be written to one subscriber. When it is full, the newest
/// progress frames are merged (conflated) to bound its size.
///
/// A published group that needs no conflation is queued intact, so its rendered text is shared with
/// other subscribers.
#[derive(Debug, Default)]
pub(crate) struct OutboundQueue {
    /// The frames of a catch-up. They are sent first and never conflated.
    missed: VecDeque<Arc<PublishedFrames>>,
    queue: VecDeque<Arc<PublishedFrames>>,
    /// The frames that arrived while `queue` was full, in order. They have at most one
    /// `costs_accepted` frame, one convergence signal, and one iteration update on each side of it.
    held: Vec<Arc<Frame>>,
    /// Number of frames in `queue`.
    frames: usize,
    /// Number of those that are conflatable.
    conflatable: usize,
    /// Number of entries of `x` in its iteration updates.
    entries: usize,
    /// Number of entries of `x` in its solutions.
    solution_entries: usize,
    /// Most entries of `x` in any group of frames so far.
    largest_group: usize,
}

impl OutboundQueue {
    pub(crate) fn is_empty(&self) -> bool {
        self.missed.is_empty() && self.queue.is_empty() && self.held.is_empty()
    }

    /// Returns whether frames that cannot be conflated have exceeded the queue's memory limit.
    pub(crate) fn is_overflowing(&self) -> bool {
        let max_entries = OVERFLOW_FACTOR * MAX_ENTRIES.max(self.largest_group);
        self.frames + self.held.len() > MAX_FRAMES
            || self.entries + self.solution_entries > max_entries
    }

    /// Returns the size of the entries of `x` that are being conflated, which no other queue shares.
    pub(crate) fn conflated_bytes(&self) -> u64 {
        let updates = self.held.iter().filter_map(|frame| frame.update());
        updates.map(|update| BYTES_PER_ENTRY * update.x_partial.size() as u64).sum()
    }

    /// Sets the frames to replay ahead of all others. Call this before pushing any frame.
    pub(crate) fn replay(&mut self, missed: Vec<Arc<PublishedFrames>>) {
        self.missed = missed.into();
    }

    /// Appends frames and returns the number of frames replaced by conflation.
    ///
    /// O(1) while the queue has capacity; otherwise linear in the entries of `x` that are merged.
    pub(crate) fn push(&mut self, published: &Arc<PublishedFrames>) -> u64 {
        if self.conflatable < MAX_CONFLATABLE && self.entries < MAX_ENTRIES {
            self.flush_held();
            self.enqueue(Arc::clone(published));
            return 0;
        }
        match published.conflated_update() {
            Some(update) => {
                let replaced = self.hold(Arc::new(update.clone()));
                // `update` itself stands for the whole group.
                replaced + published.frames().len() as u64 - 1
            }
            None => published.frames().iter().map(|frame| self.hold(Arc::clone(frame))).sum(),
        }
    }

    /// Appends a frame to `held`, and returns the number of frames replaced by conflation.
    fn hold(&mut self, frame: Arc<Frame>) -> u64 {
        if matches!(frame.body, FrameBody::Solution(_) | FrameBody::SystemReplaced(_)) {
            // Earlier changes of `x` must not be applied after this frame.
            self.held.push(frame);
            self.flush_held();
            return 0;
        }

        let is_signal = matches!(frame.body, FrameBody::ConvergenceSignal(_));
        self.held.push(frame);
        let last = self.held.len() - 1;
        if !self.absorb_previous(last) {
            return 0;
        }

        let mut replaced = 1;
        // Without the earlier signal, nothing separates the iteration updates on its two sides.
        if is_signal
            && let Some(last_update) = self.held.iter().rposition(|frame| frame.update().is_some())
        {
            replaced += u64::from(self.absorb_previous(last_update));
        }
        replaced
    }

    /// Merges the previous held frame of the same kind into the one at `position`, and returns
    /// whether there was one. Changes of `x` do not move past a convergence signal.
    fn absorb_previous(&mut self, position: usize) -> bool {
        let newer = &self.held[position];
        if !newer.body.is_conflatable() {
            return false;
        }
        let is_barrier = |older: &Frame| {
            newer.update().is_some() && matches!(older.body, FrameBody::ConvergenceSignal(_))
        };
        let earlier = self.held[..position].iter().enumerate().rev();
        let found = earlier
            .take_while(|(_, older)| !is_barrier(older))
            .find_map(|(index, older)| Some((index, merge(&older.body, &newer.body)?)));
        let Some((index, body)) = found else { return false };
        self.held[position] = Arc::new(Frame { body, ..**newer });
        self.held.remove(index);
        true
    }

    /// Dequeues the oldest groups of frames, up to about the batch limits. Returns at least one
    /// group unless the queue is empty.
    pub(crate) fn take_batch(&mut self) -> FrameBatch {
        let mut batch = vec![];
        let mut frames = 0;
        let mut entries = 0;
        while frames < MAX_BATCH_FRAMES
            && entries < MAX_BATCH_ENTRIES
            && let Some(next) = self.missed.pop_front().or_else(|| self.dequeue())
        {
            frames += next.frames().len();
            entries += next.entries();
            batch.push(next);
        }
        FrameBatch(batch)
    }

    fn enqueue(&mut self, published: Arc<PublishedFrames>) {
        self.frames += published.frames().len();
        self.conflatable += published.conflatable();
        self.entries += published.entries();
        self.solution_entries += published.solution_entries();
        let entries = published.entries() + published.solution_entries();
        self.largest_group = self.largest_group.max(entries);
        self.queue.push_back(published);
    }

    fn dequeue(&mut self) -> Option<Arc<PublishedFrames>> {
        if self.queue.is_empty() {
            self.flush_held();
        }
        let published = self.queue.pop_front()?;
        self.frames -= published.frames().len();
        self.conflatable -= published.conflatable();
        self.entries -= published.entries();
        self.solution_entries -= published.solution_entries();
        Some(published)
    }

    fn flush_held(&mut self) {
        let held = std::mem::take(&mut self.held);
        for published in PublishedFrames::batches(&held) {
            self.enqueue(published);
        }
    }
}

/// Returns the frame that replaces both `older` and `newer`, if they are of one conflatable kind.
fn merge(older: &FrameBody, newer: &FrameBody) -> Option<FrameBody> {
    Some(match (older, newer) {
        (FrameBody::IterationUpdate(older), FrameBody::IterationUpdate(newer)) => {
            FrameBody::IterationUpdate(Box::new(older.followed_by(newer)))
        }
        (FrameBody::CostsAccepted(older), FrameBody::CostsAccepted(newer)) => {
            FrameBody::CostsAccepted(older.into_skipped().merge(*newer))
        }
        (FrameBody::ConvergenceSignal(older), FrameBody::ConvergenceSignal(newer)) => {
            let skipped = older.skipped + 1 + newer.skipped;
            FrameBody::ConvergenceSignal(ConvergenceSignal { skipped, ..*newer })
        }
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use weir_policy::ids::{FrameSequence, SessionId, SystemVersion};
    use weir_protocol::stream::frame::{ConvergenceCriteria, ConvergenceState};
    use weir_protocol::stream::frame::{
        CostsAccepted, Heartbeat, IterationUpdate, Performance, XPartial,
    };
    use weir_protocol::values::timestamp::Timestamp;

    use super::*;

    fn frame(sequence: u64, body: FrameBody) -> Arc<Frame> {
        Arc::new(Frame {
            session_id: SessionId::from_random_bits(1),
            name: None,
            sequence: FrameSequence(sequence),
            timestamp: Timestamp::default(),
            system_version: SystemVersion(0),
            body,
        })
    }

    fn update(sequence: u64, entries: &[(u32, f64)]) -> Arc<Frame> {
        let x_partial = XPartial {
            indices: entries.iter().map(|entry| entry.0).collect(),
            values: entries.iter().map(|entry| entry.1).collect(),
            ..XPartial::default()
        };
        let body = FrameBody::IterationUpdate(Box::new(IterationUpdate {
            iteration: sequence,
            x_partial,
            residual_norm: 1.0 / sequence as f64,
            relative_residual: 1.0,
            convergence_rate: None,
            skipped: 0,
            performance: Performance::default(),
            live: None,
            verification: Default::default(),
            swarm_consensus: Default::default(),
        }));
        frame(sequence, body)
    }

    fn signal(sequence: u64) -> Arc<Frame> {
        let signal = ConvergenceSignal {
            criteria: ConvergenceCriteria {
                residual_threshold: 1.0,
                consecutive_iterations: 1,
                swarm_agreement: None,
            },
            current_state: ConvergenceState {
                residual_norm: 0.5,
                iterations_below_threshold: 1,
                swarm_consensus: None,
            },
            converged: true,
            missed_feed_updates: false,
            doubtful_inputs: 0,
            settled_version: None,
            skipped: 0,
        };
        frame(sequence, FrameBody::ConvergenceSignal(signal))
    }

    fn heartbeat(sequence: u64) -> Arc<Frame> {
        frame(
            sequence,
            FrameBody::Heartbeat(Heartbeat { iteration: 0, uptime_ms: 0, outdated_ms: None }),
        )
    }

    fn push(queue: &mut OutboundQueue, frame: Arc<Frame>) -> u64 {
        queue.push(&Arc::new(PublishedFrames::new(vec![frame])))
    }

    fn take(queue: &mut OutboundQueue) -> Vec<Arc<Frame>> {
        queue.take_batch().frames().cloned().collect()
    }

    fn drain(queue: &mut OutboundQueue) -> Vec<Arc<Frame>> {
        std::iter::from_fn(|| Some(take(queue)).filter(|frames| !frames.is_empty()))
            .flatten()
            .collect()
    }

    #[test]
    fn fast_subscriber_shares_published_frames() {
        let frames: Vec<_> = (1..=5).map(|sequence| update(sequence, &[(0, 1.0)])).collect();
        let published = Arc::new(PublishedFrames::new(frames));
        let mut queue = OutboundQueue::default();
        assert_eq!(queue.push(&published), 0);
        let batch = queue.take_batch();
        assert!(Arc::ptr_eq(&batch.0[0], &published));
        assert!(queue.is_empty());
    }

    #[test]
    fn full_queue_conflates_only_updates_and_counts_skipped() {
        let mut queue = OutboundQueue::default();
        push(&mut queue, heartbeat(1));
        for sequence in 2..1_000 {
            push(&mut queue, update(sequence, &[(0, sequence as f64)]));
        }
        push(&mut queue, heartbeat(1_000));
        push(&mut queue, update(1_001, &[]));
        let frames = drain(&mut queue);
        // The last two: the second heartbeat, and the update that replaces the overflow.
        assert_eq!(frames.len(), 1 + MAX_CONFLATABLE + 2);
        assert_eq!(frames[MAX_CONFLATABLE + 1].sequence, FrameSequence(1_000));
        let last = frames[MAX_CONFLATABLE + 2].update().unwrap();
        assert_eq!((last.iteration, last.x_partial.values[0]), (1_001, 999.0));
        assert_eq!(last.skipped, 998 - MAX_CONFLATABLE as u64);
    }

    #[test]
    fn large_updates_are_conflated_by_size_and_sent_singly() {
        let all: Vec<(u32, f64)> = (0..100_000).map(|index| (index, 1.0)).collect();
        let mut queue = OutboundQueue::default();
        for sequence in 1..100 {
            push(&mut queue, update(sequence, &all));
        }
        let first = take(&mut queue);
        assert_eq!(first.len(), 1);
        let rest = drain(&mut queue);
        assert!(rest.len() <= MAX_ENTRIES / 100_000 + 1, "{} updates were queued", rest.len());
        assert_eq!(rest.last().unwrap().sequence, FrameSequence(99));
        assert_eq!((queue.conflatable, queue.entries), (0, 0));
    }

    #[test]
    fn slow_subscriber_gets_all_accepted_counts_in_bounded_queue() {
        let mut queue = OutboundQueue::default();
        let mut sequence = 0;
        let mut updates = 0;
        for round in 0..1_000 {
            let accepted = CostsAccepted { updates: round % 7, ..CostsAccepted::default() };
            updates += accepted.updates;
            push(&mut queue, frame(sequence + 1, FrameBody::CostsAccepted(accepted)));
            push(&mut queue, update(sequence + 2, &[(0, round as f64)]));
            push(&mut queue, signal(sequence + 3));
            sequence += 3;
        }

        let frames = drain(&mut queue);
        assert!(frames.len() <= MAX_CONFLATABLE + 3, "{} frames", frames.len());
        assert!(frames.is_sorted_by_key(|frame| frame.sequence));

        let mut reported = 0;
        let mut represented = 0;
        for frame in &frames {
            represented += 1 + match &frame.body {
                FrameBody::CostsAccepted(accepted) => {
                    reported += accepted.updates;
                    accepted.skipped
                }
                FrameBody::ConvergenceSignal(signal) => signal.skipped,
                FrameBody::IterationUpdate(update) => update.skipped,
                other => panic!("{other:?}"),
            };
        }
        assert_eq!((reported, represented), (updates, sequence));
    }

    #[test]
    fn replayed_frames_come_first_and_are_not_conflated() {
        let count = 4 * MAX_CONFLATABLE as u64;
        let frames: Vec<_> =
            (1..=2 * count).map(|sequence| update(sequence, &[(0, 1.0)])).collect();
        let (missed, later) = frames.split_at(count as usize);
        let mut queue = OutboundQueue::default();
        queue.replay(PublishedFrames::batches(missed).collect());
        for frame in later {
            push(&mut queue, Arc::clone(frame));
        }
        let taken = drain(&mut queue);
        assert!(taken.iter().zip(missed).all(|(taken, missed)| Arc::ptr_eq(taken, missed)));
        assert!(
            taken.len() < missed.len() + later.len(),
            "frames pushed after the replay are still conflated"
        );
    }

    #[test]
    fn frames_that_cannot_be_conflated_overflow_the_queue() {
        let mut queue = OutboundQueue::default();
        for sequence in 0..=MAX_FRAMES as u64 {
            assert!(!queue.is_overflowing());
            push(&mut queue, heartbeat(sequence));
        }
        assert!(queue.is_overflowing());
    }

    proptest! {
        /// Models a subscriber that reads only occasionally. Kinds 0 and 1 are a convergence signal
        /// and a heartbeat, and the others are iteration updates.
        #[test]
        fn slow_subscriber_has_exact_x_at_every_update_and_signal(
            steps in prop::collection::vec(
                (0..6, prop::collection::btree_map(0u32..20, -1e3f64..1e3, 0..6),
                 prop::bool::weighted(0.002)),
                300..900),
            group_size in 1usize..9,
        ) {
            let mut queue = OutboundQueue::default();
            let mut group = vec![];
            let mut received = vec![];
            let mut x = [0.0; 20];
            let mut states = vec![];
            for (sequence, (kind, entries, is_read)) in (0..).zip(&steps) {
                let entries: Vec<(u32, f64)> = entries.clone().into_iter().collect();
                group.push(match kind {
                    0 => signal(sequence),
                    1 => heartbeat(sequence),
                    _ => {
                        for &(index, value) in &entries {
                            x[index as usize] = value;
                        }
                        update(sequence, &entries)
                    }
                });
                states.push(x);
                if group.len() >= group_size || states.len() == steps.len() {
                    queue.push(&Arc::new(PublishedFrames::new(std::mem::take(&mut group))));
                }
                let conflatable = queue.held.iter().filter(|frame| frame.body.is_conflatable());
                prop_assert!(conflatable.count() <= 3);
                if *is_read {
                    received.extend(take(&mut queue));
                }
            }

            received.extend(drain(&mut queue));
            prop_assert!(received.is_sorted_by_key(|frame| frame.sequence));

            let mut copy = vec![0.0; 20];
            let mut represented = received.len() as u64;
            for frame in received {
                represented += match &frame.body {
                    FrameBody::IterationUpdate(update) => {
                        update.x_partial.apply_to(&mut copy);
                        update.skipped
                    }
                    FrameBody::ConvergenceSignal(signal) => signal.skipped,
                    _ => continue,
                };
                prop_assert_eq!(&copy, &states[frame.sequence.0 as usize]);
            }
            prop_assert_eq!((copy, represented), (x.to_vec(), steps.len() as u64));
        }
    }
}
