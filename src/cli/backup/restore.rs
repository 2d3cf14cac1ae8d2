//! `weir restore`. It reads the backup twice: to check all of it, and to import its sessions.

use std::fs::File;
use std::io::{self, BufReader, Seek};
use std::path::Path;
use std::process::ExitCode;
use std::sync::Once;

use weir_protocol::storage::backup::{BackupReader, to_export};

use super::list::{open, summarize};
use super::server::Server;
use super::{Error, is_standard_stream};
use crate::cli::api_client::ApiError;

pub(crate) async fn run(server: &Server, path: &Path, only: &[String]) -> Result<ExitCode, Error> {
    let mut file = open_seekable(path)?;
    let sessions = summarize(&mut BackupReader::new(BufReader::new(&file))?)?;
    // Checks the URL, the permission and the store before anything changes.
    server.sessions().await?;
    file.rewind()?;
    let mut reader = BackupReader::new(BufReader::new(&file))?;
    let mut is_complete = true;
    let mut names = sessions.iter().map(|session| &session.name);
    while let Some((line, name)) = reader.next_session()?.zip(names.next()) {
        if only.is_empty() || only.contains(name) {
            is_complete &= import(server, name, to_export(&reader.header, &line)).await;
        }
    }
    for name in only.iter().filter(|name| sessions.iter().all(|session| session.name != **name)) {
        errln!("error: the backup has no session `{name}`; `weir restore --list` shows its names");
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

/// Imports one session, reports the outcome, and returns whether it succeeded.
async fn import(server: &Server, name: &str, export: Vec<u8>) -> bool {
    static STORE_WARNING: Once = Once::new();
    let bytes = export.len();
    let result = server.import(export.into()).await;
    match &result {
        Ok(status) => {
            outln!("restored {name} as {}", status.internal_id);
            if status.durability.is_none() {
                STORE_WARNING.call_once(|| {
                    errln!("warning: the server has no store, so a restart loses its sessions");
                });
            }
        }
        // The server closes the connection before the client has read its error.
        Err(ApiError::Unreachable { error, .. }) => errln!(
            "error: cannot restore {name} ({bytes} bytes): {error}; check that the server is \
             running and has enough request memory"
        ),
        Err(error) => errln!("error: cannot restore {name} ({bytes} bytes): {error}"),
    }
    result.is_ok()
}
