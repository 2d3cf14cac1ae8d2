//! What is kept of a session beyond the life of its process, as bytes: the session as it stood at some
//! version, and the updates that were accepted since. Every record carries a digest and the name of its
//! session, so that one which was altered, cut short or put elsewhere is noticed and never taken for true.

mod feeds;

pub use feeds::{feed_update_from_bytes, feed_update_to_bytes, split_cursors, with_cursors};

use std::borrow::Cow;
use std::num::NonZeroU64;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use weir_solver::advanced::XPartialMax;
use weir_solver::{Change, CsrMatrix, Options, Solver, Update};

use crate::ids::{FrameSequence, SessionId, SystemVersion, UpdateSource};
use crate::policy::access::Tenant;
use crate::policy::announcing::UpdateEvery;
use crate::policy::cost_merge::CostAggregation;
use crate::policy::epochs::EpochHistory;
use crate::policy::idempotence::{AcceptedUpdates, Counted, Forgotten, RecentIds};
use crate::policy::reports::{CostReport, Reports};
use crate::policy::roster::Roster;
use crate::protocol::feeds::FeedCursor;
use crate::protocol::stream_options::StreamOptions;
use crate::protocol::timestamp::Timestamp;

/// A session from which it can go on.
#[derive(Debug, Clone)]
pub struct SessionRecord {
    pub session: SessionId,
    pub tenant: Tenant,
    pub opened_at: Timestamp,
    /// Whether it ends when nobody listens any more.
    pub is_attached: bool,
    pub options: Options,
    pub stream: StreamOptions,
    pub epochs: EpochHistory,
    pub checkpoint: Checkpoint,
}

/// A system at one of its versions, with an `x` of then.
#[derive(Debug, Clone, PartialEq)]
pub struct Checkpoint {
    /// `A`, n by n.
    pub matrix: CsrMatrix,
    /// `b`, length n.
    pub rhs: Vec<f64>,
    /// Length n; solves the system as well as it may.
    pub x: Vec<f64>,
    pub version: SystemVersion,
    /// The updates that are in the system.
    pub accepted: AcceptedUpdates,
    pub reports: Reports,
}

/// An update that was accepted.
#[derive(Debug, Clone, PartialEq)]
pub struct UpdateRecord {
    /// What it has changed in the system.
    pub delta: Update,
    /// The report that was merged into that change.
    pub report: Option<Box<CostReport>>,
    pub source: Option<UpdateSource>,
    /// The version that it made.
    pub version: SystemVersion,
}

/// Why a record is not what was written.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RecordFault {
    #[error("what follows is missing, or is not what was written")]
    Lost,
    #[error("{bytes} bytes are too few for a record")]
    TooShort { bytes: usize },
    #[error("a record of format {found}, this version reads {FORMAT}")]
    Format { found: u8 },
    #[error("the digest does not fit: the record was altered or cut short")]
    Altered,
    #[error("the record is of another kind or of another session")]
    Misplaced,
    #[error("the record cannot be read: {0}")]
    Unreadable(String),
}

/// Increment this whenever the layout of a record changes. Records of other formats are rejected.
const FORMAT: u8 = 4;
const SESSION: u8 = b's';
const UPDATES: u8 = b'u';
const CLOSING: u8 = b'c';
const ROSTER: u8 = b'a';
const DIGEST_BYTES: usize = 16;
const HEAD_BYTES: usize = 2 + DIGEST_BYTES;

#[derive(Serialize, Deserialize)]
struct SessionText<'a> {
    session: u128,
    tenant: Cow<'a, str>,
    opened_at: i64,
    is_attached: bool,
    options: OptionsText<'a>,
    stream: StreamText,
    version: u64,
    pointers: Cow<'a, [u32]>,
    indices: Cow<'a, [u32]>,
    values: Cow<'a, [f64]>,
    rhs: Cow<'a, [f64]>,
    x: Cow<'a, [f64]>,
    numbers: Vec<(Cow<'a, str>, u64, Counted)>,
    forgotten: Vec<(Cow<'a, str>, Forgotten)>,
    ids: Cow<'a, RecentIds>,
    reports: Cow<'a, Reports>,
    epochs: Cow<'a, EpochHistory>,
}

#[derive(Serialize, Deserialize)]
struct OptionsText<'a> {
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
struct StreamText {
    time_budget: Option<Duration>,
    /// None for all of them.
    max_x_partial_entries: Option<u32>,
    update_every: Option<NonZeroU64>,
    include_solution: bool,
    flush_interval: Option<Duration>,
    linger: Option<Duration>,
    live: bool,
    feeds: Vec<FeedCursor>,
    cost_aggregation: CostAggregation,
    swarm_enabled: bool,
    verification_enabled: bool,
    verification_interval: NonZeroU64,
}

#[derive(Serialize, Deserialize)]
struct UpdatesText<'a> {
    session: u128,
    updates: Vec<UpdateText<'a>>,
}

#[derive(Serialize, Deserialize)]
struct UpdateText<'a> {
    version: u64,
    source: Option<UpdateSource>,
    rhs: Vec<EditText<u64>>,
    entries: Vec<EditText<(u64, u64)>>,
    report: Option<Cow<'a, CostReport>>,
}

#[derive(Serialize, Deserialize)]
struct EditText<Place> {
    place: Place,
    change: ChangeText,
    old_value: Option<f64>,
}

#[derive(Serialize, Deserialize)]
enum ChangeText {
    Set(f64),
    Add(f64),
}

impl Checkpoint {
    /// Copies the solver's system and `x`, without idempotency keys or reports. O(nnz).
    pub fn of(solver: &mut Solver) -> Self {
        Self {
            matrix: solver.matrix(),
            rhs: solver.rhs().to_vec(),
            x: solver.x(),
            version: SystemVersion(solver.version()),
            accepted: AcceptedUpdates::default(),
            reports: Reports::default(),
        }
    }
}

impl SessionRecord {
    /// O(nnz).
    pub fn to_bytes(&self) -> Vec<u8> {
        let Self { session, tenant, opened_at, is_attached, options, stream, epochs, checkpoint } =
            self;
        let Checkpoint { matrix, rhs, x, version, accepted, reports } = checkpoint;
        let pointers = matrix.indptr().into_raw_storage().into();
        let numbers = accepted.numbers().map(|(node, at, counted)| (node.into(), at, counted));
        let numbers = numbers.collect();
        let forgotten = accepted.forgotten().map(|(node, up_to)| (Cow::from(node), up_to));
        let forgotten = forgotten.collect();
        let text = SessionText {
            session: session.bits(),
            tenant: tenant.as_str().into(),
            opened_at: opened_at.unix_microseconds,
            is_attached: *is_attached,
            options: OptionsText::of(options),
            stream: StreamText::of(stream),
            version: version.0,
            pointers,
            indices: matrix.indices().into(),
            values: matrix.data().into(),
            rhs: rhs.into(),
            x: x.into(),
            numbers,
            forgotten,
            ids: Cow::Borrowed(accepted.ids()),
            reports: Cow::Borrowed(reports),
            epochs: Cow::Borrowed(epochs),
        };
        sealed(SESSION, &text, 16 * matrix.nnz() + 24 * rhs.len() + 1_024)
    }

    /// Reads what [`to_bytes`](Self::to_bytes) wrote of this session. O(nnz).
    ///
    /// # Errors
    /// See [`RecordFault`].
    pub fn from_bytes(session: SessionId, bytes: &[u8]) -> Result<Self, RecordFault> {
        let text: SessionText<'_> = opened(SESSION, bytes)?;
        if text.session != session.bits() {
            return Err(RecordFault::Misplaced);
        }
        let n = text.rhs.len();
        let [pointers, indices] = [text.pointers, text.indices].map(Cow::into_owned);
        let matrix = CsrMatrix::try_new((n, n), pointers, indices, text.values.into_owned());
        let matrix = matrix.map_err(|(.., fault)| RecordFault::Unreadable(fault.to_string()))?;
        let x = text.x.into_owned();
        if x.len() != n {
            return Err(RecordFault::Unreadable(format!("{} unknowns for {n} rows", x.len())));
        }
        let numbers = text.numbers.iter().map(|(node, at, counted)| (&**node, *at, *counted));
        let forgotten = text.forgotten.iter().map(|(node, up_to)| (&**node, *up_to));
        let checkpoint = Checkpoint {
            matrix,
            rhs: text.rhs.into_owned(),
            x,
            version: SystemVersion(text.version),
            accepted: AcceptedUpdates::of(numbers, forgotten, text.ids.into_owned()),
            reports: text.reports.into_owned(),
        };
        Ok(Self {
            session,
            tenant: Tenant::new(&text.tenant),
            opened_at: Timestamp { unix_microseconds: text.opened_at },
            is_attached: text.is_attached,
            options: text.options.read()?,
            stream: text.stream.read(),
            epochs: text.epochs.into_owned(),
            checkpoint,
        })
    }
}

/// Says that a session was closed in order with this frame, so that nothing is lost of its stream.
pub fn closing_to_bytes(session: SessionId, last: FrameSequence) -> Vec<u8> {
    sealed(CLOSING, &(session.bits(), last.0), 32)
}

/// The last frame of a session that was closed in order; an error for any other record.
///
/// # Errors
/// See [`RecordFault`].
pub fn closing_from_bytes(session: SessionId, bytes: &[u8]) -> Result<FrameSequence, RecordFault> {
    let (bits, last): (u128, u64) = opened(CLOSING, bytes)?;
    match bits == session.bits() {
        true => Ok(FrameSequence(last)),
        false => Err(RecordFault::Misplaced),
    }
}

/// The agents of a tenant, for a store that keeps them as one record. O(agents).
pub fn roster_to_bytes(roster: &Roster) -> Vec<u8> {
    sealed(ROSTER, roster, 64 * roster.0.len())
}

/// Reads what [`roster_to_bytes`] wrote. O(agents).
///
/// # Errors
/// See [`RecordFault`].
pub fn roster_from_bytes(bytes: &[u8]) -> Result<Roster, RecordFault> {
    opened(ROSTER, bytes)
}

impl UpdateRecord {
    /// Updates of one session that came one after the other, as one record. O(edits).
    pub fn to_bytes(session: SessionId, updates: &[Self]) -> Vec<u8> {
        let edits: usize = updates.iter().map(|update| update.delta.len()).sum();
        let updates = updates.iter().map(UpdateText::of).collect();
        sealed(UPDATES, &UpdatesText { session: session.bits(), updates }, 24 * edits + 64)
    }

    /// Reads what [`to_bytes`](Self::to_bytes) wrote of this session. O(edits).
    ///
    /// # Errors
    /// See [`RecordFault`].
    pub fn from_bytes(session: SessionId, bytes: &[u8]) -> Result<Vec<Self>, RecordFault> {
        let text: UpdatesText<'_> = opened(UPDATES, bytes)?;
        if text.session != session.bits() {
            return Err(RecordFault::Misplaced);
        }
        text.updates.into_iter().map(UpdateText::read).collect()
    }
}

/// The record of a payload: format, kind, digest of all, payload.
fn sealed(kind: u8, payload: &impl Serialize, room: usize) -> Vec<u8> {
    let mut record = Vec::with_capacity(HEAD_BYTES + room);
    record.extend([FORMAT, kind]);
    record.extend([0; DIGEST_BYTES]);
    let mut record = postcard::to_extend(payload, record).expect("a Vec takes everything");
    let digest = digest_of(&record);
    record[2..HEAD_BYTES].copy_from_slice(&digest);
    record
}

/// Checks the format, digest and kind of a record, and decodes its payload.
fn opened<'a, T: Deserialize<'a>>(kind: u8, record: &'a [u8]) -> Result<T, RecordFault> {
    if record.is_empty() {
        return Err(RecordFault::Lost);
    }
    if record.len() < HEAD_BYTES {
        return Err(RecordFault::TooShort { bytes: record.len() });
    }
    if record[0] != FORMAT {
        return Err(RecordFault::Format { found: record[0] });
    }
    if record[2..HEAD_BYTES] != digest_of(record) {
        return Err(RecordFault::Altered);
    }
    if record[1] != kind {
        return Err(RecordFault::Misplaced);
    }
    let (value, rest) = postcard::take_from_bytes(&record[HEAD_BYTES..])
        .map_err(|fault| RecordFault::Unreadable(fault.to_string()))?;
    match rest.is_empty() {
        true => Ok(value),
        false => Err(RecordFault::Unreadable(format!("{} bytes too many", rest.len()))),
    }
}

/// Of everything but the digest itself.
fn digest_of(record: &[u8]) -> [u8; DIGEST_BYTES] {
    let mut hasher = blake3::Hasher::new();
    hasher.update(&record[..2]).update(&record[HEAD_BYTES..]);
    let mut digest = [0; DIGEST_BYTES];
    hasher.finalize_xof().fill(&mut digest);
    digest
}

impl OptionsText<'_> {
    fn of(options: &Options) -> Self {
        let &Options {
            method,
            preconditioner,
            tolerance,
            update_tolerance,
            max_iterations,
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

    fn read(self) -> Result<Options, RecordFault> {
        fn named<T: std::str::FromStr<Err: ToString>>(name: &str) -> Result<T, RecordFault> {
            name.parse().map_err(|fault: T::Err| RecordFault::Unreadable(fault.to_string()))
        }
        let preconditioner = self.preconditioner.as_deref().map(named).transpose()?;
        Ok(Options {
            method: named(&self.method)?,
            preconditioner,
            tolerance: self.tolerance,
            update_tolerance: self.update_tolerance,
            max_iterations: self.max_iterations,
            damping: self.damping,
            sweep: named(&self.sweep)?,
            restart: usize::try_from(self.restart).unwrap_or(usize::MAX),
            auto_correction: self.auto_correction,
            max_memory_bytes: self.max_memory_bytes,
        })
    }
}

impl StreamText {
    fn of(stream: &StreamOptions) -> Self {
        let &StreamOptions {
            time_budget,
            max_x_partial_entries,
            update_every,
            include_solution,
            flush_interval,
            linger,
            live,
            ref feeds,
            cost_aggregation,
            swarm_enabled,
            verification_enabled,
            verification_interval,
        } = stream;
        Self {
            time_budget,
            max_x_partial_entries: match max_x_partial_entries {
                XPartialMax::All => None,
                XPartialMax::AtMost(entries) => Some(entries),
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
            verification_enabled,
            verification_interval,
        }
    }

    fn read(self) -> StreamOptions {
        StreamOptions {
            time_budget: self.time_budget,
            max_x_partial_entries: self
                .max_x_partial_entries
                .map_or(XPartialMax::All, XPartialMax::AtMost),
            update_every: self.update_every.map_or(UpdateEvery::Auto, UpdateEvery::Every),
            include_solution: self.include_solution,
            flush_interval: self.flush_interval,
            linger: self.linger,
            live: self.live,
            feeds: self.feeds,
            cost_aggregation: self.cost_aggregation,
            swarm_enabled: self.swarm_enabled,
            verification_enabled: self.verification_enabled,
            verification_interval: self.verification_interval,
        }
    }
}

impl<'a> UpdateText<'a> {
    fn of(update: &'a UpdateRecord) -> Self {
        let UpdateRecord { delta, report, source, version } = update;
        let rhs = delta.rhs().iter().map(|edit| EditText {
            place: edit.place.row as u64,
            change: ChangeText::of(edit.change),
            old_value: edit.old_value,
        });
        let entries = delta.entries().iter().map(|edit| EditText {
            place: (edit.place.row as u64, edit.place.col as u64),
            change: ChangeText::of(edit.change),
            old_value: edit.old_value,
        });
        Self {
            version: version.0,
            source: source.clone(),
            rhs: rhs.collect(),
            entries: entries.collect(),
            report: report.as_deref().map(Cow::Borrowed),
        }
    }

    fn read(self) -> Result<UpdateRecord, RecordFault> {
        let index = |place: u64| {
            usize::try_from(place)
                .map_err(|_| RecordFault::Unreadable(format!("{place} is no index here")))
        };
        let mut delta = Update::default();
        for EditText { place, change, old_value } in self.rhs {
            delta.edit_rhs(index(place)?, change.read(), old_value);
        }
        for EditText { place: (row, col), change, old_value } in self.entries {
            delta.edit_entry(index(row)?, index(col)?, change.read(), old_value);
        }
        let version = SystemVersion(self.version);
        let report = self.report.map(|report| Box::new(report.into_owned()));
        Ok(UpdateRecord { delta, report, source: self.source, version })
    }
}

impl ChangeText {
    fn of(change: Change) -> Self {
        match change {
            Change::Set(value) => Self::Set(value),
            Change::Add(value) => Self::Add(value),
        }
    }

    fn read(self) -> Change {
        match self {
            Self::Set(value) => Change::Set(value),
            Self::Add(value) => Change::Add(value),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use weir_solver::{MethodName, PreconditionerName, gallery};

    use super::*;
    use crate::ids::UpdateKey;

    fn record() -> SessionRecord {
        let (matrix, rhs) = gallery::diagonally_dominant(40, 200, 3).unwrap().into_parts();
        let mut accepted = AcceptedUpdates::default();
        let source =
            UpdateSource { node: "meter".to_owned(), key: UpdateKey::Sequence(4), sent_at: None };
        accepted.remember(source, Counted::of(&Update::default(), SystemVersion(2)));
        SessionRecord {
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
                max_x_partial_entries: XPartialMax::All,
                update_every: UpdateEvery::Every(NonZeroU64::MIN),
                live: true,
                time_budget: Some(Duration::from_millis(1_500)),
                linger: Some(Duration::from_secs(9)),
                ..StreamOptions::default()
            },
            epochs: EpochHistory::default(),
            checkpoint: Checkpoint {
                x: rhs.iter().map(|value| value / 3.0).collect(),
                matrix,
                rhs,
                version: SystemVersion(17),
                accepted,
                reports: Reports::default(),
            },
        }
    }

    fn updates() -> Vec<UpdateRecord> {
        let mut delta = Update::default();
        delta.edit_rhs(3, Change::Add(0.1), None);
        delta.edit_rhs(4, Change::Set(-0.0), Some(f64::MIN_POSITIVE));
        delta.edit_entry(1, 39, Change::Set(2.5), Some(0.0));
        let key = UpdateKey::Id("x".into());
        let source = UpdateSource { node: "é".to_owned(), key, sent_at: Some(i64::MAX) };
        let version = SystemVersion(18);
        let named = UpdateRecord { delta, report: None, source: Some(source), version };
        let empty = UpdateRecord {
            report: None,
            delta: Update::default(),
            source: None,
            version: SystemVersion(u64::MAX),
        };
        vec![named, empty]
    }

    #[test]
    fn a_session_reads_back_to_the_bit() {
        let record = record();
        let read = SessionRecord::from_bytes(record.session, &record.to_bytes()).unwrap();
        assert_eq!((read.opened_at, read.is_attached), (record.opened_at, true));
        assert_eq!((read.options, read.stream), (record.options, record.stream));
        assert_eq!(read.tenant, record.tenant);
        let (read, written) = (read.checkpoint, record.checkpoint);
        assert_eq!((read.matrix, read.rhs, read.x), (written.matrix, written.rhs, written.x));
        assert_eq!(read.version, written.version);
        assert_eq!(read.accepted, written.accepted);
    }

    #[test]
    fn a_record_of_another_format_is_rejected() {
        let record = record();
        for found in [FORMAT - 1, FORMAT + 1] {
            let mut bytes = record.to_bytes();
            bytes[0] = found;
            let read = SessionRecord::from_bytes(record.session, &bytes);
            assert_eq!(read.err(), Some(RecordFault::Format { found }));
        }
    }

    #[test]
    fn updates_read_back_in_their_order() {
        let session = SessionId::from_random_bits(7);
        let bytes = UpdateRecord::to_bytes(session, &updates());
        assert_eq!(UpdateRecord::from_bytes(session, &bytes), Ok(updates()));
        let other = SessionId::from_random_bits(8);
        assert_eq!(UpdateRecord::from_bytes(other, &bytes), Err(RecordFault::Misplaced));
        let closing = closing_to_bytes(session, FrameSequence(5));
        assert_eq!(closing_from_bytes(session, &closing), Ok(FrameSequence(5)));
        assert_eq!(closing_from_bytes(other, &closing), Err(RecordFault::Misplaced));
        assert_eq!(closing_from_bytes(session, &bytes), Err(RecordFault::Misplaced));
        let as_session = SessionRecord::from_bytes(session, &bytes);
        assert_eq!(as_session.err(), Some(RecordFault::Misplaced));
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(500))]

        #[test]
        fn an_altered_or_shortened_record_is_never_read(
            at in any::<prop::sample::Index>(), by in 1_u8..=255, cut in any::<prop::sample::Index>(),
        ) {
            let session = record().session;
            for bytes in [record().to_bytes(), UpdateRecord::to_bytes(session, &updates())] {
                let mut altered = bytes.clone();
                altered[at.index(bytes.len())] ^= by;
                let shortened = &bytes[..cut.index(bytes.len())];
                for broken in [&altered[..], shortened] {
                    prop_assert!(SessionRecord::from_bytes(session, broken).is_err());
                    prop_assert!(UpdateRecord::from_bytes(session, broken).is_err());
                }
            }
        }
    }
}
