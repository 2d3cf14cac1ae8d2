//! `weir restore`. It reads the backup twice: to check all of it, and to import its items.

use std::fs::File;
use std::io::{self, BufReader, Seek};
use std::path::Path;
use std::process::ExitCode;
use std::sync::Once;

use bytes::Bytes;
use weir_protocol::storage::backup::{
    BackupReader, ImportedFeed, ImportedKeys, ItemKind, to_export,
};

use super::item::{Item, read_items};
use super::list::open;
use super::server::Server;
use super::{Error, is_standard_stream};
use crate::cli::api_client::ApiError;

pub(crate) async fn run(server: &Server, path: &Path, only: &[String]) -> Result<ExitCode, Error> {
    let mut file = open_seekable(path)?;
    let items = read_items(&mut BackupReader::new(BufReader::new(&file))?)?;
    // Checks the URL, the permission and the store before anything changes.
    let manifest = server.manifest().await?;
    let is_selected = |item: &Item| only.is_empty() || only.contains(&item.name);
    let is_unsupported = |item: &Item| item.kind().version() > manifest.format_version.max(1);
    if items.iter().any(|item| is_selected(item) && is_unsupported(item)) {
        return Err(Error::EarlierTarget);
    }

    file.rewind()?;
    let mut reader = BackupReader::new(BufReader::new(&file))?;
    let mut is_complete = true;
    let mut remaining = items.iter();
    while let Some((line, item)) = reader.next_item()?.zip(remaining.next()) {
        if is_selected(item) {
            let export = to_export(&reader.header.for_kind(item.kind()), &line);
            is_complete &= restore(server, item, export.into()).await;
        }
    }
    for name in only.iter().filter(|name| items.iter().all(|item| item.name != **name)) {
        errln!("error: the backup has no `{name}`; `weir restore --list` shows its names");
        is_complete = false;
    }
    Ok(if is_complete { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Opens a regular file, or copies any other input to an anonymous temporary one.
pub(super) fn open_seekable(path: &Path) -> Result<File, Error> {
    if !is_standard_stream(path) && path.is_file() {
        return Ok(File::open(path)?);
    }
    let mut input = open(path)?;
    let mut copy = tempfile::tempfile().map_err(Error::TemporaryFile)?;
    io::copy(&mut input, &mut copy).and_then(|_| copy.rewind()).map_err(Error::TemporaryFile)?;
    Ok(copy)
}

/// Imports one item, reports the outcome, and returns whether it succeeded.
async fn restore(server: &Server, item: &Item, export: Bytes) -> bool {
    let name = &item.name;
    let bytes = export.len();
    let result = import(server, item, export).await;
    match &result {
        Ok(()) => {}
        // The server closes the connection before the client has read its error.
        Err(ApiError::Unreachable { error, .. }) => errln!(
            "error: cannot restore {name} ({bytes} bytes): {error}; check that the server is \
             running and has enough request memory"
        ),
        Err(error) => errln!("error: cannot restore {name} ({bytes} bytes): {error}"),
    }
    result.is_ok()
}

async fn import(server: &Server, item: &Item, export: Bytes) -> Result<(), ApiError> {
    let name = &item.name;
    let warning = match item.kind() {
        ItemKind::AgentKeys => keys_warning(&server.import_keys(export).await?),
        ItemKind::Feed => feed_warning(&server.import_feed(export).await?),
        ItemKind::Session => return import_session(server, name, export).await,
    };
    outln!("restored {name}");
    if let Some(warning) = warning {
        errln!("warning: {name}: {warning}");
    }
    Ok(())
}

async fn import_session(server: &Server, name: &str, export: Bytes) -> Result<(), ApiError> {
    static STORE_WARNING: Once = Once::new();
    let status = server.import(export).await?;
    outln!("restored {name} as {}", status.internal_id);
    if status.durability.is_none() {
        STORE_WARNING.call_once(|| {
            errln!("warning: the server has no store, so a restart loses its sessions");
        });
    }
    Ok(())
}

pub(super) fn keys_warning(ImportedKeys { skipped_agents }: &ImportedKeys) -> Option<String> {
    (!skipped_agents.is_empty()).then(|| {
        format!(
            "the keys of {skipped_agents:?} were not registered, because these names have other \
             keys or the server has `--agents`"
        )
    })
}

pub(super) fn feed_warning(ImportedFeed { dropped_updates }: &ImportedFeed) -> Option<String> {
    (*dropped_updates > 0)
        .then(|| format!("the feed is full, so its oldest updates were dropped: {dropped_updates}"))
}
