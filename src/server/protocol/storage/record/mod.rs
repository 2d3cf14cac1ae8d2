//! The binary records in which sessions are persisted: a checkpoint of the session, and the updates
//! accepted after it.
//!
//! Every record carries a checksum, and a session's records also carry its ID, so that corrupted,
//! truncated or misplaced records are detected.

mod feeds;

use std::borrow::Cow;
use std::num::NonZeroU64;
use std::sync::Arc;
use std::time::Duration;

pub use feeds::{
    feed_update_from_bytes, feed_update_to_bytes, journal_from_bytes, journal_to_bytes,
    split_cursors, with_cursors,
};
use serde::{Deserialize, Serialize};
use weir_policy::access::Tenant;
use weir_policy::cost_merge::CostAggregation;
use weir_policy::epochs::EpochHistory;
use weir_policy::idempotency::{AppliedUpdate, IdempotencyTable, RecentIds, Watermark};
use weir_policy::ids::{FrameSequence, SessionId, SessionName, SystemVersion, UpdateSource};
use weir_policy::names::NameKey;
use weir_policy::publish_interval::UpdateEvery;
use weir_policy::reports::{CostReport, Reports};
use weir_policy::roster::Roster;
use weir_policy::stored_bytes::{checkpoint_bytes, network_bytes};
use weir_policy::verification::DEFAULT_INTERVAL;
use weir_solver::advanced::{PartialXLimit, UpdateParts};
use weir_solver::{CsrMatrix, Network, Options, Solver, Update};

use crate::feeds::FeedCursor;
use crate::stream::follow::Follow;
use crate::stream::options::StreamOptions;
use crate::values::timestamp::Timestamp;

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

/// Version of everything that is stored. Increment it whenever the layout of a record or a store
/// changes. The header of a record must stay as it is, so that any version of weir can tell
/// an unknown format from corruption.
pub const FORMAT_VERSION: u8 = 16;
const KIND_SESSION: u8 = b's';
const KIND_UPDATES: u8 = b'u';
const KIND_CLOSE: u8 = b'c';
const KIND_ROSTER: u8 = b'a';
const DIGEST_BYTES: usize = 16;
const HEADER_BYTES: usize = 2 + DIGEST_BYTES;

#[derive(Serialize, Deserialize)]
struct EncodedSession<'a> {
    session: u128,
    tenant: Cow<'a, str>,
    opened_at: i64,
    last_activity: i64,
    is_attached: bool,
    options: EncodedOptions<'a>,
    stream: EncodedStreamOptions,
    version: u64,
    pointers: Cow<'a, [u32]>,
    indices: Cow<'a, [u32]>,
    values: Cow<'a, [f64]>,
    b: Cow<'a, [f64]>,
    network: Option<Cow<'a, Network>>,
    x: Cow<'a, [f64]>,
    sequences: Vec<(Cow<'a, str>, u64, AppliedUpdate)>,
    watermarks: Vec<(Cow<'a, str>, Watermark)>,
    ids: Cow<'a, RecentIds>,
    reports: Cow<'a, Reports>,
    epochs: Cow<'a, EpochHistory>,
    additional_options: AdditionalOptions,
}

/// The options that are in neither [`EncodedOptions`] nor [`EncodedStreamOptions`], whose layouts are
/// part of [`request_digest`].
#[derive(Serialize, Deserialize)]
struct AdditionalOptions {
    agent_time_to_live: Option<Duration>,
    consecutive_iterations: u64,
    has_explicit_verification_interval: bool,
}

/// The fields of an [`EncodedSession`] up to its name.
#[derive(Deserialize)]
struct EncodedHead<'a> {
    session: u128,
    tenant: Cow<'a, str>,
    _opened_at: i64,
    _last_activity: i64,
    _is_attached: bool,
    _options: EncodedOptions<'a>,
    name: Option<SessionName>,
}

#[derive(Serialize, Deserialize)]
struct EncodedOptions<'a> {
    method: Cow<'a, str>,
    preconditioner: Option<Cow<'a, str>>,
    tolerance: f64,
    update_tolerance: f64,
    max_iterations: u64,
    damping: f64,
    sweep: Cow<'a, str>,
    restart: u64,
    auto_correction: bool,
    max_memory_bytes: u64,
}

#[derive(Serialize, Deserialize)]
struct EncodedStreamOptions {
    name: Option<SessionName>,
    persistent: bool,
    request_digest: u128,
    follow: Option<Follow>,
    time_budget: Option<Duration>,
    /// Maximum number of entries of `x` per iteration update; `None` means all.
    max_x_partial_entries: Option<u32>,
    update_every: Option<NonZeroU64>,
    include_solution: bool,
    flush_interval: Option<Duration>,
    linger: Option<Duration>,
    live: bool,
    feeds: Vec<FeedCursor>,
    cost_aggregation: CostAggregation,
    swarm_enabled: bool,
    swarm_agreement: Option<f64>,
    verification_enabled: bool,
    verification_interval: NonZeroU64,
}

#[derive(Serialize, Deserialize)]
struct EncodedUpdates<'a> {
    session: u128,
    updates: Vec<EncodedUpdate<'a>>,
}

#[derive(Serialize, Deserialize)]
struct EncodedUpdate<'a> {
    version: u64,
    source: Option<UpdateSource>,
    delta: UpdateParts<'a>,
    report: Option<Cow<'a, CostReport>>,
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
        } = self;
        let Checkpoint { matrix, b, network, x, version, accepted, reports } = checkpoint;

        let pointers = matrix.indptr().into_raw_storage().into();
        let sequences =
            accepted.sequences().map(|(node, sequence, applied)| (node.into(), sequence, applied));
        let sequences = sequences.collect();
        let watermarks =
            accepted.watermarks().map(|(node, watermark)| (Cow::from(node), watermark));
        let watermarks = watermarks.collect();

        let encoded = EncodedSession {
            session: session.bits(),
            tenant: tenant.as_str().into(),
            opened_at: opened_at.unix_microseconds,
            last_activity: last_activity.unix_microseconds,
            is_attached: *is_attached,
            options: EncodedOptions::encode(options),
            stream: EncodedStreamOptions::encode(stream),
            version: version.0,
            pointers,
            indices: matrix.indices().into(),
            values: matrix.data().into(),
            b: b.into(),
            network: network.as_ref().map(Cow::Borrowed),
            x: x.into(),
            sequences,
            watermarks,
            ids: Cow::Borrowed(accepted.ids()),
            reports: Cow::Borrowed(reports),
            epochs: Cow::Borrowed(epochs),
            additional_options: AdditionalOptions {
                agent_time_to_live: stream.agent_time_to_live,
                consecutive_iterations: options.consecutive_iterations,
                has_explicit_verification_interval: stream.verification_interval.is_some(),
            },
        };

        encode_record(KIND_SESSION, &encoded, 16 * matrix.nnz() + 24 * b.len() + 1_024)
    }

    /// Decodes a record written by [`to_bytes`](Self::to_bytes), and checks that it belongs to
    /// `session`. O(nnz).
    ///
    /// # Errors
    /// See [`RecordError`].
    pub fn from_bytes(session: SessionId, bytes: &[u8]) -> Result<Self, RecordError> {
        let encoded: EncodedSession<'_> = decode_record(KIND_SESSION, bytes)?;
        if encoded.session != session.bits() {
            return Err(RecordError::WrongKindOrSession);
        }
        Self::decode(encoded)
    }

    /// Returns the tenant and the name, or else the internal ID, in a record that may be damaged.
    /// The checksum is ignored, so the result may be wrong.
    pub fn peek_name(session: SessionId, bytes: &[u8]) -> Option<NameKey> {
        let payload = bytes.get(HEADER_BYTES..).filter(|_| bytes[0] == FORMAT_VERSION)?;
        let (head, _) = postcard::take_from_bytes::<EncodedHead<'_>>(payload).ok()?;
        let name = head.name.unwrap_or(session.into());
        (head.session == session.bits())
            .then(|| NameKey { tenant: Tenant::new(&head.tenant), name })
    }

    fn decode(encoded: EncodedSession<'_>) -> Result<Self, RecordError> {
        // `CsrMatrix` allows an offset, which the solver's kernels do not expect.
        if encoded.pointers.first() != Some(&0) {
            return Err(RecordError::Malformed("the first row pointer is not 0".to_owned()));
        }

        let n = encoded.b.len();
        let [pointers, indices] = [encoded.pointers, encoded.indices].map(Cow::into_owned);
        let matrix = CsrMatrix::try_new((n, n), pointers, indices, encoded.values.into_owned());
        let matrix = matrix.map_err(|(.., error)| RecordError::Malformed(error.to_string()))?;

        let x = encoded.x.into_owned();
        if x.len() != n {
            return Err(RecordError::Malformed(format!(
                "`x` has length {}, expected {n}",
                x.len()
            )));
        }

        let sequences = encoded
            .sequences
            .iter()
            .map(|(node, sequence, applied)| (&**node, *sequence, *applied));
        let watermarks = encoded.watermarks.iter().map(|(node, watermark)| (&**node, *watermark));
        let checkpoint = Checkpoint {
            matrix,
            b: encoded.b.into_owned(),
            network: encoded.network.map(Cow::into_owned),
            x,
            version: SystemVersion(encoded.version),
            accepted: IdempotencyTable::from_parts(sequences, watermarks, encoded.ids.into_owned()),
            reports: encoded.reports.into_owned(),
        };

        Ok(Self {
            session: SessionId::from_bits(encoded.session),
            tenant: Tenant::new(&encoded.tenant),
            opened_at: Timestamp { unix_microseconds: encoded.opened_at },
            last_activity: Timestamp { unix_microseconds: encoded.last_activity },
            is_attached: encoded.is_attached,
            options: encoded.options.decode(&encoded.additional_options)?,
            stream: encoded.stream.decode(&encoded.additional_options),
            epochs: encoded.epochs.into_owned(),
            checkpoint,
        })
    }
}

/// What the digest of a request without a memory limit contains instead.
const DIGESTED_DEFAULT_MEMORY_BYTES: u64 = 4 << 30;

/// Returns a digest of the system and options with which a session is created. Options that concern
/// only the creator's own stream are left out, and so is the initial guess. O(nnz).
///
/// Backups contain the result, so it must not change for an existing request.
pub fn request_digest(solver: &Solver, stream: &StreamOptions) -> u128 {
    let matrix = solver.matrix();
    let mut options = solver.options().clone();
    if options.max_memory_bytes == crate::solve::options::NO_MEMORY_LIMIT {
        options.max_memory_bytes = DIGESTED_DEFAULT_MEMORY_BYTES;
    }
    let options = EncodedOptions::encode(&options);

    let system = (matrix.indptr().into_raw_storage(), matrix.indices(), matrix.data(), solver.b());
    let (follow, include_solution, flush_interval) = Default::default();
    let stream = StreamOptions { follow, include_solution, flush_interval, ..stream.clone() };
    let request = (system, solver.network(), options, EncodedStreamOptions::encode(&stream));
    let mut bytes = postcard::to_stdvec(&request).expect("writing to a Vec cannot fail");
    if let Some(time_to_live) = stream.agent_time_to_live {
        bytes.extend(time_to_live.as_millis().to_le_bytes());
    }
    let consecutive_iterations = solver.options().consecutive_iterations;
    if consecutive_iterations > 1 {
        bytes.extend(consecutive_iterations.to_le_bytes());
    }
    let digest = blake3::hash(&bytes);
    u128::from_le_bytes(std::array::from_fn(|byte| digest.as_bytes()[byte]))
}

/// Encodes a marker that the session was closed cleanly after frame `last`, so that no frames of
/// its stream were lost.
pub fn close_marker_to_bytes(session: SessionId, last: FrameSequence) -> Vec<u8> {
    encode_record(KIND_CLOSE, &(session.bits(), last.0), 32)
}

/// Decodes a close marker and returns the sequence number of the session's last frame.
///
/// # Errors
/// Fails for any other kind of record; see [`RecordError`].
pub fn close_marker_from_bytes(
    session: SessionId,
    bytes: &[u8],
) -> Result<FrameSequence, RecordError> {
    let (bits, last): (u128, u64) = decode_record(KIND_CLOSE, bytes)?;
    if bits == session.bits() {
        Ok(FrameSequence(last))
    } else {
        Err(RecordError::WrongKindOrSession)
    }
}

/// Encodes a tenant's roster of agents, for stores that hold it as a single record. O(agents).
pub fn roster_to_bytes(roster: &Roster) -> Vec<u8> {
    encode_record(KIND_ROSTER, roster, 64 * roster.0.len())
}

/// Decodes a record written by [`roster_to_bytes`]. O(agents).
///
/// # Errors
/// See [`RecordError`].
pub fn roster_from_bytes(bytes: &[u8]) -> Result<Roster, RecordError> {
    decode_record(KIND_ROSTER, bytes)
}

impl UpdateRecord {
    /// Encodes consecutive updates of a session as one record. O(edits).
    pub fn to_bytes(session: SessionId, updates: &[Self]) -> Vec<u8> {
        let edits: usize = updates.iter().map(|update| update.delta.len()).sum();
        let updates = updates.iter().map(EncodedUpdate::encode).collect();
        encode_record(
            KIND_UPDATES,
            &EncodedUpdates { session: session.bits(), updates },
            24 * edits + 64,
        )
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

/// Encodes a record as its format version, kind, digest and payload.
fn encode_record(kind: u8, payload: &impl Serialize, size_hint: usize) -> Vec<u8> {
    let mut record = Vec::with_capacity(HEADER_BYTES + size_hint);
    record.extend([FORMAT_VERSION, kind]);
    record.extend([0; DIGEST_BYTES]);
    let mut record = postcard::to_extend(payload, record).expect("writing to a Vec cannot fail");
    let digest = record_digest(&record);
    record[2..HEADER_BYTES].copy_from_slice(&digest);
    record
}

/// Checks the format, digest and kind of a record, and decodes its payload.
fn decode_record<'a, T: Deserialize<'a>>(kind: u8, record: &'a [u8]) -> Result<T, RecordError> {
    let decoded = postcard::take_from_bytes(checked_payload(kind, record)?);
    match decoded.map_err(|error| RecordError::Malformed(error.to_string()))? {
        (value, []) => Ok(value),
        (_, rest) => Err(RecordError::Malformed(format!("trailing bytes: {}", rest.len()))),
    }
}

fn checked_payload(kind: u8, record: &[u8]) -> Result<&[u8], RecordError> {
    if record.is_empty() {
        return Err(RecordError::Missing);
    }
    if record.len() < HEADER_BYTES {
        return Err(RecordError::TooShort { bytes: record.len() });
    }
    if record[2..HEADER_BYTES] != record_digest(record) {
        return Err(RecordError::DigestMismatch);
    }
    if record[0] != FORMAT_VERSION {
        return Err(RecordError::UnsupportedFormat { found: record[0] });
    }
    if record[1] != kind {
        return Err(RecordError::WrongKindOrSession);
    }
    Ok(&record[HEADER_BYTES..])
}

/// Returns the digest of a record, computed over all bytes except the digest field.
fn record_digest(record: &[u8]) -> [u8; DIGEST_BYTES] {
    let mut hasher = blake3::Hasher::new();
    hasher.update(&record[..2]).update(&record[HEADER_BYTES..]);
    let mut digest = [0; DIGEST_BYTES];
    hasher.finalize_xof().fill(&mut digest);
    digest
}

impl EncodedOptions<'_> {
    fn encode(options: &Options) -> Self {
        let &Options {
            method,
            preconditioner,
            tolerance,
            update_tolerance,
            max_iterations,
            consecutive_iterations: _,
            damping,
            sweep,
            restart,
            auto_correction,
            max_memory_bytes,
        } = options;
        Self {
            method: method.as_str().into(),
            preconditioner: preconditioner.map(|name| name.as_str().into()),
            tolerance,
            update_tolerance,
            max_iterations,
            damping,
            sweep: sweep.as_str().into(),
            restart: restart as u64,
            auto_correction,
            max_memory_bytes,
        }
    }

    fn decode(self, additional: &AdditionalOptions) -> Result<Options, RecordError> {
        fn parse_name<T: std::str::FromStr<Err: ToString>>(name: &str) -> Result<T, RecordError> {
            name.parse().map_err(|error: T::Err| RecordError::Malformed(error.to_string()))
        }
        let preconditioner = self.preconditioner.as_deref().map(parse_name).transpose()?;
        Ok(Options {
            method: parse_name(&self.method)?,
            preconditioner,
            tolerance: self.tolerance,
            update_tolerance: self.update_tolerance,
            max_iterations: self.max_iterations,
            consecutive_iterations: additional.consecutive_iterations,
            damping: self.damping,
            sweep: parse_name(&self.sweep)?,
            restart: usize::try_from(self.restart).unwrap_or(usize::MAX),
            auto_correction: self.auto_correction,
            max_memory_bytes: self.max_memory_bytes,
        })
    }
}

impl EncodedStreamOptions {
    fn encode(stream: &StreamOptions) -> Self {
        let &StreamOptions {
            name,
            persistent,
            request_digest,
            ref follow,
            time_budget,
            max_x_partial_entries,
            update_every,
            include_solution,
            flush_interval,
            linger,
            live,
            ref feeds,
            cost_aggregation,
            agent_time_to_live: _,
            swarm_enabled,
            swarm_agreement,
            verification_enabled,
            verification_interval,
        } = stream;
        Self {
            name,
            persistent,
            request_digest,
            follow: follow.clone(),
            time_budget,
            max_x_partial_entries: match max_x_partial_entries {
                PartialXLimit::All => None,
                PartialXLimit::AtMost(entries) => Some(entries),
            },
            update_every: match update_every {
                UpdateEvery::Auto => None,
                UpdateEvery::Every(iterations) => Some(iterations),
            },
            include_solution,
            flush_interval,
            linger,
            live,
            feeds: feeds.clone(),
            cost_aggregation,
            swarm_enabled,
            swarm_agreement,
            verification_enabled,
            verification_interval: verification_interval.unwrap_or(DEFAULT_INTERVAL),
        }
    }

    fn decode(self, additional: &AdditionalOptions) -> StreamOptions {
        StreamOptions {
            name: self.name,
            persistent: self.persistent,
            request_digest: self.request_digest,
            follow: self.follow,
            time_budget: self.time_budget,
            max_x_partial_entries: self
                .max_x_partial_entries
                .map_or(PartialXLimit::All, PartialXLimit::AtMost),
            update_every: self.update_every.map_or(UpdateEvery::Auto, UpdateEvery::Every),
            include_solution: self.include_solution,
            flush_interval: self.flush_interval,
            linger: self.linger,
            live: self.live,
            feeds: self.feeds,
            cost_aggregation: self.cost_aggregation,
            agent_time_to_live: additional.agent_time_to_live,
            swarm_enabled: self.swarm_enabled,
            swarm_agreement: self.swarm_agreement,
            verification_enabled: self.verification_enabled,
            verification_interval: additional
                .has_explicit_verification_interval
                .then_some(self.verification_interval),
        }
    }
}

impl<'a> EncodedUpdate<'a> {
    fn encode(update: &'a UpdateRecord) -> Self {
        let UpdateRecord { delta, translated: _, report, source, version } = update;
        Self {
            version: version.0,
            source: source.clone(),
            delta: delta.parts(),
            report: report.as_deref().map(Cow::Borrowed),
        }
    }

    fn decode(self) -> UpdateRecord {
        UpdateRecord {
            delta: Arc::new(self.delta.into()),
            translated: None,
            report: self.report.map(|report| Box::new(report.into_owned())),
            source: self.source,
            version: SystemVersion(self.version),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use weir_policy::ids::UpdateKey;
    use weir_solver::Change;
    use weir_solver::{MethodName, PreconditionerName, gallery};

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
            bytes[0] = found;
            let digest = record_digest(&bytes);
            bytes[2..HEADER_BYTES].copy_from_slice(&digest);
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
            at in any::<prop::sample::Index>(), mask in 1_u8..=255, cut in any::<prop::sample::Index>(),
        ) {
            let session = record().session;
            for bytes in [record().to_bytes(), UpdateRecord::to_bytes(session, &updates())] {
                let mut corrupted = bytes.clone();
                corrupted[at.index(bytes.len())] ^= mask;
                let truncated = &bytes[..cut.index(bytes.len())];
                for broken in [&corrupted[..], truncated] {
                    prop_assert!(SessionRecord::from_bytes(session, broken).is_err());
                    prop_assert!(UpdateRecord::from_bytes(session, broken).is_err());
                }
            }
        }
    }
}
