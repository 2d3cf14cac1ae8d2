//! `weir serve --restore`, which loads a backup before the server accepts requests.
//!
//! The flag may still be set at a restart, so the contents of the store decide what happens:
//!
//! | the store has | action |
//! |---|---|
//! | no session | import the backup |
//! | every named session of the backup | none, because the restore has completed earlier |
//! | anything else | fail, because an interrupted restore looks like a later deletion |
//!
//! Sessions without a name cannot be recognized in the store. They are imported first, so the
//! named ones prove that they were imported too.

use std::fs::File;
use std::io::{BufReader, Seek};
use std::path::Path;
use std::sync::Arc;

use weir_node::Node;
use weir_policy::access::Permission;
use weir_policy::names::{NameError, NameKey};
use weir_protocol::problem::Problem;
use weir_protocol::storage::backup::{BackupError, BackupReader, to_export};
use weir_runtime::clock::Clock;
use weir_session::error::NodeError;
use weir_session::import::ImportedSession;

use super::Error;
use super::list::{SessionSummary, summarize};
use super::restore::open_seekable;
use super::server::{IMPORT_ERRORS, MAX_RETRIES, RETRY_INTERVAL};

#[derive(Debug, thiserror::Error)]
pub(crate) enum StartupError {
    #[error(transparent)]
    File(#[from] Error),
    #[error(transparent)]
    Backup(#[from] BackupError),
    #[error(transparent)]
    Node(#[from] NodeError),
    #[error(
        "the store is not empty, but lacks the session {name}\nhint: if an earlier restore was \
         interrupted, start again with an empty store; if it completed, remove --restore"
    )]
    StoreDiffers { name: String },
    #[error("session {name}: {detail}\nhint: fix the cause, and start again with an empty store")]
    Rejected { name: String, detail: String },
}

/// A backup whose checksum and sessions are valid.
struct Backup {
    file: File,
    sessions: Vec<SessionSummary>,
}

/// Imports the backup at `path`, unless the store of `node` has its sessions already.
///
/// # Errors
/// Fails without changing the store if the backup is invalid or the store has other contents. If
/// a session is rejected, those before it stay in the store.
pub(crate) async fn restore_at_startup(node: &Node, path: &Path) -> Result<(), StartupError> {
    let path = path.to_owned();
    let backup = run_blocking(move || Backup::open(&path)).await?;

    let stored = node.backup_manifest().await?.sessions.len();
    if stored > 0 {
        backup.check_restored(node, stored).await?;
        tracing::warn!(
            event = "configuration",
            "nothing was restored, because the store already has sessions with all names of the \
             backup; remove --restore, or start with an empty store"
        );
        return Ok(());
    }

    backup.import(node, |session| session.key.is_none()).await?;
    backup.import(node, |session| session.key.is_some()).await?;
    let count = backup.sessions.len();
    tracing::info!(event = "store_loaded", "sessions restored from the backup: {count}");
    Ok(())
}

impl Backup {
    fn open(path: &Path) -> Result<Self, Error> {
        let file = open_seekable(path)?;
        let sessions = summarize(&mut BackupReader::new(BufReader::new(&file))?)?;
        Ok(Self { file, sessions })
    }

    /// Checks that the store of `node`, which has `stored` sessions, has those of this backup.
    async fn check_restored(&self, node: &Node, stored: usize) -> Result<(), StartupError> {
        let differs =
            |session: &SessionSummary| StartupError::StoreDiffers { name: session.name.clone() };

        // Without any name, only the number of sessions can be compared.
        if self.sessions.iter().all(|session| session.key.is_none()) {
            return match self.sessions.get(stored) {
                Some(first_missing) => Err(differs(first_missing)),
                None => Ok(()),
            };
        }

        for session in &self.sessions {
            if let Some(key) = &session.key
                && !exists(node, key).await?
            {
                return Err(differs(session));
            }
        }
        Ok(())
    }

    /// Imports the selected sessions, with one in memory at a time.
    async fn import(
        &self,
        node: &Node,
        is_selected: fn(&SessionSummary) -> bool,
    ) -> Result<(), StartupError> {
        let mut reader = self.read_from_start()?;
        for session in &self.sessions {
            let line;
            (line, reader) = run_blocking(move || (reader.next_session(), reader)).await;
            let line = line?.ok_or(BackupError::Damaged)?;
            if !is_selected(session) {
                continue;
            }

            let header = reader.header.clone();
            let export = run_blocking(move || Arc::new(to_export(&header, &line))).await;
            import_with_retries(node, &export).await.map_err(|problem| StartupError::Rejected {
                name: session.name.clone(),
                detail: problem.detail,
            })?;
        }
        Ok(())
    }

    fn read_from_start(&self) -> Result<BackupReader<BufReader<File>>, BackupError> {
        let mut file = self.file.try_clone()?;
        file.rewind()?;
        BackupReader::new(BufReader::new(file))
    }
}

async fn exists(node: &Node, key: &NameKey) -> Result<bool, NodeError> {
    let tenant = node.for_tenant(key.tenant.clone())?;
    match tenant.resolve(Permission::Read, key.name).await {
        Ok(_) => Ok(true),
        Err(error) if error == NameError::Unknown(key.name).into() => Ok(false),
        Err(error) => Err(error),
    }
}

/// Imports one session, and waits if earlier ones must be evicted to make room for it.
async fn import_with_retries(node: &Node, export: &Arc<Vec<u8>>) -> Result<(), Problem> {
    for _ in 0..MAX_RETRIES {
        match import(node, Arc::clone(export)).await {
            Err(problem)
                if problem.retry_after.is_some() && IMPORT_ERRORS.contains(&problem.kind) =>
            {
                Clock::system().sleep(RETRY_INTERVAL).await;
            }
            result => return result,
        }
    }
    import(node, Arc::clone(export)).await
}

async fn import(node: &Node, export: Arc<Vec<u8>>) -> Result<(), Problem> {
    let session = run_blocking(move || ImportedSession::from_export(&export)).await?;
    node.import(session).await?;
    Ok(())
}

/// Runs `job` on another thread, so that this one keeps handling signals and running its actors.
async fn run_blocking<T: Send + 'static>(job: impl FnOnce() -> T + Send + 'static) -> T {
    let result = tokio::task::spawn_blocking(job).await;
    result.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()))
}
