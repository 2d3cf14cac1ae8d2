//! Reopens a folder store in a process that also starts child processes.

use std::fs::File;
use std::path::Path;

use weir_runtime::storage::folder::FolderStorage;

use crate::support::wait::eventually;

/// Waits until the lock of a closed store is free.
///
/// A child process of another test has a copy of every file descriptor between `fork` and `exec`.
/// The copy holds the lock even if the store has been closed in the meantime.
pub fn await_unlocked(folder: &Path) {
    let Ok(lock) = File::open(folder.join("lock")) else { return };
    eventually("the store is unlocked", || lock.try_lock().ok());
    // Unlike closing the file, this also applies to its copies.
    lock.unlock().unwrap();
}

/// Opens a store that this process may have opened and closed before.
pub fn reopen(folder: &Path) -> FolderStorage {
    await_unlocked(folder);
    FolderStorage::open(folder).unwrap()
}
