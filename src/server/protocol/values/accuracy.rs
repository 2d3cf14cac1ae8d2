//! The wire form of a solution's accuracy.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use weir_solver::{Accuracy, BoundKind, ErrorBound, Undetermined};

use crate::json::{finite, is_default};

/// The fields that say how accurate `x` is in every response that carries a solution: its error
/// bound, warnings about lost precision, and any singular parts of the system.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct AccuracyFields {
    /// Bound on the error `x* − x`, where `x*` is the exact solution of the stored system.
    #[serde(with = "ErrorBoundDef")]
    pub error_bound: ErrorBound,
    /// Human-readable warning, present if fewer than three digits of `x` are guaranteed to be
    /// correct.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub accuracy_warning: Option<String>,
    /// Present if rounding errors keep the residual above the tolerance. `x` then has the best
    /// attainable accuracy.
    #[serde(default, skip_serializing_if = "is_default")]
    pub rounding_limited: bool,
    /// Present if the matrix is singular. Describes the parts of the system where the solution is
    /// not unique or does not exist. At most 100 parts are listed, inconsistent ones first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub undetermined: Vec<UndeterminedGroup>,
    /// Number of singular parts of the system that are left out of the `undetermined` list because
    /// it is full. Absent if there are none.
    #[serde(default, skip_serializing_if = "is_default")]
    #[schemars(range(min = 1))]
    pub undetermined_omitted: usize,
}

/// A group of unknowns that a singular `A` does not determine: one direction of its null space.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Undetermined")]
pub struct UndeterminedGroup {
    #[serde(flatten)]
    pub group: Undetermined,
    /// The labels of `unknowns`, if the system has labels.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub labels: Option<Vec<String>>,
}

impl UndeterminedGroup {
    /// Describes the group in one sentence, with labels if there are any.
    pub fn describe(&self) -> String {
        self.group.describe(|unknown| {
            let position = self.group.unknowns.binary_search(&unknown).ok();
            let label = position.and_then(|position| self.labels.as_ref()?.get(position));
            label.map_or_else(|| format!("x[{unknown}]"), |label| format!("x[{label}]"))
        })
    }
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
        let undetermined = undetermined
            .into_iter()
            .map(|group| UndeterminedGroup { group, labels: None })
            .collect();
        Self { error_bound, accuracy_warning, rounding_limited, undetermined, undetermined_omitted }
    }
}

/// Upper bound on `‖x* − x‖∞`, where `x*` is the exact solution. `kind` says whether it is proven
/// or only estimated.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(remote = "ErrorBound")]
pub struct ErrorBoundDef {
    kind: BoundKind,
    /// Upper bound on the absolute error of each entry of `x`. Absent if no bound is known.
    #[serde(default = "unbounded", skip_serializing_if = "is_unbounded")]
    absolute: f64,
    /// Upper bound on the error relative to the largest magnitude in the exact solution, `‖x*‖∞`;
    /// `null` if that norm may be 0.
    #[serde(serialize_with = "finite")]
    relative: Option<f64>,
}

fn unbounded() -> f64 {
    f64::INFINITY
}

fn is_unbounded(bound: &f64) -> bool {
    !bound.is_finite()
}
