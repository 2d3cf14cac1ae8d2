//! The binary records in which sessions are persisted: a checkpoint of the session, and the updates
//! accepted after it.
//!
//! Every record carries a checksum, and a session's records also carry its ID, so that corrupted,
//! truncated or misplaced records are detected.
//!
//! This file defines the types that the server uses. `envelope` adds and checks what surrounds the
//! body of a record, and the other files have the stored types. Those belong to the format alone, and
//! are encoded as MessagePack with the names of their fields. A long list is a table with one array
//! of raw bytes per column.
//!
//! # Changing a stored type
//!
//! - A new field is an `Option`, or has `#[serde(default)]`. It needs no new version, because a reader
//!   ignores the fields that it does not know.
//! - If a reader that ignores the field would misread the record, it is a
//!   [`Feature`](weir_policy::formats::Feature), which the writer lists in the header of the records that
//!   use it. The same goes for a new variant or method name. Earlier versions then refuse those records,
//!   and name the feature.
//! - The name of a field is never reused, and its type never changes.

mod agents;
mod alarms;
mod close_marker;
mod digest;
mod earlier;
mod edits;
mod envelope;
mod feeds;
mod history;
mod inputs;
mod keys;
mod network;
mod network_edits;
mod options;
mod report;
mod roster;
mod rounding;
#[cfg(test)]
mod samples;
mod session;
#[cfg(test)]
mod tests;
mod updates;
mod values;
mod votes;

use std::sync::Arc;

pub use close_marker::{CloseMarker, close_marker_from_bytes, close_marker_to_bytes};
pub use digest::request_digest;
pub use feeds::{FeedBatch, FeedEntry, feed_update_from_bytes, feed_update_to_bytes};
pub use roster::{roster_from_bytes, roster_to_bytes};
pub use updates::{LoggedUpdates, updates_from_bytes, updates_to_bytes};
use weir_policy::access::Tenant;
use weir_policy::epochs::EpochHistory;
use weir_policy::history::HistorySpan;
use weir_policy::idempotency::{AppliedUpdate, Content, IdempotencyTable};
use weir_policy::ids::{SessionId, SystemVersion, UpdateSource};
use weir_policy::reports::{CostReport, Reports};
use weir_policy::stored_bytes::{checkpoint_bytes, network_bytes};
use weir_solver::advanced::{RoundingErrors, SolverExt};
use weir_solver::{CsrMatrix, Network, Options, Solver, Update};

use crate::alarms::AlarmLog;
use crate::stream::options::StreamOptions;
use crate::values::provenance::Provenance;
use crate::values::timestamp::Timestamp;

/// Version of the encoding of records. New fields and features do not change it.
pub const RECORD_FORMAT: u8 = 17;

/// Everything that is persisted to restore a session after a restart: its identity, its options,
/// and a checkpoint of `A`, `b` and `x`.
#[derive(Debug, Clone, PartialEq)]
pub struct SessionRecord {
    pub session: SessionId,
    pub tenant: Tenant,
    pub opened_at: Timestamp,
    /// Time at which a client last used the session.
    pub last_activity: Timestamp,
    /// Whether the session ends when its last subscriber disconnects.
    pub is_attached: bool,
    pub options: Options,
    pub stream: StreamOptions,
    pub epochs: EpochHistory,
    pub checkpoint: Checkpoint,
    pub alarms: AlarmLog,
    /// Present if the session has a history, and the record is for the store.
    pub history: Option<CheckpointHistory>,
}

/// What connects a checkpoint to the log before it.
#[derive(Debug, Clone, PartialEq)]
pub struct CheckpointHistory {
    pub span: HistorySpan,
    /// That of the checkpoint's version.
    pub provenance: Provenance,
    /// The version with which the checkpoint's epoch has started, unless it is the first epoch.
    pub restored_from: Option<SystemVersion>,
    /// The latest updates that the checkpoint includes. The log before it may lack any of them, because
    /// their write has failed or was superseded.
    pub unlogged: Vec<UpdateRecord>,
}

impl SessionRecord {
    /// Estimates the memory for exporting this, apart from the text.
    pub fn encoding_bytes(&self) -> u64 {
        self.checkpoint.encoding_bytes() + 2 * self.alarms.memory_bytes()
    }
}

/// A snapshot of a session's `A`, `b` and `x` at one system version, with its idempotency keys and
/// agents' reports, from which it can be restored.
#[derive(Debug, Clone, PartialEq)]
pub struct Checkpoint {
    /// The matrix `A`, n × n.
    pub matrix: CsrMatrix,
    /// The right-hand side `b`, of length n.
    pub b: Vec<f64>,
    pub network: Option<Network>,
    pub rounding: RoundingErrors,
    /// The current iterate, of length n. It may not have converged.
    pub x: Vec<f64>,
    pub version: SystemVersion,
    /// Idempotency keys of recently applied updates, used to detect duplicates.
    pub accepted: IdempotencyTable,
    pub reports: Reports,
}

impl Checkpoint {
    /// Estimates the memory for exporting this, apart from the text. A network is first converted
    /// to its definition.
    fn encoding_bytes(&self) -> u64 {
        let history_bytes = self.accepted.memory_bytes() + self.reports.memory_bytes();
        checkpoint_bytes(self.b.len(), self.matrix.nnz())
            + 3 * (network_bytes(self.network.as_ref()) + history_bytes)
            + 2 * self.rounding.memory_bytes()
    }

    /// Copies the solver's system and `x`, as a new session has them. O(nnz).
    pub fn from_solver(solver: &mut Solver) -> Self {
        Self {
            matrix: solver.matrix(),
            b: solver.b().to_vec(),
            network: solver.network().cloned(),
            rounding: solver.rounding_errors().clone(),
            x: solver.iterate(),
            version: SystemVersion(solver.version()),
            accepted: IdempotencyTable::default(),
            reports: Reports::for_network(solver.network()),
        }
    }
}

/// An accepted update of `A` or `b`, as persisted in the session's log so that it can be replayed
/// on top of a checkpoint.
#[derive(Debug, Clone, PartialEq)]
pub struct UpdateRecord {
    /// The edits that were applied to the system.
    pub delta: Arc<Update>,
    /// The plain edits of `A` and `b` that `delta` amounted to, if they differ from it. They are for
    /// the validators, and are not persisted.
    pub translated: Option<Update>,
    /// The agent's report from which `delta` was derived, if any.
    pub report: Option<Box<CostReport>>,
    pub source: Option<UpdateSource>,
    /// The digest of the update as it was sent, if `delta` lacks values of it that were superseded.
    pub sent_digest: Option<u64>,
    /// When a client has edited inputs, in microseconds since the Unix epoch, if `delta` does that.
    pub inputs_edited_at: Option<i64>,
    /// Present if the session has a history.
    pub provenance: Option<Box<Provenance>>,
    /// The system version that the update produced.
    pub version: SystemVersion,
}

impl UpdateRecord {
    /// Returns what recognizes a retry of the update. O(edits).
    pub fn applied(&self) -> AppliedUpdate {
        let content_digest = self.sent_digest.unwrap_or_else(|| self.delta.digest());
        AppliedUpdate { version: self.version, content_digest }
    }
}

/// Why a binary record from the store could not be decoded: it is missing, truncated or corrupted,
/// has the wrong kind or session, or is from another version.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RecordError {
    #[error("the next record is missing or corrupted")]
    Missing,
    #[error("truncated record: length {bytes} is less than the header size")]
    TooShort { bytes: usize },
    #[error(
        "unsupported record format: expected {RECORD_FORMAT}, found {found}; use the version of \
         weir that wrote it"
    )]
    UnsupportedFormat { found: u8 },
    #[error("the record needs the feature `{0}`, which this version lacks; upgrade weir")]
    UnsupportedFeature(String),
    #[error("checksum mismatch: the record is corrupted or truncated")]
    DigestMismatch,
    #[error("the record has the wrong kind or belongs to another session")]
    WrongKindOrSession,
    #[error("malformed record: {0}")]
    Malformed(String),
}

impl RecordError {
    /// Returns whether the record is intact, but from a version of weir that this one cannot read.
    pub fn is_unsupported(&self) -> bool {
        matches!(self, Self::UnsupportedFormat { .. } | Self::UnsupportedFeature(_))
    }

    fn malformed(cause: impl ToString) -> Self {
        Self::Malformed(cause.to_string())
    }
}
