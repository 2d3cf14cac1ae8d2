//! Batches of published frames, shared by all subscribers and rendered at most once per format.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;

use crate::protocol::frame::{Frame, FrameBody, IterationUpdate, XPartial};
use crate::protocol::stream_format::StreamFormat;
use crate::protocol::verification::VerificationResult;

/// Maximum number of stream frames that are rendered and shared among subscribers as one batch,
/// about 15 kB of text.
const MAX_BATCH_FRAMES: usize = 32;
/// Maximum number of entries of `x` in a shared batch, about 50 kB of text. A larger iteration
/// update gets its own batch, and is rendered in chunks for each subscriber separately.
pub const MAX_SHARED_ENTRIES: usize = 2_048;

/// An ordered batch of frames that are delivered together, with their lazily rendered text in each
/// format.
#[derive(Debug)]
pub struct PublishedFrames {
    frames: Vec<Arc<Frame>>,
    /// Number of frames that may be conflated for a slow subscriber.
    conflatable: usize,
    entries: usize,
    has_solution: bool,
    cache: RenderCache,
}

/// Lazily computed forms of a batch of frames that all subscribers share: its text in each wire
/// format, and its iteration updates conflated into one.
#[derive(Debug, Default)]
struct RenderCache {
    texts: [OnceLock<Bytes>; StreamFormat::COUNT],
    conflated: OnceLock<Option<Box<Frame>>>,
}

impl PublishedFrames {
    pub fn new(frames: Vec<Arc<Frame>>) -> Self {
        let conflatable = frames.iter().filter(|frame| frame.body.is_conflatable()).count();
        let entries = frames.iter().map(|frame| frame.update_entry_count()).sum();
        let has_solution = frames
            .iter()
            .any(|frame| matches!(frame.body, FrameBody::Solution(_) | FrameBody::Snapshot(_)));
        Self { frames, conflatable, entries, has_solution, cache: RenderCache::default() }
    }

    /// Splits `frames` into batches that respect the limits on frames and entries.
    pub fn batches(mut frames: &[Arc<Frame>]) -> impl Iterator<Item = Arc<Self>> {
        std::iter::from_fn(move || {
            let mut entries = 0;
            let fits = |frame: &&Arc<Frame>| {
                entries += frame.update_entry_count();
                entries <= MAX_SHARED_ENTRIES
            };
            let count = frames.iter().take(MAX_BATCH_FRAMES).take_while(fits).count();
            let (batch, rest) = frames.split_at(count.max(1).min(frames.len()));
            frames = rest;
            (!batch.is_empty()).then(|| Arc::new(Self::new(batch.to_vec())))
        })
    }

    /// Frees the cached text and conflated update. They are recomputed on demand.
    pub fn clear_cache(&mut self) {
        self.cache = RenderCache::default();
    }

    /// Returns the approximate memory usage in bytes, excluding the cache and the `x` of solution
    /// frames.
    pub fn memory_bytes(&self) -> usize {
        let body_bytes = |frame: &Arc<Frame>| match &frame.body {
            FrameBody::IterationUpdate(update) => {
                let XPartial { indices, values, previous } = &update.x_partial;
                size_of::<IterationUpdate>()
                    + 4 * indices.len()
                    + 8 * (values.len() + previous.len())
            }
            FrameBody::VerificationResult(result) => {
                size_of::<VerificationResult>() + size_of_val(&*result.residual_components)
            }
            _ => 0,
        };
        let frame_bytes = size_of::<Frame>() + 3 * size_of::<usize>();
        size_of::<Self>()
            + self.frames.iter().map(|frame| frame_bytes + body_bytes(frame)).sum::<usize>()
    }

    pub fn frames(&self) -> &[Arc<Frame>] {
        &self.frames
    }

    /// Returns the number of frames that may be conflated for a slow subscriber.
    pub fn conflatable(&self) -> usize {
        self.conflatable
    }

    /// Returns `true` if the batch contains a `solution` or `snapshot` frame.
    pub fn has_solution(&self) -> bool {
        self.has_solution
    }

    /// Returns the total number of entries of `x` in the batch's iteration updates.
    pub fn entries(&self) -> usize {
        self.entries
    }

    /// Returns a single iteration update that replaces the whole batch, if the batch consists of
    /// two or more iteration updates and nothing else. Computed once and shared by all slow
    /// subscribers.
    pub fn conflated_update(&self) -> Option<&Frame> {
        self.cache.conflated.get_or_init(|| self.conflate().map(Box::new)).as_deref()
    }

    fn conflate(&self) -> Option<Frame> {
        let [earlier @ .., latest] = self.frames.as_slice() else { return None };
        let updates: Vec<_> = self.frames.iter().map_while(|frame| frame.update()).collect();
        if earlier.is_empty() || updates.len() < self.frames.len() {
            return None;
        }
        let replaced: u64 = updates.iter().map(|update| update.skipped).sum();
        let body = FrameBody::IterationUpdate(Box::new(IterationUpdate {
            x_partial: XPartial::merged(updates.iter().map(|update| &update.x_partial)),
            skipped: replaced + earlier.len() as u64,
            ..latest.update()?.clone()
        }));
        Some(Frame { body, ..Frame::clone(latest) })
    }

    /// Returns the text of the batch, or `None` if it must be rendered in chunks because it has a
    /// solution, a snapshot or more than `MAX_SHARED_ENTRIES` entries of `x`. The result of
    /// `render` is cached per format.
    pub fn text(
        &self,
        format: StreamFormat,
        render: impl FnOnce(&[Arc<Frame>]) -> Bytes,
    ) -> Option<&Bytes> {
        let is_short = self.entries <= MAX_SHARED_ENTRIES && !self.has_solution;
        let text = || self.cache.texts[format as usize].get_or_init(|| render(&self.frames));
        is_short.then(text)
    }
}
