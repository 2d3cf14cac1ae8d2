//! A feed in a backup. It has no positions, because a restored feed gets new ones.

use serde::{Deserialize, Serialize, Serializer, ser};
use serde_json::Value;
use weir_policy::access::Tenant;
use weir_policy::idempotency::Content;
use weir_policy::ids::{FeedName, UpdateSource};
use weir_policy::request_memory::{MemoryError, Reservation};
use weir_solver::Update;

use super::error::BackupError;
use super::file::ItemKind;
use crate::costs::read_line;
use crate::costs::request::{Request, to_request};
use crate::json::to_reserved_vec;
use crate::storage::record::{feed_update_from_bytes, feed_update_to_bytes};

/// Memory for one edit while its update is encoded. An element of `matrix_updates` takes the most.
const BYTES_PER_EDIT: u64 = 1_024;
/// Number of copies of an update's labels and names that exist while it is encoded.
const COPIES_OF_NAMES: u64 = 3;

/// A feed from a backup.
pub struct FeedContents {
    pub tenant: Tenant,
    pub name: FeedName,
    /// Oldest first.
    pub updates: Vec<RetainedUpdate>,
}

/// An update of a feed from a backup.
#[derive(Deserialize)]
#[serde(try_from = "Request")]
pub struct RetainedUpdate {
    pub source: Option<UpdateSource>,
    pub content_digest: u64,
    /// The result of [`feed_update_to_bytes`].
    pub record: Vec<u8>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct BackupFeed<Updates> {
    r#type: ItemKind,
    tenant: String,
    name: FeedName,
    updates: Updates,
}

/// The records of updates, which are decoded one at a time while they are serialized.
struct Records<'a>(&'a [Vec<u8>]);

/// Returns the memory that [`encode_feed`] needs for `update`, whose record has `record_bytes`.
pub fn update_encoding_bytes(update: &Update, record_bytes: usize) -> u64 {
    BYTES_PER_EDIT * update.len() as u64 + COPIES_OF_NAMES * record_bytes as u64
}

/// Encodes a feed as one line of JSON. `memory` must hold the largest [`update_encoding_bytes`], and
/// grows by the length of the text. O(edits).
///
/// # Errors
/// Fails if the text does not fit into the budget.
///
/// # Panics
/// Panics if [`feed_update_from_bytes`] rejects one of the `records`.
pub fn encode_feed(
    tenant: &Tenant,
    name: &FeedName,
    records: &[Vec<u8>],
    memory: &mut Reservation,
) -> Result<Vec<u8>, MemoryError> {
    let tenant = tenant.as_str().to_owned();
    let updates = Records(records);
    let feed = BackupFeed { r#type: ItemKind::Feed, tenant, name: name.clone(), updates };
    to_reserved_vec(&feed, memory)
}

/// Decodes a feed, and validates each update as if it were published. O(bytes).
///
/// # Errors
/// [`BackupError::InvalidItem`].
pub fn decode_feed(line: &[u8]) -> Result<FeedContents, BackupError> {
    let BackupFeed { r#type, tenant, name, updates } =
        serde_json::from_slice(line).map_err(|error| BackupError::invalid_item("feed", error))?;
    if r#type != ItemKind::Feed {
        return Err(BackupError::invalid_item("feed", "expected the `type` `feed`"));
    }
    Ok(FeedContents { tenant: Tenant::new(&tenant), name, updates })
}

impl Serialize for Records<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        use ser::{Error, SerializeSeq};

        let mut updates = serializer.serialize_seq(Some(self.0.len()))?;
        for record in self.0 {
            let (update, source) = feed_update_from_bytes(record).map_err(S::Error::custom)?;
            updates.serialize_element(&to_request(&update, source))?;
        }
        updates.end()
    }
}

impl TryFrom<Request> for RetainedUpdate {
    type Error = String;

    fn try_from(mut request: Request) -> Result<Self, String> {
        // Any name selects the rules for feeds, which accept no reports.
        request.insert("feed".to_owned(), "feed".into());
        let text = Value::Object(request).to_string();
        let update = read_line(text.as_bytes(), None).map_err(|invalid| invalid.problem.detail)?;
        Ok(Self {
            record: feed_update_to_bytes(&update.delta, update.source.as_ref()),
            source: update.source,
            content_digest: update.delta.digest(),
        })
    }
}
