//! The queue of frames for one subscriber, with conflation.
//!
//! Once the queue is full, a new iteration update or convergence signal replaces the previous one,
//! and `costs_accepted` frames are summed. Other frames are never dropped. A slow subscriber
//! therefore uses bounded memory and still receives the latest state.
//!
//! The entries of `x` in a replaced iteration update stay pending; `pending_entries` selects those
//! that the next one carries.

use std::collections::VecDeque;
use std::sync::Arc;

use weir_solver::advanced::PartialXLimit;

use crate::protocol::frame::{
    ConvergenceSignal, CostsAccepted, EndReason, Frame, FrameBody, IterationUpdate, XPartial,
};
use crate::protocol::published_frames::PublishedFrames;
use crate::stream::pending_entries::PendingEntries;

/// Number of progress frames queued for a slow subscriber at which newer ones start to be merged
/// (conflated) instead of queued.
const MAX_CONFLATABLE: usize = 256;
/// Number of queued entries of `x` at which conflation starts (about 5 MB). A single iteration
/// update may exceed it.
const MAX_ENTRIES: usize = 1 << 18;
/// Number of frames at which a batch for one socket write is complete. Frames that were published
/// together are not split, so a batch may overshoot.
const MAX_BATCH_FRAMES: usize = 128;
/// Number of entries of `x` at which a batch of frames for one socket write is complete. The last
/// group of frames may overshoot.
const MAX_BATCH_ENTRIES: usize = 1 << 16;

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
#[derive(Debug)]
pub struct OutboundQueue {
    /// Frames replayed from the session's history. They are sent first and never conflated.
    missed: VecDeque<Arc<PublishedFrames>>,
    queue: VecDeque<Arc<PublishedFrames>>,
    /// Frames to send after those in `queue`, held individually because they are not part of a
    /// group shared with other subscribers.
    private: Vec<Arc<Frame>>,
    /// The newest iteration update, which a later one may still replace. Its entries of `x` are
    /// selected from `pending` when it is dequeued or another frame follows it.
    tail: Option<Frame>,
    /// `accepted` is the summed `costs_accepted` frame, and `signal` the newest convergence signal.
    /// Both are sent after all queued frames.
    accepted: Option<Frame>,
    signal: Option<Frame>,
    pending: PendingEntries,
    /// Number of conflatable frames in `queue` and `private`, and of the entries of `x` that they
    /// carry.
    conflatable: usize,
    entries: usize,
}

impl OutboundQueue {
    pub fn new(x_partial: PartialXLimit) -> Self {
        Self {
            missed: VecDeque::new(),
            queue: VecDeque::new(),
            private: Vec::new(),
            tail: None,
            accepted: None,
            signal: None,
            pending: PendingEntries::new(x_partial),
            conflatable: 0,
            entries: 0,
        }
    }

    pub fn is_empty(&self) -> bool {
        let is_caught_up = self.missed.is_empty() && self.queue.is_empty();
        is_caught_up && self.private.is_empty() && !self.has_conflated()
    }

    /// Sets the frames to replay ahead of all others. Call this before pushing any frame.
    pub fn replay(&mut self, missed: Vec<Arc<PublishedFrames>>) {
        self.missed = missed.into();
    }

    /// Appends frames and returns the number of frames replaced by conflation.
    ///
    /// O(1) while the queue has capacity and no entries are pending; otherwise one
    /// [`PendingEntries::merge`] per frame.
    pub fn push(&mut self, published: &Arc<PublishedFrames>) -> u64 {
        if !self.is_full() {
            self.flush_conflated();
            if self.pending.is_in_sync() {
                self.flush_private();
                self.conflatable += published.conflatable();
                self.entries += published.entries();
                self.queue.push_back(Arc::clone(published));
                return 0;
            }
        }
        if self.is_full()
            && let Some(latest) = published.conflated_update()
            && let FrameBody::IterationUpdate(update) = &latest.body
        {
            return self.replace_tail(latest, update) + published.frames().len() as u64 - 1;
        }
        published.frames().iter().map(|frame| u64::from(self.push_one(frame))).sum()
    }

    /// Queues one frame for the subscriber, and returns whether it was conflated with an earlier
    /// one because the queue is full.
    fn push_one(&mut self, frame: &Arc<Frame>) -> bool {
        match &frame.body {
            FrameBody::IterationUpdate(update) => self.push_update(frame, update),
            FrameBody::CostsAccepted(accepted) if self.is_full() => {
                self.merge_accepted(frame, *accepted)
            }
            FrameBody::ConvergenceSignal(signal) if self.is_full() => {
                self.replace_signal(frame, *signal)
            }
            _ => {
                self.flush_conflated();
                self.push_private(Arc::clone(frame));
                false
            }
        }
    }

    fn push_update(&mut self, frame: &Arc<Frame>, update: &IterationUpdate) -> bool {
        if !self.is_full() {
            self.flush_conflated();
            match self.pending.is_in_sync() {
                true => self.push_private(Arc::clone(frame)),
                false => self.set_tail(frame, update, 0),
            }
            return false;
        }
        self.replace_tail(frame, update) > 0
    }

    /// Makes `update` the tail (the newest, still replaceable iteration update) and returns the
    /// number of frames that it replaced (0 or 1).
    fn replace_tail(&mut self, frame: &Frame, update: &IterationUpdate) -> u64 {
        let replaced = self.tail.take().and_then(|tail| skipped(&tail)).map(|skipped| skipped + 1);
        self.set_tail(frame, update, replaced.unwrap_or(0));
        u64::from(replaced.is_some())
    }

    fn merge_accepted(&mut self, frame: &Frame, latest: CostsAccepted) -> bool {
        let before = match self.accepted.take().map(|frame| frame.body) {
            Some(FrameBody::CostsAccepted(before)) => Some(before.into_skipped()),
            _ => None,
        };
        let sum = before.unwrap_or_default().merge(latest);
        self.accepted = Some(Frame { body: FrameBody::CostsAccepted(sum), ..*frame });
        before.is_some()
    }

    fn replace_signal(&mut self, frame: &Frame, latest: ConvergenceSignal) -> bool {
        let replaced = match self.signal.take().map(|frame| frame.body) {
            Some(FrameBody::ConvergenceSignal(before)) => Some(before.skipped + 1),
            _ => None,
        };
        let skipped = latest.skipped + replaced.unwrap_or(0);
        let body = FrameBody::ConvergenceSignal(ConvergenceSignal { skipped, ..latest });
        self.signal = Some(Frame { body, ..*frame });
        replaced.is_some()
    }

    /// Dequeues the oldest groups of frames, up to about the batch limits. Returns at least one
    /// group unless the queue is empty.
    pub fn take_batch(&mut self) -> FrameBatch {
        let mut batch = vec![];
        let (mut frames, mut entries) = (0, 0);
        while frames < MAX_BATCH_FRAMES && entries < MAX_BATCH_ENTRIES {
            if let Some(next) = self.missed.pop_front() {
                frames += next.frames().len();
                entries += next.entries();
                batch.push(next);
                continue;
            }
            if self.queue.is_empty() {
                if self.private.is_empty() {
                    self.flush_conflated();
                }
                self.flush_private();
            }
            let Some(next) = self.queue.pop_front() else { break };
            self.conflatable -= next.conflatable();
            self.entries -= next.entries();
            frames += next.frames().len();
            entries += next.entries();
            batch.push(next);
        }
        FrameBatch(batch)
    }

    fn is_full(&self) -> bool {
        let (conflatable, entries) = match &self.tail {
            Some(_) => (self.conflatable + 1, self.entries + self.pending.next_count()),
            None => (self.conflatable, self.entries),
        };
        conflatable >= MAX_CONFLATABLE || entries >= MAX_ENTRIES
    }

    fn push_private(&mut self, frame: Arc<Frame>) {
        self.conflatable += usize::from(frame.body.is_conflatable());
        self.entries += frame.update_entry_count();
        self.private.push(frame);
    }

    fn flush_private(&mut self) {
        self.queue.extend(PublishedFrames::batches(&self.private));
        self.private.clear();
    }

    /// Makes `update` the tail (the newest, still replaceable iteration update), moves its entries
    /// of `x` to `pending`, and adds `replaced` to its `skipped` count.
    fn set_tail(&mut self, frame: &Frame, update: &IterationUpdate, replaced: u64) {
        self.pending.merge(&update.x_partial);
        let skipped = update.skipped + replaced;
        let tail = IterationUpdate { x_partial: XPartial::default(), skipped, ..*update };
        self.tail = Some(Frame { body: FrameBody::IterationUpdate(Box::new(tail)), ..*frame });
    }

    fn has_conflated(&self) -> bool {
        self.tail.is_some() || self.accepted.is_some() || self.signal.is_some()
    }

    /// Queues the frames held for conflation, in sequence order. The held iteration update can no
    /// longer be replaced, so it receives its entries of `x` from `pending`.
    fn flush_conflated(&mut self) {
        if !self.has_conflated() {
            return;
        }
        if let Some(Frame { body: FrameBody::IterationUpdate(update), .. }) = &mut self.tail {
            update.x_partial = self.pending.take();
            update.withheld = self.pending.withheld();
        }
        let mut latest = [self.tail.take(), self.accepted.take(), self.signal.take()];
        latest.sort_by_key(|frame| frame.as_ref().map(|frame| frame.sequence));
        for frame in latest.into_iter().flatten() {
            self.push_private(Arc::new(frame));
        }
    }
}

/// Returns how many earlier iteration updates were conflated into this frame, or `None` if it is
/// not an iteration update.
fn skipped(frame: &Frame) -> Option<u64> {
    match &frame.body {
        FrameBody::IterationUpdate(update) => Some(update.skipped),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;
    use proptest::test_runner::TestCaseError;

    use super::*;
    use crate::ids::{FrameSequence, SessionId, SystemVersion};
    use crate::protocol::frame::{ConvergenceCriteria, ConvergenceState};
    use crate::protocol::frame::{Heartbeat, Performance};
    use crate::protocol::timestamp::Timestamp;

    fn frame(sequence: u64, body: FrameBody) -> Arc<Frame> {
        Arc::new(Frame {
            session_id: SessionId::from_random_bits(1),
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
            previous: vec![],
        };
        limited_update(sequence, x_partial)
    }

    fn limited_update(sequence: u64, x_partial: XPartial) -> Arc<Frame> {
        let body = FrameBody::IterationUpdate(Box::new(IterationUpdate {
            iteration: sequence,
            x_partial,
            residual_norm: 1.0 / sequence as f64,
            relative_residual: 1.0,
            convergence_rate: None,
            skipped: 0,
            withheld: 0,
            performance: Performance::default(),
            live: None,
            verification: Default::default(),
            swarm_consensus: Default::default(),
        }));
        frame(sequence, body)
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
        let mut queue = OutboundQueue::new(PartialXLimit::AtMost(3));
        assert_eq!(queue.push(&published), 0);
        let batch = queue.take_batch();
        assert!(Arc::ptr_eq(&batch.0[0], &published));
        assert!(queue.is_empty());
    }

    #[test]
    fn full_queue_conflates_only_updates_and_counts_skipped() {
        let mut queue = OutboundQueue::new(PartialXLimit::All);
        push(&mut queue, heartbeat(1));
        for sequence in 2..1_000 {
            push(&mut queue, update(sequence, &[(0, sequence as f64)]));
        }
        push(&mut queue, heartbeat(1_000));
        push(&mut queue, update(1_001, &[]));
        let frames = drain(&mut queue);
        // The last three: the conflated overflow, the second heartbeat and the update after it.
        assert_eq!(frames.len(), 1 + MAX_CONFLATABLE + 1 + 1 + 1);
        assert_eq!(frames[MAX_CONFLATABLE + 2].sequence, FrameSequence(1_000));
        let FrameBody::IterationUpdate(last) = &frames[MAX_CONFLATABLE + 1].body else { panic!() };
        assert_eq!((last.iteration, last.x_partial.values[0]), (999, 999.0));
        assert_eq!(last.skipped, 997 - MAX_CONFLATABLE as u64);
    }

    #[test]
    fn large_updates_are_conflated_by_size_and_sent_singly() {
        let all: Vec<(u32, f64)> = (0..100_000).map(|index| (index, 1.0)).collect();
        let mut queue = OutboundQueue::new(PartialXLimit::All);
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
        let mut queue = OutboundQueue::new(PartialXLimit::All);
        let (mut sequence, mut updates) = (0, 0);
        for round in 0..1_000 {
            let accepted = CostsAccepted { updates: round % 7, ..CostsAccepted::default() };
            updates += accepted.updates;
            let signal = ConvergenceSignal {
                criteria: ConvergenceCriteria {
                    residual_threshold: 1.0,
                    consecutive_iterations: 1,
                    swarm_agreement: None,
                },
                current_state: ConvergenceState {
                    residual_norm: 0.5,
                    iterations_below_threshold: round,
                    swarm_consensus: None,
                },
                converged: true,
                settled_version: None,
                skipped: 0,
            };
            push(&mut queue, frame(sequence + 1, FrameBody::CostsAccepted(accepted)));
            push(&mut queue, update(sequence + 2, &[(0, round as f64)]));
            push(&mut queue, frame(sequence + 3, FrameBody::ConvergenceSignal(signal)));
            sequence += 3;
        }
        let frames = drain(&mut queue);
        assert!(frames.len() <= MAX_CONFLATABLE + 3, "{} frames", frames.len());
        assert!(frames.is_sorted_by_key(|frame| frame.sequence));
        let (mut reported, mut represented) = (0, 0);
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
        let mut queue = OutboundQueue::new(PartialXLimit::All);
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

    proptest! {
        #[test]
        fn lossless_conflation_preserves_final_x(
            updates in prop::collection::vec(
                prop::collection::btree_map(0u32..20, -1e3f64..1e3, 0..6), 1..600),
            group_size in 1usize..9,
        ) {
            let mut queue = OutboundQueue::new(PartialXLimit::All);
            let mut expected = [0.0; 20];
            let mut frames = vec![];
            for (sequence, entries) in updates.iter().enumerate() {
                let entries: Vec<(u32, f64)> = entries.iter().map(|(&i, &v)| (i, v)).collect();
                entries.iter().for_each(|&(index, value)| expected[index as usize] = value);
                frames.push(update(sequence as u64 + 1, &entries));
            }
            for frames in frames.chunks(group_size) {
                queue.push(&Arc::new(PublishedFrames::new(frames.to_vec())));
            }
            let (mut client_x, mut represented) = ([0.0; 20], 0);
            for frame in drain(&mut queue) {
                let FrameBody::IterationUpdate(update) = &frame.body else { panic!() };
                represented += 1 + update.skipped;
                for (&index, &value) in update.x_partial.indices.iter().zip(&update.x_partial.values) {
                    client_x[index as usize] = value;
                }
            }
            prop_assert_eq!(client_x, expected);
            prop_assert_eq!(represented, updates.len() as u64);
        }

        /// Models a subscriber that reads only occasionally, with at most `limit` entries per
        /// iteration update.
        #[test]
        fn limited_update_carries_largest_unsent_changes(
            updates in prop::collection::vec(
                (prop::collection::btree_map(0u32..30, -9i32..9, 0..4), prop::bool::weighted(0.003)),
                300..900),
            limit in 3u32..6,
            group_size in 1usize..9,
        ) {
            let mut queue = OutboundQueue::new(PartialXLimit::AtMost(limit));
            let mut subscriber = Subscriber::new(limit);
            let mut frames = vec![];
            for (entries, is_read) in updates {
                frames.push(subscriber.next_update(&entries));
                if frames.len() >= group_size || is_read {
                    queue.push(&Arc::new(PublishedFrames::new(std::mem::take(&mut frames))));
                }
                if is_read {
                    take(&mut queue).iter().try_for_each(|frame| subscriber.receive(frame))?;
                }
            }
            queue.push(&Arc::new(PublishedFrames::new(frames)));
            drain(&mut queue).iter().try_for_each(|frame| subscriber.receive(frame))?;
            while subscriber.withheld > 0 {
                push(&mut queue, subscriber.next_update(&BTreeMap::new()));
                drain(&mut queue).iter().try_for_each(|frame| subscriber.receive(frame))?;
            }
            prop_assert_eq!(&subscriber.client_x, subscriber.states.last().unwrap());
        }
    }

    /// Test oracle: every published state, and the `x` that one subscriber reconstructs from its
    /// frames.
    struct Subscriber {
        limit: usize,
        states: Vec<[f64; 30]>,
        client_x: [f64; 30],
        withheld: u64,
    }

    impl Subscriber {
        fn new(limit: u32) -> Self {
            let (states, client_x) = (vec![[0.0; 30]], [0.0; 30]);
            Self { limit: limit as usize, states, client_x, withheld: 0 }
        }

        fn next_update(&mut self, entries: &BTreeMap<u32, i32>) -> Arc<Frame> {
            let mut state = *self.states.last().unwrap();
            let mut x_partial = XPartial::default();
            for (&index, &value) in entries {
                x_partial.indices.push(index);
                x_partial.values.push(f64::from(value));
                x_partial.previous.push(state[index as usize]);
                state[index as usize] = f64::from(value);
            }
            self.states.push(state);
            limited_update(self.states.len() as u64 - 1, x_partial)
        }

        fn receive(&mut self, frame: &Frame) -> Result<(), TestCaseError> {
            let FrameBody::IterationUpdate(update) = &frame.body else { panic!() };
            let XPartial { indices, values, .. } = &update.x_partial;
            let state = &self.states[update.iteration as usize];
            let change = |index: &u32| {
                (state[*index as usize] - self.client_x[*index as usize]).abs().to_bits()
            };
            let mut differing: Vec<u32> = (0..30).filter(|index| change(index) > 0).collect();
            differing.sort_by_key(|index| (std::cmp::Reverse(change(index)), *index));
            let count = differing.len().min(self.limit);
            self.withheld = (differing.len() - count) as u64;
            differing.truncate(count);
            differing.sort_unstable();
            let is_changed = |index: &u32| change(index) > 0;
            prop_assert_eq!(
                indices.iter().copied().filter(is_changed).collect::<Vec<_>>(),
                differing
            );
            prop_assert_eq!(update.withheld, self.withheld);
            for (&index, &value) in indices.iter().zip(values) {
                self.client_x[index as usize] = value;
            }
            Ok(())
        }
    }
}
