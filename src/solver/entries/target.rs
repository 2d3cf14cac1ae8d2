//! The accuracy target and the deadline of a query for a single entry.

use std::fmt;

/// The largest absolute or relative error allowed in a single computed entry of the solution `x`.
#[derive(Debug, Clone, Copy, PartialEq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub enum AccuracyTarget {
    /// An upper limit on the absolute error `|x*_i − value|`.
    Absolute(f64),
    /// An upper limit on the relative error `|x*_i − value| / |x*_i|`. An entry that is 0 cannot
    /// meet a relative target, so its query runs until the budget is exhausted.
    Relative(f64),
}

impl AccuracyTarget {
    /// Returns the largest absolute error that meets the target, for an entry known to be within
    /// `bound` of `value`.
    pub fn max_error(self, value: f64, bound: f64) -> f64 {
        match self {
            Self::Absolute(accuracy) => accuracy,
            Self::Relative(fraction) => fraction * (value.abs() - bound).max(0.0),
        }
    }

    /// Estimates [`max_error`](Self::max_error) for an entry of about `magnitude`. For predictions
    /// only.
    pub(super) fn max_error_at(self, magnitude: f64) -> f64 {
        self.max_error(magnitude, 0.0)
    }

    /// Returns the allowed error as a plain number, whether the accuracy target is absolute or
    /// relative.
    pub fn value(self) -> f64 {
        match self {
            Self::Absolute(value) | Self::Relative(value) => value,
        }
    }
}

/// A callback that a query polls periodically. If it returns `false`, the query ends with its
/// current estimate.
#[derive(Clone, Copy)]
pub struct Deadline<'a>(pub &'a dyn Fn() -> bool);

impl Deadline<'_> {
    /// A deadline that never expires.
    pub const NEVER: Self = Self(&|| true);

    /// Polls the callback, and returns whether the query may continue.
    pub fn has_time_left(self) -> bool {
        (self.0)()
    }
}

impl fmt::Debug for Deadline<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Deadline")
    }
}
