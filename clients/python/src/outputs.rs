//! Values of outputs, and the watches that report their changes.

use std::collections::BTreeMap;

use pyo3::prelude::*;
use weir_solver::{Error, ErrorKind, Id, LimitState, OutputSelection, OutputValue, Solver};

/// Solves as far as possible, and returns outputs. Their bounds also hold if the solve has failed.
pub(crate) fn read(
    solver: &mut Solver,
    selection: &OutputSelection,
) -> Result<Vec<OutputValue>, Error> {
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
    pub fn observe(&mut self, solver: &mut Solver) -> Result<Option<Vec<OutputValue>>, Error> {
        let outputs = read(solver, &self.selection)?;
        let is_first = self.alerts.is_none();
        let is_listed = self.selection != OutputSelection::Limited;
        let mut earlier = self.alerts.take().unwrap_or_default();
        let alerts = self.alerts.insert(BTreeMap::new());
        let mut values = vec![];
        for output in outputs {
            let before = earlier.remove(&output.name).unwrap_or(LimitState::Within);
            let state = output.state_after(before, self.dead_band);
            if state != LimitState::Within {
                alerts.insert(output.name.clone(), state);
            }
            if is_listed || state != before {
                values.push(OutputValue { state, ..output });
            }
        }
        values.extend(earlier.into_keys().map(OutputValue::cleared));
        Ok((is_first || !values.is_empty()).then_some(values))
    }
}
