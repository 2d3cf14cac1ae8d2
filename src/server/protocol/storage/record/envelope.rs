//! What surrounds the body of every record.
//!
//! | bytes | content |
//! |---|---|
//! | 0 | the format version |
//! | 1 | the kind of record |
//! | 2 to 17 | the BLAKE3 digest of all other bytes of the record |
//! | from 18 | two MessagePack maps: the [`Header`] and the body |
//!
//! The first 18 bytes are the same in every format, so that any version of weir can tell an unknown
//! format from damage.

use std::ops::Range;

use serde::{Deserialize, Serialize};
use weir_policy::digest::DigestInput;
use weir_policy::formats::Feature;
use weir_policy::ids::SessionId;

use super::{RECORD_FORMAT, RecordError, earlier};

pub(super) const KIND_SESSION: u8 = b's';
pub(super) const KIND_UPDATES: u8 = b'u';
pub(super) const KIND_CLOSE: u8 = b'c';
pub(super) const KIND_ROSTER: u8 = b'a';
pub(super) const KIND_FEED_UPDATE: u8 = b'f';
pub(super) const KIND_FEED_BATCH: u8 = b'j';

pub(super) const VERSION_OFFSET: usize = 0;
pub(super) const KIND_OFFSET: usize = 1;
const DIGEST_OFFSET: usize = 2;
const DIGEST_BYTES: usize = 16;
const PAYLOAD_OFFSET: usize = DIGEST_OFFSET + DIGEST_BYTES;
const DIGEST: Range<usize> = DIGEST_OFFSET..PAYLOAD_OFFSET;

/// What a reader can learn from a record whose body it does not understand.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Header<'a> {
    /// The features without which a reader would misread the body, except those that every reader of
    /// this record format has.
    #[serde(borrow, skip_serializing_if = "Vec::is_empty")]
    pub requires: Vec<&'a str>,
    /// The session to which the record belongs, if any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub session: Option<u128>,
    /// Present in a checkpoint.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub identity: Option<Identity<'a>>,
}

/// Whose a session is, and its name. It has a checksum of its own, so that a session keeps its name
/// if the rest of its record is damaged.
#[derive(Serialize, Deserialize)]
pub(super) struct Identity<'a> {
    pub tenant: &'a str,
    pub name: Option<&'a str>,
    checksum: u64,
}

impl Header<'_> {
    /// Lists the `feature` that the body needs, if any.
    pub(super) fn requiring(mut self, feature: Option<Feature>) -> Self {
        self.requires.extend(feature.map(Feature::name));
        self
    }

    pub(super) fn of_session(session: SessionId) -> Self {
        Self { session: Some(session.bits()), ..Self::default() }
    }
}

impl<'a> Identity<'a> {
    pub(super) fn new(session: SessionId, tenant: &'a str, name: Option<&'a str>) -> Self {
        let mut input = DigestInput::default();
        input.add(session.bits()).add(tenant).add(name);
        let digest = blake3::hash(input.as_bytes());
        let checksum = u64::from_le_bytes(std::array::from_fn(|byte| digest.as_bytes()[byte]));
        Self { tenant, name, checksum }
    }
}

/// Encodes a record. `size_hint` is the expected length of its header and body, in bytes.
pub(super) fn encode_record(
    kind: u8,
    header: &Header<'_>,
    body: &impl Serialize,
    size_hint: usize,
) -> Vec<u8> {
    let mut record = Vec::with_capacity(PAYLOAD_OFFSET + size_hint);
    record.extend([RECORD_FORMAT, kind]);
    record.extend([0; DIGEST_BYTES]);
    rmp_serde::encode::write_named(&mut record, header)
        .and_then(|()| rmp_serde::encode::write_named(&mut record, body))
        .expect("writing to a Vec cannot fail");
    seal(&mut record);
    record
}

/// Checks a record of the current format, and decodes it. It must belong to `session`.
pub(super) fn decode_record<'a, Body: Deserialize<'a>>(
    kind: u8,
    session: Option<SessionId>,
    record: &'a [u8],
) -> Result<(Header<'a>, Body), RecordError> {
    let mut payload =
        rmp_serde::Deserializer::from_read_ref(checked_payload(RECORD_FORMAT, kind, record)?);

    let header = Header::deserialize(&mut payload).map_err(RecordError::malformed)?;
    let is_unknown = |name: &&&str| !Feature::ALL.map(Feature::name).contains(name);
    if let Some(feature) = header.requires.iter().find(is_unknown) {
        return Err(RecordError::UnsupportedFeature((*feature).to_owned()));
    }
    if header.session != session.map(SessionId::bits) {
        return Err(RecordError::WrongKindOrSession);
    }

    let body = Body::deserialize(&mut payload).map_err(RecordError::malformed)?;
    Ok((header, body))
}

/// Returns the identity in a checkpoint of `session` if that is intact, whatever the rest is.
pub(super) fn intact_identity(session: SessionId, record: &[u8]) -> Option<Identity<'_>> {
    let header: Header<'_> = rmp_serde::from_slice(record.get(PAYLOAD_OFFSET..)?).ok()?;
    let found = header.identity?;
    let expected = Identity::new(session, found.tenant, found.name);
    (found.checksum == expected.checksum).then_some(found)
}

/// Returns whether a record claims to have a format that `earlier` reads.
pub(super) fn has_earlier_format(record: &[u8]) -> bool {
    record.get(VERSION_OFFSET).is_some_and(|format| earlier::FORMATS.contains(format))
}

/// Checks the digest, the format and the kind of a record, and returns what follows them.
pub(super) fn checked_payload(format: u8, kind: u8, record: &[u8]) -> Result<&[u8], RecordError> {
    if record.is_empty() {
        return Err(RecordError::Missing);
    }
    if record.len() < PAYLOAD_OFFSET {
        return Err(RecordError::TooShort { bytes: record.len() });
    }
    if record[DIGEST] != record_digest(record) {
        return Err(RecordError::DigestMismatch);
    }
    if record[VERSION_OFFSET] != format {
        return Err(RecordError::UnsupportedFormat { found: record[VERSION_OFFSET] });
    }
    if record[KIND_OFFSET] != kind {
        return Err(RecordError::WrongKindOrSession);
    }
    Ok(&record[PAYLOAD_OFFSET..])
}

/// Writes the digest of a record into it.
pub(super) fn seal(record: &mut [u8]) {
    let digest = record_digest(record);
    record[DIGEST].copy_from_slice(&digest);
}

/// Returns the digest of a record, computed over all bytes except the digest field.
fn record_digest(record: &[u8]) -> [u8; DIGEST_BYTES] {
    let mut hasher = blake3::Hasher::new();
    hasher.update(&record[..DIGEST_OFFSET]).update(&record[PAYLOAD_OFFSET..]);
    let mut digest = [0; DIGEST_BYTES];
    hasher.finalize_xof().fill(&mut digest);
    digest
}
