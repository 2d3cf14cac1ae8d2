//! The requests of a backup and a restore, with their retries.

use std::time::Duration;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use weir_node::OnDamage;
use weir_policy::ids::SessionId;
use weir_protocol::problem::ProblemKind::{self, *};
use weir_protocol::status::SessionStatus;
use weir_protocol::storage::backup::{
    BackupManifest, EXPORT_MEDIA_TYPE, ImportedFeed, ImportedKeys, ManifestFeed,
};
use weir_runtime::clock::Clock;

use crate::cli::api_client::{ApiClient, ApiError};

const TIMEOUT: Duration = Duration::from_secs(600);
const MAX_EXPORT_BYTES: usize = u32::MAX as usize;
pub(super) const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// Enough for three times the idle time after which a session can be evicted, or the longest lease.
pub(super) const MAX_RETRIES: usize = 30;
/// The errors after which a read is repeated.
const READ_ERRORS: [ProblemKind; 6] = [
    Busy,
    SolutionNotReady,
    TooManySessions,
    InsufficientMemory,
    TenantOverQuota,
    OwnerUnreachable,
];
/// The errors after which an import has certainly created nothing. A store can hold more sessions
/// than fit in memory, and those that were just imported take a while to become evictable.
pub(super) const IMPORT_ERRORS: [ProblemKind; 4] =
    [Busy, TooManySessions, InsufficientMemory, TenantOverQuota];

pub(crate) struct Server(ApiClient);

impl Server {
    pub(crate) fn new(url: &str) -> Self {
        Self(ApiClient::new(url, TIMEOUT))
    }

    pub(crate) async fn manifest(&self) -> Result<BackupManifest, ApiError> {
        retry(&READ_ERRORS, async || self.0.get_json("/api/v1/backup-manifest").await).await
    }

    pub(crate) async fn export(
        &self,
        session: SessionId,
        on_damage: OnDamage,
    ) -> Result<Bytes, ApiError> {
        self.download(&format!("/api/v1/sessions/{session}/export"), vec![], on_damage).await
    }

    pub(crate) async fn export_feed(
        &self,
        ManifestFeed { tenant, name }: &ManifestFeed,
        on_damage: OnDamage,
    ) -> Result<Bytes, ApiError> {
        let path = format!("/api/v1/feeds/{name}/export");
        self.download(&path, vec![("tenant", tenant)], on_damage).await
    }

    async fn download(
        &self,
        path: &str,
        mut query: Vec<(&str, &str)>,
        on_damage: OnDamage,
    ) -> Result<Bytes, ApiError> {
        if on_damage == OnDamage::Salvage {
            query.push(("salvage", "true"));
        }
        let query = serde_urlencoded::to_string(query).expect("pairs of strings can be encoded");
        let path = if query.is_empty() { path.to_owned() } else { format!("{path}?{query}") };
        retry(&READ_ERRORS, async || self.0.get(&path, MAX_EXPORT_BYTES).await).await
    }

    pub(crate) async fn import(&self, export: Bytes) -> Result<SessionStatus, ApiError> {
        self.upload("/api/v1/import", export).await
    }

    pub(crate) async fn import_feed(&self, export: Bytes) -> Result<ImportedFeed, ApiError> {
        self.upload("/api/v1/import/feed", export).await
    }

    pub(crate) async fn import_keys(&self, export: Bytes) -> Result<ImportedKeys, ApiError> {
        self.upload("/api/v1/import/agent-keys", export).await
    }

    async fn upload<T: DeserializeOwned>(&self, path: &str, export: Bytes) -> Result<T, ApiError> {
        let send = async || self.0.post(path, EXPORT_MEDIA_TYPE, export.clone()).await;
        retry(&IMPORT_ERRORS, send).await
    }
}

async fn retry<T>(
    transient: &[ProblemKind],
    send: impl AsyncFn() -> Result<T, ApiError>,
) -> Result<T, ApiError> {
    for attempt in 0..MAX_RETRIES {
        match send().await {
            Err(ApiError::Problem { code, detail, can_retry: true, .. })
                if transient.iter().any(|kind| kind.code() == code) =>
            {
                if attempt == 0 {
                    errln!("waiting: {detail}");
                }
                Clock::system().sleep(RETRY_INTERVAL).await;
            }
            result => return result,
        }
    }
    send().await
}
