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
        "unsupported backup format: expected {expected}, found {found}; use the version of weir \
         that wrote it, or a later one"
    )]
    UnsupportedVersion { expected: u32, found: u32 },
    #[error("the backup is damaged or truncated; use another copy")]
    Damaged,
    #[error("expected exactly one session; load a whole backup with `weir restore`")]
    NotOneSession,
    #[error(
        "invalid session: {0}; use an undamaged copy, and a version of weir that is at least as \
         new as the one that wrote it"
    )]
    InvalidSession(String),
}

impl BackupError {
    /// Wraps the reason why a session is invalid. It is shortened, because it may quote the input.
    pub(super) fn invalid(reason: impl Display) -> Self {
        Self::InvalidSession(reason.to_string().chars().take(300).collect())
    }
}
