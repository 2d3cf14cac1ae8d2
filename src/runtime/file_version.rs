//! Tells whether a file has changed since it was read. Keys and certificates are replaced while a server runs. It looks at
//! their files when it needs them, which takes a microsecond, and needs neither a watcher nor a timer for that.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;

use crate::protocol::timestamp::Timestamp;
use crate::runtime::clock::Clock;

/// A file that was changed so recently may change again and look the same: some file systems count time in steps of
/// two seconds.
const TIMESTAMP_GRANULARITY: Duration = Duration::from_secs(2);

/// A content of a file: its device, its inode, and when it was changed last. That time cannot be set, unlike the one
/// that `ls` shows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FileVersion(u64, u64, Timestamp);

impl FileVersion {
    /// To be asked before the file is read. None where it has to be read again each time: it is not there, or may change
    /// and look the same.
    pub fn read(path: &Path, clock: &Clock) -> Option<Self> {
        let metadata = fs::metadata(path).ok()?;
        let unix_microseconds = metadata.ctime() * 1_000_000 + metadata.ctime_nsec() / 1_000;
        let changed = Timestamp { unix_microseconds };
        let is_stable = clock.wall().duration_since(changed) > TIMESTAMP_GRANULARITY;
        is_stable.then_some(Self(metadata.dev(), metadata.ino(), changed))
    }
}
