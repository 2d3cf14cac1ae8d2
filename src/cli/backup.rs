//! `weir backup` and `weir restore`, which export and import one session at a time over HTTP.

mod file;

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use bytes::Bytes;
use clap::Args;
use weir_server::ids::SessionId;
use weir_server::protocol::problem::ProblemKind;
use weir_server::protocol::record::{EXPORT_MEDIA_TYPE, SessionRecord};
use weir_server::protocol::status::{BackupManifest, SessionStatus};
use weir_server::runtime::clock::Clock;

use crate::cli::api_client::{ApiClient, ApiError};
use crate::cli::{OutputFormat, fail};
use file::{BackupReader, BackupWriter, FileError};

const TIMEOUT: Duration = Duration::from_secs(600);
const MAX_SESSION_BYTES: usize = u32::MAX as usize;
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// Enough for three times the idle time after which a session can be evicted.
const MAX_RETRIES: usize = 30;

/// Write the live sessions of a running server or cluster to a file
///
/// The API key or token is read from the environment variable WEIR_KEY. It needs the permission
/// `admin`. The backup is written to FILE.partial, and replaces FILE only if it is complete.
///
/// Exits with code 0 if the backup is complete, 1 if FILE.partial lacks some sessions, and 2 if no
/// backup was written. An empty backup never replaces one that has sessions.
#[derive(Debug, Args)]
pub struct BackupArguments {
    #[command(flatten)]
    target: Target,
}

/// Load the sessions of a backup into a running server or cluster
///
/// The API key or token is read from the environment variable WEIR_KEY. It needs the permission
/// `admin`. The whole file is checked first. Existing sessions are never replaced.
///
/// Exits with code 0 if all sessions were restored, 1 if some were not, and 2 if the file or the
/// server cannot be used.
#[derive(Debug, Args)]
pub struct RestoreArguments {
    #[command(flatten)]
    target: Target,
    /// Restore only this session. One without a name has its former internal ID as NAME. Repeat the
    /// flag for several
    #[arg(long, value_name = "TENANT/NAME")]
    only: Vec<String>,
}

#[derive(Debug, Args)]
struct Target {
    /// The backup file
    file: PathBuf,
    /// URL of any node
    #[arg(default_value = "http://127.0.0.1:3000", env = "WEIR_URL")]
    url: String,
}

#[derive(Debug, thiserror::Error)]
enum Error {
    #[error(transparent)]
    Api(#[from] ApiError),
    #[error(transparent)]
    File(#[from] FileError),
}

impl From<io::Error> for Error {
    fn from(error: io::Error) -> Self {
        Self::File(error.into())
    }
}

pub fn run_backup(arguments: &BackupArguments) -> ExitCode {
    run(&arguments.target, backup)
}

pub fn run_restore(arguments: &RestoreArguments) -> ExitCode {
    run(&arguments.target, async |client, path| restore(client, path, &arguments.only).await)
}

fn run(
    Target { file, url }: &Target,
    command: impl AsyncFn(&ApiClient, &Path) -> Result<ExitCode, Error>,
) -> ExitCode {
    match actix::System::new()
        .block_on(async { command(&ApiClient::new(url, TIMEOUT), file).await })
    {
        Ok(code) => code,
        Err(Error::Api(error)) => fail(OutputFormat::Text, &error),
        Err(Error::File(error)) => {
            fail(OutputFormat::Text, &format!("{}: {error}", file.display()))
        }
    }
}

async fn backup(client: &ApiClient, path: &Path) -> Result<ExitCode, Error> {
    if path.exists() && !path.is_file() {
        return Err(io::Error::other("not a regular file").into());
    }
    let sessions = manifest(client).await?.sessions;
    if sessions.is_empty()
        && BackupReader::open(path).is_ok_and(|mut it| matches!(it.next_record(), Ok(Some(_))))
    {
        return Err(FileError::WouldBeEmptied.into());
    }
    let mut partial = path.as_os_str().to_owned();
    partial.push(".partial");
    let (mut writer, mut failures) = (BackupWriter::create(partial.as_ref())?, vec![]);
    for &session in &sessions {
        match export(client, session).await {
            Ok(record) => writer.append(&record)?,
            Err(error) => failures.push((session, error)),
        }
    }
    writer.finish()?;
    outln!("sessions backed up: {}", sessions.len() - failures.len());
    if !failures.is_empty() {
        // A session that has ended in the meantime is not missing.
        let remaining = manifest(client).await.map_or(sessions, |it| it.sessions);
        failures.retain(|(session, _)| remaining.contains(session));
    }
    for (session, error) in &failures {
        errln!("error: {} lacks session {session}: {error}", partial.display());
        if matches!(error, Error::Api(ApiError::Problem { status, .. }) if status.as_u16() == 404) {
            errln!(
                "hint: it is stored, but corrupt; see `restore_failed` in the server's log and the runbook"
            );
        }
    }
    if !failures.is_empty() {
        return Ok(ExitCode::FAILURE);
    }
    fs::rename(partial, path)?;
    File::open(path.with_file_name("."))?.sync_all()?;
    Ok(ExitCode::SUCCESS)
}

/// Downloads a session, and checks it as `weir restore` will.
async fn export(client: &ApiClient, session: SessionId) -> Result<Bytes, Error> {
    let path = format!("/api/v1/sessions/{session}/export");
    let record = retry_while_busy(async || client.get(&path, MAX_SESSION_BYTES).await).await?;
    SessionRecord::from_export(&record).map_err(FileError::from)?;
    Ok(record)
}

async fn restore(client: &ApiClient, path: &Path, only: &[String]) -> Result<ExitCode, Error> {
    let (mut reader, mut code) = (BackupReader::open(path)?, ExitCode::SUCCESS);
    // Checks the URL, the permission and the store before anything changes.
    manifest(client).await?;
    let mut missing = only.to_vec();
    while let Some(record) = reader.next_record()?.map(Bytes::from) {
        let SessionRecord { session, tenant, stream, .. } =
            SessionRecord::from_export(&record).map_err(FileError::from)?;
        let name =
            format!("{}/{}", tenant.as_str().escape_debug(), stream.name.unwrap_or(session.into()));
        if !only.is_empty() && !only.contains(&name) {
            continue;
        }
        missing.retain(|it| *it != name);
        let import =
            async || client.post("/api/v1/import", EXPORT_MEDIA_TYPE, record.clone()).await;
        match retry_while_busy(import).await {
            Ok(SessionStatus { internal_id, .. }) => outln!("restored {name} as {internal_id}"),
            Err(error) => {
                let error = explain_import_error(error);
                errln!("error: cannot restore {name} ({} bytes): {error}", record.len());
                code = ExitCode::FAILURE;
            }
        }
    }
    for name in missing {
        errln!(
            "error: the backup has no session `{name}`; expected TENANT/NAME, such as `default/grid`"
        );
        code = ExitCode::FAILURE;
    }
    Ok(code)
}

fn explain_import_error(error: ApiError) -> String {
    match error {
        // The server closes the connection before the client has read its error.
        ApiError::Unreachable { error, .. } => {
            format!("{error}; check that the server is running and has enough request memory")
        }
        error => error.to_string(),
    }
}

async fn manifest(client: &ApiClient) -> Result<BackupManifest, ApiError> {
    client.get_json("/api/v1/backup-manifest").await
}

/// Repeats a request that had no effect for lack of capacity. A store can hold more sessions than
/// fit in memory, and those that were just loaded take a while to become evictable.
async fn retry_while_busy<T>(send: impl AsyncFn() -> Result<T, ApiError>) -> Result<T, ApiError> {
    use ProblemKind::*;
    let transient = [Busy, SolutionNotReady, TooManySessions, InsufficientMemory, TenantOverQuota];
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
