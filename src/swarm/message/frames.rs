//! Frames between nodes. Clients get them as flat objects. Here they are nested, because serde reads a flat object by
//! way of a copy, which for a solution takes four times its memory.

use std::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use weir_solver::Accuracy;

use crate::ids::{FrameSequence, SessionId, SystemVersion};
use crate::protocol::frame::{
    ConvergenceSignal, CorrectionMade, CostsAccepted, DurabilityChanged, End, Frame, FrameBody,
    Gap, Heartbeat, IterationUpdate, MethodChanged, Prepared, Restored, SessionOpened, Solution,
    StreamError,
};
use crate::protocol::timestamp::Timestamp;
use crate::protocol::verification::VerificationResult;

pub fn serialize<S: Serializer>(frames: &[Arc<Frame>], out: S) -> Result<S::Ok, S::Error> {
    #[derive(Serialize)]
    struct Written<'a>(#[serde(with = "NestedFrame")] &'a Frame);
    out.collect_seq(frames.iter().map(|frame| Written(frame)))
}

pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<Arc<Frame>>, D::Error> {
    #[derive(Deserialize)]
    struct Read(#[serde(with = "NestedFrame")] Frame);
    Ok(Vec::deserialize(from)?.into_iter().map(|Read(frame)| Arc::new(frame)).collect())
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "Frame")]
struct NestedFrame {
    session_id: SessionId,
    sequence: FrameSequence,
    timestamp: Timestamp,
    system_version: SystemVersion,
    #[serde(with = "NestedBody")]
    body: FrameBody,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "FrameBody")]
enum NestedBody {
    SessionOpened(Box<SessionOpened>),
    Prepared(Prepared),
    IterationUpdate(Box<IterationUpdate>),
    CostsAccepted(CostsAccepted),
    MethodChanged(MethodChanged),
    Correction(Box<CorrectionMade>),
    ConvergenceSignal(ConvergenceSignal),
    VerificationResult(Box<VerificationResult>),
    Solution(#[serde(with = "NestedSolution")] Solution),
    Snapshot(#[serde(with = "NestedSolution")] Solution),
    Gap(Gap),
    Restored(Restored),
    Durability(DurabilityChanged),
    Heartbeat(Heartbeat),
    Error(StreamError),
    End(End),
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "Solution")]
struct NestedSolution {
    iteration: u64,
    residual_norm: f64,
    relative_residual: f64,
    converged: bool,
    accuracy: Option<Accuracy>,
    x: Arc<Vec<f64>>,
}
