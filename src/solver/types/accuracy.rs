//! How good an `x` is, in every answer the same: what is known of its error, how many digits can be trusted, and what
//! the matrix leaves open.

use std::fmt;

use crate::types::undetermined::Undetermined;

/// Relative errors from which on no digit is certain, or fewer than three.
const NO_DIGIT: f64 = 0.5;
const THREE_DIGITS: f64 = 1e-3;

/// What is known of an `x` beside its residual.
#[derive(Debug, Clone, PartialEq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct Accuracy {
    /// Of `x* − x`, where `x*` is exact for the numbers as they are stored.
    pub error_bound: StatedBound,
    /// Present where fewer than three digits of `x` are certain: for people.
    pub certainty: Option<String>,
    /// Whether rounding errors keep the residual above the tolerance. `x` then has the best attainable accuracy.
    pub rounding_limited: bool,
    /// Present where the matrix is singular: what may be added to `x`, or why nothing solves the system.
    pub undetermined: Vec<Undetermined>,
    /// Present where there are more such parts than are listed: how many.
    pub undetermined_more: usize,
}

impl Accuracy {
    /// Nothing is known but this bound.
    pub fn of_bound(error_bound: StatedBound) -> Self {
        Self {
            error_bound,
            certainty: None,
            rounding_limited: false,
            undetermined: vec![],
            undetermined_more: 0,
        }
    }

    /// What is to be said of an `x` with this relative error, which rounding of `A` would change by `sensitivity`.
    pub fn certainty(error: f64, sensitivity: f64) -> Option<&'static str> {
        match (error, sensitivity) {
            (NO_DIGIT.., _) => Some("no digit of x is certain"),
            (THREE_DIGITS.., _) => Some("fewer than three digits of x are certain"),
            (_, NO_DIGIT..) => Some(
                "the matrix is nearly singular: x is right for its entries as they are, and no digit is certain if they are rounded",
            ),
            (_, THREE_DIGITS..) => Some(
                "the matrix is nearly singular: x is right for its entries as they are, and fewer than three digits are certain if they are rounded",
            ),
            (_, _) => None,
        }
    }
}

/// How much a bound is worth.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "serde", serde(rename_all = "snake_case"))]
pub enum BoundKind {
    /// A theorem, rounding included.
    Proven,
    /// What experience says.
    Estimated,
    None,
}

impl BoundKind {
    /// The name on the wire.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Proven => "proven",
            Self::Estimated => "estimated",
            Self::None => "none",
        }
    }
}

/// A bound of `‖x* − x‖∞`, or of one entry of it.
#[derive(Debug, Clone, Copy, PartialEq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct StatedBound {
    pub kind: BoundKind,
    /// Infinite where the kind is `None`.
    pub absolute: f64,
    /// Against `‖x*‖∞` or the entry of `x*`; none where that may be 0.
    pub relative: Option<f64>,
}

/// Prints the absolute bound, rounded up to two digits, and its kind: `1.3e-9 (proven)`.
impl fmt::Display for StatedBound {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.kind == BoundKind::None {
            return f.write_str("unknown");
        }
        // Rounding to two digits takes off less than 5 %.
        write!(f, "{:.1e} ({})", 1.05 * self.absolute, self.kind.as_str())
    }
}

impl StatedBound {
    pub const NONE: Self = Self { kind: BoundKind::None, absolute: f64::INFINITY, relative: None };

    /// Whether it guarantees three digits, so that `x` needs no warning.
    pub(crate) fn is_tight(self) -> bool {
        self.relative.is_some_and(|relative| relative < THREE_DIGITS)
    }

    /// A bound of something that is now `size`.
    pub(crate) fn stated(kind: BoundKind, absolute: f64, size: f64) -> Self {
        let least = (size.abs() - absolute).next_down();
        let relative = match () {
            () if absolute == 0.0 => Some(0.0),
            () if least > 0.0 => Some((absolute / least).next_up()),
            () => None,
        };
        Self { kind, absolute, relative }
    }
}
