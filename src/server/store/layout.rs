//! The versions of the stores' layouts. Records have a version of their own.
//!
//! A store states its layout, so that a version of weir that would misread it does not start.

use std::ops::RangeInclusive;

use super::StorageError;

/// The layouts that this version opens in one kind of store. It marks a store with the last.
pub struct Layouts(RangeInclusive<u8>);

/// Layout 17 adds the manifest, marks the start of each commit, and can hold records of format 17.
pub const FOLDER_LAYOUTS: Layouts = Layouts(16..=17);
/// Layout 17 has the keys of layout 16, but can hold records that a reader of that does not know.
pub const REDIS_LAYOUTS: Layouts = Layouts(16..=17);

impl Layouts {
    /// Returns the layout that this version writes.
    pub fn current(&self) -> u8 {
        *self.0.end()
    }

    /// Parses the mark of a store, and checks that this version opens it.
    pub(crate) fn check(&self, mark: &str) -> Result<u8, StorageError> {
        let mark = mark.trim();
        mark.parse().ok().filter(|layout| self.0.contains(layout)).ok_or_else(|| {
            StorageError::new(format!(
                "unsupported store format: expected {} to {}, found {mark:.20}; use the version of \
                 weir that wrote the store, or change `--store`",
                self.0.start(),
                self.0.end()
            ))
        })
    }
}
