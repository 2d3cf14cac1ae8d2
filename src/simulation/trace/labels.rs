//! The labels of what clients receive, for protocol traces.

use weir_node::{FeedReceipt, OpenedSession};
use weir_protocol::status::SessionStatus;
use weir_protocol::stream::frame::{Frame, FrameBody};
use weir_protocol::verification::certification::Certification;
use weir_runtime::traced_message::{Label, variant_name};
use weir_session::labels::Labeled;
use weir_session::messages::{UpdateVerdicts, Verification};
use weir_session::query::{ReadResult, SolutionState};
use weir_stream::frame_channel::FrameReceiver;

use crate::trace::frame_format::describe;

/// A node's response to a client.
pub(crate) trait ClientResponse {
    fn label(&self) -> Label;

    fn opens_stream(&self) -> bool {
        false
    }

    /// Returns the verdicts, if this is the response to updates.
    fn verdicts(&self) -> Option<&UpdateVerdicts> {
        None
    }
}

macro_rules! labeled_by_the_server {
    ($($response:ty),*) => {$(
        impl ClientResponse for $response {
            fn label(&self) -> Label {
                Labeled::label(self)
            }
        }
    )*};
}

labeled_by_the_server!(Verification, Certification, ReadResult, SolutionState, SessionStatus);

impl ClientResponse for UpdateVerdicts {
    fn label(&self) -> Label {
        Labeled::label(self)
    }

    fn verdicts(&self) -> Option<&UpdateVerdicts> {
        Some(self)
    }
}

impl ClientResponse for OpenedSession {
    fn label(&self) -> Label {
        Label::new("Opened")
    }

    fn opens_stream(&self) -> bool {
        self.frames.is_some()
    }
}

impl ClientResponse for FrameReceiver {
    fn label(&self) -> Label {
        Label::new("Subscribed")
    }

    fn opens_stream(&self) -> bool {
        true
    }
}

impl ClientResponse for FeedReceipt {
    fn label(&self) -> Label {
        let names = self.verdicts.iter().map(|verdict| match verdict {
            Ok(outcome) => variant_name(outcome),
            Err(error) => variant_name(error),
        });
        let verdicts = Vec::from_iter(names);
        Label::new("FeedReceipt").detail(verdicts.join(", "))
    }
}

impl ClientResponse for () {
    fn label(&self) -> Label {
        Label::new("Done")
    }
}

pub(crate) fn frame_label(frame: &Frame) -> Label {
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
