//! What a caller wants of one entry: how close, and for how long it is willing to wait.

use std::fmt;

/// How close an answer must come.
#[derive(Debug, Clone, Copy, PartialEq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub enum AccuracyTarget {
    /// `|x*_i − value| ≤` this.
    Absolute(f64),
    /// `|x*_i − value| ≤` this part of `|x*_i|`, whose size is found out on the way. An entry that is 0
    /// has no relative accuracy: its search ends with the budget.
    Relative(f64),
}

impl AccuracyTarget {
    /// The largest bound that suffices for an entry that is within `bound` of `value`.
    pub fn max_error(self, value: f64, bound: f64) -> f64 {
        match self {
            Self::Absolute(accuracy) => accuracy,
            Self::Relative(fraction) => fraction * (value.abs() - bound).max(0.0),
        }
    }

    /// What [`max_error`](Self::max_error) comes to for an entry of about this size: for predictions.
    pub(super) fn max_error_at(self, magnitude: f64) -> f64 {
        self.max_error(magnitude, 0.0)
    }

    /// The number that was asked for.
    pub fn value(self) -> f64 {
        match self {
            Self::Absolute(value) | Self::Relative(value) => value,
        }
    }
}

/// Asked now and then whether to go on; `false` ends the search with what is known by then.
#[derive(Clone, Copy)]
pub struct Deadline<'a>(pub &'a dyn Fn() -> bool);

impl Deadline<'_> {
    pub const NEVER: Self = Self(&|| true);

    pub fn has_time_left(self) -> bool {
        (self.0)()
    }
}

impl fmt::Debug for Deadline<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Patience")
    }
}
