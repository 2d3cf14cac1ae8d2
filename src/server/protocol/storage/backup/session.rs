//! A session in a backup. Anyone can compute a backup's checksum, so a session must meet the limits
//! that the parsers of requests enforce.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use weir_policy::access::Tenant;
use weir_policy::epochs::EpochHistory;
use weir_policy::ids::{FeedName, FeedPosition, SessionName, SystemVersion};
use weir_policy::reports::membership::is_valid_time_to_live;
use weir_policy::request_memory::{MemoryError, Reservation};
use weir_policy::roster::Roster;
use weir_policy::stored_bytes::network_bytes;
use weir_solver::CsrMatrix;

use super::agent_keys::{BackupAgentKey, decode_agent_keys, encode_agent_keys};
use super::alarms::BackupAlarms;
use super::error::BackupError;
use super::file::{BackupHeader, to_export};
use super::history::{BackupKeys, BackupReports};
use super::members::{BackupMember, decode_members, encode_members};
use super::network::BackupNetwork;
use super::options::BackupOptions;
use super::rounding::BackupRounding;
use crate::costs::MAX_NAME_BYTES;
use crate::feeds::{FeedCursor, MAX_FEEDS_PER_SESSION};
use crate::json::to_reserved_vec;
use crate::storage::record::{Checkpoint, SessionRecord};
use crate::stream::options::{MAX_TIME_BUDGET, StreamOptions};
use crate::values::keys::Hex;
use crate::values::timestamp::Timestamp;

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct BackupSession {
    tenant: String,
    name: Option<String>,
    internal_id: String,
    system_version: u64,
    opened_at: String,
    last_activity: String,
    persistent: bool,
    request_digest: Hex<16>,
    options: BackupOptions,
    feeds: Vec<BackupFeed>,
    matrix: BackupMatrix,
    b: Vec<f64>,
    x: Vec<f64>,
    network: Option<BackupNetwork>,
    idempotency_keys: BackupKeys,
    reports: BackupReports,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    members: Vec<BackupMember>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    agent_keys: Vec<BackupAgentKey>,
    #[serde(default, skip_serializing_if = "BackupRounding::is_empty")]
    rounding_errors: BackupRounding,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    alarms: Option<BackupAlarms>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct BackupFeed {
    name: String,
    missed_updates: bool,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct BackupMatrix {
    row_pointers: Vec<u32>,
    col_indices: Vec<u32>,
    values: Vec<f64>,
}

/// Encodes a live session as one line of JSON, with the keys that `roster` has for its agents.
/// `memory` must hold its [`encoding_bytes`](Checkpoint::encoding_bytes), and grows by the length of
/// the text. O(nnz).
///
/// # Errors
/// Fails if the text does not fit into the budget.
pub fn encode_session(
    record: SessionRecord,
    roster: &Roster,
    memory: &mut Reservation,
) -> Result<Vec<u8>, MemoryError> {
    // The conversion frees the network and its definition.
    let freed = 2 * network_bytes(record.checkpoint.network.as_ref());
    let agent_keys = encode_agent_keys(roster, &record.checkpoint.reports.members);
    let session = BackupSession { agent_keys, ..BackupSession::new(record) };
    memory.shrink_to(memory.bytes().saturating_sub(freed));
    to_reserved_vec(&session, memory)
}

/// Returns the export of a session that the store has lost. It is the only copy, so no budget limits it.
pub fn encode_copy(header: &BackupHeader, record: SessionRecord) -> Vec<u8> {
    let line =
        serde_json::to_vec(&BackupSession::new(record)).expect("a session has only string keys");
    to_export(header, &line)
}

/// Decodes and validates a session. Building its solver validates the values of its system.
/// O(bytes).
///
/// # Errors
/// [`BackupError::InvalidItem`].
pub fn decode_session(line: &[u8]) -> Result<SessionRecord, BackupError> {
    decode_session_with_keys(line).map(|(record, _)| record)
}

/// Like [`decode_session`], but also returns the registered keys of the session's agents.
///
/// # Errors
/// [`BackupError::InvalidItem`].
pub fn decode_session_with_keys(line: &[u8]) -> Result<(SessionRecord, Roster), BackupError> {
    let mut session: BackupSession = serde_json::from_slice(line).map_err(BackupError::invalid)?;
    let agent_keys = std::mem::take(&mut session.agent_keys);
    let record = session.decode()?;
    if let Some(field) = invalid_field(&record) {
        return Err(BackupError::invalid(format!("`{field}` is out of range")));
    }
    let roster = decode_agent_keys(agent_keys, &record.checkpoint.reports.members)?;
    Ok((record, roster))
}

impl BackupSession {
    fn new(record: SessionRecord) -> Self {
        let Checkpoint { matrix, b, network, x, version, accepted, reports, rounding } =
            record.checkpoint;
        let (row_pointers, col_indices, values) = matrix.into_raw_storage();
        let feed = |cursor: &FeedCursor| BackupFeed {
            name: cursor.feed.to_string(),
            missed_updates: cursor.gaps > 0,
        };
        Self {
            tenant: record.tenant.as_str().to_owned(),
            name: record.stream.name.map(String::from),
            internal_id: record.session.to_string(),
            system_version: version.0,
            opened_at: record.opened_at.to_string(),
            last_activity: record.last_activity.to_string(),
            persistent: record.stream.persistent,
            request_digest: Hex(record.stream.request_digest.to_le_bytes()),
            options: BackupOptions::new(&record.options, &record.stream),
            feeds: record.stream.feeds.iter().map(feed).collect(),
            matrix: BackupMatrix { row_pointers, col_indices, values },
            b,
            x,
            network: network.as_ref().map(BackupNetwork::new),
            idempotency_keys: BackupKeys::new(&accepted),
            reports: BackupReports::new(&reports),
            members: encode_members(&reports.members),
            agent_keys: vec![],
            rounding_errors: BackupRounding::new(&rounding),
            alarms: BackupAlarms::new(&record.alarms),
        }
    }

    fn decode(self) -> Result<SessionRecord, BackupError> {
        let order = self.b.len();
        let name = self.name.map(SessionName::try_from).transpose();
        let stream = StreamOptions {
            name: name.map_err(BackupError::invalid)?,
            persistent: self.persistent,
            request_digest: u128::from_le_bytes(self.request_digest.0),
            feeds: self.feeds.iter().map(BackupFeed::decode).collect::<Result<_, _>>()?,
            ..self.options.stream_options()?
        };

        let last_activity = parse_time(&self.last_activity)?;
        let members = decode_members(self.members, self.reports.agents(), last_activity);
        let reports = self.reports.decode(members)?;
        let checkpoint = Checkpoint {
            matrix: self.matrix.decode(order)?,
            b: self.b,
            network: self.network.map(|network| network.decode(order)).transpose()?,
            rounding: self.rounding_errors.decode()?,
            x: self.x,
            version: SystemVersion(self.system_version),
            accepted: self.idempotency_keys.decode(),
            reports,
        };

        Ok(SessionRecord {
            session: self.internal_id.parse().map_err(BackupError::invalid)?,
            tenant: Tenant::new(&self.tenant),
            opened_at: parse_time(&self.opened_at)?,
            last_activity,
            is_attached: false,
            options: self.options.solver_options()?,
            stream,
            epochs: EpochHistory::default(),
            checkpoint,
            alarms: self.alarms.map(BackupAlarms::decode).unwrap_or_default(),
            history: None,
        })
    }
}

impl BackupFeed {
    fn decode(&self) -> Result<FeedCursor, BackupError> {
        let invalid = || BackupError::invalid(format!("`{}` is not a feed name", self.name));
        let feed = FeedName::new(&self.name).ok_or_else(invalid)?;
        let gaps = self.missed_updates.into();
        Ok(FeedCursor { feed, position: FeedPosition(0), rejected: 0, gaps })
    }
}

impl BackupMatrix {
    fn decode(self, order: usize) -> Result<CsrMatrix, BackupError> {
        // `CsrMatrix` allows an offset, which the solver's kernels do not expect.
        if self.row_pointers.first() != Some(&0) {
            return Err(BackupError::invalid("the first row pointer is not 0"));
        }
        CsrMatrix::try_new((order, order), self.row_pointers, self.col_indices, self.values)
            .map_err(|(.., error)| BackupError::invalid(error))
    }
}

fn parse_time(text: &str) -> Result<Timestamp, BackupError> {
    let time: jiff::Timestamp = text.parse().map_err(BackupError::invalid)?;
    Ok(Timestamp { unix_microseconds: time.as_microsecond() })
}

fn invalid_field(record: &SessionRecord) -> Option<&'static str> {
    let SessionRecord { options, stream, checkpoint, alarms, .. } = record;
    let Checkpoint { b, x, network, accepted, reports, .. } = checkpoint;
    let feeds = stream.feeds.iter().take(MAX_FEEDS_PER_SESSION);
    let feeds = BTreeSet::from_iter(feeds.map(|cursor| &cursor.feed));
    let is_fraction = |value: f64| value > 0.0 && value <= 1.0;
    // The sender of a feed update is prefixed with the padded name of the feed.
    let max_sender_bytes = 2 * MAX_NAME_BYTES + 1;
    let checks = [
        ("options", options.errors().is_empty() && stream.check(b.len()).is_ok()),
        ("name", stream.name.is_none_or(|name| name.as_internal_id().is_none())),
        ("time_budget_ms", stream.time_budget <= Some(MAX_TIME_BUDGET)),
        ("linger_ms", stream.linger <= Some(MAX_TIME_BUDGET)),
        ("agent_time_to_live_ms", stream.agent_time_to_live.is_none_or(is_valid_time_to_live)),
        ("alarms", stream.alarms.is_valid() && alarms.is_valid()),
        ("min_reporters", stream.min_reporters != Some(0)),
        ("swarm_agreement", stream.swarm_agreement.is_none_or(is_fraction)),
        ("feeds", feeds.len() == stream.feeds.len()),
        ("x", x.len() == b.len()),
        ("idempotency_keys", accepted.senders().all(|name| name.len() <= max_sender_bytes)),
        ("reports", reports.is_valid(b.len(), network.as_ref(), MAX_NAME_BYTES)),
    ];
    checks.into_iter().find(|(_, is_valid)| !is_valid).map(|(field, _)| field)
}
