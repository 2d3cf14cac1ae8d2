//! The layout of a session's record: its identity, its options and a checkpoint.

use std::borrow::Cow;

use serde::{Deserialize, Serialize};
use weir_policy::access::Tenant;
use weir_policy::epochs::EpochHistory;
use weir_policy::idempotency::{AppliedUpdate, IdempotencyTable, RecentIds, Watermark};
use weir_policy::ids::{SessionId, SessionName, SystemVersion};
use weir_policy::names::NameKey;
use weir_policy::reports::Reports;
use weir_solver::{CsrMatrix, Network};

use super::envelope::{KIND_SESSION, decode_record, encode_record, unchecked_payload};
use super::options::{AdditionalOptions, EncodedOptions, EncodedStreamOptions};
use super::{Checkpoint, RecordError, SessionRecord};
use crate::values::timestamp::Timestamp;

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
    /// This field and the next two are `A` in CSR form.
    pointers: Cow<'a, [u32]>,
    indices: Cow<'a, [u32]>,
    values: Cow<'a, [f64]>,
    b: Cow<'a, [f64]>,
    network: Option<Cow<'a, Network>>,
    x: Cow<'a, [f64]>,
    /// This field and the next two are the parts of the [`IdempotencyTable`].
    sequences: Vec<(Cow<'a, str>, u64, AppliedUpdate)>,
    watermarks: Vec<(Cow<'a, str>, Watermark)>,
    ids: Cow<'a, RecentIds>,
    reports: Cow<'a, Reports>,
    epochs: Cow<'a, EpochHistory>,
    additional_options: AdditionalOptions,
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
            additional_options: AdditionalOptions::encode(options, stream),
        };

        let size_hint = 16 * matrix.nnz() + 24 * b.len() + 1_024;
        encode_record(KIND_SESSION, &encoded, size_hint)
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
        let payload = unchecked_payload(bytes)?;
        let (head, _) = postcard::take_from_bytes::<EncodedHead<'_>>(payload).ok()?;
        if head.session != session.bits() {
            return None;
        }
        let name = head.name.unwrap_or(session.into());
        Some(NameKey { tenant: Tenant::new(&head.tenant), name })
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
