//! The format of backups. An exported session is a backup with one session.
//!
//! `docs/operations/backup-format.md` specifies it. Every later version of weir must read every
//! version of it, so it has its own types, which share nothing with the store's records or the API.
//! A new field needs a default, and any other change a new [`BACKUP_VERSION`].

mod agent_keys;
mod error;
mod file;
mod history;
mod members;
mod network;
mod options;
mod rounding;
mod session;

pub use error::BackupError;
pub use file::{BACKUP_VERSION, BackupHeader, BackupReader, BackupWriter, from_export, to_export};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
pub use session::{decode_session, decode_session_with_keys, encode_copy, encode_session};
use weir_policy::access::Tenant;
use weir_policy::ids::{SessionId, SessionName};

/// The media type of an exported session.
pub const EXPORT_MEDIA_TYPE: &str = "application/x-weir-session";
/// Maximum memory for importing one number or string, apart from its text.
pub const MAX_BYTES_PER_VALUE: u64 = 96;
/// The same for usual systems. A five-point grid took 20.
pub const USUAL_BYTES_PER_VALUE: u64 = 24;
/// What an object or array costs beyond its values. The shortest edge has four, and took 590 bytes.
const VALUES_PER_CONTAINER: usize = 4;

/// The sessions that a complete backup contains.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BackupManifest {
    /// The live sessions of all tenants.
    pub sessions: Vec<ManifestEntry>,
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
