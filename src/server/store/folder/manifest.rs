//! The manifest lists the journals and the sessions' files that a folder must have. Without it, a file
//! that was removed, or replaced by an older copy, would look like one that was never written.
//!
//! It is replaced when a journal is sealed, after a compaction, and at a clean shutdown. A file is listed
//! only once it is durable, so a crash can leave more than the manifest lists, but never less.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};

use serde::{Deserialize, Serialize};
use weir_policy::ids::SessionId;

use super::disk::Disk;
use super::entry::{checksum, verified};
use super::session_files::FileState;

const NAME: &str = "manifest";

/// Stored as JSON, followed by a checksum.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Manifest {
    /// The journals that have not been compacted, by number, with the bytes that are known to be durable.
    /// The last one is active, and may have grown since.
    pub(super) journals: BTreeMap<u64, u64>,
    pub(super) files: BTreeMap<SessionId, FileState>,
}

impl Manifest {
    /// Reads the manifest. It is empty if the folder has none, as a new one and one of layout 16.
    pub(super) fn load(disk: &Disk) -> io::Result<Self> {
        let bytes = match std::fs::read(disk.path(NAME)) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Self::default()),
            Err(error) => return Err(error),
        };

        let manifest = verified(&bytes).and_then(|json| serde_json::from_slice(json).ok());
        manifest.ok_or_else(|| {
            io::Error::other(
                "the file `manifest` in the store folder is damaged, so missing files cannot be \
                 detected; check the disk, and delete that file to open the store as it is",
            )
        })
    }

    /// Replaces the manifest atomically and durably. O(sessions).
    pub(super) fn save(&self, disk: &Disk) -> io::Result<()> {
        let mut bytes = serde_json::to_vec(self)?;
        bytes.extend(checksum(&bytes));
        disk.replace(NAME, &bytes)
    }

    /// Returns whether the entries of journal `number` are all in the sessions' files.
    pub(super) fn is_compacted(&self, number: u64) -> bool {
        self.journals.keys().next().is_some_and(|first| number < *first)
    }

    pub(super) fn is_active(&self, number: u64) -> bool {
        self.journals.keys().next_back() == Some(&number)
    }
}
