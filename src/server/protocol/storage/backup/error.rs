//! The errors of reading a backup.

use std::fmt::Display;
use std::io;

/// Why a backup or an exported session cannot be read or written.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    #[error("{0}; check the path, its permissions and the free space")]
    Io(#[from] io::Error),
    #[error(
        "not a backup; use the unchanged, uncompressed output of `weir backup` or of an export"
    )]
    NotBackup,
    #[error(
        "unsupported backup format: expected 1 to {latest}, found {found}; use the version of weir \
         that wrote it, or a later one"
    )]
    UnsupportedVersion { latest: u32, found: u32 },
    #[error("the backup is damaged or truncated; use another copy")]
    Damaged,
    #[error(
        "expected exactly one session, feed or list of keys; load a whole backup with `weir restore`"
    )]
    NotOneItem,
    #[error(
        "invalid {item}: {reason}; use an undamaged copy, and a version of weir that is at least as \
         new as the one that wrote it"
    )]
    InvalidItem { item: &'static str, reason: String },
}

impl BackupError {
    /// Wraps the reason why a session is invalid.
    pub(super) fn invalid(reason: impl Display) -> Self {
        Self::invalid_item("session", reason)
    }

    /// Wraps the reason why `item` is invalid. It is shortened, because it may quote the input.
    pub(super) fn invalid_item(item: &'static str, reason: impl Display) -> Self {
        Self::InvalidItem { item, reason: reason.to_string().chars().take(300).collect() }
    }
}
