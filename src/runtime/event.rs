//! The closed set of things that happen inside a node. Traces, metrics and invariant checkers are
//! readers of this one stream; there is no second logging path.

use std::fmt;
use std::net::SocketAddr;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use weir_solver::MethodName;
use weir_solver::advanced::{Correction, Strategy};

use crate::ids::{SessionId, SubscriptionId, SystemVersion, WorkerId};
use crate::policy::correction::DriftKind;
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
        cause: LeaveReason,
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
        elapsed: Duration,
        /// The last of the states that it announced.
        state: Option<PublishedState>,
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
        strategy: Strategy,
        waited: Duration,
    },
    /// It is on its way home.
    SetupDone {
        session: SessionId,
        worker: WorkerId,
        strategy: Strategy,
        elapsed: Duration,
    },
    /// It was lost with the worker that made it.
    SetupFailed {
        session: SessionId,
        worker: WorkerId,
        strategy: Strategy,
        message: String,
    },
    Prepared {
        session: SessionId,
        description: String,
        elapsed: Duration,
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
        epoch: u64,
    },
    /// A record of a session that cannot be gone on with.
    RestoreFailed {
        session: SessionId,
        error: String,
    },
    /// The store has failed a session.
    DurabilityLost {
        session: SessionId,
        error: String,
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
        cause: RemovalReason,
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
        error: String,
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
    ValidatorContradicted {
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
        error: String,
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
            | Self::ValidatorContradicted { session, .. }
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
pub struct PublishedState {
    pub version: SystemVersion,
    /// `‖b − A x‖₂`, true.
    pub residual_norm: f64,
    /// The latest version of the system that it is known to solve.
    pub solved: Option<SystemVersion>,
}

/// Why a listener is no longer served.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LeaveReason {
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
pub enum RemovalReason {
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
            Self::QuantumDone { session, worker, iteration, updates, elapsed, .. } => write!(
                f,
                "quantum_done {session} {worker} iteration {iteration} updates {updates} took {elapsed:?}"
            ),
            Self::QuantumFailed { session, worker, message } => {
                write!(f, "quantum_failed {session} {worker} {message}")
            }
            Self::SetupStarted { session, worker, strategy, waited } => {
                write!(f, "setup_started {session} {worker} {strategy} waited {waited:?}")
            }
            Self::SetupDone { session, worker, strategy, elapsed } => {
                write!(f, "setup_done {session} {worker} {strategy} took {elapsed:?}")
            }
            Self::SetupFailed { session, worker, strategy, message } => {
                write!(f, "setup_failed {session} {worker} {strategy} {message}")
            }
            Self::Prepared { session, description, elapsed } => {
                write!(f, "prepared {session} {description} took {elapsed:?}")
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
            Self::SessionRestored { session, durable_version, epoch } => {
                write!(
                    f,
                    "session_restored {session} at version {} for the {epoch}. time",
                    durable_version.0
                )
            }
            Self::RestoreFailed { session, error } => {
                write!(f, "restore_failed {session} {error}")
            }
            Self::DurabilityLost { session, error } => {
                write!(f, "durability_lost {session} {error}")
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
            Self::LinkRejected { peer: Some(peer), error } => {
                write!(f, "link_rejected {peer}: {error}")
            }
            Self::LinkRejected { peer: None, error } => {
                write!(f, "link_rejected a stranger: {error}")
            }
            Self::ReplicaFetched { session, version } => {
                write!(f, "replica_fetched {session} at version {}", version.0)
            }
            Self::ReplicaMismatch { session, version } => {
                write!(f, "replica_mismatch {session} at version {}", version.0)
            }
            Self::ValidatorContradicted { session, validator } => {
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
            Self::LedgerFailed { error } => write!(f, "ledger_failed {error}"),
            Self::PeerFound { peer } => write!(f, "peer_found {peer}"),
            Self::PeerLost { peer } => write!(f, "peer_lost {peer}"),
            Self::DrainStarted { sessions } => write!(f, "drain_started {sessions} sessions"),
        }
    }
}
