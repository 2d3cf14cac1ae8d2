//! The events that a node emits. Logs, traces, metrics and invariant checkers all consume this one
//! stream.

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use weir_policy::correction::DriftKind;
use weir_policy::ids::{FeedName, SessionId, SubscriptionId, SystemVersion, WorkerId};
use weir_policy::scheduling::Lane;
use weir_protocol::alarms::Alarm;
use weir_protocol::problem::ProblemKind;
use weir_protocol::stream::frame::EndReason;
use weir_protocol::values::timestamp::Timestamp;
use weir_solver::MethodName;
use weir_solver::advanced::{Correction, Strategy};

use crate::measurement::Measurement;

/// Something that happened on a node, such as a session opening, a time slice finishing or a peer
/// being lost. Logs, metrics, traces and the simulator's checks are built from these.
#[derive(Debug, Clone, PartialEq)]
pub enum Event {
    Measured(Measurement),
    RequestServed(Box<ServedRequest>),
    /// A WebSocket or MCP message was denied for its caller's credential, permissions or rate limit.
    MessageDenied(ProblemKind, Requester),
    /// The access file has become invalid, so its keys and tokens are rejected.
    AccessSuspended,
    /// The access file is valid again.
    AccessResumed,
    /// The periodic reading of the TLS certificate's expiry.
    TlsCertificateChecked {
        expires_at: Timestamp,
    },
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
        lane: Lane,
        waited: Duration,
    },
    QuantumDone {
        session: SessionId,
        worker: WorkerId,
        iteration: u64,
        updates: u64,
        elapsed: Duration,
        /// The system version and residual norm of the last solver state published during this time
        /// slice of the solve, if any.
        state: Option<PublishedState>,
    },
    QuantumFailed {
        session: SessionId,
        worker: WorkerId,
        message: String,
        backtrace: String,
    },
    /// A worker has started a background setup, such as a factorization, for a live session.
    SetupStarted {
        session: SessionId,
        worker: WorkerId,
        strategy: Strategy,
        waited: Duration,
    },
    /// A worker has completed a background setup, such as a factorization, and is returning the
    /// result to its session.
    SetupDone {
        session: SessionId,
        worker: WorkerId,
        strategy: Strategy,
        elapsed: Duration,
    },
    /// A session's background setup, such as a factorization, was lost because its worker panicked.
    SetupFailed {
        session: SessionId,
        worker: WorkerId,
        strategy: Strategy,
        message: String,
        backtrace: String,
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
    /// A session's residual has risen or departed from the true `b − A x`, or verification found
    /// faulty rows.
    DriftDetected {
        session: SessionId,
        kind: DriftKind,
        /// Relative deviation of the residual from its expected value or, for corrupted rows, the
        /// fraction of the sampled rows that is affected.
        severity: f64,
    },
    Corrected {
        session: SessionId,
        correction: Correction,
    },
    CostsAccepted {
        session: SessionId,
        /// The version of the session's system `A x = b` after the last of the updates that were
        /// just accepted.
        system_version: SystemVersion,
        updates: u64,
        /// Time from the arrival of the first of a group of updates until the session accepted the
        /// group.
        waited: Duration,
    },
    /// These alarms have become durable.
    AlarmsRaised {
        session: SessionId,
        alarms: Vec<Arc<Alarm>>,
    },
    /// A session has started on this node with these earlier alarms, whose states still hold.
    AlarmsActive {
        session: SessionId,
        alarms: Vec<Arc<Alarm>>,
    },
    FramesConflated {
        session: SessionId,
        subscription: SubscriptionId,
        count: u64,
    },
    HeartbeatSent {
        session: SessionId,
    },
    /// A session was restored from the store.
    SessionRestored {
        session: SessionId,
        durable_version: SystemVersion,
        epoch: u64,
        /// Whether another node owned the session before.
        is_takeover: bool,
    },
    /// A session could not be restored from its stored records.
    RestoreFailed {
        session: SessionId,
        error: String,
    },
    /// Writes to the store or lease renewals have started to fail.
    StoreFailing {
        error: String,
    },
    StoreRecovered,
    /// The store's settings can lose acknowledged writes, until `StoreSafe`.
    StoreUnsafe {
        reason: String,
    },
    StoreSafe,
    /// This node serves none of its persisted sessions until `LeaseRegained`.
    LeaseExpired,
    LeaseRegained,
    /// The store has lost all of its data.
    StoreErased,
    /// The store lacks a durable version of a session that this node has owned.
    SessionLost {
        session: SessionId,
    },
    /// The node has saved its copy of a lost session as an export.
    CopySaved {
        session: SessionId,
        location: String,
    },
    /// The node cannot save that copy, and tries again while it runs.
    CopyFailed {
        session: SessionId,
        error: String,
    },
    /// An iteration took much longer than is `usual` for its session.
    SlowIteration {
        session: SessionId,
        elapsed: Duration,
        usual: Duration,
    },
    /// A session may have missed updates at `count` places of a feed.
    FeedGap {
        session: SessionId,
        feed: FeedName,
        count: u64,
    },
    /// The store failed to persist a session.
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
    /// A session was evicted to the store, which freed `memory_bytes`.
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
    /// Another node has acquired a lease in the shared store.
    PeerFound {
        peer: SocketAddr,
    },
    /// A peer no longer holds a lease in the shared store.
    PeerLost {
        peer: SocketAddr,
    },
    /// A request arrived from another node after being relayed `hops` times.
    Relayed {
        session: SessionId,
        hops: u8,
    },
    /// A connection with another node was closed because of an unknown key, an incompatible
    /// protocol version or an invalid message.
    LinkRejected {
        peer: Option<SocketAddr>,
        error: String,
    },
    /// This validator received a full copy of a session's `A` and `b`, against which it checks
    /// proposed solutions.
    ReplicaFetched {
        session: SessionId,
        version: SystemVersion,
    },
    /// This validator confirmed a proposed solution of `version`.
    SolutionConfirmed {
        session: SessionId,
        version: SystemVersion,
    },
    /// A copy of a session's `A` and `b` that is used for certification differs from the session's
    /// own system, although it has applied every update up to `version`.
    ReplicaMismatch {
        session: SessionId,
        version: SystemVersion,
    },
    /// A validator signed a vote that contradicts another of its own votes or the findings of other
    /// validators.
    ValidatorContradicted {
        session: SessionId,
        validator: String,
    },
    /// Too few validators signed in a session's routine ballot for a certificate to be issued. Not
    /// reported again before `QuorumRecovered`.
    QuorumMissed {
        session: SessionId,
        signed: usize,
        quorum: usize,
        /// Why each of the other validators did not sign.
        reasons: String,
    },
    /// A session that had missed its quorum has been certified, or has ended.
    QuorumRecovered {
        session: SessionId,
    },
    /// A peer claims to be a validator, but its signature does not match this node's validator
    /// list.
    ValidatorUnverified {
        peer: SocketAddr,
    },
    /// This validator could not write to its ledger, the on-disk record of what it has signed, so
    /// it cannot sign solutions.
    LedgerFailed {
        error: String,
    },
    /// A session requires certification, but this node has no validator list.
    ValidatorsMissing {
        session: SessionId,
    },
}

impl Event {
    /// Returns the session that the event concerns, if any.
    pub fn session(&self) -> Option<SessionId> {
        match self {
            Self::SessionOpened { session, .. }
            | Self::SubscriberJoined { session, .. }
            | Self::Relayed { session, .. }
            | Self::ReplicaFetched { session, .. }
            | Self::SolutionConfirmed { session, .. }
            | Self::ReplicaMismatch { session, .. }
            | Self::QuorumMissed { session, .. }
            | Self::QuorumRecovered { session }
            | Self::SessionLost { session }
            | Self::CopySaved { session, .. }
            | Self::CopyFailed { session, .. }
            | Self::SlowIteration { session, .. }
            | Self::FeedGap { session, .. }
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
            | Self::AlarmsRaised { session, .. }
            | Self::AlarmsActive { session, .. }
            | Self::FramesConflated { session, .. }
            | Self::HeartbeatSent { session }
            | Self::SessionRestored { session, .. }
            | Self::RestoreFailed { session, .. }
            | Self::DurabilityLost { session, .. }
            | Self::SessionEnded { session, .. }
            | Self::SessionEvicted { session, .. }
            | Self::SessionRemoved { session, .. } => Some(*session),
            Self::SessionRejected { .. }
            | Self::Measured(_)
            | Self::RequestServed(_)
            | Self::MessageDenied(..)
            | Self::LeaseExpired
            | Self::LeaseRegained
            | Self::StoreErased
            | Self::AccessSuspended
            | Self::AccessResumed
            | Self::TlsCertificateChecked { .. }
            | Self::StoreFailing { .. }
            | Self::StoreRecovered
            | Self::StoreUnsafe { .. }
            | Self::StoreSafe
            | Self::DrainStarted { .. }
            | Self::LinkRejected { .. }
            | Self::LedgerFailed { .. }
            | Self::ValidatorUnverified { .. }
            | Self::PeerFound { .. }
            | Self::PeerLost { .. } => None,
        }
    }
}

/// An HTTP request, as of the start of its response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServedRequest {
    pub method: &'static str,
    /// The path template, such as `/api/v1/sessions/{id}`.
    pub route: &'static str,
    pub status: u16,
    pub problem: Option<ProblemKind>,
    pub elapsed: Duration,
    pub requester: Requester,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Requester {
    /// `None` if the request was not authenticated.
    pub user: Option<Arc<str>>,
    pub client: Option<IpAddr>,
}

/// A summary of a solver state that a session published: its system version, its residual norm and
/// the latest version solved.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct PublishedState {
    pub version: SystemVersion,
    /// True residual norm `‖b − A x‖₂`.
    pub residual_norm: f64,
    /// The latest version of the system `A x = b` that the published `x` is known to solve, if any.
    pub solved: Option<SystemVersion>,
}

/// Why a subscriber stopped receiving a session's stream: it completed, disconnected, lost the
/// relaying node, or stalled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LeaveReason {
    /// The subscriber received its end frame.
    Completed,
    /// The subscriber closed the connection before the end of the stream.
    Disconnected,
    /// The node that relayed the stream lost its link or shut down. The subscriber may reconnect.
    Aborted,
    /// The subscriber consumed no frames within the stall timeout, or its queue overflowed.
    Stalled,
}

/// Why a node removed a session: it was deleted, it expired, or it had ended and was purged to free
/// capacity.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RemovalReason {
    Deleted,
    /// The session's retention period elapsed after it ended, or it reached its maximum duration
    /// while evicted.
    Expired,
    /// The session had ended, and was removed to free capacity.
    Purged,
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::SessionOpened { session, unknowns, nonzeros, method } => {
                write!(f, "session_opened {session} n={unknowns} nnz={nonzeros} {method}")
            }
            Self::Measured(measurement) => write!(f, "measured {measurement:?}"),
            Self::RequestServed(request) => {
                write!(f, "request {} {} {}", request.method, request.route, request.status)
            }
            Self::MessageDenied(problem, _) => write!(f, "message_denied {}", problem.code()),
            Self::AccessSuspended => write!(f, "access_suspended"),
            Self::AccessResumed => write!(f, "access_resumed"),
            Self::TlsCertificateChecked { expires_at } => write!(f, "tls_expiry {expires_at}"),
            Self::StoreFailing { error } => write!(f, "store_failing {error}"),
            Self::StoreRecovered => write!(f, "store_recovered"),
            Self::StoreUnsafe { reason } => write!(f, "store_unsafe {reason}"),
            Self::StoreSafe => write!(f, "store_safe"),
            Self::LeaseExpired => write!(f, "lease_expired"),
            Self::StoreErased => write!(f, "store_erased"),
            Self::LeaseRegained => write!(f, "lease_regained"),
            Self::SessionLost { session } => write!(f, "session_lost {session}"),
            Self::CopySaved { session, location } => write!(f, "copy_saved {session} {location}"),
            Self::CopyFailed { session, error } => write!(f, "copy_failed {session} {error}"),
            Self::SlowIteration { session, elapsed, usual } => {
                write!(f, "slow_iteration {session} took {elapsed:?} instead of {usual:?}")
            }
            Self::FeedGap { session, feed, count } => {
                write!(f, "feed_gap {session} {feed} {count}")
            }
            Self::AlarmsRaised { session, alarms } => {
                write!(f, "alarms_raised {session} {}", alarms.len())
            }
            Self::AlarmsActive { session, alarms } => {
                write!(f, "alarms_active {session} {}", alarms.len())
            }
            Self::QuorumRecovered { session } => write!(f, "quorum_recovered {session}"),
            Self::SessionRejected { reason } => write!(f, "session_rejected {reason}"),
            Self::SubscriberJoined { session, subscription } => {
                write!(f, "subscriber_joined {session} #{}", subscription.0)
            }
            Self::SubscriberLeft { session, subscription, cause } => {
                write!(f, "subscriber_left {session} #{} {cause:?}", subscription.0)
            }
            Self::QuantumStarted { session, worker, waited, .. } => {
                write!(f, "quantum_started {session} {worker} waited {waited:?}")
            }
            Self::QuantumDone { session, worker, iteration, updates, elapsed, .. } => write!(
                f,
                "quantum_done {session} {worker} iteration {iteration} updates {updates} took {elapsed:?}"
            ),
            Self::QuantumFailed { session, worker, message, .. } => {
                write!(f, "quantum_failed {session} {worker} {message}")
            }
            Self::SetupStarted { session, worker, strategy, waited } => {
                write!(f, "setup_started {session} {worker} {strategy} waited {waited:?}")
            }
            Self::SetupDone { session, worker, strategy, elapsed } => {
                write!(f, "setup_done {session} {worker} {strategy} took {elapsed:?}")
            }
            Self::SetupFailed { session, worker, strategy, message, .. } => {
                write!(f, "setup_failed {session} {worker} {strategy} {message}")
            }
            Self::Prepared { session, description, elapsed } => {
                write!(f, "prepared {session} {description} took {elapsed:?}")
            }
            Self::MethodSwitched { session, from, to } => {
                write!(f, "method_switched {session} {from} to {to}")
            }
            Self::DriftDetected { session, kind, severity } => {
                write!(f, "drift_detected {session} {} severity {severity:.3}", kind.as_str())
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
            Self::SessionRestored { session, durable_version, epoch, .. } => {
                write!(
                    f,
                    "session_restored {session} at version {} epoch {epoch}",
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
                write!(f, "link_rejected unknown peer: {error}")
            }
            Self::ReplicaFetched { session, version } => {
                write!(f, "replica_fetched {session} at version {}", version.0)
            }
            Self::SolutionConfirmed { session, version } => {
                write!(f, "solution_confirmed {session} at version {}", version.0)
            }
            Self::ReplicaMismatch { session, version } => {
                write!(f, "replica_mismatch {session} at version {}", version.0)
            }
            Self::ValidatorContradicted { session, validator } => {
                write!(f, "contradicted {session} {validator}")
            }
            Self::QuorumMissed { session, signed, quorum, .. } => {
                write!(f, "quorum_missed {session}: {signed} signed, {quorum} required")
            }
            Self::ValidatorUnverified { peer } => {
                write!(f, "validator_unverified {peer}")
            }
            Self::ValidatorsMissing { session } => {
                write!(f, "validators_missing {session}")
            }
            Self::LedgerFailed { error } => write!(f, "ledger_failed {error}"),
            Self::PeerFound { peer } => write!(f, "peer_found {peer}"),
            Self::PeerLost { peer } => write!(f, "peer_lost {peer}"),
            Self::DrainStarted { sessions } => write!(f, "drain_started {sessions} sessions"),
        }
    }
}
