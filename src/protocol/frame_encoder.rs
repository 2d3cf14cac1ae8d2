//! Encodes frames for a stream.
//!
//! Short frames that are published together are rendered once and shared by all subscribers.
//! Solutions, outputs and large iteration updates are rendered in chunks, at the rate at which the
//! socket accepts them, so that they do not block the thread.

use std::sync::Arc;

use bytes::Bytes;

use crate::protocol::frame::{Frame, FrameBody, IterationUpdate, Solution};
use crate::protocol::json::{write_f64, write_u64};
use crate::protocol::ndjson::{self, INDICES_VALUES_SEPARATOR, SOLUTION_TAIL};
use crate::protocol::outputs::OutputJson;
use crate::protocol::published_frames::{MAX_SHARED_ENTRIES, PublishedFrames};
use crate::protocol::sse;
use crate::protocol::stream_format::StreamFormat;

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

#[derive(Debug, Clone, Copy)]
enum Stage {
    Head,
    /// The encoder is writing the indices of an iteration update's entries of `x`, and continues at
    /// this array position.
    Indices(usize),
    /// Writing outputs, or the values of an iteration update or a solution, from this position.
    Values(usize),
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
        Self { frame, format, stage: Stage::Head }
    }

    /// Appends the next chunk of the frame, and returns `true` if the frame is complete. Solutions,
    /// outputs and large iteration updates pause soon after `out` reaches `max_bytes`; other frames
    /// are written whole.
    pub fn append(&mut self, out: &mut Vec<u8>, max_bytes: usize) -> bool {
        let Self { frame, format, stage } = self;
        if let (Stage::Head, StreamFormat::Sse) = (*stage, *format) {
            sse::write_event_head(out, frame);
        }
        let is_done = match &frame.body {
            FrameBody::Solution(solution) | FrameBody::Snapshot(solution) => {
                append_solution(out, max_bytes, stage, frame, solution)
            }
            FrameBody::IterationUpdate(update)
                if update.x_partial.indices.len() > MAX_SHARED_ENTRIES =>
            {
                append_update(out, max_bytes, stage, frame, update)
            }
            FrameBody::Outputs(watched) => {
                append_outputs(out, max_bytes, stage, frame, &watched.outputs)
            }
            FrameBody::SessionOpened(_)
            | FrameBody::Prepared(_)
            | FrameBody::IterationUpdate(_)
            | FrameBody::CostsAccepted(_)
            | FrameBody::SystemReplaced(_)
            | FrameBody::MethodChanged(_)
            | FrameBody::Correction(_)
            | FrameBody::ConvergenceSignal(_)
            | FrameBody::VerificationResult(_)
            | FrameBody::Gap(_)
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

fn append_solution(
    out: &mut Vec<u8>,
    max_bytes: usize,
    stage: &mut Stage,
    frame: &Frame,
    solution: &Solution,
) -> bool {
    let from = match *stage {
        Stage::Indices(from) | Stage::Values(from) => from,
        Stage::Head => {
            ndjson::write_solution_head(out, frame, solution);
            0
        }
    };
    let next = append_items(out, &solution.x, from, max_bytes, |out, it| write_f64(out, *it));
    *stage = Stage::Values(next);
    if next < solution.x.len() {
        return false;
    }
    out.extend_from_slice(SOLUTION_TAIL);
    out.push(b'\n');
    true
}

fn append_outputs(
    out: &mut Vec<u8>,
    max_bytes: usize,
    stage: &mut Stage,
    frame: &Frame,
    outputs: &[OutputJson],
) -> bool {
    let from = match *stage {
        Stage::Indices(from) | Stage::Values(from) => from,
        Stage::Head => {
            ndjson::open_envelope(out, frame).key("outputs").push(b'[');
            0
        }
    };
    let next = append_items(out, outputs, from, max_bytes, |out, output| {
        serde_json::to_writer(out, output).expect("an output has only string keys");
    });
    *stage = Stage::Values(next);
    if next < outputs.len() {
        return false;
    }
    out.extend_from_slice(b"]}\n");
    true
}

fn append_update(
    out: &mut Vec<u8>,
    max_bytes: usize,
    stage: &mut Stage,
    frame: &Frame,
    update: &IterationUpdate,
) -> bool {
    let (indices, values) = (&update.x_partial.indices, &update.x_partial.values);
    if let Stage::Head = *stage {
        ndjson::write_update_head(out, frame, update);
        *stage = Stage::Indices(0);
    }
    if let Stage::Indices(from) = *stage {
        let write_index = |out: &mut Vec<u8>, index: &u32| write_u64(out, u64::from(*index));
        let next = append_items(out, indices, from, max_bytes, write_index);
        *stage = Stage::Indices(next);
        if next < indices.len() {
            return false;
        }
        out.extend_from_slice(INDICES_VALUES_SEPARATOR);
        *stage = Stage::Values(0);
        if out.len() >= max_bytes {
            return false;
        }
    }
    if let Stage::Values(from) = *stage {
        let next = append_items(out, values, from, max_bytes, |out, it| write_f64(out, *it));
        *stage = Stage::Values(next);
        if next < values.len() {
            return false;
        }
    }
    ndjson::write_update_tail(out, update);
    out.push(b'\n');
    true
}

/// Appends comma-separated items, starting at `from`, until `out` reaches `max_bytes`. Writes at
/// least one if any remain. Returns the index of the first item not written.
fn append_items<T>(
    out: &mut Vec<u8>,
    items: &[T],
    from: usize,
    max_bytes: usize,
    write: impl Fn(&mut Vec<u8>, &T),
) -> usize {
    let mut next = from;
    for item in &items[from..] {
        if next > 0 {
            out.push(b',');
        }
        write(out, item);
        next += 1;
        if out.len() >= max_bytes {
            break;
        }
    }
    next
}
