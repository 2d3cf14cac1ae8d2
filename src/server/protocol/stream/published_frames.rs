//! Batches of published frames, shared by all subscribers and rendered at most once per format.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;

use crate::stream::format::StreamFormat;
use crate::stream::frame::{Frame, FrameBody, IterationUpdate, XPartial};
use crate::verification::VerificationResult;

/// Maximum number of stream frames that are rendered and shared among subscribers as one batch,
/// about 15 kB of text.
const MAX_BATCH_FRAMES: usize = 32;
/// Maximum number of entries of `x` in a shared batch, about 50 kB of text. A larger iteration
/// update gets its own batch, and is rendered in chunks for each subscriber separately.
pub(crate) const MAX_SHARED_ENTRIES: usize = 2_048;
/// The same for the outputs in one frame, if they have the longest names.
const MAX_SHARED_OUTPUTS: usize = 32;

/// An ordered batch of frames that are delivered together, with their lazily rendered text in each
/// format.
#[derive(Debug)]
pub struct PublishedFrames {
    frames: Vec<Arc<Frame>>,
    /// Number of frames that may be conflated for a slow subscriber.
    conflatable: usize,
    /// Number of entries of `x` in the iteration updates.
    entries: usize,
    /// Number of entries of `x` in the solutions and snapshots.
    solution_entries: usize,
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
        let solution_entries = frames.iter().map(|frame| match &frame.body {
            FrameBody::Solution(solution) | FrameBody::Snapshot(solution) => solution.x.len(),
            _ => 0,
        });
        let solution_entries = solution_entries.sum();
        Self { frames, conflatable, entries, solution_entries, cache: RenderCache::default() }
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
                let XPartial { largest, dense, .. } = &update.x_partial;
                size_of::<IterationUpdate>()
                    + 12 * update.x_partial.size()
                    // Its two states take 16 bytes per entry, unless other frames share them.
                    + 4 * dense.as_ref().map_or(0, |dense| dense.x().len())
                    + 4 * largest.as_ref().map_or(0, Vec::len)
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

    /// Returns the total number of entries of `x` in the batch's solutions and snapshots.
    pub fn solution_entries(&self) -> usize {
        self.solution_entries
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
        let [first, .., latest] = self.frames.as_slice() else { return None };
        let mut update = first.update()?.clone();
        for next in &self.frames[1..] {
            update = update.followed_by(next.update()?);
        }
        Some(Frame { body: FrameBody::IterationUpdate(Box::new(update)), ..**latest })
    }

    /// Returns the text of the batch, or `None` if it must be rendered in chunks because it has a
    /// solution, a snapshot, many outputs or more than `MAX_SHARED_ENTRIES` entries of `x`. The
    /// result of `render` is cached per format.
    pub fn text(
        &self,
        format: StreamFormat,
        render: impl FnOnce(&[Arc<Frame>]) -> Bytes,
    ) -> Option<&Bytes> {
        let has_many_outputs = self.frames.iter().any(|frame| {
            matches!(&frame.body, FrameBody::Outputs(watched)
                if watched.outputs.len() > MAX_SHARED_OUTPUTS)
        });
        let is_short =
            self.entries <= MAX_SHARED_ENTRIES && self.solution_entries == 0 && !has_many_outputs;
        let text = || self.cache.texts[format as usize].get_or_init(|| render(&self.frames));
        is_short.then(text)
    }
}
