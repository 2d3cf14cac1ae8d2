//! What-if queries and sensitivities. Results are dictionaries with the fields of the HTTP API.

use std::sync::Arc;

use pyo3::exceptions::{PyBaseException, PyIndexError};
use pyo3::prelude::*;
use weir_solver::{CaseResult, Error, LimitState, OutputSelection, Report, Update};

use crate::network::{Document, PyId, ids};
use crate::outputs::Value;
use crate::{call, error, memory};

/// Maximum number of cases times values per case, as on a server.
const MAX_VALUES: usize = 1 << 24;
const CASES_PER_BATCH: usize = 256;

/// A snapshot of a system. It is immutable, so it needs no lock.
#[pyclass(frozen, module = "weir._native")]
pub struct WhatIf(pub Arc<weir_solver::WhatIf>);

#[derive(FromPyObject)]
enum ReportFields {
    Listed {
        #[pyo3(item)]
        outputs: Vec<PyId>,
    },
    All {
        #[pyo3(item("outputs"))]
        _all: String,
    },
    Entries {
        #[pyo3(item)]
        entries: Vec<PyId>,
    },
    LargestMoves {
        #[pyo3(item)]
        largest_moves: usize,
    },
}

#[pymethods]
impl WhatIf {
    /// Evaluates `cases` or, without them, the outage of each edge. `None` reports limits.
    fn evaluate(
        &self,
        py: Python<'_>,
        cases: Option<Vec<Document>>,
        report: Option<ReportFields>,
    ) -> PyResult<CaseResults> {
        let report = report.map_or(Report::Limits, Report::from);
        let (names, cases): (Vec<_>, Vec<Update>) = match cases {
            Some(cases) => cases.into_iter().map(|it| (it.name.clone(), it.into())).unzip(),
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
        // Each value also has a name.
        memory::require(count * (size_of::<weir_solver::OutputValue>() + 32))?;
        call::run(py, |cancel| {
            let mut results = Vec::with_capacity(cases.len());
            for batch in cases.chunks(CASES_PER_BATCH) {
                results.extend(self.0.evaluate(batch, &report, cancel)?);
            }
            Ok(CaseResults {
                source: Self(Arc::clone(&self.0)),
                names,
                results,
                base_violations: self.0.count_base(LimitState::Violated),
                base_undetermined: self.0.count_base(LimitState::Undetermined),
            })
        })
    }

    fn sensitivities(&self, py: Python<'_>, output: PyId, largest: usize) -> PyResult<Derivatives> {
        let found = call::run(py, |cancel| self.0.sensitivities(&output.into(), largest, cancel))?;
        Ok(Derivatives {
            output: found.output.into(),
            rhs: (found.rhs.iter())
                .map(|it| ByRhs { unknown: self.unknown(it.index), derivative: it.derivative })
                .collect(),
            edges: (found.edges.into_iter())
                .map(|it| ByEdge { edge: it.name, derivative: it.derivative })
                .collect(),
            entries: (found.entries.iter())
                .map(|it| ByEntry {
                    row: self.unknown(it.row),
                    col: self.unknown(it.col),
                    derivative: it.derivative,
                })
                .collect(),
        })
    }
}

impl WhatIf {
    /// Returns the label of an unknown, or else its index.
    fn unknown(&self, index: usize) -> PyId {
        let labels = self.0.network().labels();
        labels.map_or(PyId::Index(index), |labels| PyId::Name(labels[index].clone()))
    }
}

impl From<ReportFields> for Report {
    fn from(fields: ReportFields) -> Self {
        match fields {
            ReportFields::Listed { outputs } => {
                Self::Outputs(OutputSelection::Listed(ids(outputs)))
            }
            ReportFields::All { .. } => Self::Outputs(OutputSelection::All),
            ReportFields::Entries { entries } => Self::Entries(ids(entries)),
            ReportFields::LargestMoves { largest_moves } => Self::LargestMoves(largest_moves),
        }
    }
}

/// The results of all cases, which become Python objects one at a time.
#[pyclass(frozen, module = "weir._native")]
pub struct CaseResults {
    source: WhatIf,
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

    fn case(&self, py: Python<'_>, index: usize) -> PyResult<Case> {
        let result = self.results.get(index).ok_or_else(|| PyIndexError::new_err(index))?;
        let name = self.names[index].clone();
        let island = |island: &weir_solver::Island| Island {
            unknowns: island.unknowns.iter().map(|&it| self.source.unknown(it as usize)).collect(),
            count: island.count,
            imbalance: island.imbalance,
            balanced: island.is_balanced,
        };
        Ok(match result {
            Ok(case) => Case::Solved {
                name,
                values: case.values.iter().cloned().map(Value::from).collect(),
                violations: case.violations,
                islands: case.islands.iter().map(island).collect(),
                island_count: case.island_count,
                method: case.method.as_str(),
            },
            Err(error) => Case::Failed { name, error: error::exception(py, error).into_value(py) },
        })
    }
}

#[derive(IntoPyObject)]
struct Totals {
    cases: usize,
    with_violations: usize,
    with_islands: usize,
    failed: usize,
}

#[derive(IntoPyObject)]
enum Case {
    Solved {
        name: Option<String>,
        values: Vec<Value>,
        violations: usize,
        islands: Vec<Island>,
        island_count: usize,
        method: &'static str,
    },
    Failed {
        name: Option<String>,
        error: Py<PyBaseException>,
    },
}

#[derive(IntoPyObject)]
struct Island {
    unknowns: Vec<PyId>,
    count: usize,
    imbalance: f64,
    balanced: bool,
}

#[derive(IntoPyObject)]
struct Derivatives {
    output: Value,
    rhs: Vec<ByRhs>,
    edges: Vec<ByEdge>,
    entries: Vec<ByEntry>,
}

#[derive(IntoPyObject)]
struct ByRhs {
    unknown: PyId,
    derivative: f64,
}

#[derive(IntoPyObject)]
struct ByEdge {
    edge: String,
    derivative: f64,
}

#[derive(IntoPyObject)]
struct ByEntry {
    row: PyId,
    col: PyId,
    derivative: f64,
}
