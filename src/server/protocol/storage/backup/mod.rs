//! The format of backups. An export is a backup with one item: a session, a feed, or a tenant's keys.
//!
//! `docs/operations/backup-format.md` specifies it. Every later version of weir must read every
//! version of it, so it has its own types, which share nothing with the store's records or the API.
//! A new field needs a default, and any other change a new [`BACKUP_VERSION`].
//!
//! The exception is an update in a feed, which has the form of the request that publishes it. The API
//! keeps accepting that form, and its parser validates it.

mod agent_keys;
mod alarms;
mod error;
mod feed;
mod file;
mod history;
mod members;
mod network;
mod options;
pub(crate) mod rounding;
mod session;

pub use agent_keys::{BackupRoster, decode_roster};
pub use error::BackupError;
pub use feed::{FeedContents, RetainedUpdate, decode_feed, encode_feed, update_encoding_bytes};
pub use file::{
    BACKUP_VERSION, BackupHeader, BackupReader, BackupWriter, ItemKind, from_export, to_export,
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
pub use session::{decode_session, decode_session_with_keys, encode_copy, encode_session};
use weir_policy::access::Tenant;
use weir_policy::ids::{FeedName, SessionId, SessionName};

/// The media type of an exported session.
pub const EXPORT_MEDIA_TYPE: &str = "application/x-weir-session";
/// Maximum memory for importing one number or string, apart from its text.
pub const MAX_BYTES_PER_VALUE: u64 = 96;
/// The same for usual systems. A five-point grid took 20.
pub const USUAL_BYTES_PER_VALUE: u64 = 24;
/// What an object or array costs beyond its values. The shortest edge has four, and took 590 bytes.
const VALUES_PER_CONTAINER: usize = 4;

/// What a complete backup contains.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BackupManifest {
    /// The live sessions of all tenants.
    pub sessions: Vec<ManifestEntry>,
    /// The latest version of the backup format that the server writes.
    #[serde(default)]
    pub format_version: u32,
    /// The feeds of all tenants. Export them before the sessions, so that each exported follower has
    /// all updates of its exported feeds.
    #[serde(default)]
    pub feeds: Vec<ManifestFeed>,
    /// The registered keys of each tenant that has some.
    #[serde(default)]
    pub agent_keys: Vec<BackupRoster>,
    /// Describes the feeds and keys that a backup would lack, because they are damaged or their tenant
    /// is unknown.
    #[serde(default)]
    pub unreadable: Vec<String>,
}

/// A feed to back up.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct ManifestFeed {
    pub tenant: String,
    pub name: FeedName,
}

/// The result of importing a feed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ImportedFeed {
    /// Number of the oldest updates that were dropped, because the feed had no room for them.
    pub dropped_updates: usize,
}

/// The result of importing the keys of a tenant.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ImportedKeys {
    /// The agents whose keys were not registered, because the name has another key or the server has
    /// a static roster.
    pub skipped_agents: Vec<String>,
}

/// A session to back up.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct ManifestEntry {
    pub internal_id: SessionId,
    /// `TENANT/NAME`. It is missing if only the store knows the session.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
}

/// Returns `TENANT/NAME`, by which operators refer to a session in a backup.
pub fn qualified_name(tenant: &Tenant, name: SessionName) -> String {
    format!("{}/{name}", tenant.as_str().escape_debug())
}

/// Estimates the memory for importing `export`, apart from `export` itself. O(bytes).
pub fn import_bytes(export: &[u8], bytes_per_value: u64) -> u64 {
    let containers = memchr::memchr2_iter(b'{', b'[', export).count();
    let values = memchr::memchr_iter(b',', export).count() + VALUES_PER_CONTAINER * containers;
    export.len() as u64 + bytes_per_value * values as u64
}
