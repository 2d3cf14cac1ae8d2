//! The removal of a store folder that holds nothing that a client has sent.

use std::path::Path;

use super::disk::Disk;
use super::sessions::Sessions;
use super::{FEEDS, FolderStorage, rosters};
use crate::{SessionLog, StorageError};

impl FolderStorage {
    /// Removes the store at `path` if it has no session, and has never had a feed or a registered
    /// agent. Returns whether it was removed.
    ///
    /// # Errors
    /// Fails if the store is in use, or cannot be read or removed.
    pub fn remove_if_empty(path: &Path) -> Result<bool, StorageError> {
        let mut storage = Self::closed(Disk::new(path.to_owned()));
        let has_sessions = !storage.sessions()?.is_empty();
        // This ends the compaction, but keeps the lock.
        storage.sessions.take().map(Sessions::close).transpose().map_err(StorageError::new)?;

        let names = storage.disk.names().map_err(StorageError::new)?;
        let has_data = |name: &String| name == FEEDS || name.starts_with(rosters::PREFIX);
        if has_sessions || names.iter().any(has_data) {
            return Ok(false);
        }
        std::fs::remove_dir_all(path).map_err(StorageError::new)?;
        Ok(true)
    }
}
