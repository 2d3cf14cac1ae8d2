//! The updates of sessions and feeds in formats 12 and 16.

use std::borrow::Cow;
use std::sync::Arc;

use serde::Deserialize;
use serde::de::DeserializeOwned;
use weir_policy::ids::{SessionId, SystemVersion, UpdateKey, UpdateSource};
use weir_policy::reports::CostReport;
use weir_solver::advanced::{BIndex, Edit, EntryIndex, UpdateParts};
use weir_solver::{Assignments, Change};

use super::agents::{OldReport, ReportOfFormat12};
use super::network::OldNetworkEdits;
use super::{check_session, convert_all, decode, decode_cursors, is_format_12};
use crate::storage::record::envelope::{KIND_FEED_UPDATE, KIND_OFFSET, KIND_UPDATES};
use crate::storage::record::{LoggedUpdates, RecordError, UpdateRecord};

/// The kind of a record that holds a record of updates, and then feed cursors.
const KIND_WITH_CURSORS: u8 = b'p';

#[derive(Deserialize)]
struct OldUpdate<Report> {
    version: u64,
    source: Option<OldSource>,
    b: Vec<OldEdit<usize>>,
    entries: Vec<OldEdit<(usize, usize)>>,
    network: Option<OldNetworkEdits>,
    assignments: Option<OldAssignments>,
    report: Option<Report>,
}

#[derive(Deserialize)]
struct OldSource {
    node: String,
    key: OldKey,
    sent_at: Option<i64>,
}

#[derive(Deserialize)]
enum OldKey {
    Sequence(u64),
    Id(Box<str>),
}

#[derive(Deserialize)]
struct OldEdit<Position> {
    position: Position,
    change: OldChange,
    old_value: Option<f64>,
}

#[derive(Deserialize)]
enum OldChange {
    Set(f64),
    Add(f64),
}

#[derive(Deserialize)]
struct OldAssignments {
    b: Vec<(u32, f64)>,
    entries: Vec<(u32, u32, f64)>,
}

pub(crate) fn decode_updates(
    session: SessionId,
    bytes: &[u8],
) -> Result<LoggedUpdates, RecordError> {
    let has_cursors = bytes.get(KIND_OFFSET) == Some(&KIND_WITH_CURSORS);
    let (bytes, cursors) =
        if has_cursors { decode(KIND_WITH_CURSORS, bytes)? } else { (bytes, vec![]) };

    let updates = if is_format_12(bytes) {
        decode_list::<ReportOfFormat12>(session, bytes)?
    } else {
        decode_list::<OldReport>(session, bytes)?
    };
    Ok(LoggedUpdates { updates, cursors: decode_cursors(cursors)?, ..LoggedUpdates::default() })
}

fn decode_list<Report: DeserializeOwned + Into<CostReport>>(
    session: SessionId,
    bytes: &[u8],
) -> Result<Vec<UpdateRecord>, RecordError> {
    let (found, updates): (u128, Vec<OldUpdate<Report>>) = decode(KIND_UPDATES, bytes)?;
    check_session(session, found)?;
    Ok(convert_all(updates))
}

pub(crate) fn decode_feed_update(bytes: &[u8]) -> Result<UpdateRecord, RecordError> {
    // A feed has no reports, so both formats are alike.
    decode::<OldUpdate<OldReport>>(KIND_FEED_UPDATE, bytes).map(UpdateRecord::from)
}

impl<Report: Into<CostReport>> From<OldUpdate<Report>> for UpdateRecord {
    fn from(old: OldUpdate<Report>) -> Self {
        let b = old.b.into_iter().map(|edit| edit.convert(|row| BIndex { row }));
        let entries = old.entries.into_iter();
        let entries = entries.map(|edit| edit.convert(|(row, col)| EntryIndex { row, col }));
        let assignments = old.assignments.map(|old| Assignments::new(old.b, old.entries));
        let parts = UpdateParts {
            b: b.collect(),
            entries: entries.collect(),
            network: old.network.map(|edits| Cow::Owned(edits.into())),
            assignments: assignments.map(Cow::Owned),
        };
        Self {
            delta: Arc::new(parts.into()),
            translated: None,
            report: old.report.map(|report| Box::new(report.into())),
            source: old.source.map(UpdateSource::from),
            sent_digest: None,
            inputs_edited_at: None,
            provenance: None,
            version: SystemVersion(old.version),
        }
    }
}

impl From<OldSource> for UpdateSource {
    fn from(OldSource { node, key, sent_at }: OldSource) -> Self {
        let key = match key {
            OldKey::Sequence(sequence) => UpdateKey::Sequence(sequence),
            OldKey::Id(id) => UpdateKey::Id(id),
        };
        Self { node, key, sent_at }
    }
}

impl<Old> OldEdit<Old> {
    fn convert<New>(self, convert_position: impl Fn(Old) -> New) -> Edit<New> {
        let change = match self.change {
            OldChange::Set(value) => Change::Set(value),
            OldChange::Add(value) => Change::Add(value),
        };
        Edit { position: convert_position(self.position), change, old_value: self.old_value }
    }
}
