//! The event frames that a subscriber receives however late it joins.

use std::ops::RangeInclusive;
use std::sync::Arc;

use weir_policy::ids::FrameSequence;
use weir_protocol::stream::frame::{Frame, FrameBody};

/// Maximum number of frames retained for late subscribers. A single solve has few setups and method
/// changes, but a live session can have any number, so the oldest are dropped.
const MAX_RETAINED_FRAMES: usize = 256;

/// The setups, method changes, errors and other events of a session, in order.
#[derive(Default)]
pub(crate) struct RetainedFrames {
    frames: Vec<Arc<Frame>>,
    /// A range that contains the numbers of all frames that were retained once, but no longer are.
    dropped: Option<RangeInclusive<FrameSequence>>,
}

impl RetainedFrames {
    pub(crate) fn frames(&self) -> &[Arc<Frame>] {
        &self.frames
    }

    /// Retains `frame` if late subscribers need it.
    pub(crate) fn offer(&mut self, frame: &Arc<Frame>) {
        if !is_retained(&frame.body) {
            return;
        }

        if is_replacement(&frame.body)
            && let Some(earlier) = self.position(is_replacement)
        {
            self.remove(earlier);
        }
        if self.frames.len() >= MAX_RETAINED_FRAMES {
            self.remove(self.position(is_transient).unwrap_or(0));
        }
        self.frames.push(Arc::clone(frame));
    }

    /// Returns whether a subscriber may have received the frame `sequence` from here, now or earlier.
    pub(crate) fn may_have_included(&self, sequence: FrameSequence) -> bool {
        self.dropped.as_ref().is_some_and(|dropped| dropped.contains(&sequence))
            || self.frames.iter().any(|frame| frame.sequence == sequence)
    }

    fn position(&self, is_wanted: fn(&FrameBody) -> bool) -> Option<usize> {
        self.frames.iter().position(|frame| is_wanted(&frame.body))
    }

    fn remove(&mut self, index: usize) {
        let sequence = self.frames.remove(index).sequence;
        let (first, last) = self.dropped.take().unwrap_or(sequence..=sequence).into_inner();
        self.dropped = Some(first.min(sequence)..=last.max(sequence));
    }
}

fn is_replacement(body: &FrameBody) -> bool {
    matches!(body, FrameBody::SystemReplaced(_))
}

/// Returns whether a retained frame loses relevance with age, so that it can be dropped first.
fn is_transient(body: &FrameBody) -> bool {
    matches!(
        body,
        FrameBody::Prepared(_)
            | FrameBody::MethodChanged(_)
            | FrameBody::Correction(_)
            | FrameBody::Durability(_)
            | FrameBody::Error { .. }
    )
}

/// Returns whether a frame must be stored for subscribers that join late, as setups and errors are.
/// `LatestState` has the progress frames and the solution.
fn is_retained(body: &FrameBody) -> bool {
    match body {
        FrameBody::SessionOpened(_)
        | FrameBody::Prepared(_)
        | FrameBody::MethodChanged(_)
        | FrameBody::Correction(_)
        | FrameBody::SystemReplaced(_)
        | FrameBody::Restored(_)
        | FrameBody::Durability(_)
        | FrameBody::Error { .. }
        | FrameBody::End(_) => true,
        FrameBody::Solution(_)
        | FrameBody::Snapshot(_)
        | FrameBody::Outputs(_)
        | FrameBody::Alarms(_)
        | FrameBody::Estimates(_)
        | FrameBody::Gap(_)
        | FrameBody::IterationUpdate(_)
        | FrameBody::CostsAccepted(_)
        | FrameBody::AgentChanged(_)
        | FrameBody::ConvergenceSignal(_)
        | FrameBody::VerificationResult(_)
        | FrameBody::Heartbeat(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use weir_policy::ids::{SessionId, SystemVersion};
    use weir_protocol::stream::frame::{End, EndReason, Prepared};
    use weir_protocol::values::timestamp::Timestamp;
    use weir_solver::{MethodName, PreconditionerName};

    use super::*;

    fn frame(sequence: u64, body: FrameBody) -> Arc<Frame> {
        Arc::new(Frame {
            name: None,
            session_id: SessionId::from_random_bits(1),
            sequence: FrameSequence(sequence),
            timestamp: Timestamp::default(),
            system_version: SystemVersion::default(),
            body,
        })
    }

    #[test]
    fn retention_drops_oldest_transient_frames_first() {
        let end = End {
            reason: EndReason::Deleted,
            detail: String::new(),
            iterations: 0,
            residual_norm: None,
            residual_is_bound: false,
            relative_residual: None,
            elapsed_ms: 0.0,
            flops: 0,
        };
        let mut retained = RetainedFrames::default();
        retained.offer(&frame(1, FrameBody::End(end)));

        for sequence in 2..1_000 {
            let prepared = FrameBody::Prepared(Prepared {
                method: MethodName::Direct,
                preconditioner: PreconditionerName::None,
                description: String::new(),
                preparation_time_ms: 0.0,
                memory_usage_mb: 0.0,
            });
            retained.offer(&frame(sequence, prepared));
        }

        let numbers: Vec<u64> = retained.frames().iter().map(|frame| frame.sequence.0).collect();
        let newest = 1_000 - (MAX_RETAINED_FRAMES as u64 - 1);
        assert!(numbers.into_iter().eq([1].into_iter().chain(newest..1_000)));
        assert!((1..1_000).all(|sequence| retained.may_have_included(FrameSequence(sequence))));
        assert!(!retained.may_have_included(FrameSequence(1_000)));
    }
}
