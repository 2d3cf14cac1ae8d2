//! Values of outputs, and the watches that report their changes.

use std::collections::BTreeMap;

use pyo3::prelude::*;
use weir_solver::{
    BoundKind, Error, ErrorKind, Id, LimitState, OutputSelection, OutputValue, Solver,
};

/// Becomes a dictionary with the fields of the HTTP API.
#[derive(IntoPyObject)]
pub struct Value {
    name: String,
    value: Option<f64>,
    error_bound: f64,
    error_bound_kind: &'static str,
    state: &'static str,
    min: Option<f64>,
    max: Option<f64>,
    loading: Option<f64>,
    base: Option<f64>,
}

impl From<OutputValue> for Value {
    fn from(output: OutputValue) -> Self {
        Self {
            loading: output.loading(),
            name: output.name,
            value: output.value,
            error_bound: output.error_bound,
            error_bound_kind: output.error_bound_kind.as_str(),
            state: output.state.as_str(),
            min: output.limits.min,
            max: output.limits.max,
            base: output.base,
        }
    }
}

impl Value {
    /// Returns what ends the alert of an output that was removed or has lost its limits.
    fn cleared(name: String) -> Self {
        Self {
            name,
            value: None,
            error_bound: f64::INFINITY,
            error_bound_kind: BoundKind::None.as_str(),
            state: LimitState::Within.as_str(),
            min: None,
            max: None,
            loading: None,
            base: None,
        }
    }
}

/// Solves as far as possible, and returns outputs. Their bounds also hold if the solve has failed.
pub fn read(solver: &mut Solver, selection: &OutputSelection) -> Result<Vec<OutputValue>, Error> {
    use ErrorKind::{Cancelled, Corrupted};
    match solver.settle() {
        Err(error) if matches!(error.kind(), Cancelled | Corrupted) => Err(error),
        _ => solver.outputs(selection),
    }
}

/// The outputs that one subscriber watches, and the states that it has seen.
#[pyclass(module = "weir._native")]
pub struct Watch {
    selection: OutputSelection,
    dead_band: f64,
    /// The outputs that are not within their limits, or `None` before the first observation.
    alerts: Option<BTreeMap<String, LimitState>>,
}

#[pymethods]
impl Watch {
    #[new]
    fn new(names: Option<Vec<String>>, dead_band: f64) -> Self {
        let listed = names.map(|names| names.into_iter().map(Id::Name).collect());
        let selection = listed.map_or(OutputSelection::Limited, OutputSelection::Listed);
        Self { selection, dead_band, alerts: None }
    }
}

impl Watch {
    /// Returns the values to report for the current version, if any.
    pub fn observe(&mut self, solver: &mut Solver) -> Result<Option<Vec<Value>>, Error> {
        let outputs = read(solver, &self.selection)?;
        let (is_first, is_listed) =
            (self.alerts.is_none(), self.selection != OutputSelection::Limited);
        let mut earlier = self.alerts.take().unwrap_or_default();
        let (alerts, mut values) = (self.alerts.insert(BTreeMap::new()), vec![]);
        for output in outputs {
            let before = earlier.remove(&output.name).unwrap_or(LimitState::Within);
            let state = output.state_after(before, self.dead_band);
            if state != LimitState::Within {
                alerts.insert(output.name.clone(), state);
            }
            if is_listed || state != before {
                values.push(OutputValue { state, ..output }.into());
            }
        }
        values.extend(earlier.into_keys().map(Value::cleared));
        Ok((is_first || !values.is_empty()).then_some(values))
    }
}
