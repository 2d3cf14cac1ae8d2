//! Why an update cannot be applied.

use std::fmt;

use super::MAX_VALUE;

/// Maximum number of errors reported for one update. Further errors are omitted.
const MAX_ERRORS: usize = 64;

/// Which of an [`Update`](super::Update)'s two lists contains an invalid edit: the edits of `b` or the edits of
/// `A`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub enum UpdateField {
    /// The edits of the right-hand side `b`.
    B,
    /// The edits of the matrix `A`.
    Entries,
}

/// An edit of `A` or `b` that cannot be applied: its position in the update, and the reason.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[error("{field}[{index}]: {error}")]
pub struct UpdateError {
    /// The list of edits that contains the invalid one.
    pub field: UpdateField,
    /// The position of the invalid edit among the update's edits of `b` or of `A`, whichever
    /// `field` names.
    pub index: usize,
    /// Why the edit cannot be applied.
    pub error: EditError,
}

/// Why an edit of an entry of `A` or `b` cannot be applied, such as an index out of range, a value
/// that is not finite, or a failed compare-and-set.
#[derive(Debug, Clone, Copy, PartialEq, thiserror::Error)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub enum EditError {
    /// The row is outside the system.
    #[error("expected a row index less than {order}, found {row}")]
    RowOutOfRange {
        /// The zero-based row that the edit refers to.
        row: usize,
        /// The number of unknowns, which every index must be less than.
        order: usize,
    },
    /// The column is outside the matrix.
    #[error("expected a column index less than {order}, found {col}")]
    ColOutOfRange {
        /// The zero-based column that the edit refers to.
        col: usize,
        /// The number of unknowns, which every index must be less than.
        order: usize,
    },
    /// The value to set or add is NaN or infinite.
    #[error("expected a finite value, found {value}")]
    NotFinite {
        /// The operand of the edit.
        value: f64,
    },
    /// The `old_value` of a compare-and-set is NaN or infinite.
    #[error("expected a finite `old_value`, found {value}")]
    OldValueNotFinite {
        /// The `old_value` of the edit.
        value: f64,
    },
    /// A compare-and-set failed: the entry has changed since the sender read it.
    #[error(
        "stale `old_value`: the current value is {current}, not {expected}; retry with the \
         current value"
    )]
    Stale {
        /// The value of the entry before this edit.
        current: f64,
        /// The `old_value` of the edit.
        expected: f64,
    },
    /// An addition has a result that is not finite.
    #[error("{current} + {added} overflows; add a smaller value")]
    Overflow {
        /// The value of the entry before this edit.
        current: f64,
        /// The amount that the edit adds.
        added: f64,
    },
    /// The value exceeds `MAX_VALUE`. A system with such a value cannot be opened, so it could not
    /// be restored after a restart.
    #[error("expected a resulting magnitude of at most {MAX_VALUE:e}, found {value:e}")]
    TooLarge {
        /// The value that the entry would have after the edit.
        value: f64,
    },
    /// `A` would have more stored entries than the system allows.
    #[error(
        "the matrix has reached its limit of {max_entries} stored entries; open it again with \
         a higher memory limit"
    )]
    TooManyEntries {
        /// The limit on the number of stored entries.
        max_entries: usize,
    },
}

impl fmt::Display for UpdateField {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::B => "b",
            Self::Entries => "entries",
        })
    }
}

/// Appends `error`, unless there are [`MAX_ERRORS`] already.
pub(crate) fn push_error(errors: &mut Vec<UpdateError>, error: UpdateError) {
    if errors.len() < MAX_ERRORS {
        errors.push(error);
    }
}
