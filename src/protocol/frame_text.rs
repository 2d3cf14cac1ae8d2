//! The bytes of frames in a stream: short frames that are announced together are rendered once for all
//! listeners; a solution, and an update with many entries, is rendered piece by piece, only as fast as its
//! socket takes it, so that nothing else on that thread waits for the whole.

use std::sync::Arc;

use bytes::Bytes;

use crate::protocol::announcement::{Announcement, SHARED_ENTRIES_MAX};
use crate::protocol::frame::{Frame, FrameBody, IterationUpdate, Solution};
use crate::protocol::json::{write_f64, write_u64};
use crate::protocol::ndjson::{self, SOLUTION_TAIL, UPDATE_MIDDLE};
use crate::protocol::sse;
use crate::protocol::stream_format::StreamFormat;

/// What the line of a frame takes at about.
const LINE_BYTES: usize = 600;

/// One frame on its way into a socket.
#[derive(Debug)]
pub struct FrameText {
    frame: Arc<Frame>,
    format: StreamFormat,
    stage: FramePart,
}

#[derive(Debug, Clone, Copy)]
enum FramePart {
    Head,
    /// The indices of an update from here on.
    Indices(usize),
    /// The values of an update, or the entries of `x`, from here on.
    Values(usize),
}

/// The text of frames that were announced together, rendered once for all who are sent them so.
pub fn shared_text(announcement: &Announcement, format: StreamFormat) -> Option<&Bytes> {
    announcement.text(format, |frames| {
        let mut text = Vec::with_capacity(LINE_BYTES * frames.len());
        for frame in frames {
            if let StreamFormat::Sse = format {
                sse::write_event_head(&mut text, frame);
            }
            ndjson::write_line(&mut text, frame);
            write_end(&mut text, format);
        }
        Bytes::from(text)
    })
}

/// What follows the line of a frame, or is too much of it.
fn write_end(out: &mut Vec<u8>, format: StreamFormat) {
    match format {
        StreamFormat::Sse => out.extend_from_slice(sse::EVENT_END),
        // Every frame ends with the newline of its line.
        StreamFormat::Messages => drop(out.pop()),
        StreamFormat::Ndjson => {}
    }
}

impl FrameText {
    pub fn new(frame: Arc<Frame>, format: StreamFormat) -> Self {
        Self { frame, format, stage: FramePart::Head }
    }

    /// Appends what comes next and tells whether that was all. A solution, or an update with many
    /// entries, stops soon after `out` holds `bytes_max`; other frames are never cut.
    pub fn append(&mut self, out: &mut Vec<u8>, bytes_max: usize) -> bool {
        let Self { frame, format, stage } = self;
        if let (FramePart::Head, StreamFormat::Sse) = (*stage, *format) {
            sse::write_event_head(out, frame);
        }
        let is_done = match &frame.body {
            FrameBody::Solution(solution) | FrameBody::Snapshot(solution) => {
                append_solution(out, bytes_max, stage, frame, solution)
            }
            FrameBody::IterationUpdate(update)
                if update.x_partial.indices.len() > SHARED_ENTRIES_MAX =>
            {
                append_update(out, bytes_max, stage, frame, update)
            }
            FrameBody::SessionOpened(_)
            | FrameBody::Prepared(_)
            | FrameBody::IterationUpdate(_)
            | FrameBody::CostsAccepted(_)
            | FrameBody::MethodChanged(_)
            | FrameBody::Correction(_)
            | FrameBody::ConvergenceSignal(_)
            | FrameBody::VerificationResult(_)
            | FrameBody::Gap(_)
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
            write_end(out, *format);
        }
        is_done
    }
}

fn append_solution(
    out: &mut Vec<u8>,
    bytes_max: usize,
    stage: &mut FramePart,
    frame: &Frame,
    solution: &Solution,
) -> bool {
    let from = match *stage {
        FramePart::Indices(from) | FramePart::Values(from) => from,
        FramePart::Head => {
            ndjson::write_solution_head(out, frame, solution);
            0
        }
    };
    let next = append_items(out, &solution.x, from, bytes_max, write_f64);
    *stage = FramePart::Values(next);
    if next < solution.x.len() {
        return false;
    }
    out.extend_from_slice(SOLUTION_TAIL);
    out.push(b'\n');
    true
}

fn append_update(
    out: &mut Vec<u8>,
    bytes_max: usize,
    stage: &mut FramePart,
    frame: &Frame,
    update: &IterationUpdate,
) -> bool {
    let (indices, values) = (&update.x_partial.indices, &update.x_partial.values);
    if let FramePart::Head = *stage {
        ndjson::write_update_head(out, frame, update);
        *stage = FramePart::Indices(0);
    }
    if let FramePart::Indices(from) = *stage {
        let write_index = |out: &mut Vec<u8>, index| write_u64(out, u64::from(index));
        let next = append_items(out, indices, from, bytes_max, write_index);
        *stage = FramePart::Indices(next);
        if next < indices.len() {
            return false;
        }
        out.extend_from_slice(UPDATE_MIDDLE);
        *stage = FramePart::Values(0);
        if out.len() >= bytes_max {
            return false;
        }
    }
    if let FramePart::Values(from) = *stage {
        let next = append_items(out, values, from, bytes_max, write_f64);
        *stage = FramePart::Values(next);
        if next < values.len() {
            return false;
        }
    }
    ndjson::write_update_tail(out, update);
    out.push(b'\n');
    true
}

/// Appends items from `from` on until `out` holds `bytes_max`, at least one; returns the next to write.
fn append_items<T: Copy>(
    out: &mut Vec<u8>,
    items: &[T],
    from: usize,
    bytes_max: usize,
    write: impl Fn(&mut Vec<u8>, T),
) -> usize {
    let mut next = from;
    for &item in &items[from..] {
        if next > 0 {
            out.push(b',');
        }
        write(out, item);
        next += 1;
        if out.len() >= bytes_max {
            break;
        }
    }
    next
}
