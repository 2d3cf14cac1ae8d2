//! The evaluation of a what-if request, one bounded chunk of cases at a time.

use std::sync::Arc;

use weir_policy::ids::{SessionName, SystemVersion};
use weir_solver::advanced::Diagnosis;
use weir_solver::{CancelToken, Error, LimitState, NetworkField, OutputSelection, Report, WhatIf};

use crate::costs::{CurrentValues, EditCounts, Receipt};
use crate::json::string_bytes;
use crate::network::outputs::BYTES_PER_OUTPUT;
use crate::problem::{Problem, ProblemKind};
use crate::queries::what_if::request::{
    BYTES_PER_ITEM, Case, Cases, MAX_CASES, MAX_REPORTED_VALUES, WhatIfRequest,
};
use crate::queries::what_if::response::{CaseError, CaseLine, Counts, Started, WhatIfLine};

/// The solver evaluates this many cases together.
const LANES: usize = 8;
const MAX_CHUNK_CASES: usize = 256;
/// Bounds the time of a chunk: its cases times the unknowns.
const CHUNK_UNKNOWNS: usize = 1 << 21;
/// Bounds the memory of a chunk, unless one case needs more.
const CHUNK_BYTES: u64 = 8 << 20;
/// Memory for one reported value and its JSON text, apart from its name.
const BYTES_PER_VALUE: u64 = 2 * BYTES_PER_OUTPUT + 256;
/// Memory for the name, the counts or the error of one case, and their JSON text.
const BYTES_PER_CASE: u64 = 8 << 10;
/// A case lists at most 100 unknowns for each of 20 islands.
const MAX_ISLAND_UNKNOWNS: usize = 2_000;

/// A what-if request in progress.
pub struct Screening {
    what_if: Arc<WhatIf>,
    report: Report,
    cases: std::vec::IntoIter<Case>,
    chunk_cases: usize,
    started: Started,
    counts: Counts,
    is_ended: bool,
    memory_bytes: u64,
    line_bytes: u64,
}

/// A case of the current chunk. Its update is with the solver, unless it has a `parse_error`.
struct PendingCase {
    name: Option<String>,
    parse_error: Option<Box<Problem>>,
    edit_counts: EditCounts,
}

impl Screening {
    /// Checks `request` against the system, which is version `system_version` of `session_id`.
    /// A chunk takes at most a quarter of `limit_bytes`, unless one case needs more.
    ///
    /// # Errors
    /// Fails if the report is invalid, or the response would be too large.
    pub fn new(
        what_if: Arc<WhatIf>,
        request: WhatIfRequest,
        session_id: SessionName,
        system_version: SystemVersion,
        limit_bytes: u64,
    ) -> Result<Self, Problem> {
        let mut memory_bytes = Self::setup_bytes(&what_if, &request);
        let WhatIfRequest { cases, report, .. } = request;
        let values =
            what_if.report_length(&report).map_err(|error| query_problem(&error, "/report"))?;

        let cases = match cases {
            Cases::Listed(cases) => cases,
            Cases::EachEdge => each_edge(&what_if)?,
        };
        if cases.len().saturating_mul(values) > MAX_REPORTED_VALUES {
            let expected = format!("at most {MAX_REPORTED_VALUES} values in the response");
            let found = format!("{} cases with {values} values each", cases.len());
            let hint = "report `limits`, `largest_moves` or fewer outputs, or split the cases";
            return Err(invalid("/report", expected, found).with_hint(hint));
        }

        let started = Started {
            session_id,
            system_version,
            cases: cases.len(),
            iterative: what_if.is_iterative(),
            base_violations: what_if.count_base(LimitState::Violated),
            base_undetermined: what_if.count_base(LimitState::Undetermined),
            doubtful_inputs: 0,
        };

        let line_bytes = case_bytes(&what_if, values, |name| name.len() as u64);
        // A buffer of text is copied when it grows.
        let case_bytes =
            case_bytes(&what_if, values, |name| name.len() as u64 + 2 * string_bytes(name));
        let chunk_cases = chunk_cases(&what_if, CHUNK_BYTES.min(limit_bytes / 4) / case_bytes);
        memory_bytes += case_bytes * chunk_cases.min(cases.len()) as u64;

        let with_violations = (report == Report::Limits).then_some(0);
        let counts = Counts { with_violations, ..Counts::default() };
        Ok(Self {
            what_if,
            report,
            cases: cases.into_iter(),
            chunk_cases,
            started,
            counts,
            is_ended: false,
            memory_bytes,
            line_bytes,
        })
    }

    /// Returns the memory for the system and the cases, which [`new`](Self::new) needs.
    pub fn setup_bytes(what_if: &WhatIf, request: &WhatIfRequest) -> u64 {
        let outage_bytes = |(name, _): (&str, _)| 2 * BYTES_PER_ITEM + name.len() as u64;
        let outages = match request.cases {
            Cases::Listed(_) => 0,
            Cases::EachEdge => what_if.each_edge().take(MAX_CASES + 1).map(outage_bytes).sum(),
        };
        what_if.memory_bytes() + request.memory_bytes + outages
    }

    /// Returns an upper bound on the memory for the result of one case, without its text.
    pub fn line_bytes(&self) -> u64 {
        self.line_bytes
    }

    /// Sets the number of the session's inputs whose state is not good.
    #[must_use]
    pub fn with_doubtful_inputs(mut self, count: usize) -> Self {
        self.started.doubtful_inputs = count;
        self
    }

    /// Returns the content of the first line.
    pub fn started(&self) -> &Started {
        &self.started
    }

    /// Returns the counts of the cases that have been evaluated.
    pub fn counts(&self) -> Counts {
        self.counts
    }

    pub fn is_ended(&self) -> bool {
        self.is_ended
    }

    /// Returns an estimate of the memory for the system, the cases and one chunk of results.
    pub fn memory_bytes(&self) -> u64 {
        self.memory_bytes
    }

    /// Evaluates the next cases and returns their lines. The last chunk ends with the counts.
    ///
    /// # Errors
    /// Fails if `cancel` is triggered.
    pub fn next_chunk(&mut self, cancel: &CancelToken) -> Result<Vec<WhatIfLine>, Problem> {
        let mut updates = vec![];
        let mut cases = vec![];
        for Case { name, update, counts } in self.cases.by_ref().take(self.chunk_cases) {
            let parse_error = match update {
                Ok(update) => {
                    updates.push(update);
                    None
                }
                Err(problem) => Some(problem),
            };
            cases.push(PendingCase { name, parse_error, edit_counts: counts });
        }

        let results = self.what_if.evaluate(&updates, &self.report, cancel);
        let mut results = results.map_err(|error| query_problem(&error, "/report"))?.into_iter();

        let counts = &mut self.counts;
        let mut lines = Vec::with_capacity(cases.len() + 1);
        for PendingCase { name, parse_error, edit_counts } in cases {
            let index = counts.cases;
            let result = match parse_error {
                Some(problem) => Err(*problem),
                None => {
                    let result = results.next().expect("the solver returns one result per case");
                    result.map_err(|error| case_problem(&error, index, edit_counts))
                }
            };

            counts.cases += 1;
            match result {
                Ok(result) => {
                    if let Some(count) = &mut counts.with_violations {
                        *count += usize::from(result.violations > 0);
                    }
                    counts.with_islands += usize::from(result.island_count > 0);
                    lines.push(WhatIfLine::Case(CaseLine { index, name, result }));
                }
                Err(problem) => {
                    counts.failed += 1;
                    lines.push(WhatIfLine::CaseError(CaseError { index, name, problem }));
                }
            }
        }

        self.is_ended = self.cases.len() == 0;
        if self.is_ended {
            lines.push(WhatIfLine::WhatIfEnded(self.counts));
        }
        Ok(lines)
    }
}

fn each_edge(what_if: &WhatIf) -> Result<Vec<Case>, Problem> {
    if !what_if.network().has_edges() {
        let found = "\"each_edge\" for a system without edges".to_owned();
        return Err(invalid("/cases", "an array of cases".to_owned(), found)
            .with_hint("list the cases, or give the system as `edges`"));
    }
    let outages = what_if.each_edge().take(MAX_CASES + 1).map(|(name, update)| Case {
        name: Some(name.to_owned()),
        update: Ok(update),
        counts: EditCounts::default(),
    });
    let outages: Vec<Case> = outages.collect();
    if outages.len() > MAX_CASES {
        let found = format!("{} edges", what_if.network().edge_count());
        return Err(invalid("/cases", format!("at most {MAX_CASES} cases"), found)
            .with_hint("list the outages in several requests"));
    }
    Ok(outages)
}

/// Returns the memory for a case that reports `values` values and the most islands, all with the
/// longest names.
fn case_bytes(what_if: &WhatIf, values: usize, name_bytes: fn(&String) -> u64) -> u64 {
    let network = what_if.network();
    let label_bytes =
        network.labels().unwrap_or_default().iter().map(name_bytes).fold(24, u64::max);
    let outputs = what_if.base(&OutputSelection::All).expect("this selection names no output");
    let longest = outputs.iter().map(|output| name_bytes(&output.name)).fold(label_bytes, u64::max);
    let island_unknowns =
        if network.has_edges() { network.order().min(MAX_ISLAND_UNKNOWNS) } else { 0 };
    BYTES_PER_CASE
        + values as u64 * (BYTES_PER_VALUE + longest)
        + island_unknowns as u64 * (32 + label_bytes)
}

/// Returns the number of cases per chunk, if the memory suffices for `by_memory` of them.
fn chunk_cases(what_if: &WhatIf, by_memory: u64) -> usize {
    let by_time = if what_if.is_iterative() {
        1
    } else {
        (CHUNK_UNKNOWNS / what_if.network().order().max(1)).max(LANES)
    };
    let cases = by_time.min(by_memory as usize).clamp(1, MAX_CHUNK_CASES);
    if cases < LANES { cases } else { cases - cases % LANES }
}

fn invalid(pointer: &str, expected: String, found: String) -> Problem {
    Problem::at(ProblemKind::InvalidRequest, pointer, expected, found)
}

fn case_problem(error: &Error, index: usize, counts: EditCounts) -> Problem {
    let receipt = Receipt { pointer: format!("/cases/{index}"), counts, ..Receipt::default() };
    match error.diagnosis() {
        Diagnosis::Update(errors) => receipt.edit_problem(errors, CurrentValues::Shown),
        Diagnosis::Network(error) if error.field != NetworkField::Selection => {
            receipt.network_problem(error, CurrentValues::Shown)
        }
        _ => query_problem(error, &receipt.pointer),
    }
}

/// Returns the problem for the solver's error in a query. `pointer` locates an unknown name.
pub fn query_problem(error: &Error, pointer: &str) -> Problem {
    let Diagnosis::Network(error) = error.diagnosis() else {
        let problem = Problem::new(ProblemKind::from_solver_error(error), error.to_string());
        return Problem { hint: error.hint().map(str::to_owned), ..problem };
    };
    Problem::from_network_error(ProblemKind::InvalidRequest, pointer.to_owned(), error)
}
