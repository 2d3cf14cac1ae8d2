//! Frequent counts and durations. They feed metrics and spans, but not logs or simulation traces.

use std::time::Duration;

use weir_policy::ids::{SessionId, SystemVersion};
use weir_policy::reports::membership::AgentState;
use weir_policy::tenant_quota::QuotaKind;
use weir_protocol::problem::ProblemKind;
use weir_protocol::status::cluster::TimedOperation;
use weir_solver::MethodName;
use weir_solver::advanced::Strategy;

use crate::origin::SpanIds;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Measurement {
    /// The response to a request for a stream or a WebSocket has started.
    StreamOpened {
        elapsed: Duration,
    },
    /// A session's solve from scratch has converged, or has ended for the reason in `outcome`.
    Solve {
        method: MethodName,
        outcome: &'static str,
        elapsed: Duration,
    },
    /// A live session has solved its system after updates, or has found it unsolvable.
    IncrementalSolve {
        strategy: Option<Strategy>,
        is_solved: bool,
    },
    /// A quantum has run `count` iterations. `each` is their mean duration, if it published a state.
    Iterations {
        method: MethodName,
        count: u64,
        each: Option<Duration>,
    },
    /// The solution includes `count` more updates, the first of which arrived `elapsed` ago.
    UpdatesSettled {
        count: u64,
        elapsed: Duration,
    },
    /// The solution includes a batch of updates that was sent within the span `parent`.
    TracedUpdateSettled {
        parent: SpanIds,
        elapsed: Duration,
    },
    /// A client was sent the outcomes of its updates.
    UpdatesAcknowledged {
        accepted: u64,
        duplicate: u64,
    },
    UpdateRejected(ProblemKind),
    /// A session has applied this many reports with values.
    AgentReports(u64),
    /// An agent has joined a session or departed from it.
    AgentChanged(AgentState),
    /// A client's new session was not admitted by any node.
    SessionRejected {
        reason: &'static str,
    },
    /// A tenant's quota has rejected a request, an update or a restore, or has stopped a session.
    QuotaExceeded(QuotaKind),
    /// A query has found no cached factorization of its matrix, and has built one.
    QueryFactorized,
    Verification {
        outcome: VerificationOutcome,
        elapsed: Duration,
    },
    /// A ballot has reached its quorum.
    Certificate {
        session: SessionId,
        version: SystemVersion,
        elapsed: Duration,
    },
    /// A ballot has closed without a quorum.
    BallotFailed,
    StoreCall {
        operation: StoreOperation,
        elapsed: Duration,
        has_failed: bool,
    },
    /// This node has served a client's request that another node relayed.
    RelayedRequest {
        operation: &'static str,
        elapsed: Duration,
    },
    /// A subscriber has become slow, or has caught up or left.
    SubscriberLag {
        is_slow: bool,
    },
}

/// `count` operations, each of which took `elapsed`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LatencySample {
    pub operation: TimedOperation,
    pub elapsed: Duration,
    pub count: u64,
}

impl Measurement {
    /// Returns the sample that the Prometheus histograms and the HDR histograms both record.
    pub fn latency(self) -> Option<LatencySample> {
        let (operation, elapsed, count) = match self {
            Self::StreamOpened { elapsed } => (TimedOperation::InitialConnection, elapsed, 1),
            Self::Iterations { each, .. } => (TimedOperation::IterationUpdate, each?, 1),
            Self::UpdatesSettled { count, elapsed } => {
                (TimedOperation::CostPropagation, elapsed, count)
            }
            Self::Verification { elapsed, .. } => (TimedOperation::VerificationProbe, elapsed, 1),
            Self::Certificate { elapsed, .. } => (TimedOperation::SwarmConsensus, elapsed, 1),
            _ => return None,
        };
        Some(LatencySample { operation, elapsed, count })
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum VerificationOutcome {
    Passed,
    /// The checked rows are intact, but `x` does not meet the tolerance yet.
    Unconverged,
    /// A checked row is corrupted, or differs from its maintained residual.
    Faulty,
}

impl VerificationOutcome {
    pub const ALL: [Self; 3] = [Self::Passed, Self::Unconverged, Self::Faulty];

    pub fn as_str(self) -> &'static str {
        match self {
            Self::Passed => "passed",
            Self::Unconverged => "unconverged",
            Self::Faulty => "faulty",
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StoreOperation {
    Commit,
    Acquire,
    RenewLease,
}

impl StoreOperation {
    pub const ALL: [Self; 3] = [Self::Commit, Self::Acquire, Self::RenewLease];

    pub fn as_str(self) -> &'static str {
        match self {
            Self::Commit => "commit",
            Self::Acquire => "acquire",
            Self::RenewLease => "renew_lease",
        }
    }
}
