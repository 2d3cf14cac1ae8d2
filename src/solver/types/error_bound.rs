//! The accuracy of a solution: its error bound, warnings, and the null space of a singular matrix.

use std::fmt;

use crate::types::decimal::Decimal;
use crate::types::undetermined::Undetermined;

/// Relative error at or above which no digit of `x` can be guaranteed. From `THREE_DIGITS_ERROR`
/// up, fewer than three digits can.
const NO_DIGITS_ERROR: f64 = 0.5;
const THREE_DIGITS_ERROR: f64 = 1e-3;

/// How far a solution `x` can be trusted: its error bound, a warning if few digits are guaranteed,
/// and the unknowns that a singular `A` leaves undetermined.
#[derive(Debug, Clone, PartialEq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct Accuracy {
    /// Bound on `‖x* − x‖∞`, where `x*` is the exact solution for the stored `A` and `b`.
    pub error_bound: ErrorBound,
    /// A warning, present if fewer than three significant digits of `x` can be guaranteed.
    pub accuracy_warning: Option<String>,
    /// Whether rounding errors keep the residual above the tolerance. `x` then has the best
    /// attainable accuracy.
    pub rounding_limited: bool,
    /// For a singular `A`, the groups of unknowns that it does not determine (at most 100).
    pub undetermined: Vec<Undetermined>,
    /// The number of further groups of unknowns that a singular `A` does not determine, beyond
    /// those listed in `undetermined`.
    pub undetermined_omitted: usize,
}

impl Accuracy {
    /// Creates a report with the given bound, no warning and no undetermined unknowns.
    pub fn from_bound(error_bound: ErrorBound) -> Self {
        Self {
            error_bound,
            accuracy_warning: None,
            rounding_limited: false,
            undetermined: vec![],
            undetermined_omitted: 0,
        }
    }

    /// Returns a warning if fewer than three digits of `x` can be guaranteed.
    ///
    /// `error` is the relative error of `x`. `sensitivity` is the relative change in `x` that
    /// rounding the entries of `A` could cause.
    pub(crate) fn accuracy_warning(error: f64, sensitivity: f64) -> Option<&'static str> {
        match (error, sensitivity) {
            (NO_DIGITS_ERROR.., _) => Some("x may have no correct digits"),
            (THREE_DIGITS_ERROR.., _) => Some("x may have fewer than three correct digits"),
            (_, NO_DIGITS_ERROR..) => Some(
                "the matrix is nearly singular: x is accurate for the entries as stored, but may \
                 have no correct digits if they contain rounding errors",
            ),
            (_, THREE_DIGITS_ERROR..) => Some(
                "the matrix is nearly singular: x is accurate for the entries as stored, but may \
                 have fewer than three correct digits if they contain rounding errors",
            ),
            (_, _) => None,
        }
    }
}

/// Whether a bound on the error of `x` is proven, estimated or unavailable.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "serde", serde(rename_all = "snake_case"))]
pub enum BoundKind {
    /// A rigorous bound that includes rounding errors. Requires an H-matrix, such as a strictly
    /// diagonally dominant matrix.
    Proven,
    /// The bound on the error of `x` is not guaranteed: it is estimated from iterative refinement
    /// or from the convergence history.
    Estimated,
    /// No bound on the error of `x` is known.
    None,
}

impl BoundKind {
    /// Returns the name used in JSON: `proven`, `estimated` or `none`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Proven => "proven",
            Self::Estimated => "estimated",
            Self::None => "none",
        }
    }
}

/// An upper bound on the error of `x` in the maximum norm, or on the error of one entry.
#[derive(Debug, Clone, Copy, PartialEq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct ErrorBound {
    /// Whether the bound is proven or estimated.
    pub kind: BoundKind,
    /// Bound on the absolute error, in the units of `x`. Infinite if `kind` is [`BoundKind::None`].
    pub absolute: f64,
    /// Bound on the error relative to the max norm of the exact solution or, for a single entry, to
    /// its exact value. `None` if that value may be 0.
    pub relative: Option<f64>,
}

/// Prints the absolute bound, rounded up to two digits, and its kind: `1.3e-9 (proven)`.
impl fmt::Display for ErrorBound {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.kind == BoundKind::None {
            return f.write_str("unknown");
        }
        // Rounding to two digits lowers a value by less than 5%.
        write!(f, "{:.2} ({})", Decimal(1.05 * self.absolute), self.kind.as_str())
    }
}

impl ErrorBound {
    /// The value that means that no bound on the error of `x` is known. Its absolute bound is
    /// infinite.
    pub const NONE: Self = Self { kind: BoundKind::None, absolute: f64::INFINITY, relative: None };

    /// Returns whether the bound guarantees three significant digits, so that `x` needs no warning.
    pub(crate) fn is_tight(self) -> bool {
        self.relative.is_some_and(|relative| relative < THREE_DIGITS_ERROR)
    }

    /// Creates a bound from an absolute error. The relative bound is derived from `magnitude`, the
    /// size of the computed value.
    pub(crate) fn new(kind: BoundKind, absolute: f64, magnitude: f64) -> Self {
        let min_magnitude = (magnitude.abs() - absolute).next_down();
        let relative = if absolute == 0.0 {
            Some(0.0)
        } else if min_magnitude > 0.0 {
            Some((absolute / min_magnitude).next_up())
        } else {
            None
        };
        Self { kind, absolute, relative }
    }
}
