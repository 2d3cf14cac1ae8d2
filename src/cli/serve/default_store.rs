//! Where `weir serve` and `weir cluster` store their sessions if no flag says so.

use std::fs::{DirBuilder, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};

use weir_store::folder::FolderStorage;

/// The folders contain user data and secrets, so only their owner may read them.
const FOLDER_MODE: u32 = 0o700;

/// The store of a server that has no `--store`.
pub(crate) struct DefaultStore {
    port: u16,
    /// The folder that was created for port 0. No later server finds it by itself.
    unique_folder: Option<PathBuf>,
}

impl DefaultStore {
    pub(super) fn for_port(port: u16) -> Self {
        Self { port, unique_folder: None }
    }

    /// Returns the store's folder. See [`default_folder`].
    pub(super) fn choose_folder(&mut self) -> Result<PathBuf, String> {
        let folder = default_folder("", self.port)?;
        self.unique_folder = (self.port == 0).then(|| folder.clone());
        Ok(folder)
    }

    /// Removes the folder of a stopped server on port 0 if it is empty, or else logs where it is.
    pub(super) fn clean_up(&self) {
        let Some(folder) = &self.unique_folder else { return };
        let path = folder.display();
        match FolderStorage::remove_if_empty(folder) {
            Ok(true) => {}
            Ok(false) => tracing::warn!(
                event = "store",
                "the server's data stays in {path}; pass that to --store to use it, or remove it"
            ),
            Err(error) => tracing::warn!(event = "store", "the store stays in {path}: {error}"),
        }
    }
}

/// Returns the folder `weir` in `$XDG_STATE_HOME` or `~/.local/state`.
///
/// # Errors
/// Returns the cause if there is no home directory.
pub(super) fn state_folder() -> Result<PathBuf, String> {
    let variable =
        |name: &str| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    let state = variable("XDG_STATE_HOME")
        .or_else(|| Some(variable("HOME")?.join(".local/state")))
        .ok_or("neither XDG_STATE_HOME nor HOME is set")?;
    Ok(state.join("weir"))
}

/// Returns the folder `{prefix}{port}` in the [`state_folder`].
///
/// Port 0 says nothing about which server is meant, and several may run at once. It therefore gets a
/// new folder, whose name has a random suffix.
///
/// # Errors
/// Returns the cause if there is no home directory, or the new folder cannot be created.
pub(crate) fn default_folder(prefix: &str, port: u16) -> Result<PathBuf, String> {
    let parent = state_folder()?;
    if port != 0 {
        return Ok(parent.join(format!("{prefix}{port}")));
    }
    create_unique_folder(&parent, &format!("{prefix}0-"))
        .map_err(|error| format!("cannot create a folder in {}: {error}", parent.display()))
}

/// Creates `path` and its parents, unless they exist.
pub(crate) fn create_private_folder(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(FOLDER_MODE).create(path)
}

fn create_unique_folder(parent: &Path, prefix: &str) -> io::Result<PathBuf> {
    create_private_folder(parent)?;
    let permissions = Permissions::from_mode(FOLDER_MODE);
    let folder =
        tempfile::Builder::new().prefix(prefix).permissions(permissions).tempdir_in(parent)?;
    Ok(folder.keep())
}
