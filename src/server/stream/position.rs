//! A subscriber's position in its stream, from which the stream can resume after the session moves
//! to another node or is evicted.

use weir_policy::ids::{FrameSequence, SessionId, SessionName, SystemVersion};
use weir_protocol::stream::frame::{End, EndReason, Frame, FrameBody};
use weir_protocol::values::timestamp::Timestamp;

use crate::outbound_queue::FrameBatch;

/// How far a subscriber has read in a session's stream, so that the stream can be resumed or ended:
/// the next sequence number, and the last version and residual seen.
#[derive(Debug, Clone, Copy, Default)]
pub struct StreamPosition {
    /// Sequence number of the next expected frame; `None` before the first frame.
    pub next: Option<FrameSequence>,
    name: Option<SessionName>,
    system_version: SystemVersion,
    iterations: u64,
    flops: u64,
    /// Absolute and relative residual norm of the last iteration update.
    residual: Option<(f64, f64)>,
    residual_is_bound: bool,
}

impl StreamPosition {
    /// Creates the position of a subscriber that expects the frame `next`.
    pub fn starting_at(next: Option<FrameSequence>) -> Self {
        Self { next, ..Self::default() }
    }

    /// Records that the subscriber has received the frames in `batch`, updating its next sequence
    /// number and the last residual seen.
    pub fn advance(&mut self, batch: &FrameBatch) {
        let latest_first =
            || batch.0.iter().rev().flat_map(|published| published.frames().iter().rev());
        if let Some(last) = latest_first().next() {
            self.next = Some(last.sequence.next());
            self.system_version = last.system_version;
            self.name = last.name;
        }
        if let Some(update) = latest_first().find_map(|frame| frame.update()) {
            self.iterations = update.iteration;
            self.flops = update.performance.flops;
            self.residual = Some((update.residual_norm, update.relative_residual));
            self.residual_is_bound = update.live.is_some_and(|live| live.residual_is_bound);
        }
    }

    /// Builds an `end` frame for this subscriber only.
    ///
    /// The frame reuses the preceding sequence number, so the subscriber skips nothing when it
    /// reconnects.
    pub fn end_frame(
        self,
        session_id: SessionId,
        reason: EndReason,
        timestamp: Timestamp,
    ) -> Frame {
        let Self { next, name, system_version, iterations, flops, residual, residual_is_bound } =
            self;
        let detail = reason.description();
        let (residual_norm, relative_residual) = residual.unzip();
        let end_frame = End {
            reason,
            detail,
            iterations,
            residual_norm,
            relative_residual,
            residual_is_bound,
            elapsed_ms: 0.0,
            flops,
        };
        let sequence = FrameSequence(next.map_or(0, |next| next.0.saturating_sub(1)));
        Frame {
            session_id,
            name,
            sequence,
            timestamp,
            system_version,
            body: FrameBody::End(end_frame),
        }
    }
}
