//! Frames that have been announced, shared by all who listen. Their text is rendered at most once for each format.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;

use crate::protocol::frame::{Frame, FrameBody, IterationUpdate, XPartial};
use crate::protocol::stream_format::StreamFormat;
use crate::protocol::verification::VerificationResult;

/// Frames that are announced as one, about 15 kB of text.
const MAX_BATCH_FRAMES: usize = 32;
/// Entries of `x` that are announced as one, about 50 kB of text. An update with more is announced alone, and
/// rendered in pieces, for each listener again.
pub const MAX_SHARED_ENTRIES: usize = 2_048;

/// Frames that go the same way together, in order, and, once somebody asked for it, their text in each format.
#[derive(Debug)]
pub struct PublishedFrames {
    frames: Vec<Arc<Frame>>,
    /// Those that a slow listener may be spared.
    conflatable: usize,
    entries: usize,
    has_solution: bool,
    cache: RenderCache,
}

/// What is made when somebody asks for it.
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

    /// All these frames, in as many as are announced as one.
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

    /// Frees what was rendered. Who asks for it again has it rendered again.
    pub fn clear_cache(&mut self) {
        self.cache = RenderCache::default();
    }

    /// Bytes held, at about, but for the whole of `x` in a solution and what was rendered.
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

    /// Frames that a slow listener may be spared.
    pub fn conflatable(&self) -> usize {
        self.conflatable
    }

    /// Whether the whole of `x` is in it.
    pub fn has_solution(&self) -> bool {
        self.has_solution
    }

    /// Entries of `x` in all updates.
    pub fn entries(&self) -> usize {
        self.entries
    }

    /// The one update that can take the place of all these frames, where they are several and nothing else than
    /// updates. Made at most once, for all slow listeners.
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

    /// The text of all frames; `None` where they are too long to be rendered at once. `render` runs at most once
    /// for each format, whoever asks first.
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
