//! The accuracy of a solution: its error bound, warnings, and the null space of a singular matrix.

use std::fmt;

use crate::types::undetermined::Undetermined;

/// Relative errors from which on no digit is certain, or fewer than three.
const NO_DIGITS_ERROR: f64 = 0.5;
const THREE_DIGITS_ERROR: f64 = 1e-3;

/// The accuracy of a solution `x`.
#[derive(Debug, Clone, PartialEq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct Accuracy {
    /// Bound on `‖x* − x‖∞`, where `x*` is the exact solution for `A` and `b` as they are stored.
    pub error_bound: ErrorBound,
    /// A warning, if fewer than three digits of `x` are certain.
    pub accuracy_warning: Option<String>,
    /// Whether rounding errors keep the residual above the tolerance. `x` then has the best attainable accuracy.
    pub rounding_limited: bool,
    /// If `A` is singular: the parts of `x` that it does not determine, at most 100.
    pub undetermined: Vec<Undetermined>,
    /// The number of further such parts.
    pub undetermined_omitted: usize,
}

impl Accuracy {
    /// Creates a report that has only this bound.
    pub fn from_bound(error_bound: ErrorBound) -> Self {
        Self {
            error_bound,
            accuracy_warning: None,
            rounding_limited: false,
            undetermined: vec![],
            undetermined_omitted: 0,
        }
    }

    /// What is to be said of an `x` with this relative error, which rounding of `A` would change by `sensitivity`.
    pub(crate) fn accuracy_warning(error: f64, sensitivity: f64) -> Option<&'static str> {
        match (error, sensitivity) {
            (NO_DIGITS_ERROR.., _) => Some("no digit of x is certain"),
            (THREE_DIGITS_ERROR.., _) => Some("fewer than three digits of x are certain"),
            (_, NO_DIGITS_ERROR..) => Some(
                "the matrix is nearly singular: x is right for its entries as they are, and no digit is certain if they are rounded",
            ),
            (_, THREE_DIGITS_ERROR..) => Some(
                "the matrix is nearly singular: x is right for its entries as they are, and fewer than three digits are certain if they are rounded",
            ),
            (_, _) => None,
        }
    }
}

/// How reliable an error bound is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "serde", serde(rename_all = "snake_case"))]
pub enum BoundKind {
    /// A rigorous bound that includes rounding errors. It needs an H-matrix, such as a diagonally dominant one.
    Proven,
    /// An estimate from iterative refinement or from the convergence history.
    Estimated,
    /// No bound is known.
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

/// An upper bound on the error of `x` in the maximum norm, or on the error of one entry.
#[derive(Debug, Clone, Copy, PartialEq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct ErrorBound {
    /// Whether the bound is proven or estimated.
    pub kind: BoundKind,
    /// Bound on the absolute error, in the units of `x`. Infinite if `kind` is [`BoundKind::None`].
    pub absolute: f64,
    /// Bound on the error relative to `‖x*‖∞`, or to the exact entry. `None` if that may be 0.
    pub relative: Option<f64>,
}

/// Prints the absolute bound, rounded up to two digits, and its kind: `1.3e-9 (proven)`.
impl fmt::Display for ErrorBound {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.kind == BoundKind::None {
            return f.write_str("unknown");
        }
        // Rounding to two digits takes off less than 5 %.
        write!(f, "{:.1e} ({})", 1.05 * self.absolute, self.kind.as_str())
    }
}

impl ErrorBound {
    /// The absence of a bound.
    pub const NONE: Self = Self { kind: BoundKind::None, absolute: f64::INFINITY, relative: None };

    /// Whether it guarantees three digits, so that `x` needs no warning.
    pub(crate) fn is_tight(self) -> bool {
        self.relative.is_some_and(|relative| relative < THREE_DIGITS_ERROR)
    }

    /// A bound of something that is now `size`.
    pub(crate) fn new(kind: BoundKind, absolute: f64, magnitude: f64) -> Self {
        let min_magnitude = (magnitude.abs() - absolute).next_down();
        let relative = match () {
            () if absolute == 0.0 => Some(0.0),
            () if min_magnitude > 0.0 => Some((absolute / min_magnitude).next_up()),
            () => None,
        };
        Self { kind, absolute, relative }
    }
}
