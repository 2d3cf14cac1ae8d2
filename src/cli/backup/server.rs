//! The requests of a backup and a restore, with their retries.

use std::time::Duration;

use bytes::Bytes;
use weir_policy::ids::SessionId;
use weir_protocol::problem::ProblemKind::{self, *};
use weir_protocol::status::SessionStatus;
use weir_protocol::storage::backup::{BackupManifest, EXPORT_MEDIA_TYPE, ManifestEntry};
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
/// The errors after which an import has certainly created no session. A store can hold more sessions
/// than fit in memory, and those that were just imported take a while to become evictable.
pub(super) const IMPORT_ERRORS: [ProblemKind; 4] =
    [Busy, TooManySessions, InsufficientMemory, TenantOverQuota];

pub(crate) struct Server(ApiClient);

impl Server {
    pub(crate) fn new(url: &str) -> Self {
        Self(ApiClient::new(url, TIMEOUT))
    }

    pub(crate) async fn sessions(&self) -> Result<Vec<ManifestEntry>, ApiError> {
        let send = async || self.0.get_json::<BackupManifest>("/api/v1/backup-manifest").await;
        Ok(retry(&READ_ERRORS, send).await?.sessions)
    }

    pub(crate) async fn export(&self, session: SessionId) -> Result<Bytes, ApiError> {
        let path = format!("/api/v1/sessions/{session}/export");
        retry(&READ_ERRORS, async || self.0.get(&path, MAX_EXPORT_BYTES).await).await
    }

    /// Exports a damaged session at the last version that is intact.
    pub(crate) async fn salvage(&self, session: SessionId) -> Result<Bytes, ApiError> {
        let path = format!("/api/v1/sessions/{session}/export?salvage=true");
        retry(&READ_ERRORS, async || self.0.get(&path, MAX_EXPORT_BYTES).await).await
    }

    pub(crate) async fn import(&self, export: Bytes) -> Result<SessionStatus, ApiError> {
        let send = async || self.0.post("/api/v1/import", EXPORT_MEDIA_TYPE, export.clone()).await;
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
