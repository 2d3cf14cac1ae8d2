//! The marks by which a store states its format, so that a version of weir that would misread it does not
//! start.
//!
//! | format | folder | Redis |
//! |---|---|---|
//! | 12 | No journal. `folder/layout_12.rs` upgrades it. | The keys of format 17, with fewer fields. |
//! | 16 | No manifest, and no mark at the start of a commit. | The same. |
//! | from 17 | The file `format` rises when a feature is first used. | `weir:format` is the layout of the keys. Features raise a field beside the leases. |

use weir_policy::formats::{FORMATS, FormatRange};

use super::StorageError;

/// The released formats before those of [`FORMATS`]. A store with one of them is upgraded when it is opened.
const EARLIER_FORMATS: [u8; 2] = [12, 16];

/// Parses the mark of a store, and checks that this version opens it.
pub(crate) fn check_mark(mark: &str) -> Result<u8, StorageError> {
    let mark = mark.trim();
    let known = Vec::from_iter(EARLIER_FORMATS.into_iter().chain(FORMATS.oldest..=FORMATS.newest));
    let hint = match mark.parse::<u8>() {
        Ok(format) if known.contains(&format) => return Ok(format),
        Ok(format) if format < FORMATS.oldest => {
            "run `weir backup` with the version of weir that wrote it, and start this one with an \
             empty store and `--restore`"
        }
        Ok(_) => "a later version of weir has written it, so start that version",
        Err(_) => "check that `--store` names a store of weir",
    };
    Err(StorageError::new(format!(
        "unsupported store format: expected one of {known:?}, found {mark:.20}; {hint}"
    )))
}

/// Checks that a node with `formats` may join a cluster whose store requires the format `required`.
///
/// # Errors
/// Fails if the node's version is too old for that.
pub fn check_required_format(required: u8, formats: FormatRange) -> Result<(), StorageError> {
    if required <= formats.newest {
        return Ok(());
    }
    Err(StorageError::new(format!(
        "the cluster uses a feature of store format {required}, but this node supports only format \
         {formats}; upgrade it to the version of weir that the other nodes run"
    )))
}
