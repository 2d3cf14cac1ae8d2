//! A bounded history of a session's recent frames, replayed to subscribers that reconnect.
//!
//! Rendered text accounts for most of a frame's memory. It is freed once every subscriber has taken
//! the frame, and rendered again on replay, once for all subscribers.

use std::collections::VecDeque;
use std::sync::Arc;

use weir_policy::ids::FrameSequence;
use weir_protocol::stream::published_frames::PublishedFrames;

/// A session's most recent frames, stored for replay to subscribers that reconnect. They are
/// contiguous, grouped as they were published, and bounded in bytes.
#[derive(Debug)]
pub(crate) struct FrameHistory {
    published: VecDeque<Arc<PublishedFrames>>,
    /// Number of the newest groups of frames in the replay history that may still cache their
    /// serialized text.
    rendered_count: usize,
    frames: usize,
    bytes: usize,
    max_bytes: usize,
}

impl FrameHistory {
    pub(crate) fn new(max_bytes: usize) -> Self {
        Self { published: VecDeque::new(), rendered_count: 0, frames: 0, bytes: 0, max_bytes }
    }

    /// Appends a group of frames and drops the oldest groups that exceed the memory limit.
    /// Amortized O(1).
    pub(crate) fn push(&mut self, published: Arc<PublishedFrames>) {
        self.release_texts();
        self.frames += published.frames().len();
        self.bytes += published.memory_bytes();
        self.published.push_back(published);
        self.rendered_count += 1;
        while self.bytes > self.max_bytes
            && let Some(oldest) = self.published.pop_front()
        {
            self.frames -= oldest.frames().len();
            self.bytes -= oldest.memory_bytes();
        }
    }

    /// Frees the cached serialized text of those groups of frames that no subscriber still
    /// references.
    fn release_texts(&mut self) {
        let len = self.published.len();
        let from = len.saturating_sub(self.rendered_count);
        let mut first_needed = len;
        for (index, published) in self.published.iter_mut().enumerate().skip(from) {
            match Arc::get_mut(published) {
                Some(published) => published.clear_cache(),
                None => first_needed = first_needed.min(index),
            }
        }
        self.rendered_count = len - first_needed;
    }

    /// Returns the frames from sequence `from` onward, or `None` if any of them is unavailable.
    ///
    /// `latest` is the sequence number of the last published frame. Subscribers that replay the
    /// same groups share their rendered text. Linear in the size of the history.
    pub(crate) fn since(
        &mut self,
        from: FrameSequence,
        latest: FrameSequence,
    ) -> Option<Vec<Arc<PublishedFrames>>> {
        let missing = latest.next().0.checked_sub(from.0)?;
        let missing = usize::try_from(missing).ok()?;
        let mut skip = self.frames.checked_sub(missing)?;
        let mut missed = vec![];
        for published in &self.published {
            let frames = published.frames();
            match frames.get(skip..).unwrap_or_default() {
                [] => {}
                rest if rest.len() < frames.len() => {
                    missed.push(Arc::new(PublishedFrames::new(rest.to_vec())));
                }
                _ => missed.push(Arc::clone(published)),
            }
            skip = skip.saturating_sub(frames.len());
        }
        self.rendered_count = self.rendered_count.max(missed.len());
        Some(missed)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use weir_policy::ids::{SessionId, SystemVersion};
    use weir_protocol::stream::format::StreamFormat;
    use weir_protocol::stream::frame::{Frame, FrameBody, Heartbeat};
    use weir_protocol::values::timestamp::Timestamp;

    use super::*;

    fn heartbeat(sequence: u64) -> Arc<Frame> {
        Arc::new(Frame {
            name: None,
            session_id: SessionId::from_random_bits(1),
            sequence: FrameSequence(sequence),
            timestamp: Timestamp::default(),
            system_version: SystemVersion(0),
            body: FrameBody::Heartbeat(Heartbeat { iteration: 0, uptime_ms: 0, outdated_ms: None }),
        })
    }

    /// Builds a history from `frames` heartbeats, published in groups of `group_size`, with room
    /// for `capacity` frames.
    fn history(frames: u64, group_size: usize, capacity: usize) -> FrameHistory {
        let frames: Vec<_> = (1..=frames).map(heartbeat).collect();
        let groups = frames.chunks(group_size).map(|group| PublishedFrames::new(group.to_vec()));
        let groups: Vec<_> = groups.map(Arc::new).collect();
        let mut history = FrameHistory::new(capacity / group_size * groups[0].memory_bytes());
        for published in groups {
            history.push(published);
        }
        history
    }

    /// Returns the replayed sequence numbers, grouped as they were published.
    fn since(history: &mut FrameHistory, from: u64, latest: u64) -> Option<Vec<Vec<u64>>> {
        let missed = history.since(FrameSequence(from), FrameSequence(latest))?;
        let numbers = |published: &Arc<PublishedFrames>| {
            published.frames().iter().map(|frame| frame.sequence.0).collect()
        };
        Some(missed.iter().map(numbers).collect())
    }

    #[test]
    fn replay_is_complete_or_unavailable() {
        let mut history = history(10, 1, 4);
        let mut since = |from| since(&mut history, from, 10);
        assert_eq!(since(7), Some(vec![vec![7], vec![8], vec![9], vec![10]]));
        assert_eq!(since(11), Some(vec![]), "nothing was missed");
        assert_eq!(since(6), None);
        assert_eq!(since(0), None);
        assert_eq!(since(12), None, "a future sequence number cannot be replayed");
    }

    #[test]
    fn replay_preserves_frame_grouping() {
        let mut history = history(11, 3, 9);
        let mut since = |from| since(&mut history, from, 11);
        assert_eq!(since(4), Some(vec![vec![4, 5, 6], vec![7, 8, 9], vec![10, 11]]));
        assert_eq!(since(6), Some(vec![vec![6], vec![7, 8, 9], vec![10, 11]]));
        assert_eq!(since(11), Some(vec![vec![11]]));
        assert_eq!(since(3), None);
        let all = [4, 7].map(|from| history.since(FrameSequence(from), FrameSequence(11)).unwrap());
        assert!(Arc::ptr_eq(&all[0][1], &all[1][0]), "replays share a group and its rendered text");
    }

    #[test]
    fn rendered_text_is_cached_while_referenced() {
        let needs_rendering = |published: &Arc<PublishedFrames>| {
            let mut is_new = false;
            published.text(StreamFormat::Ndjson, |_| {
                is_new = true;
                Bytes::from_static(b"a line")
            });
            is_new
        };
        let mut history = history(3, 1, 9);
        let missed = history.since(FrameSequence(2), FrameSequence(3)).unwrap();
        assert!(missed.iter().all(needs_rendering));
        history.push(Arc::new(PublishedFrames::new(vec![heartbeat(4)])));
        assert!(!missed.iter().any(needs_rendering));
        drop(missed);
        history.push(Arc::new(PublishedFrames::new(vec![heartbeat(5)])));
        let missed = history.since(FrameSequence(2), FrameSequence(5)).unwrap();
        assert!(missed.iter().all(needs_rendering));
    }

    #[test]
    fn zero_capacity_retains_nothing() {
        let mut history = history(3, 1, 0);
        assert_eq!(since(&mut history, 3, 3), None);
        assert_eq!(since(&mut history, 4, 3), Some(vec![]));
    }
}
