//! The reads of a session, and their results.
//!
//! A new read is one line in the table below, and one arm in `Solve::run_query`. It then runs in
//! the first quantum after all earlier updates, and any node of a cluster can serve it.

mod alarms;
mod inputs;
mod solution;

use std::time::Duration;

pub use alarms::{AlarmWait, AlarmsQuery, Since, StateChanges, StateChangesQuery};
pub use inputs::{InputSelection, InputsQuery, InputsResult};
use serde::{Deserialize, Serialize};
pub(crate) use solution::relative_residual;
pub use solution::{ReadResult, ReadSolution, SolutionState, Unknowns};
use weir_layout::picture::Picture;
use weir_policy::formats::Feature;
use weir_policy::ids::{SystemVersion, UpdateSource};
use weir_policy::verification::Verdict;
use weir_protocol::alarms::AlarmList;
use weir_protocol::json::is_default;
use weir_protocol::live_options::{LiveOptions, OptionChanges};
use weir_protocol::queries::entries::EntriesOptions;
use weir_protocol::queries::system::SystemSnapshot;
use weir_protocol::status::{AgentStatus, SessionStatus};
use weir_protocol::storage::record::{Checkpoint, SessionRecord};
use weir_runtime::measurement::VerificationOutcome;
use weir_solver::advanced::Claim;
use weir_solver::advanced::entries::EntryResult;
use weir_solver::{Id, OutputSelection, OutputValue};

use crate::error::NodeError;

/// The argument of one variant of [`Query`], which determines the type of its result.
pub trait TypedQuery: Into<Query> {
    type Result;

    /// Unwraps the result.
    ///
    /// # Errors
    /// [`NodeError::RelayFailed`] if it belongs to another kind of query.
    fn extract(result: QueryResult) -> Result<Self::Result, NodeError>;
}

/// Defines [`Query`] and [`QueryResult`] from lines `"name" Variant(Argument) -> Result;`.
macro_rules! queries {
    ($($(#[$attribute:meta])* $name:literal $variant:ident($argument:ty) -> $result:ty;)*) => {
        /// A read of a session.
        #[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
        pub enum Query {
            $($(#[$attribute])* $variant($argument),)*
        }

        /// The result of a [`Query`], in the variant of the same name.
        #[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
        pub enum QueryResult {
            $($(#[$attribute])* $variant(Box<$result>),)*
            /// The worker's part of a `Record`, which the session completes.
            #[serde(skip)]
            Checkpoint(Box<Checkpoint>),
        }

        impl Query {
            /// Returns the name for metrics and logs.
            pub fn name(&self) -> &'static str {
                match self {
                    $(Self::$variant(_) => $name,)*
                }
            }
        }

        $(
            impl From<$argument> for Query {
                fn from(argument: $argument) -> Self {
                    Self::$variant(argument)
                }
            }

            impl TypedQuery for $argument {
                type Result = $result;

                fn extract(result: QueryResult) -> Result<$result, NodeError> {
                    match result {
                        QueryResult::$variant(result) => Ok(*result),
                        _ => Err(NodeError::RelayFailed),
                    }
                }
            }
        )*
    };
}

queries! {
    /// The status. It is returned at once, and an evicted session is not restored for it.
    "status" Status(GetStatus) -> SessionStatus;
    /// The indices of these unknowns. They are returned at once.
    "labels" Labels(Vec<Id>) -> Vec<u32>;
    /// The status and `x`.
    "read" Solution(ReadSolution) -> ReadResult;
    /// Selected entries of a live session's `x`, to the requested accuracy or the best that its
    /// current `x`, error bound and factorization allow.
    "entries" Entries(EntriesQuery) -> EntriesResult;
    /// The values of outputs for the current `x`.
    "outputs" Outputs(OutputSelection) -> OutputsResult;
    /// The agents of a live session, ordered by name.
    "agents" Agents(GetAgents) -> Vec<AgentStatus>;
    /// A copy of `A` and `b`.
    "system" System(GetSystem) -> SystemSnapshot;
    /// The values of inputs, with their reporters and quality.
    "inputs" Inputs(InputsQuery) -> InputsResult;
    /// The durable alarms after a given one.
    "alarms" Alarms(AlarmsQuery) -> AlarmList;
    /// The changes of state between two reads of a watch. They are returned at once, and need not be
    /// durable, because frames do not wait for the store either.
    "changes" StateChanges(StateChangesQuery) -> StateChanges;
    /// The options that can be changed. They are returned at once.
    "options" Options(GetOptions) -> LiveOptions;
    /// The same after a change, once that is durable. Unlike the other queries, this one writes, but it
    /// too can be repeated.
    "change_options" ChangeOptions(OptionChanges) -> LiveOptions;
    /// A check of `x` against the recomputed residuals of some rows. Not sent between nodes.
    #[serde(skip)]
    "probes" Probes(RowSample) -> ProbeResult;
    /// A copy of everything that a live session persists. Not sent between nodes.
    #[serde(skip)]
    "record" Record(GetRecord) -> SessionRecord;
    /// Whether an update with any of these idempotency keys may have been applied. Not sent between
    /// nodes.
    #[serde(skip)]
    "keys" AnyApplied(Vec<UpdateSource>) -> bool;
}

pub type QueryReply = Result<QueryResult, NodeError>;

impl Query {
    /// Returns whether the session runs the query on a worker, after all earlier updates.
    pub fn needs_worker(&self) -> bool {
        !matches!(
            self,
            Self::Status(_)
                | Self::Labels(_)
                | Self::Solution(_)
                | Self::Alarms(_)
                | Self::StateChanges(_)
                | Self::Options(_)
        )
    }

    /// Returns the feature without which a node cannot decode the query.
    pub fn feature(&self) -> Option<Feature> {
        match self {
            Self::Inputs(_) => Some(Feature::Inputs),
            Self::Alarms(_) | Self::StateChanges(_) => Some(Feature::Alarms),
            Self::Options(_) | Self::ChangeOptions(_) => Some(Feature::History),
            _ => None,
        }
    }

    /// Returns whether every index in the query is less than `unknowns`.
    pub fn is_in_range(&self, unknowns: usize) -> bool {
        match self {
            Self::Entries(request) => request.entries.iter().all(|entry| *entry < unknowns),
            Self::Probes(RowSample::Rows(rows)) => {
                rows.iter().all(|row| (*row as usize) < unknowns)
            }
            _ => true,
        }
    }
}

/// Allows an untyped query wherever a typed one is accepted.
impl TypedQuery for Query {
    type Result = QueryResult;

    fn extract(result: QueryResult) -> QueryReply {
        Ok(result)
    }
}

/// The argument of [`Query::Status`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct GetStatus;

/// The argument of [`Query::Options`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct GetOptions;

/// The argument of [`Query::Agents`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct GetAgents;

/// The argument of [`Query::System`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct GetSystem;

/// The argument of [`Query::Record`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct GetRecord;

/// A request for selected entries of the solution, with the required accuracy and a work limit.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct EntriesQuery {
    pub entries: Vec<usize>,
    pub options: EntriesOptions,
}

/// The rows of `A x = b` whose residuals are recomputed to verify a solution: random samples,
/// given rows, or all rows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RowSample {
    /// `probes` samples of rows, drawn from `seed` when the query runs, because a replacement can
    /// change the number of rows until then.
    Random {
        probes: usize,
        seed: u64,
    },
    /// These distinct rows.
    Rows(Vec<u32>),
    All,
}

/// The values of outputs, all for one system version.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct OutputsResult {
    pub system_version: SystemVersion,
    /// Whether `x` meets its tolerance at that version.
    pub converged: bool,
    #[serde(default)]
    pub doubtful_inputs: usize,
    /// The highest version that has raised an alarm. Set by the session.
    #[serde(default)]
    pub alarm_version: Option<SystemVersion>,
    pub values: Vec<OutputValue>,
}

/// Selected entries of a live session's solution, all for one system version.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct EntriesResult {
    pub system_version: SystemVersion,
    pub unknowns: usize,
    pub nonzeros: usize,
    /// Whether the session's current `x` meets its tolerance.
    pub converged: bool,
    /// Whether the session may have missed updates of a feed. Set by the session.
    #[serde(default, skip_serializing_if = "is_default")]
    pub missed_feed_updates: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    pub doubtful_inputs: usize,
    /// The requested entries of `x` in request order, each with its computation time.
    pub entries: Vec<(EntryResult, Duration)>,
    /// Their labels, if the system has any.
    pub labels: Option<Vec<String>>,
    pub touched_entries: u64,
    pub elapsed: Duration,
}

/// The result of checking a session's `x` against sampled or all rows of `A x = b`, with the system
/// version and iteration that were checked.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ProbeResult {
    pub system_version: SystemVersion,
    pub iteration: u64,
    pub claim: Claim,
    pub verdict: Verdict,
    /// Whether faulty rows were found and the session will correct them.
    pub is_being_corrected: bool,
    pub elapsed: Duration,
}

impl ProbeResult {
    pub fn outcome(&self) -> VerificationOutcome {
        match self.verdict.faults.first_row {
            Some(_) => VerificationOutcome::Faulty,
            None if self.claim.is_settled => VerificationOutcome::Passed,
            None => VerificationOutcome::Unconverged,
        }
    }
}

/// The layout for drawing a session's `x`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct SessionPicture {
    pub system_version: SystemVersion,
    pub unknowns: usize,
    /// The layout for drawing `x` as an image; `None` if the structure of the matrix gives no
    /// useful layout.
    pub picture: Option<Picture>,
}
