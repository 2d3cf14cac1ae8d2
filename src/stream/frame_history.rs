//! The latest frames of a session, so that who comes again gets what it has missed.
//!
//! Rendered texts are most of what a frame takes in memory. They are freed when all listeners have taken them, and
//! rendered again, once for all, when somebody comes back.

use std::collections::VecDeque;
use std::sync::Arc;

use crate::ids::FrameSequence;
use crate::protocol::announcement::Announcement;

/// Frames without a gap up to the latest, within a limit of memory, as they were announced.
#[derive(Debug)]
pub struct FrameHistory {
    announcements: VecDeque<Arc<Announcement>>,
    /// The latest so many may hold texts.
    with_texts: usize,
    frames: usize,
    bytes: usize,
    bytes_max: usize,
}

impl FrameHistory {
    pub fn new(bytes_max: usize) -> Self {
        Self { announcements: VecDeque::new(), with_texts: 0, frames: 0, bytes: 0, bytes_max }
    }

    /// Adds the next frames; the oldest give way. O(1) on average.
    pub fn push(&mut self, announcement: Arc<Announcement>) {
        self.forget_texts();
        self.frames += announcement.frames().len();
        self.bytes += announcement.memory_bytes();
        self.announcements.push_back(announcement);
        self.with_texts += 1;
        while self.bytes > self.bytes_max
            && let Some(oldest) = self.announcements.pop_front()
        {
            self.frames -= oldest.frames().len();
            self.bytes -= oldest.memory_bytes();
        }
    }

    /// Frees the texts that all who listen have taken.
    fn forget_texts(&mut self) {
        let kept = self.announcements.len();
        let from = kept.saturating_sub(self.with_texts);
        let mut first_needed = kept;
        for (at, announcement) in self.announcements.iter_mut().enumerate().skip(from) {
            match Arc::get_mut(announcement) {
                Some(announcement) => announcement.forget_texts(),
                None => first_needed = first_needed.min(at),
            }
        }
        self.with_texts = kept - first_needed;
    }

    /// The frames from this one on, `latest` being the number of the last there was; `None` where they are
    /// not all kept. Who asks for the same is sent the same texts. Linear in what is kept.
    pub fn since(
        &mut self,
        from: FrameSequence,
        latest: FrameSequence,
    ) -> Option<Vec<Arc<Announcement>>> {
        let missing = latest.next().0.checked_sub(from.0)?;
        let missing = usize::try_from(missing).ok()?;
        let mut known = self.frames.checked_sub(missing)?;
        let mut missed = vec![];
        for announcement in &self.announcements {
            let frames = announcement.frames();
            match frames.get(known..).unwrap_or_default() {
                [] => {}
                rest if rest.len() < frames.len() => {
                    missed.push(Arc::new(Announcement::new(rest.to_vec())));
                }
                _ => missed.push(Arc::clone(announcement)),
            }
            known = known.saturating_sub(frames.len());
        }
        self.with_texts = self.with_texts.max(missed.len());
        Some(missed)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::ids::{SessionId, SystemVersion};
    use crate::protocol::frame::{Frame, FrameBody, Heartbeat};
    use crate::protocol::stream_format::StreamFormat;
    use crate::protocol::timestamp::Timestamp;

    fn heartbeat(sequence: u64) -> Arc<Frame> {
        Arc::new(Frame {
            session_id: SessionId::from_random_bits(1),
            sequence: FrameSequence(sequence),
            timestamp: Timestamp::default(),
            system_version: SystemVersion(0),
            body: FrameBody::Heartbeat(Heartbeat { iteration: 0, uptime_ms: 0, outdated_ms: None }),
        })
    }

    /// Of frames that were announced `together` at a time.
    fn history(frames: u64, together: usize, kept: usize) -> FrameHistory {
        let frames: Vec<_> = (1..=frames).map(heartbeat).collect();
        let announcements = frames.chunks(together).map(|some| Announcement::new(some.to_vec()));
        let announcements: Vec<_> = announcements.map(Arc::new).collect();
        let mut history = FrameHistory::new(kept / together * announcements[0].memory_bytes());
        announcements.into_iter().for_each(|announcement| history.push(announcement));
        history
    }

    /// Their numbers, by announcement.
    fn since(history: &mut FrameHistory, from: u64, latest: u64) -> Option<Vec<Vec<u64>>> {
        let missed = history.since(FrameSequence(from), FrameSequence(latest))?;
        let numbers = |announcement: &Arc<Announcement>| {
            announcement.frames().iter().map(|frame| frame.sequence.0).collect()
        };
        Some(missed.iter().map(numbers).collect())
    }

    #[test]
    fn what_was_missed_is_there_in_full_or_not_at_all() {
        let mut history = history(10, 1, 4);
        let mut since = |from| since(&mut history, from, 10);
        assert_eq!(since(7), Some(vec![vec![7], vec![8], vec![9], vec![10]]));
        assert_eq!(since(11), Some(vec![]), "nothing was missed");
        assert_eq!(since(6), None);
        assert_eq!(since(0), None);
        assert_eq!(since(12), None, "what has never been said was not missed");
    }

    #[test]
    fn what_was_announced_together_is_sent_so_again_or_its_rest_is() {
        let mut history = history(11, 3, 9);
        let mut since = |from| since(&mut history, from, 11);
        assert_eq!(since(4), Some(vec![vec![4, 5, 6], vec![7, 8, 9], vec![10, 11]]));
        assert_eq!(since(6), Some(vec![vec![6], vec![7, 8, 9], vec![10, 11]]));
        assert_eq!(since(11), Some(vec![vec![11]]));
        assert_eq!(since(3), None);
        let all = [4, 7].map(|from| history.since(FrameSequence(from), FrameSequence(11)).unwrap());
        assert!(Arc::ptr_eq(&all[0][1], &all[1][0]), "with the text that it has");
    }

    #[test]
    fn a_text_is_kept_while_somebody_needs_it() {
        let is_rendered_anew = |announcement: &Arc<Announcement>| {
            let mut is_new = false;
            announcement.text(StreamFormat::Ndjson, |_| {
                is_new = true;
                Bytes::from_static(b"a line")
            });
            is_new
        };
        let mut history = history(3, 1, 9);
        let missed = history.since(FrameSequence(2), FrameSequence(3)).unwrap();
        assert!(missed.iter().all(is_rendered_anew));
        history.push(Arc::new(Announcement::new(vec![heartbeat(4)])));
        assert!(!missed.iter().any(is_rendered_anew));
        drop(missed);
        history.push(Arc::new(Announcement::new(vec![heartbeat(5)])));
        let missed = history.since(FrameSequence(2), FrameSequence(5)).unwrap();
        assert!(missed.iter().all(is_rendered_anew));
    }

    #[test]
    fn nothing_is_kept_where_nothing_may_be() {
        let mut history = history(3, 1, 0);
        assert_eq!(since(&mut history, 3, 3), None);
        assert_eq!(since(&mut history, 4, 3), Some(vec![]));
    }
}
