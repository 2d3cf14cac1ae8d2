//! The files in which a node saves the sessions that Redis has lost.

use std::fs::{DirBuilder, File, remove_file, rename};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

/// Creates `folder`, and checks that the node with this `run` can save a copy there.
///
/// # Errors
/// Fails if the folder or a file in it cannot be written.
pub fn check_folder(folder: &Path, run: u64) -> io::Result<()> {
    remove_file(save(folder, &format!("write-test-{run:016x}"), b"weir")?)
}

/// Writes a file that only this account can read, atomically and durably, and returns its path.
pub(super) fn save(folder: &Path, name: &str, contents: &[u8]) -> io::Result<PathBuf> {
    let path = folder.join(name);
    let partial = path.with_extension("partial");
    let write = || {
        DirBuilder::new().recursive(true).mode(0o700).create(folder)?;
        let mut file =
            File::options().write(true).create(true).truncate(true).mode(0o600).open(&partial)?;
        file.write_all(contents)?;
        file.sync_all()?;
        rename(&partial, &path)?;
        File::open(folder)?.sync_all()
    };
    write()
        .map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", path.display())))?;
    Ok(path)
}
