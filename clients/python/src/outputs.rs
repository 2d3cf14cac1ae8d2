//! Values of outputs, and the watches that report their changes.

use pyo3::prelude::*;
use weir_solver::advanced::{Alerts, WatchRules};
use weir_solver::{Error, ErrorKind, Id, OutputSelection, OutputValue, Solver};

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
    /// `None` before the first observation.
    alerts: Option<Alerts>,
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
        let rules = WatchRules {
            reports_only_changes: self.selection == OutputSelection::Limited,
            dead_band: self.dead_band,
            defers_uncertainty: false,
        };
        let values = self.alerts.get_or_insert_default().observe(&outputs, rules).outputs;
        Ok((is_first || !values.is_empty()).then_some(values))
    }
}
