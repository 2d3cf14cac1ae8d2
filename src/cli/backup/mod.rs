//! `weir backup` and `weir restore`, which export and import one item at a time over HTTP,
//! and `weir serve --restore`.

mod create;
mod item;
mod list;
mod restore;
mod server;
mod startup;

use std::io;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Args;
use clap::builder::{PathBufValueParser, TypedValueParser};
use server::Server;
pub(crate) use startup::restore_at_startup;
use weir_node::OnDamage;
use weir_protocol::storage::backup::BackupError;

use crate::cli::api_client::ApiError;
use crate::cli::{OutputFormat, fail};

/// Write the live sessions, feeds and agent keys to a file
///
/// The API key or token is read from the environment variable WEIR_KEY. It needs the permission
/// `admin`. The backup is written to FILE.partial, and replaces FILE only if it is complete. On
/// standard output, an incomplete backup has no checksum, so `weir restore` rejects it.
///
/// Exits with code 0 if the backup is complete, 1 if it lacks something, and 2 if no backup was
/// written. An empty backup never replaces one that has sessions.
#[derive(Debug, Args)]
pub(crate) struct BackupArguments {
    /// The backup file, or - for standard output
    #[arg(value_parser = PathBufValueParser::new().try_map(reject_url))]
    file: PathBuf,
    /// URL of any node
    #[arg(default_value = "http://127.0.0.1:3000", env = "WEIR_URL")]
    url: String,
    /// Include each damaged session at its last intact version, and print that version. Its later
    /// updates are missing from the backup. Leave out unreadable keys and feed updates, with a warning
    #[arg(long)]
    salvage: bool,
}

/// Load a backup into a server, or list its contents
///
/// The API key or token is read from the environment variable WEIR_KEY. It needs the permission
/// `admin`. The whole backup is checked first, for which a pipe is copied to $TMPDIR. Existing
/// sessions, feeds and agent keys are never replaced.
///
/// Exits with code 0 if everything was restored and is durable, 1 if something was not, and 2 if the
/// backup or the server cannot be used.
#[derive(Debug, Args)]
pub(crate) struct RestoreArguments {
    /// The backup file, or - for standard input
    #[arg(value_parser = PathBufValueParser::new().try_map(reject_url))]
    file: PathBuf,
    /// URL of any node
    #[arg(default_value = "http://127.0.0.1:3000", env = "WEIR_URL")]
    url: String,
    /// Restore only this session. One without a name has its former internal ID as NAME.
    /// `feed:TENANT/NAME` selects a feed, and `keys:TENANT` agent keys. Repeat the flag for several
    #[arg(long, value_name = "TENANT/NAME")]
    only: Vec<String>,
    /// Check the backup and list its contents, without contacting a server
    #[arg(long, conflicts_with = "only")]
    list: bool,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error(transparent)]
    Api(#[from] ApiError),
    #[error(transparent)]
    Backup(#[from] BackupError),
    #[error(
        "this backup has sessions or other data, but the server has none; check the URL, or use another file"
    )]
    WouldBeEmptied,
    #[error("the server cannot export feeds and agent keys; use `weir backup` of its own version")]
    EarlierServer,
    #[error("the server's version of weir cannot restore feeds and agent keys; upgrade it first")]
    EarlierTarget,
    #[error("cannot copy it to a temporary file: {0}; set TMPDIR to a directory with enough space")]
    TemporaryFile(io::Error),
    #[error("it was deleted and created again before each export; repeat the backup")]
    AlwaysReplaced,
    #[error(
        "another session has the same name, so only one could be restored; delete one by its internal ID"
    )]
    DuplicateName,
}

impl From<io::Error> for Error {
    fn from(error: io::Error) -> Self {
        Self::Backup(error.into())
    }
}

pub(crate) fn run_backup(BackupArguments { file, url, salvage }: &BackupArguments) -> ExitCode {
    let on_damage = if *salvage { OnDamage::Salvage } else { OnDamage::Fail };
    let result = actix::System::new().block_on(async {
        if is_standard_stream(file) {
            create::to_stdout(&Server::new(url), on_damage).await
        } else {
            create::to_file(&Server::new(url), file, on_damage).await
        }
    });
    exit_code(result, file, "standard output")
}

pub(crate) fn run_restore(
    RestoreArguments { file, url, only, list }: &RestoreArguments,
) -> ExitCode {
    let result = if *list {
        list::run(file)
    } else {
        actix::System::new().block_on(async { restore::run(&Server::new(url), file, only).await })
    };
    exit_code(result, file, "standard input")
}

/// Reports the error, if any. `stream` is what the path `-` stands for.
fn exit_code(result: Result<ExitCode, Error>, path: &Path, stream: &str) -> ExitCode {
    let location = if is_standard_stream(path) { stream.into() } else { path.to_string_lossy() };
    match result {
        Ok(code) => code,
        Err(Error::Api(error)) => fail(OutputFormat::Text, &error),
        Err(error) => fail(OutputFormat::Text, &format!("{location}: {error}")),
    }
}

/// Rejects a URL in place of the file, which would send the command to the default server.
fn reject_url(path: PathBuf) -> Result<PathBuf, &'static str> {
    if path.to_string_lossy().contains("://") {
        return Err("expected the backup file, found a URL; the file comes first, then the URL");
    }
    Ok(path)
}

fn is_standard_stream(path: &Path) -> bool {
    path.as_os_str() == "-"
}
