//! What records contain for a session's history.

use serde::{Deserialize, Serialize};
use weir_policy::history::{HistorySpan, Retention};
use weir_policy::ids::SystemVersion;

use super::updates::StoredUpdate;
use super::values::Nanoseconds;
use super::{CheckpointHistory, RecordError};
use crate::values::provenance::Provenance;
use crate::values::timestamp::Timestamp;

#[derive(Serialize, Deserialize)]
pub(super) struct StoredRetention {
    duration: Nanoseconds,
    max_bytes: u64,
}

#[derive(Serialize, Deserialize)]
pub(super) struct StoredProvenance<'a> {
    /// In microseconds since the Unix epoch.
    time: i64,
    #[serde(borrow, default, skip_serializing_if = "Option::is_none")]
    source: Option<&'a str>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    key: Option<&'a str>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct StoredHistory<'a> {
    #[serde(default)]
    first_version: u64,
    #[serde(default)]
    run_time: Nanoseconds,
    #[serde(borrow)]
    provenance: StoredProvenance<'a>,
    restored_from: Option<u64>,
    unlogged: Vec<StoredUpdate<'a>>,
}

impl StoredRetention {
    pub(super) fn new(Retention { duration, max_bytes }: Retention) -> Self {
        Self { duration: duration.into(), max_bytes }
    }

    pub(super) fn decode(self) -> Retention {
        Retention { duration: self.duration.into(), max_bytes: self.max_bytes }
    }
}

impl<'a> StoredProvenance<'a> {
    pub(super) fn new(Provenance { time, source, key_name }: &'a Provenance) -> Self {
        Self { time: time.unix_microseconds, source: source.as_deref(), key: key_name.as_deref() }
    }

    pub(super) fn decode(self) -> Provenance {
        Provenance {
            time: Timestamp { unix_microseconds: self.time },
            source: self.source.map(Into::into),
            key_name: self.key.map(Into::into),
        }
    }
}

impl<'a> StoredHistory<'a> {
    pub(super) fn new(
        CheckpointHistory { span, provenance, restored_from, unlogged }: &'a CheckpointHistory,
    ) -> Self {
        Self {
            first_version: span.first_version.0,
            run_time: span.run_time.into(),
            provenance: StoredProvenance::new(provenance),
            restored_from: restored_from.map(|version| version.0),
            unlogged: unlogged.iter().map(StoredUpdate::from_record).collect(),
        }
    }

    pub(super) fn decode(self) -> Result<CheckpointHistory, RecordError> {
        Ok(CheckpointHistory {
            span: HistorySpan {
                first_version: SystemVersion(self.first_version),
                run_time: self.run_time.into(),
            },
            provenance: self.provenance.decode(),
            restored_from: self.restored_from.map(SystemVersion),
            unlogged: self
                .unlogged
                .into_iter()
                .map(StoredUpdate::decode)
                .collect::<Result<_, _>>()?,
        })
    }
}
