//! What waits for one listener. Facts are kept; iteration updates are kept while there is room, then
//! the newest takes the place of the one before it and its entries are owed, so that a slow reader
//! costs bounded memory and still gets the latest state. So do signals of convergence; acceptances of
//! changes are added up. Which of the owed entries an update carries
//! is decided by `pending_entries`.

use std::collections::VecDeque;
use std::sync::Arc;

use weir_solver::advanced::PartialXLimit;

use crate::protocol::frame::{
    ConvergenceSignal, CostsAccepted, EndReason, Frame, FrameBody, IterationUpdate, XPartial,
};
use crate::protocol::published_frames::PublishedFrames;
use crate::stream::pending_entries::PendingEntries;

/// Frames that can be conflated held before conflation starts.
const MAX_CONFLATABLE: usize = 256;
/// Entries of `x` held in updates before conflation starts, about 5 MB; one update may hold more.
const MAX_ENTRIES: usize = 1 << 18;
/// Frames handed over at a time, and less than one announcement more.
const MAX_BATCH_FRAMES: usize = 128;
/// Entries of `x` handed over at a time, unless one update holds more.
const MAX_BATCH_ENTRIES: usize = 1 << 16;

/// What travels together, in order; at least one frame.
#[derive(Debug)]
pub struct FrameBatch(pub Vec<Arc<PublishedFrames>>);

impl FrameBatch {
    pub fn frames(&self) -> impl Iterator<Item = &Arc<Frame>> {
        self.0.iter().flat_map(|published| published.frames())
    }

    /// Takes the end off if it has this reason, which may leave no frame. Tells whether it had.
    pub fn drop_end(&mut self, reason: EndReason) -> bool {
        let has_reason =
            |frame: &Arc<Frame>| matches!(&frame.body, FrameBody::End(end) if end.reason == reason);
        let Some(last) = self.0.pop_if(|last| last.frames().last().is_some_and(has_reason)) else {
            return false;
        };
        self.0.extend(PublishedFrames::batches(&last.frames()[..last.frames().len() - 1]));
        true
    }

    /// Whether nothing follows.
    pub fn is_last(&self) -> bool {
        let last = self.0.last().and_then(|published| published.frames().last());
        last.is_some_and(|frame| matches!(frame.body, FrameBody::End(_)))
    }
}

/// A first-in, first-out queue of frames with conflation at its end. What was announced together stays together
/// as long as it is not touched, so that its text is shared with other listeners.
#[derive(Debug)]
pub struct OutboundQueue {
    /// What the listener has missed and the session still had. It goes first, and nothing takes its place.
    missed: VecDeque<Arc<PublishedFrames>>,
    queue: VecDeque<Arc<PublishedFrames>>,
    /// After these, frames that only this listener gets, or gets so.
    private: Vec<Arc<Frame>>,
    /// The newest update, without entries: they are chosen when it leaves or another frame follows.
    tail: Option<Frame>,
    /// Acceptances and the newest signal that came after all frames.
    accepted: Option<Frame>,
    signal: Option<Frame>,
    pending: PendingEntries,
    /// Frames in `announcements` and `own` that can be conflated, and the entries of updates among them.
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

    /// Has these go first. To be called before anything is pushed.
    pub fn replay(&mut self, missed: Vec<Arc<PublishedFrames>>) {
        self.missed = missed.into();
    }

    /// Appends frames and tells how many of them took the place of one before. O(1) while there is room and
    /// nothing is owed, else as [`PendingEntries::merge`] for each.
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

    /// Appends a frame and tells whether it took the place of the one before it.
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

    /// Makes this update the tail; tells how many updates it took the place of there, 0 or 1.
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

    /// Takes the oldest frames out, at least one announcement if there is any, at most about as many as travel
    /// together.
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

    /// Makes this update the tail, in the place of `replaced` older ones.
    fn set_tail(&mut self, frame: &Frame, update: &IterationUpdate, replaced: u64) {
        self.pending.merge(&update.x_partial);
        let skipped = update.skipped + replaced;
        let tail = IterationUpdate { x_partial: XPartial::default(), skipped, ..*update };
        self.tail = Some(Frame { body: FrameBody::IterationUpdate(Box::new(tail)), ..*frame });
    }

    fn has_conflated(&self) -> bool {
        self.tail.is_some() || self.accepted.is_some() || self.signal.is_some()
    }

    /// Appends what could still have been conflated, in the order of its numbers; the tail gets its
    /// entries now that nothing takes its place any more.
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

/// Of an update, how many it replaces.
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
            verification: None,
            swarm_consensus: None,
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
        // One that stands for all that there was no room for, the second fact, and what came after it.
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
        assert!(rest.len() <= MAX_ENTRIES / 100_000 + 1, "{} updates were held", rest.len());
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
        assert!(taken.len() < missed.len() + later.len(), "the others are conflated as ever");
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

        /// A reader that takes a batch now and then, of updates that carry at most `limit` entries.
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

    /// Knows every announced state, and what one listener made of the updates that it got.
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
