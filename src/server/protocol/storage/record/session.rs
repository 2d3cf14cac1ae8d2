//! The record of a session: its identity, its options and a checkpoint.

use serde::{Deserialize, Serialize};
use weir_policy::access::Tenant;
use weir_policy::epochs::EpochHistory;
use weir_policy::formats::Feature;
use weir_policy::ids::{SessionId, SessionName, SystemVersion};
use weir_policy::names::NameKey;
use weir_solver::{CsrMatrix, Network, NetworkDefinition};

use super::agents::StoredAgents;
use super::alarms::StoredAlarmLog;
use super::envelope::{
    Header, Identity, KIND_SESSION, decode_record, encode_record, has_earlier_format,
    intact_identity,
};
use super::history::StoredHistory;
use super::keys::StoredKeys;
use super::network::StoredNetwork;
use super::options::{StoredOptions, StoredStreamOptions};
use super::rounding::StoredRounding;
use super::values::Array;
use super::{Checkpoint, RecordError, SessionRecord, earlier};
use crate::values::timestamp::Timestamp;

#[derive(Serialize, Deserialize)]
struct StoredSession<'a> {
    /// This field and the next are in microseconds since the Unix epoch.
    opened_at: i64,
    last_activity: i64,
    is_attached: bool,
    #[serde(borrow)]
    options: StoredOptions<'a>,
    stream: StoredStreamOptions<'a>,
    epochs: StoredEpochs,
    checkpoint: StoredCheckpoint<'a>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    alarms: Option<StoredAlarmLog<'a>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    history: Option<StoredHistory<'a>>,
}

#[derive(Serialize, Deserialize)]
struct StoredEpochs {
    survivors: Array<'static, u64>,
    oldest: u64,
    current: u64,
}

#[derive(Serialize, Deserialize)]
struct StoredCheckpoint<'a> {
    version: u64,
    /// This field and the next two are `A` in CSR form.
    row_pointers: Array<'a, u32>,
    col_indices: Array<'a, u32>,
    values: Array<'a, f64>,
    b: Array<'a, f64>,
    x: Array<'a, f64>,
    #[serde(borrow)]
    network: Option<StoredNetwork<'a>>,
    #[serde(default, skip_serializing_if = "StoredRounding::is_empty")]
    rounding: StoredRounding,
    idempotency_keys: StoredKeys<'a>,
    agents: StoredAgents<'a>,
}

impl SessionRecord {
    /// Encodes the session's options and checkpoint as a checksummed binary record for the store.
    /// O(nnz).
    pub fn to_bytes(&self) -> Vec<u8> {
        let Self {
            session,
            tenant,
            opened_at,
            last_activity,
            is_attached,
            options,
            stream,
            epochs,
            checkpoint,
            alarms,
            history,
        } = self;
        let name = stream.name.as_ref().map(SessionName::as_str);
        let identity = Some(Identity::new(*session, tenant.as_str(), name));
        let has_inputs = checkpoint.network.as_ref().is_some_and(Network::has_inputs);
        let feature = stream.feature().or(has_inputs.then_some(Feature::Inputs));
        let header = Header { identity, ..Header::of_session(*session).requiring(feature) };

        let network = checkpoint.network.as_ref().map(Network::definition);
        let stored = StoredSession {
            opened_at: opened_at.unix_microseconds,
            last_activity: last_activity.unix_microseconds,
            is_attached: *is_attached,
            options: StoredOptions::new(options),
            stream: StoredStreamOptions::new(stream),
            epochs: StoredEpochs::new(epochs),
            checkpoint: StoredCheckpoint::new(checkpoint, network.as_ref()),
            alarms: StoredAlarmLog::new(alarms),
            history: history.as_ref().map(StoredHistory::new),
        };

        let size_hint = 12 * checkpoint.matrix.nnz() + 20 * checkpoint.b.len() + 2_048;
        encode_record(KIND_SESSION, &header, &stored, size_hint)
    }

    /// Decodes a record written by [`to_bytes`](Self::to_bytes), and checks that it belongs to
    /// `session`. O(nnz).
    ///
    /// # Errors
    /// See [`RecordError`].
    pub fn from_bytes(session: SessionId, bytes: &[u8]) -> Result<Self, RecordError> {
        if has_earlier_format(bytes) {
            return earlier::decode_session(session, bytes);
        }
        let (header, stored): (_, StoredSession<'_>) =
            decode_record(KIND_SESSION, Some(session), bytes)?;
        let Identity { tenant, name, .. } =
            header.identity.ok_or_else(|| RecordError::malformed("`identity` is missing"))?;
        let name = name.map(parse_session_name).transpose()?;

        Ok(Self {
            session,
            tenant: Tenant::new(tenant),
            opened_at: Timestamp { unix_microseconds: stored.opened_at },
            last_activity: Timestamp { unix_microseconds: stored.last_activity },
            is_attached: stored.is_attached,
            options: stored.options.decode()?,
            stream: stored.stream.decode(name)?,
            epochs: stored.epochs.decode(),
            checkpoint: stored.checkpoint.decode()?,
            alarms: stored.alarms.map(StoredAlarmLog::decode).transpose()?.unwrap_or_default(),
            history: stored.history.map(StoredHistory::decode).transpose()?,
        })
    }

    /// Returns the tenant and the name, or else the internal ID, in a record that may be damaged or
    /// need an unknown feature. Returns `None` rather than a damaged name. O(1), except in an earlier format,
    /// where only the checksum of the whole record covers the name.
    pub fn peek_name(session: SessionId, bytes: &[u8]) -> Option<NameKey> {
        let (tenant, name) = match intact_identity(session, bytes) {
            Some(found) => (Tenant::new(found.tenant), found.name.and_then(SessionName::new)),
            None => {
                let record = earlier::decode_session(session, bytes).ok()?;
                (record.tenant, record.stream.name)
            }
        };
        Some(NameKey { tenant, name: name.unwrap_or(session.into()) })
    }
}

impl StoredEpochs {
    fn new(&EpochHistory { ref survivors, oldest, current }: &EpochHistory) -> Self {
        Self { survivors: survivors.iter().map(|version| version.0).collect(), oldest, current }
    }

    fn decode(self) -> EpochHistory {
        let Self { survivors, oldest, current } = self;
        let survivors = survivors.into_vec().into_iter().map(SystemVersion).collect();
        EpochHistory { survivors, oldest, current }
    }
}

impl<'a> StoredCheckpoint<'a> {
    /// `network` is the definition of the checkpoint's network.
    fn new(checkpoint: &'a Checkpoint, network: Option<&'a NetworkDefinition>) -> Self {
        let Checkpoint { matrix, b, network: _, rounding, x, version, accepted, reports } =
            checkpoint;
        Self {
            version: version.0,
            row_pointers: Array::borrowed(matrix.indptr().into_raw_storage()),
            col_indices: Array::borrowed(matrix.indices()),
            values: Array::borrowed(matrix.data()),
            b: Array::borrowed(b),
            x: Array::borrowed(x),
            network: network.map(StoredNetwork::new),
            rounding: StoredRounding::new(rounding),
            idempotency_keys: StoredKeys::new(accepted),
            agents: StoredAgents::new(reports),
        }
    }

    fn decode(self) -> Result<Checkpoint, RecordError> {
        let order = self.b.len();
        Ok(Checkpoint {
            matrix: square_matrix(
                order,
                self.row_pointers.into_vec(),
                self.col_indices.into_vec(),
                self.values.into_vec(),
            )?,
            b: self.b.into_vec(),
            network: self.network.map(|network| network.decode(order)).transpose()?,
            rounding: self.rounding.decode()?,
            x: self.x.into_column(order)?,
            version: SystemVersion(self.version),
            accepted: self.idempotency_keys.decode()?,
            reports: self.agents.decode()?,
        })
    }
}

/// Validates the arrays of a matrix in CSR form.
pub(super) fn square_matrix(
    order: usize,
    row_pointers: Vec<u32>,
    col_indices: Vec<u32>,
    values: Vec<f64>,
) -> Result<CsrMatrix, RecordError> {
    // `CsrMatrix` allows an offset, which the solver's kernels do not expect.
    if row_pointers.first() != Some(&0) {
        return Err(RecordError::malformed("the first row pointer is not 0"));
    }
    CsrMatrix::try_new((order, order), row_pointers, col_indices, values)
        .map_err(|(.., error)| RecordError::malformed(error))
}

pub(super) fn parse_session_name(name: &str) -> Result<SessionName, RecordError> {
    SessionName::try_from(name.to_owned()).map_err(RecordError::malformed)
}
