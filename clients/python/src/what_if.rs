//! What-if queries and sensitivities. Results are dictionaries with the fields of the HTTP API.

use std::sync::Arc;

use numpy::{IntoPyArray, PyArray1, PyReadonlyArray1};
use pyo3::exceptions::PyIndexError;
use pyo3::prelude::*;
use pyo3::types::IntoPyDict;
use serde::Deserialize;
use weir_solver::advanced::UpdateDocument;
use weir_solver::{
    CaseResult, Error, Id, LimitState, OutputSelection, Report, Sensitivities, Update,
};

use crate::network::Json;
use crate::{call, error, memory};

/// Maximum number of cases times values per case, as on a server.
const MAX_VALUES: usize = 1 << 24;
/// The memory that is allowed for the name of each value.
const NAME_BYTES: usize = 32;
const CASES_PER_BATCH: usize = 256;

/// A snapshot of a system. It is immutable, so it needs no lock.
#[pyclass(frozen, module = "weir._native")]
pub struct WhatIf(pub Arc<weir_solver::WhatIf>);

#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
enum ReportFields {
    Limits,
    /// `None` for all.
    Outputs(Option<Vec<Id>>),
    Entries(Vec<Id>),
    LargestMoves(usize),
}

/// The case, edge and value of each flow, and the number of islands of each case.
type FlowColumns<'py> = (Column<'py, i64>, Column<'py, i64>, Column<'py, f64>, Vec<usize>);
type Column<'py, T> = Bound<'py, PyArray1<T>>;

#[pymethods]
impl WhatIf {
    /// Evaluates `cases` or, without them, the outage of each edge.
    fn evaluate(
        &self,
        py: Python<'_>,
        cases: Json<Option<Vec<UpdateDocument>>>,
        report: Json<ReportFields>,
    ) -> PyResult<CaseResults> {
        let report = Report::from(report.0);
        let (names, cases): (Vec<_>, Vec<Update>) = match cases.0 {
            Some(cases) => cases.into_iter().map(|case| (case.name.clone(), case.into())).unzip(),
            None if !self.0.network().has_edges() => {
                let message = "cases: `each_edge` needs a system that is defined by edges";
                let hint = Some("list the cases, or open the system with weir.network");
                return Err(error::new(py, "InvalidOption", message, "invalid_request", hint));
            }
            None => self.0.each_edge().map(|(name, case)| (Some(name.to_owned()), case)).unzip(),
        };

        let count = call::run(py, |_| self.0.report_length(&report))?.saturating_mul(cases.len());
        if count > MAX_VALUES {
            let message = format!("report: expected at most {MAX_VALUES} values, found {count}");
            let hint = Some("select fewer outputs, or split the cases into several calls");
            return Err(error::new(py, "InvalidOption", &message, "invalid_request", hint));
        }
        memory::require(count * (size_of::<weir_solver::OutputValue>() + NAME_BYTES))?;

        call::run(py, |cancel| {
            let mut results = Vec::with_capacity(cases.len());
            for batch in cases.chunks(CASES_PER_BATCH) {
                results.extend(self.0.evaluate(batch, &report, cancel)?);
            }
            Ok(CaseResults {
                names,
                results,
                base_violations: self.0.count_base(LimitState::Violated),
                base_undetermined: self.0.count_base(LimitState::Undetermined),
            })
        })
    }

    /// Returns the flows whose magnitudes reach `thresholds`.
    fn flows_above<'py>(
        &self,
        py: Python<'py>,
        cases: Json<Vec<UpdateDocument>>,
        thresholds: PyReadonlyArray1<f64>,
    ) -> PyResult<FlowColumns<'py>> {
        let ranges =
            Vec::from_iter(thresholds.as_slice()?.iter().map(|&threshold| [-threshold, threshold]));
        let cases = Vec::from_iter(cases.0.into_iter().map(Update::from));
        let results: Vec<weir_solver::CaseFlows> = call::run(py, |cancel| {
            self.0.flows_outside(&cases, &ranges, cancel)?.into_iter().collect()
        })?;

        let mut case_indices: Vec<i64> = Vec::new();
        let mut edges: Vec<i64> = Vec::new();
        let mut flows: Vec<f64> = Vec::new();
        for (case, result) in results.iter().enumerate() {
            for &(edge, flow) in &result.flows {
                case_indices.push(case as i64);
                edges.push(edge as i64);
                flows.push(flow);
            }
        }
        let islands = results.iter().map(|result| result.island_count).collect();
        Ok((case_indices.into_pyarray(py), edges.into_pyarray(py), flows.into_pyarray(py), islands))
    }

    fn edge_names(&self) -> Vec<&str> {
        let network = self.0.network();
        (0..network.edge_count()).map(|edge| network.output_name(edge)).collect()
    }

    fn sensitivities(
        &self,
        py: Python<'_>,
        output: Json<Id>,
        largest: usize,
    ) -> PyResult<Json<Sensitivities>> {
        call::run(py, |cancel| self.0.sensitivities(&output.0, largest, cancel)).map(Json)
    }
}

impl From<ReportFields> for Report {
    fn from(fields: ReportFields) -> Self {
        match fields {
            ReportFields::Limits => Self::Limits,
            ReportFields::Outputs(ids) => {
                Self::Outputs(ids.map_or(OutputSelection::All, OutputSelection::Listed))
            }
            ReportFields::Entries(ids) => Self::Entries(ids),
            ReportFields::LargestMoves(count) => Self::LargestMoves(count),
        }
    }
}

/// The results of all cases, which become Python objects one at a time.
#[pyclass(frozen, module = "weir._native")]
pub struct CaseResults {
    names: Vec<Option<String>>,
    results: Vec<Result<CaseResult, Error>>,
    #[pyo3(get)]
    base_violations: usize,
    #[pyo3(get)]
    base_undetermined: usize,
}

#[pymethods]
impl CaseResults {
    fn totals(&self) -> Totals {
        let solved = || self.results.iter().flatten();
        Totals {
            cases: self.results.len(),
            with_violations: solved().filter(|case| case.violations > 0).count(),
            with_islands: solved().filter(|case| case.island_count > 0).count(),
            failed: self.results.len() - solved().count(),
        }
    }

    fn case<'py>(&self, py: Python<'py>, index: usize) -> PyResult<Bound<'py, PyAny>> {
        let case = match self.results.get(index).ok_or_else(|| PyIndexError::new_err(index))? {
            Ok(case) => Json(case).into_pyobject(py)?,
            Err(error) => [("error", error::exception(py, error))].into_py_dict(py)?.into_any(),
        };
        case.set_item("name", &self.names[index])?;
        Ok(case)
    }
}

#[derive(IntoPyObject)]
struct Totals {
    cases: usize,
    with_violations: usize,
    with_islands: usize,
    failed: usize,
}
