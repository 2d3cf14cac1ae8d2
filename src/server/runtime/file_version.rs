//! Detects whether a file has changed since it was read.
//!
//! Keys and TLS certificates can be replaced while the server runs. Checking the file's metadata on
//! each use takes a microsecond and needs no watcher or timer.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;

use weir_protocol::values::timestamp::Timestamp;

use crate::clock::Clock;

/// The coarsest timestamp resolution of supported file systems. A file changed more recently than
/// this could change again without getting a new timestamp.
const TIMESTAMP_GRANULARITY: Duration = Duration::from_secs(2);

/// A fingerprint of a file: its device, inode and ctime. Unlike the mtime, the ctime cannot be set
/// by users.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FileVersion(u64, u64, Timestamp);

impl FileVersion {
    /// Returns the current version of the file. Call this before reading the contents.
    ///
    /// Returns `None` if the contents must not be cached, because the file is missing or was
    /// changed too recently.
    pub fn read(path: &Path, clock: &Clock) -> Option<Self> {
        let metadata = fs::metadata(path).ok()?;
        let unix_microseconds = metadata.ctime() * 1_000_000 + metadata.ctime_nsec() / 1_000;
        let changed = Timestamp { unix_microseconds };
        let is_stable = clock.wall().duration_since(changed) > TIMESTAMP_GRANULARITY;
        is_stable.then_some(Self(metadata.dev(), metadata.ino(), changed))
    }
}
