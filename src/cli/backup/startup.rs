//! `weir serve --restore`, which loads a backup before the server accepts requests.
//!
//! The flag may still be set at a restart, so the contents of the store decide what happens:
//!
//! | the store has | action |
//! |---|---|
//! | no session, and none of the backup's feeds or tenants with keys | import the backup |
//! | every named session of the backup | none, because the restore has completed earlier |
//! | anything else | fail, because an interrupted restore looks like a later deletion |
//!
//! Sessions without a name cannot be recognized in the store. They are imported first, so the
//! named ones prove that they were imported too. Sessions prove the same of the keys and feeds, which
//! may since have been removed or have expired. Only a backup without sessions is compared by those.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{BufReader, Seek};
use std::path::Path;
use std::sync::Arc;

use weir_node::Node;
use weir_policy::access::Permission;
use weir_policy::names::{NameError, NameKey};
use weir_protocol::problem::Problem;
use weir_protocol::storage::backup::{
    BackupError, BackupManifest, BackupReader, ItemKind, decode_feed, decode_roster, to_export,
};
use weir_runtime::clock::Clock;
use weir_session::error::NodeError;
use weir_session::import::ImportedSession;

use super::Error;
use super::item::{Contents, Item, read_items};
use super::restore::{feed_warning, keys_warning, open_seekable};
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
        "the store has sessions, or feeds or keys of the backup, but lacks {name}\nhint: start \
         with an empty store; if an earlier restore has completed, remove --restore"
    )]
    StoreDiffers { name: String },
    #[error("{name}: {detail}\nhint: fix the cause, and start again with an empty store")]
    Rejected { name: String, detail: String },
}

/// A backup whose checksum and items are valid.
struct Backup {
    file: File,
    items: Vec<Item>,
}

/// Imports the backup at `path`, unless the store of `node` has its sessions already.
///
/// # Errors
/// Fails without changing the store if the backup is invalid or the store has other contents. If
/// an item is rejected, those before it stay in the store.
pub(crate) async fn restore_at_startup(node: &Node, path: &Path) -> Result<(), StartupError> {
    let path = path.to_owned();
    let backup = run_blocking(move || Backup::open(&path)).await?;

    let stored = list_stored(node).await?;
    if !stored.sessions.is_empty() || backup.items.iter().any(|item| is_listed(item, &stored)) {
        backup.check_restored(node, &stored).await?;
        tracing::warn!(
            event = "configuration",
            "nothing was restored, because the store already has all names of the backup; remove \
             --restore, or start with an empty store"
        );
        return Ok(());
    }

    backup.import(node, |item| item.session_key().is_none()).await?;
    backup.import(node, |item| item.session_key().is_some()).await?;
    let count = backup.sessions().count();
    tracing::info!(event = "store_loaded", "sessions restored from the backup: {count}");
    Ok(())
}

/// Lists what the store has. Waits for the lease of a node that was killed, as in an interrupted restore.
async fn list_stored(node: &Node) -> Result<BackupManifest, NodeError> {
    for _ in 0..MAX_RETRIES {
        match node.backup_manifest(BTreeSet::new()).await {
            Err(NodeError::Unreachable { .. }) => Clock::system().sleep(RETRY_INTERVAL).await,
            result => return result,
        }
    }
    node.backup_manifest(BTreeSet::new()).await
}

/// Returns whether `item` is a feed that `stored` lists, or the keys of a tenant that has some there.
fn is_listed(item: &Item, stored: &BackupManifest) -> bool {
    match &item.contents {
        Contents::AgentKeys { tenant, .. } => {
            stored.agent_keys.iter().any(|roster| roster.tenant == *tenant)
        }
        Contents::Feed { feed, .. } => stored.feeds.contains(feed),
        Contents::Session(_) => false,
    }
}

impl Backup {
    fn open(path: &Path) -> Result<Self, Error> {
        let file = open_seekable(path)?;
        let items = read_items(&mut BackupReader::new(BufReader::new(&file))?)?;
        Ok(Self { file, items })
    }

    fn sessions(&self) -> impl Iterator<Item = &Item> {
        self.items.iter().filter(|item| item.kind() == ItemKind::Session)
    }

    /// Checks that this backup has been restored into the store of `node`, which has `stored`.
    async fn check_restored(
        &self,
        node: &Node,
        stored: &BackupManifest,
    ) -> Result<(), StartupError> {
        match self.first_missing(node, stored).await? {
            Some(item) => Err(StartupError::StoreDiffers { name: item.name.clone() }),
            None => Ok(()),
        }
    }

    async fn first_missing(
        &self,
        node: &Node,
        stored: &BackupManifest,
    ) -> Result<Option<&Item>, NodeError> {
        if self.sessions().next().is_none() {
            let is_ignored =
                |item: &Item| item.kind() == ItemKind::AgentKeys && node.has_static_roster();
            return Ok(self
                .items
                .iter()
                .find(|item| !is_listed(item, stored) && !is_ignored(item)));
        }

        // Without any name, only the number of sessions can be compared.
        if self.sessions().all(|session| session.session_key().is_none()) {
            return Ok(self.sessions().nth(stored.sessions.len()));
        }

        for session in self.sessions() {
            if let Some(key) = session.session_key()
                && !exists(node, key).await?
            {
                return Ok(Some(session));
            }
        }
        Ok(None)
    }

    /// Imports the selected items, with one in memory at a time.
    async fn import(
        &self,
        node: &Node,
        is_selected: fn(&Item) -> bool,
    ) -> Result<(), StartupError> {
        let mut reader = self.read_from_start()?;
        for item in &self.items {
            let line;
            (line, reader) = run_blocking(move || (reader.next_item(), reader)).await;
            let line = line?.ok_or(BackupError::Damaged)?;
            if !is_selected(item) {
                continue;
            }

            let imported = match item.kind() {
                ItemKind::AgentKeys => {
                    let (tenant, keys) = run_blocking(move || decode_roster(&line)).await?;
                    let imported = node.import_keys(tenant, keys).await;
                    imported.map(|imported| keys_warning(&imported)).map_err(Problem::from)
                }
                ItemKind::Feed => {
                    let feed = run_blocking(move || decode_feed(&line)).await?;
                    let imported = node.import_feed(feed).await;
                    imported.map(|imported| feed_warning(&imported)).map_err(Problem::from)
                }
                ItemKind::Session => {
                    let header = reader.header.clone();
                    let export = run_blocking(move || Arc::new(to_export(&header, &line))).await;
                    import_with_retries(node, &export).await.map(|()| None)
                }
            };

            let name = item.name.clone();
            match imported {
                Ok(None) => {}
                Ok(Some(warning)) => tracing::warn!(event = "configuration", "{name}: {warning}"),
                Err(problem) => {
                    return Err(StartupError::Rejected { name, detail: problem.detail });
                }
            }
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
