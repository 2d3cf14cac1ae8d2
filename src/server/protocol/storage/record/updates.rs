//! The record of updates in a session's log.

use std::borrow::Cow;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use weir_policy::formats::Feature;
use weir_policy::ids::{SessionId, SystemVersion, UpdateKey, UpdateSource};
use weir_solver::Update;
use weir_solver::advanced::UpdateParts;

use super::alarms::StoredNewAlarms;
use super::edits::{StoredAssignments, StoredEdits};
use super::envelope::{Header, KIND_UPDATES, decode_record, encode_record, has_earlier_format};
use super::feeds::StoredCursor;
use super::history::StoredProvenance;
use super::network_edits::StoredNetworkEdits;
use super::report::{StoredReport, StoredSilence};
use super::{RecordError, UpdateRecord, earlier};
use crate::alarms::LoggedAlarms;
use crate::feeds::FeedCursor;

/// The contents of one record in a session's log.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct LoggedUpdates {
    pub updates: Vec<UpdateRecord>,
    /// The session's feed cursors as of the last update. Empty if none has moved.
    pub cursors: Vec<FeedCursor>,
    /// The alarms since the previous record. They concern these updates, or earlier ones.
    pub alarms: LoggedAlarms,
}

#[derive(Serialize, Deserialize)]
struct StoredUpdates<'a> {
    #[serde(borrow)]
    updates: Vec<StoredUpdate<'a>>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    cursors: Vec<StoredCursor<'a>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    alarms: Option<StoredNewAlarms<'a>>,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct StoredUpdate<'a> {
    /// 0 in a feed.
    version: u64,
    #[serde(borrow, skip_serializing_if = "Option::is_none")]
    source: Option<StoredSource<'a>>,
    #[serde(skip_serializing_if = "StoredEdits::is_empty")]
    b: StoredEdits,
    #[serde(skip_serializing_if = "StoredEdits::is_empty")]
    entries: StoredEdits,
    #[serde(skip_serializing_if = "Option::is_none")]
    assignments: Option<Box<StoredAssignments>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    network: Option<Box<StoredNetworkEdits<'a>>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    report: Option<Box<StoredReport<'a>>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    silence: Option<Box<StoredSilence<'a>>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    sent_digest: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    inputs_edited_at: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    provenance: Option<StoredProvenance<'a>>,
}

/// It has either a `sequence` or an `id`.
#[derive(Serialize, Deserialize)]
struct StoredSource<'a> {
    sender: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    sequence: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    id: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    sent_at: Option<i64>,
}

/// Encodes consecutive updates of a session as one record. It includes the session's feed cursors and
/// new alarms, so that all are persisted atomically. O(edits + alarms).
pub fn updates_to_bytes(session: SessionId, logged: &LoggedUpdates) -> Vec<u8> {
    let LoggedUpdates { updates, cursors, alarms } = logged;
    let stored = StoredUpdates {
        updates: updates.iter().map(StoredUpdate::from_record).collect(),
        cursors: cursors.iter().map(StoredCursor::new).collect(),
        alarms: StoredNewAlarms::new(alarms),
    };
    let edits: usize = updates.iter().map(|update| update.delta.len()).sum();
    let size_hint = 17 * edits + 128 * (updates.len() + cursors.len()) + 64;
    let has_inputs = |update: &UpdateRecord| {
        update.delta.input_edits().is_some()
            || update.report.as_ref().is_some_and(|report| !report.inputs.is_empty())
    };
    let feature = updates.iter().any(has_inputs).then_some(Feature::Inputs);
    encode_record(KIND_UPDATES, &Header::of_session(session).requiring(feature), &stored, size_hint)
}

/// Decodes a record written by [`updates_to_bytes`], and checks that it belongs to `session`.
/// O(edits).
///
/// # Errors
/// See [`RecordError`].
pub fn updates_from_bytes(session: SessionId, bytes: &[u8]) -> Result<LoggedUpdates, RecordError> {
    if has_earlier_format(bytes) {
        return earlier::decode_updates(session, bytes);
    }
    let (_, StoredUpdates { updates, cursors, alarms }) =
        decode_record(KIND_UPDATES, Some(session), bytes)?;
    Ok(LoggedUpdates {
        updates: updates.into_iter().map(StoredUpdate::decode).collect::<Result<_, _>>()?,
        cursors: cursors.into_iter().map(StoredCursor::decode).collect::<Result<_, _>>()?,
        alarms: alarms.map(StoredNewAlarms::decode).unwrap_or_default(),
    })
}

impl<'a> StoredUpdate<'a> {
    pub(super) fn new(update: &'a Update, source: Option<&'a UpdateSource>) -> Self {
        let UpdateParts { b, entries, assignments, network: _ } = update.parts();
        Self {
            version: 0,
            source: source.map(StoredSource::new),
            b: StoredEdits::of_b(&b),
            entries: StoredEdits::of_entries(&entries),
            assignments: assignments.as_deref().map(StoredAssignments::new).map(Box::new),
            network: update.network_edits().map(StoredNetworkEdits::new).map(Box::new),
            report: None,
            silence: None,
            sent_digest: None,
            inputs_edited_at: None,
            provenance: None,
        }
    }

    pub(super) fn from_record(record: &'a UpdateRecord) -> Self {
        let UpdateRecord {
            delta,
            translated: _,
            report,
            source,
            sent_digest,
            inputs_edited_at,
            provenance,
            version,
        } = record;
        let mut stored = Self::new(delta, source.as_ref());
        stored.version = version.0;
        stored.sent_digest = *sent_digest;
        stored.inputs_edited_at = *inputs_edited_at;
        stored.provenance = provenance.as_deref().map(StoredProvenance::new);
        stored.silence = report.as_deref().and_then(StoredSilence::new).map(Box::new);
        let report = report.as_deref().filter(|_| stored.silence.is_none());
        stored.report = report.map(StoredReport::new).map(Box::new);
        stored
    }

    pub(super) fn decode(self) -> Result<UpdateRecord, RecordError> {
        let network = self.network.map(|edits| edits.decode()).transpose()?;
        let assignments = self.assignments.map(|assignments| assignments.decode()).transpose()?;
        let parts = UpdateParts {
            b: self.b.into_b()?.into(),
            entries: self.entries.into_entries()?.into(),
            network: network.map(Cow::Owned),
            assignments: assignments.map(Cow::Owned),
        };
        let report = self.report.map(|report| report.decode()).transpose()?;
        let silence = self.silence.map(|silence| silence.decode());
        Ok(UpdateRecord {
            delta: Arc::new(parts.into()),
            translated: None,
            report: report.or(silence).map(Box::new),
            sent_digest: self.sent_digest,
            inputs_edited_at: self.inputs_edited_at,
            provenance: self.provenance.map(|stored| Box::new(stored.decode())),
            source: self.source.map(StoredSource::decode).transpose()?,
            version: SystemVersion(self.version),
        })
    }
}

impl<'a> StoredSource<'a> {
    fn new(UpdateSource { node, key, sent_at }: &'a UpdateSource) -> Self {
        let (sequence, id) = match key {
            UpdateKey::Sequence(sequence) => (Some(*sequence), None),
            UpdateKey::Id(id) => (None, Some(&**id)),
        };
        Self { sender: node, sequence, id, sent_at: *sent_at }
    }

    fn decode(self) -> Result<UpdateSource, RecordError> {
        let key = match (self.sequence, self.id) {
            (Some(sequence), None) => UpdateKey::Sequence(sequence),
            (None, Some(id)) => UpdateKey::Id(id.into()),
            _ => return Err(RecordError::malformed("expected either `sequence` or `id`")),
        };
        Ok(UpdateSource { node: self.sender.to_owned(), key, sent_at: self.sent_at })
    }
}
