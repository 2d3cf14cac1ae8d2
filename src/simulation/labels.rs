//! The labels of what clients receive, for protocol traces.

use crate::node::{FeedReceipt, OpenedSession};
use crate::protocol::certification::Certification;
use crate::protocol::frame::{Frame, FrameBody};
use crate::protocol::status::SessionStatus;
use crate::runtime::traced_message::{Label, variant_name};
use crate::session::labels::Labeled;
use crate::session::messages::{ReadResult, SolutionState, UpdateVerdicts, Verification};
use crate::simulation::frame_format::describe;
use crate::stream::frame_channel::FrameReceiver;

/// A node's response to a client.
pub trait ClientResponse: Labeled {
    fn opens_stream(&self) -> bool {
        false
    }
}

impl ClientResponse for UpdateVerdicts {}
impl ClientResponse for Verification {}
impl ClientResponse for Certification {}
impl ClientResponse for ReadResult {}
impl ClientResponse for SolutionState {}
impl ClientResponse for SessionStatus {}
impl ClientResponse for FeedReceipt {}
impl ClientResponse for () {}

impl ClientResponse for OpenedSession {
    fn opens_stream(&self) -> bool {
        self.frames.is_some()
    }
}

impl ClientResponse for FrameReceiver {
    fn opens_stream(&self) -> bool {
        true
    }
}

impl Labeled for OpenedSession {
    fn label(&self) -> Label {
        Label::new("Opened")
    }
}

impl Labeled for FrameReceiver {
    fn label(&self) -> Label {
        Label::new("Subscribed")
    }
}

impl Labeled for FeedReceipt {
    fn label(&self) -> Label {
        let verdicts = Vec::from_iter(self.verdicts.iter().map(variant_name));
        Label::new("FeedReceipt").detail(verdicts.join(", "))
    }
}

impl Labeled for () {
    fn label(&self) -> Label {
        Label::new("Done")
    }
}

pub fn frame_label(frame: &Frame) -> Label {
    let version = format!("version {}", frame.system_version.0);
    let detail = match &frame.body {
        FrameBody::IterationUpdate(update) if update.skipped > 0 => format!("{version}, conflated"),
        FrameBody::CostsAccepted(accepted) if accepted.skipped > 0 => {
            format!("{version}, conflated")
        }
        FrameBody::ConvergenceSignal(signal) if !signal.converged => {
            format!("{version}, not converged")
        }
        FrameBody::VerificationResult(result) if !result.verified => {
            format!("{version}, not verified")
        }
        FrameBody::Restored(restored) => {
            format!("epoch {}, from version {}", restored.epoch, restored.durable_version.0)
        }
        FrameBody::Durability(changed) if !changed.durable => "lost".to_owned(),
        FrameBody::Durability(_) => "restored".to_owned(),
        FrameBody::Correction(correction) => correction.action.as_str().to_owned(),
        FrameBody::Error { problem } => problem.kind.code().to_owned(),
        FrameBody::End(end) => end.reason.as_str().to_owned(),
        FrameBody::SessionOpened(_) | FrameBody::Prepared(_) | FrameBody::Heartbeat(_) => {
            String::new()
        }
        _ => version,
    };
    let kind = frame.body.type_name();
    Label::new(kind).detail(detail).values(describe(frame).replacen(&format!(" {kind}:"), "", 1))
}
