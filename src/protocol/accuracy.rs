//! The wire form of a solution's accuracy.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use weir_solver::{Accuracy, BoundKind, ErrorBound, Undetermined};

use crate::protocol::json::{finite, is_default};

/// The accuracy fields of every response that carries a solution.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct AccuracyFields {
    /// Bound on `x* − x`, where `x*` is the exact solution for the stored numbers.
    #[serde(with = "ErrorBoundDef")]
    pub error_bound: ErrorBound,
    /// A warning for people. Present if fewer than three digits of `x` are certain.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub accuracy_warning: Option<String>,
    /// Present if rounding errors keep the residual above the tolerance. `x` then has the best attainable accuracy.
    #[serde(default, skip_serializing_if = "is_default")]
    pub rounding_limited: bool,
    /// Present if the matrix is singular: what may be added to `x`, or why the system has no solution. Lists at most
    /// 100 parts, those without a solution first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub undetermined: Vec<Undetermined>,
    /// Number of such parts that are not listed, if any.
    #[serde(default, skip_serializing_if = "is_default")]
    #[schemars(range(min = 1))]
    pub undetermined_omitted: usize,
}

impl From<Accuracy> for AccuracyFields {
    fn from(accuracy: Accuracy) -> Self {
        let Accuracy {
            error_bound,
            accuracy_warning,
            rounding_limited,
            undetermined,
            undetermined_omitted,
        } = accuracy;
        Self { error_bound, accuracy_warning, rounding_limited, undetermined, undetermined_omitted }
    }
}

/// Upper bound on `‖x* − x‖∞`.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(remote = "ErrorBound")]
pub struct ErrorBoundDef {
    kind: BoundKind,
    /// Holds for every entry of `x`. Absent if there is no bound.
    #[serde(default = "unbounded", skip_serializing_if = "is_unbounded")]
    absolute: f64,
    /// Relative to `‖x*‖∞`; `null` if that may be 0.
    #[serde(serialize_with = "finite")]
    relative: Option<f64>,
}

fn unbounded() -> f64 {
    f64::INFINITY
}

fn is_unbounded(bound: &f64) -> bool {
    !bound.is_finite()
}
