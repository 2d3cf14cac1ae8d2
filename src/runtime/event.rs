//! The closed set of things that happen inside a node. Traces, metrics and invariant checkers are
//! readers of this one stream; there is no second logging path.

use std::fmt;
use std::net::SocketAddr;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use weir_solver::MethodName;
use weir_solver::advanced::{Correction, EngineName};

use crate::ids::{SessionId, SubscriptionId, SystemVersion, WorkerId};
use crate::policy::correcting::DriftKind;
use crate::protocol::frame::EndReason;

/// Something that an actor did or saw.
#[derive(Debug, Clone, PartialEq)]
pub enum Event {
    SessionOpened {
        session: SessionId,
        unknowns: usize,
        nonzeros: usize,
        method: MethodName,
    },
    SessionRejected {
        reason: &'static str,
    },
    SubscriberJoined {
        session: SessionId,
        subscription: SubscriptionId,
    },
    SubscriberLeft {
        session: SessionId,
        subscription: SubscriptionId,
        cause: SubscriberLeft,
    },
    QuantumStarted {
        session: SessionId,
        worker: WorkerId,
        waited: Duration,
    },
    QuantumDone {
        session: SessionId,
        worker: WorkerId,
        iteration: u64,
        updates: u64,
        took: Duration,
        /// The last of the states that it announced.
        state: Option<StateReached>,
    },
    QuantumFailed {
        session: SessionId,
        worker: WorkerId,
        message: String,
    },
    /// A set-up of a live session was begun in the background.
    SetupStarted {
        session: SessionId,
        worker: WorkerId,
        engine: EngineName,
        waited: Duration,
    },
    /// It is on its way home.
    SetupDone {
        session: SessionId,
        worker: WorkerId,
        engine: EngineName,
        took: Duration,
    },
    /// It was lost with the worker that made it.
    SetupFailed {
        session: SessionId,
        worker: WorkerId,
        engine: EngineName,
        message: String,
    },
    Prepared {
        session: SessionId,
        description: String,
        took: Duration,
    },
    MethodSwitched {
        session: SessionId,
        from: MethodName,
        to: MethodName,
    },
    /// A session's residual is not what it should be, or rows of its state are not.
    DriftDetected {
        session: SessionId,
        kind: DriftKind,
        /// In parts of what it should be.
        severity: f64,
    },
    Corrected {
        session: SessionId,
        correction: Correction,
    },
    CostsAccepted {
        session: SessionId,
        /// That of the last one.
        system_version: SystemVersion,
        updates: u64,
        /// Since the first of them came.
        waited: Duration,
    },
    FramesConflated {
        session: SessionId,
        subscription: SubscriptionId,
        count: u64,
    },
    HeartbeatSent {
        session: SessionId,
    },
    /// A session that was kept goes on.
    SessionRestored {
        session: SessionId,
        durable_version: SystemVersion,
        life: u64,
    },
    /// A record of a session that cannot be gone on with.
    RestoreFailed {
        session: SessionId,
        fault: String,
    },
    /// The store has failed a session.
    DurabilityLost {
        session: SessionId,
        fault: String,
    },
    SessionEnded {
        session: SessionId,
        reason: EndReason,
        iteration: u64,
        residual_norm: Option<f64>,
    },
    /// It is in the store alone, and gave back so much memory.
    SessionEvicted {
        session: SessionId,
        memory_bytes: u64,
    },
    SessionRemoved {
        session: SessionId,
        cause: SessionRemoved,
    },
    DrainStarted {
        sessions: usize,
    },
    /// Another node holds a lease in the same store.
    PeerFound {
        peer: SocketAddr,
    },
    /// It does not any more.
    PeerLost {
        peer: SocketAddr,
    },
    /// Another node has passed on a request, which has been relayed so many times by now.
    Relayed {
        session: SessionId,
        hops: u8,
    },
    /// A connection with another node, or with a stranger, was ended because of what it has shown or sent.
    LinkRejected {
        peer: Option<SocketAddr>,
        fault: String,
    },
    /// This validator was sent a whole system.
    ReplicaFetched {
        session: SessionId,
        version: SystemVersion,
    },
    /// A copy has had every update up to this version, and is not the owner's system.
    ReplicaMismatch {
        session: SessionId,
        version: SystemVersion,
    },
    /// A validator has signed what contradicts another vote of its own, or what others have found.
    Contradicted {
        session: SessionId,
        validator: String,
    },
    /// Too few validators have confirmed a state. It is told again only after a certificate.
    QuorumMissed {
        session: SessionId,
        signed: usize,
        quorum: usize,
    },
    /// A node says that it is a validator, and its signature does not fit the list of this one.
    ValidatorUnverified {
        peer: SocketAddr,
    },
    /// This validator cannot write down what it would sign.
    LedgerFailed {
        fault: String,
    },
    /// A session is to be certified, and this node has no list of validators.
    ValidatorsMissing {
        session: SessionId,
    },
}

impl Event {
    /// The session that it is about.
    pub fn session(&self) -> Option<SessionId> {
        match self {
            Self::SessionOpened { session, .. }
            | Self::SubscriberJoined { session, .. }
            | Self::Relayed { session, .. }
            | Self::ReplicaFetched { session, .. }
            | Self::ReplicaMismatch { session, .. }
            | Self::QuorumMissed { session, .. }
            | Self::ValidatorsMissing { session }
            | Self::Contradicted { session, .. }
            | Self::SubscriberLeft { session, .. }
            | Self::QuantumStarted { session, .. }
            | Self::QuantumDone { session, .. }
            | Self::QuantumFailed { session, .. }
            | Self::SetupStarted { session, .. }
            | Self::SetupDone { session, .. }
            | Self::SetupFailed { session, .. }
            | Self::Prepared { session, .. }
            | Self::MethodSwitched { session, .. }
            | Self::DriftDetected { session, .. }
            | Self::Corrected { session, .. }
            | Self::CostsAccepted { session, .. }
            | Self::FramesConflated { session, .. }
            | Self::HeartbeatSent { session }
            | Self::SessionRestored { session, .. }
            | Self::RestoreFailed { session, .. }
            | Self::DurabilityLost { session, .. }
            | Self::SessionEnded { session, .. }
            | Self::SessionEvicted { session, .. }
            | Self::SessionRemoved { session, .. } => Some(*session),
            Self::SessionRejected { .. }
            | Self::DrainStarted { .. }
            | Self::LinkRejected { .. }
            | Self::LedgerFailed { .. }
            | Self::ValidatorUnverified { .. }
            | Self::PeerFound { .. }
            | Self::PeerLost { .. } => None,
        }
    }
}

/// A state that was announced.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct StateReached {
    pub version: SystemVersion,
    /// `‖b − A x‖₂`, true.
    pub residual_norm: f64,
    /// The latest version of the system that it is known to solve.
    pub solved: Option<SystemVersion>,
}

/// Why a listener is no longer served.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SubscriberLeft {
    /// It got its end frame.
    Completed,
    /// It closed the connection before the end.
    Disconnected,
    /// It is at another node, which has lost its link or has drained. It may come back.
    Aborted,
    /// It took nothing for longer than the stall limit.
    Stalled,
}

/// Why a session is no longer in the directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SessionRemoved {
    Deleted,
    /// Ended long enough ago.
    Expired,
    /// Made room for a newer one.
    Purged,
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::SessionOpened { session, unknowns, nonzeros, method } => {
                write!(f, "session_opened {session} n={unknowns} nnz={nonzeros} {method}")
            }
            Self::SessionRejected { reason } => write!(f, "session_rejected {reason}"),
            Self::SubscriberJoined { session, subscription } => {
                write!(f, "subscriber_joined {session} #{}", subscription.0)
            }
            Self::SubscriberLeft { session, subscription, cause } => {
                write!(f, "subscriber_left {session} #{} {cause:?}", subscription.0)
            }
            Self::QuantumStarted { session, worker, waited } => {
                write!(f, "quantum_started {session} {worker} waited {waited:?}")
            }
            Self::QuantumDone { session, worker, iteration, updates, took, .. } => write!(
                f,
                "quantum_done {session} {worker} iteration {iteration} updates {updates} took {took:?}"
            ),
            Self::QuantumFailed { session, worker, message } => {
                write!(f, "quantum_failed {session} {worker} {message}")
            }
            Self::SetupStarted { session, worker, engine, waited } => {
                write!(f, "setup_started {session} {worker} {engine} waited {waited:?}")
            }
            Self::SetupDone { session, worker, engine, took } => {
                write!(f, "setup_done {session} {worker} {engine} took {took:?}")
            }
            Self::SetupFailed { session, worker, engine, message } => {
                write!(f, "setup_failed {session} {worker} {engine} {message}")
            }
            Self::Prepared { session, description, took } => {
                write!(f, "prepared {session} {description} took {took:?}")
            }
            Self::MethodSwitched { session, from, to } => {
                write!(f, "method_switched {session} {from} to {to}")
            }
            Self::DriftDetected { session, kind, severity } => {
                write!(f, "drift_detected {session} {} of {severity:.3}", kind.as_str())
            }
            Self::Corrected { session, correction } => {
                write!(f, "corrected {session} {}", correction.as_str())
            }
            Self::CostsAccepted { session, system_version, updates, .. } => {
                write!(f, "costs_accepted {session} {updates} up to version {}", system_version.0)
            }
            Self::FramesConflated { session, subscription, count } => {
                write!(f, "frames_conflated {session} #{} {count}", subscription.0)
            }
            Self::SessionRestored { session, durable_version, life } => {
                write!(
                    f,
                    "session_restored {session} at version {} for the {life}. time",
                    durable_version.0
                )
            }
            Self::RestoreFailed { session, fault } => {
                write!(f, "restore_failed {session} {fault}")
            }
            Self::DurabilityLost { session, fault } => {
                write!(f, "durability_lost {session} {fault}")
            }
            Self::HeartbeatSent { session } => write!(f, "heartbeat_sent {session}"),
            Self::SessionEnded { session, reason, iteration, residual_norm } => {
                write!(f, "session_ended {session} {} iteration {iteration}", reason.as_str())?;
                match residual_norm {
                    Some(norm) => write!(f, " residual {norm:.2e}"),
                    None => Ok(()),
                }
            }
            Self::SessionEvicted { session, memory_bytes } => {
                write!(f, "session_evicted {session} {memory_bytes} bytes")
            }
            Self::SessionRemoved { session, cause } => {
                write!(f, "session_removed {session} {cause:?}")
            }
            Self::Relayed { hops, .. } => write!(f, "relayed hops {hops}"),
            Self::LinkRejected { peer: Some(peer), fault } => {
                write!(f, "link_rejected {peer}: {fault}")
            }
            Self::LinkRejected { peer: None, fault } => {
                write!(f, "link_rejected a stranger: {fault}")
            }
            Self::ReplicaFetched { session, version } => {
                write!(f, "replica_fetched {session} at version {}", version.0)
            }
            Self::ReplicaMismatch { session, version } => {
                write!(f, "replica_mismatch {session} at version {}", version.0)
            }
            Self::Contradicted { session, validator } => {
                write!(f, "contradicted {session} {validator}")
            }
            Self::QuorumMissed { session, signed, quorum } => {
                write!(f, "quorum_missed {session}: {signed} have signed, it takes {quorum}")
            }
            Self::ValidatorUnverified { peer } => {
                write!(f, "validator_unverified {peer}: it has another list of validators")
            }
            Self::ValidatorsMissing { session } => {
                write!(f, "validators_missing {session}: nothing is certified without --validators")
            }
            Self::LedgerFailed { fault } => write!(f, "ledger_failed {fault}"),
            Self::PeerFound { peer } => write!(f, "peer_found {peer}"),
            Self::PeerLost { peer } => write!(f, "peer_lost {peer}"),
            Self::DrainStarted { sessions } => write!(f, "drain_started {sessions} sessions"),
        }
    }
}
