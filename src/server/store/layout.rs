//! The versions of the stores' layouts. Records have a version of their own.
//!
//! A store states its layout, so that a version of weir that would misread it does not start.

use super::StorageError;

/// The layouts that this version opens in one kind of store, in ascending order. It marks a store with the
/// last.
pub struct Layouts(&'static [u8]);

/// Layout 12 has no journal, and `folder/layout_12.rs` upgrades it. Layout 17 adds the manifest to layout 16,
/// marks the start of each commit, and can hold records of format 17.
pub const FOLDER_LAYOUTS: Layouts = Layouts(&[12, 16, 17]);
/// All of these have the same keys, but each can hold fields and records that an earlier reader does not know.
pub const REDIS_LAYOUTS: Layouts = Layouts(&[12, 16, 17]);

impl Layouts {
    /// Returns the layout that this version writes.
    pub fn current(&self) -> u8 {
        *self.0.last().expect("a store has a layout")
    }

    /// Parses the mark of a store, and checks that this version opens it.
    pub(crate) fn check(&self, mark: &str) -> Result<u8, StorageError> {
        let mark = mark.trim();
        let hint = match mark.parse::<u8>() {
            Ok(layout) if self.0.contains(&layout) => return Ok(layout),
            Ok(layout) if layout < self.current() => {
                "run `weir backup` with the version of weir that wrote it, and start this one with \
                 an empty store and `--restore`"
            }
            Ok(_) => "a later version of weir has written it, so start that version",
            Err(_) => "check that `--store` names a store of weir",
        };
        Err(StorageError::new(format!(
            "unsupported store format: expected one of {:?}, found {mark:.20}; {hint}",
            self.0
        )))
    }
}
