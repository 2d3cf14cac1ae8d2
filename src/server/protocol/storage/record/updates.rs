//! The layout of a record of updates in a session's log.

use std::borrow::Cow;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use weir_policy::ids::{SessionId, SystemVersion, UpdateSource};
use weir_policy::reports::CostReport;
use weir_solver::advanced::UpdateParts;

use super::envelope::{KIND_UPDATES, decode_record, encode_record};
use super::{RecordError, UpdateRecord};

#[derive(Serialize, Deserialize)]
struct EncodedUpdates<'a> {
    session: u128,
    updates: Vec<EncodedUpdate<'a>>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct EncodedUpdate<'a> {
    version: u64,
    source: Option<UpdateSource>,
    delta: UpdateParts<'a>,
    report: Option<Cow<'a, CostReport>>,
}

impl UpdateRecord {
    /// Encodes consecutive updates of a session as one record. O(edits).
    pub fn to_bytes(session: SessionId, updates: &[Self]) -> Vec<u8> {
        let edits: usize = updates.iter().map(|update| update.delta.len()).sum();
        let updates = updates.iter().map(EncodedUpdate::encode).collect();
        let encoded = EncodedUpdates { session: session.bits(), updates };
        let size_hint = 24 * edits + 64;
        encode_record(KIND_UPDATES, &encoded, size_hint)
    }

    /// Decodes a record written by [`to_bytes`](Self::to_bytes), and checks that it belongs to
    /// `session`. O(edits).
    ///
    /// # Errors
    /// See [`RecordError`].
    pub fn from_bytes(session: SessionId, bytes: &[u8]) -> Result<Vec<Self>, RecordError> {
        let encoded: EncodedUpdates<'_> = decode_record(KIND_UPDATES, bytes)?;
        if encoded.session != session.bits() {
            return Err(RecordError::WrongKindOrSession);
        }
        Ok(encoded.updates.into_iter().map(EncodedUpdate::decode).collect())
    }
}

impl<'a> EncodedUpdate<'a> {
    pub(super) fn encode(update: &'a UpdateRecord) -> Self {
        let UpdateRecord { delta, translated: _, report, source, version } = update;
        Self {
            version: version.0,
            source: source.clone(),
            delta: delta.parts(),
            report: report.as_deref().map(Cow::Borrowed),
        }
    }

    pub(super) fn decode(self) -> UpdateRecord {
        UpdateRecord {
            delta: Arc::new(self.delta.into()),
            translated: None,
            report: self.report.map(|report| Box::new(report.into_owned())),
            source: self.source,
            version: SystemVersion(self.version),
        }
    }
}
