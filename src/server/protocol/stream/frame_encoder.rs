//! Encodes frames for a stream.
//!
//! Short frames that are published together are rendered once and shared by all subscribers.
//! Solutions, outputs and large iteration updates are rendered in chunks, at the rate at which the
//! socket accepts them, so that they do not block the thread.

use std::sync::Arc;

use bytes::Bytes;
use serde::Serialize;

use crate::json::{write_f64, write_u64};
use crate::stream::format::StreamFormat;
use crate::stream::frame::{Frame, FrameBody, IterationUpdate, Solution, XPartial};
use crate::stream::ndjson;
use crate::stream::published_frames::{MAX_SHARED_ENTRIES, PublishedFrames};
use crate::stream::sse;
use crate::stream::watch::WatchedOutputs;

/// Typical length of an encoded frame, used to preallocate buffers.
const TYPICAL_LINE_BYTES: usize = 600;

/// Serializes one frame of a session's stream in chunks, so that a large solution need not be held
/// in memory as text.
#[derive(Debug)]
pub struct FrameEncoder {
    frame: Arc<Frame>,
    format: StreamFormat,
    stage: Stage,
}

/// How many of a frame's arrays are complete, and how many items of the next one.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
struct Stage {
    arrays: usize,
    items: usize,
}

/// Returns the encoding of a batch of frames, rendered once per format and shared by all
/// subscribers. Returns `None` if the batch has a solution, a snapshot, many outputs or more than
/// `MAX_SHARED_ENTRIES` entries of `x`, and must be rendered in chunks.
pub fn shared_text(published: &PublishedFrames, format: StreamFormat) -> Option<&Bytes> {
    published.text(format, |frames| {
        let mut text = Vec::with_capacity(TYPICAL_LINE_BYTES * frames.len());
        for frame in frames {
            if let StreamFormat::Sse = format {
                sse::write_event_head(&mut text, frame);
            }
            ndjson::write_line(&mut text, frame);
            write_terminator(&mut text, format);
        }
        Bytes::from(text)
    })
}

/// Converts the end of an NDJSON line into the frame terminator of `format`.
fn write_terminator(out: &mut Vec<u8>, format: StreamFormat) {
    match format {
        StreamFormat::Sse => out.extend_from_slice(sse::EVENT_END),
        // Messages need no delimiter, so remove the trailing newline.
        StreamFormat::Messages => drop(out.pop()),
        StreamFormat::Ndjson => {}
    }
}

impl FrameEncoder {
    pub fn new(frame: Arc<Frame>, format: StreamFormat) -> Self {
        Self { frame, format, stage: Stage::default() }
    }

    /// Appends the next chunk of the frame, and returns `true` if the frame is complete. Solutions,
    /// outputs and large iteration updates pause soon after `out` reaches `max_bytes`; other frames
    /// are written whole.
    pub fn append(&mut self, out: &mut Vec<u8>, max_bytes: usize) -> bool {
        let Self { frame, format, stage } = self;
        let is_first_chunk = *stage == Stage::default();
        if is_first_chunk && *format == StreamFormat::Sse {
            sse::write_event_head(out, frame);
        }

        let mut chunk = Chunk { out, max_bytes, stage, visited_arrays: 0 };
        let is_done = match &frame.body {
            FrameBody::Solution(solution) | FrameBody::Snapshot(solution) => {
                chunk.solution(frame, solution).is_some()
            }
            FrameBody::IterationUpdate(update) if update.x_partial.size() > MAX_SHARED_ENTRIES => {
                chunk.update(frame, update).is_some()
            }
            FrameBody::Outputs(watched) => chunk.outputs(frame, watched).is_some(),
            FrameBody::SessionOpened(_)
            | FrameBody::Prepared(_)
            | FrameBody::IterationUpdate(_)
            | FrameBody::CostsAccepted(_)
            | FrameBody::SystemReplaced(_)
            | FrameBody::AgentChanged(_)
            | FrameBody::MethodChanged(_)
            | FrameBody::Correction(_)
            | FrameBody::ConvergenceSignal(_)
            | FrameBody::VerificationResult(_)
            | FrameBody::Gap(_)
            | FrameBody::Alarms(_)
            | FrameBody::Estimates(_)
            | FrameBody::Restored(_)
            | FrameBody::Durability(_)
            | FrameBody::Heartbeat(_)
            | FrameBody::Error { .. }
            | FrameBody::End(_) => {
                ndjson::write_line(out, frame);
                true
            }
        };

        if is_done {
            write_terminator(out, *format);
        }
        is_done
    }
}

/// Writes the next part of a large frame. Its methods return `None` when the chunk is full.
///
/// Each chunk goes through the frame's arrays from the start, and skips what `stage` records as
/// written.
struct Chunk<'a> {
    out: &'a mut Vec<u8>,
    max_bytes: usize,
    stage: &'a mut Stage,
    /// Number of arrays that this chunk has skipped or started.
    visited_arrays: usize,
}

impl Chunk<'_> {
    fn solution(&mut self, frame: &Frame, solution: &Solution) -> Option<()> {
        let head = |out: &mut _| ndjson::write_solution_head(out, frame, solution);
        self.array(head, &solution.x, |out, value| write_f64(out, *value))?;
        if let Some(labels) = &solution.labels {
            self.labels(labels.as_slice())?;
        }
        self.out.extend(b"]}\n");
        Some(())
    }

    fn outputs(&mut self, frame: &Frame, watched: &WatchedOutputs) -> Option<()> {
        self.array(
            |out| ndjson::open_envelope(out, frame).key("outputs").push(b'['),
            &watched.outputs,
            write_json,
        )?;
        self.out.push(b']');
        if watched.doubtful_inputs > 0 {
            self.out.extend(br#","doubtful_inputs":"#);
            write_u64(self.out, watched.doubtful_inputs as u64);
        }
        if watched.missed_changes {
            self.out.extend(br#","missed_changes":true"#);
        }
        self.out.extend(b"}\n");
        Some(())
    }

    fn update(&mut self, frame: &Frame, update: &IterationUpdate) -> Option<()> {
        let XPartial { indices, values, labels, .. } = &update.x_partial;
        let head = |out: &mut _| ndjson::write_update_head(out, frame, update);
        self.array(head, indices, |out, index| write_u64(out, u64::from(*index)))?;
        self.array(
            |out| out.extend(br#"],"values":["#),
            values,
            |out, value| write_f64(out, *value),
        )?;
        if !labels.is_empty() {
            self.labels(labels)?;
        }
        ndjson::write_update_tail(self.out, update);
        self.out.push(b'\n');
        Some(())
    }

    fn labels(&mut self, labels: &[impl Serialize]) -> Option<()> {
        self.array(|out| out.extend(br#"],"labels":["#), labels, write_json)
    }

    /// Continues an array that follows the text of `head`, unless an earlier chunk has completed it.
    fn array<T>(
        &mut self,
        head: impl FnOnce(&mut Vec<u8>),
        items: &[T],
        write: impl Fn(&mut Vec<u8>, &T),
    ) -> Option<()> {
        self.visited_arrays += 1;
        if self.visited_arrays <= self.stage.arrays {
            return Some(());
        }

        let resume_at = self.stage.items;
        if resume_at == 0 {
            head(self.out);
        }
        for (index, item) in items.iter().enumerate().skip(resume_at) {
            // At least one item is written, so that every chunk makes progress.
            if index > resume_at && self.out.len() >= self.max_bytes {
                self.stage.items = index;
                return None;
            }
            if index > 0 {
                self.out.push(b',');
            }
            write(self.out, item);
        }
        *self.stage = Stage { arrays: self.visited_arrays, items: 0 };
        Some(())
    }
}

fn write_json(out: &mut Vec<u8>, item: &impl Serialize) {
    serde_json::to_writer(out, item).expect("an item has only string keys");
}
