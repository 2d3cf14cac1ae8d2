//! The binary records in which sessions are persisted: a checkpoint of the session, and the updates
//! accepted after it.
//!
//! Every record carries a checksum, and a session's records also carry its ID, so that corrupted,
//! truncated or misplaced records are detected.
//!
//! This file defines the types that the server uses. `envelope` adds and checks the header of a
//! record, and each other file has the layout of one kind of payload. Payloads are encoded with
//! postcard, which stores no field names, so the order of the fields is part of the format.

mod close_marker;
mod digest;
mod envelope;
mod feeds;
mod options;
mod roster;
mod session;
mod updates;

use std::sync::Arc;

pub use close_marker::{close_marker_from_bytes, close_marker_to_bytes};
pub use digest::request_digest;
pub use feeds::{
    feed_update_from_bytes, feed_update_to_bytes, journal_from_bytes, journal_to_bytes,
    split_cursors, with_cursors,
};
pub use roster::{roster_from_bytes, roster_to_bytes};
use weir_policy::access::Tenant;
use weir_policy::epochs::EpochHistory;
use weir_policy::idempotency::IdempotencyTable;
use weir_policy::ids::{SessionId, SystemVersion, UpdateSource};
use weir_policy::reports::{CostReport, Reports};
use weir_policy::stored_bytes::{checkpoint_bytes, network_bytes};
use weir_solver::{CsrMatrix, Network, Options, Solver, Update};

use crate::stream::options::StreamOptions;
use crate::values::timestamp::Timestamp;

/// Version of everything that is stored. Increment it whenever the layout of a record or a store
/// changes. The header of a record must stay as it is, so that any version of weir can tell
/// an unknown format from corruption.
pub const FORMAT_VERSION: u8 = 16;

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
    pub fn encoding_bytes(&self) -> u64 {
        let history_bytes = self.accepted.memory_bytes() + self.reports.memory_bytes();
        checkpoint_bytes(self.b.len(), self.matrix.nnz())
            + 3 * (network_bytes(self.network.as_ref()) + history_bytes)
    }

    /// Copies the solver's system and `x`, without idempotency keys or reports. O(nnz).
    pub fn from_solver(solver: &mut Solver) -> Self {
        Self {
            matrix: solver.matrix(),
            b: solver.b().to_vec(),
            network: solver.network().cloned(),
            x: solver.iterate(),
            version: SystemVersion(solver.version()),
            accepted: IdempotencyTable::default(),
            reports: Reports::default(),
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
    /// The system version that the update produced.
    pub version: SystemVersion,
}

/// Why a binary record from the store could not be decoded: it is missing, truncated or corrupted,
/// or has the wrong format version, kind or session.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RecordError {
    #[error("the next record is missing or corrupted")]
    Missing,
    #[error("truncated record: length {bytes} is less than the header size")]
    TooShort { bytes: usize },
    #[error(
        "unsupported record format: expected {FORMAT_VERSION}, found {found}; use the version of \
         weir that wrote it"
    )]
    UnsupportedFormat { found: u8 },
    #[error("checksum mismatch: the record is corrupted or truncated")]
    DigestMismatch,
    #[error("the record has the wrong kind or belongs to another session")]
    WrongKindOrSession,
    #[error("malformed record: {0}")]
    Malformed(String),
}

#[cfg(test)]
mod tests {
    use std::num::NonZeroU64;
    use std::time::Duration;

    use proptest::prelude::*;
    use weir_policy::idempotency::AppliedUpdate;
    use weir_policy::ids::{FrameSequence, UpdateKey};
    use weir_policy::publish_interval::UpdateEvery;
    use weir_solver::advanced::PartialXLimit;
    use weir_solver::{Change, MethodName, PreconditionerName, gallery};

    use super::envelope::{DIGEST, VERSION_OFFSET, record_digest};
    use super::*;

    fn record() -> SessionRecord {
        let (matrix, b) = gallery::diagonally_dominant(40, 200, 3).unwrap().into_parts();
        let mut accepted = IdempotencyTable::default();
        let source =
            UpdateSource { node: "meter".to_owned(), key: UpdateKey::Sequence(4), sent_at: None };
        accepted.insert(source, AppliedUpdate::new(&Update::default(), SystemVersion(2)));

        SessionRecord {
            last_activity: Timestamp { unix_microseconds: 77 },
            session: SessionId::from_random_bits(7),
            tenant: Tenant::new("grid"),
            opened_at: Timestamp { unix_microseconds: 1_700_000_000_000_001 },
            is_attached: true,
            options: Options {
                method: MethodName::Cg,
                preconditioner: Some(PreconditionerName::Amg),
                tolerance: 1e-9,
                ..Options::default()
            },
            stream: StreamOptions {
                max_x_partial_entries: PartialXLimit::All,
                update_every: UpdateEvery::Every(NonZeroU64::MIN),
                live: true,
                time_budget: Some(Duration::from_millis(1_500)),
                linger: Some(Duration::from_secs(9)),
                swarm_agreement: Some(0.95),
                agent_time_to_live: Some(Duration::from_secs(5)),
                ..StreamOptions::default()
            },
            epochs: EpochHistory::default(),
            checkpoint: Checkpoint {
                x: b.iter().map(|value| value / 3.0).collect(),
                network: None,
                matrix,
                b,
                version: SystemVersion(17),
                accepted,
                reports: Reports::default(),
            },
        }
    }

    fn updates() -> Vec<UpdateRecord> {
        let mut delta = Update::default();
        delta.edit_b(3, Change::Add(0.1), None);
        delta.edit_b(4, Change::Set(-0.0), Some(f64::MIN_POSITIVE));
        delta.edit_entry(1, 39, Change::Set(2.5), Some(0.0));
        let key = UpdateKey::Id("x".into());
        let source = UpdateSource { node: "é".to_owned(), key, sent_at: Some(i64::MAX) };
        let version = SystemVersion(18);
        let keyed = UpdateRecord {
            delta: Arc::new(delta),
            translated: None,
            report: None,
            source: Some(source),
            version,
        };
        let empty = UpdateRecord {
            translated: None,
            report: None,
            delta: Arc::new(Update::default()),
            source: None,
            version: SystemVersion(u64::MAX),
        };
        vec![keyed, empty]
    }

    #[test]
    fn session_record_round_trips_exactly() {
        let record = record();
        let decoded = SessionRecord::from_bytes(record.session, &record.to_bytes()).unwrap();
        assert_eq!((decoded.opened_at, decoded.is_attached), (record.opened_at, true));
        assert_eq!((decoded.options, decoded.stream), (record.options, record.stream));
        assert_eq!(decoded.tenant, record.tenant);
        let decoded = decoded.checkpoint;
        let original = record.checkpoint;
        assert_eq!(
            (decoded.matrix, decoded.b, decoded.x),
            (original.matrix, original.b, original.x)
        );
        assert_eq!(decoded.version, original.version);
        assert_eq!(decoded.accepted, original.accepted);
    }

    #[test]
    fn other_format_versions_are_rejected() {
        let record = record();
        for found in [FORMAT_VERSION - 1, FORMAT_VERSION + 1] {
            let mut bytes = record.to_bytes();
            bytes[VERSION_OFFSET] = found;
            let digest = record_digest(&bytes);
            bytes[DIGEST].copy_from_slice(&digest);
            let decoded = SessionRecord::from_bytes(record.session, &bytes);
            assert_eq!(decoded.err(), Some(RecordError::UnsupportedFormat { found }));
        }
    }

    #[test]
    fn update_records_round_trip_in_order() {
        let session = SessionId::from_random_bits(7);
        let bytes = UpdateRecord::to_bytes(session, &updates());
        assert_eq!(UpdateRecord::from_bytes(session, &bytes), Ok(updates()));
        let other = SessionId::from_random_bits(8);
        assert_eq!(UpdateRecord::from_bytes(other, &bytes), Err(RecordError::WrongKindOrSession));
        let close_marker = close_marker_to_bytes(session, FrameSequence(5));
        assert_eq!(close_marker_from_bytes(session, &close_marker), Ok(FrameSequence(5)));
        assert_eq!(
            close_marker_from_bytes(other, &close_marker),
            Err(RecordError::WrongKindOrSession)
        );
        assert_eq!(close_marker_from_bytes(session, &bytes), Err(RecordError::WrongKindOrSession));
        let as_session = SessionRecord::from_bytes(session, &bytes);
        assert_eq!(as_session.err(), Some(RecordError::WrongKindOrSession));
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(500))]

        #[test]
        fn corrupted_or_truncated_record_is_rejected(
            position in any::<prop::sample::Index>(),
            mask in 1_u8..=255,
            cut in any::<prop::sample::Index>(),
        ) {
            let session = record().session;
            for bytes in [record().to_bytes(), UpdateRecord::to_bytes(session, &updates())] {
                let mut corrupted = bytes.clone();
                corrupted[position.index(bytes.len())] ^= mask;
                let truncated = &bytes[..cut.index(bytes.len())];
                for broken in [&corrupted[..], truncated] {
                    prop_assert!(SessionRecord::from_bytes(session, broken).is_err());
                    prop_assert!(UpdateRecord::from_bytes(session, broken).is_err());
                }
            }
        }
    }
}
