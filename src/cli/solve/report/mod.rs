//! The final report of `weir solve`, as text or JSON.

mod text;

use std::path::Path;
use std::time::Duration;

use serde::Serialize;
use weir_protocol::values::printable::printable;
use weir_runtime::clock::Clock;
use weir_runtime::moment::Moment;
use weir_runtime::system_files::BSource;
use weir_solver::advanced::analysis::{Analysis, Definiteness, DominanceKind};
use weir_solver::advanced::{LinearSystem, MethodSwitch, SolverExt};
use weir_solver::{BoundKind, Error, ErrorBound, Options, Solver, Undetermined};

use crate::cli::solve::driver::{EndReason, RunOutcome};
use crate::cli::solve::input::Network;
use crate::cli::text::{format_count, format_duration};

/// A stopwatch with the time that `weir solve` spent on each phase: reading, analysis, setup and
/// iteration.
#[derive(Debug, Clone)]
pub(crate) struct Timing {
    clock: Clock,
    started: Moment,
    lap: Moment,
    pub read: Duration,
    pub analyze: Duration,
    pub setup: Duration,
    pub iterate: Duration,
}

impl Timing {
    pub(crate) fn start(clock: &Clock) -> Self {
        let now = clock.now();
        Self {
            clock: clock.clone(),
            started: now,
            lap: now,
            read: Duration::ZERO,
            analyze: Duration::ZERO,
            setup: Duration::ZERO,
            iterate: Duration::ZERO,
        }
    }

    /// Returns the time since the previous call, or since the stopwatch started if this is the
    /// first.
    pub(crate) fn lap(&mut self) -> Duration {
        let now = self.clock.now();
        now.since(std::mem::replace(&mut self.lap, now))
    }
}

#[derive(Debug, Clone, PartialEq, Serialize)]
struct Seconds {
    read: f64,
    analyze: f64,
    setup: f64,
    iterate: f64,
    /// Time from reading the input to the end of the solve, including the final checks.
    total: f64,
}

/// A bound on `‖x* − x‖∞`, where `x*` is the exact solution, in the same form as in the HTTP API.
#[derive(Debug, Clone, PartialEq, Serialize)]
struct BoundReport {
    kind: &'static str,
    absolute: Option<f64>,
    /// The bound on the error of `x`, divided by the max norm of the exact solution.
    relative: Option<f64>,
}

impl BoundReport {
    fn from_bound(bound: ErrorBound) -> Self {
        let ErrorBound { kind, absolute, relative } = bound;
        let absolute = (kind != BoundKind::None).then_some(absolute);
        Self { kind: kind.as_str(), absolute, relative }
    }
}

/// Where `b` has come from.
#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
enum BOrigin {
    Explicit,
    /// A file next to the matrix.
    Sibling,
    /// The matrix file.
    Embedded,
    Injections,
    Ones,
}

/// The report of one `weir solve` run. Its serialized form is the output of `--json`.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub(crate) struct Report {
    matrix: String,
    /// The columns that were read from an edge table.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub columns: Option<String>,
    b_source: BOrigin,
    /// The file with `b`, if there is one.
    b: Option<String>,
    unknowns: usize,
    nonzeros: usize,
    properties: Vec<String>,
    method_requested: &'static str,
    /// The solution method in use at the end of the solve, such as `cg`. It may differ from the
    /// requested one.
    method: &'static str,
    preconditioner: Option<&'static str>,
    reasons: Vec<String>,
    preparations: Vec<String>,
    /// Method switches during the solve, each with its reason.
    changes: Vec<String>,
    pub converged: bool,
    /// `converged`, or a code for why the solve stopped.
    end_reason: &'static str,
    detail: String,
    hint: Option<String>,
    iterations: u64,
    tolerance: f64,
    /// `‖b − A x‖₂`, recomputed from the final `x`.
    residual_norm: Option<f64>,
    relative_residual: Option<f64>,
    /// Bound on `‖x* − x‖∞`, where `x*` is the exact solution.
    error_bound: Option<BoundReport>,
    /// A warning, present if fewer than three significant digits of `x` can be guaranteed.
    accuracy_warning: Option<String>,
    /// Whether rounding errors keep the residual above the tolerance.
    rounding_limited: bool,
    /// The groups of unknowns that a singular matrix does not determine.
    undetermined: Vec<Undetermined>,
    /// A description and a hint for each group of unknowns that a singular matrix leaves
    /// `undetermined`.
    #[serde(skip)]
    undetermined_descriptions: Vec<(String, String)>,
    /// Number of further groups of unknowns that a singular matrix does not determine, beyond those
    /// listed in `undetermined`.
    undetermined_omitted: usize,
    memory_bytes: Option<u64>,
    seconds: Option<Seconds>,
    pub output: Option<String>,
    /// The node potentials of a network, in the order of its edge table.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub potentials: Vec<Potential>,
}

/// The potential of a named network node.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub(crate) struct Potential {
    pub node: String,
    pub potential: f64,
}

impl Report {
    /// Creates the report of a `weir solve` run with what is known before solving: the input files,
    /// the size and properties of the matrix, and the requested method.
    pub(crate) fn new(
        matrix: &Path,
        b: &BSource,
        system: &LinearSystem,
        analysis: &Analysis,
        options: &Options,
    ) -> Self {
        let (b_source, b) = match b {
            BSource::Explicit(path) => (BOrigin::Explicit, Some(path.display().to_string())),
            BSource::Sibling(path) => (BOrigin::Sibling, Some(path.display().to_string())),
            BSource::Embedded => (BOrigin::Embedded, None),
            BSource::Injections(_) => (BOrigin::Injections, None),
            BSource::Ones => (BOrigin::Ones, None),
        };

        Self {
            matrix: matrix.display().to_string(),
            columns: None,
            b_source,
            b,
            unknowns: system.order(),
            nonzeros: system.nonzeros(),
            properties: properties(analysis),
            method_requested: options.method.as_str(),
            method: options.method.as_str(),
            preconditioner: None,
            reasons: vec![],
            preparations: vec![],
            changes: vec![],
            converged: false,
            end_reason: "rejected",
            detail: String::new(),
            hint: None,
            iterations: 0,
            tolerance: options.tolerance,
            residual_norm: None,
            relative_residual: None,
            error_bound: None,
            accuracy_warning: None,
            rounding_limited: false,
            undetermined: vec![],
            undetermined_descriptions: vec![],
            undetermined_omitted: 0,
            memory_bytes: None,
            seconds: None,
            output: None,
            potentials: vec![],
        }
    }

    /// Records the outcome of the solve, with the final residual and error bound.
    pub(crate) fn record_run(&mut self, outcome: &RunOutcome, solver: &mut Solver) {
        let residual_norm = solver.residual_norm();
        let b_norm = solver.state().b_norm;
        self.method = solver.selection().method.as_str();
        self.preconditioner = Some(solver.selection().preconditioner.as_str());
        self.reasons.clone_from(&solver.selection().reasons);
        self.preparations.clone_from(&outcome.preparations);
        self.changes = outcome.switches.iter().map(describe_switch).collect();
        self.iterations = solver.iterations();

        self.residual_norm = Some(residual_norm);
        self.relative_residual =
            Some(if b_norm > 0.0 { residual_norm / b_norm } else { residual_norm });

        let accuracy = solver.solution().accuracy;
        self.error_bound = Some(BoundReport::from_bound(accuracy.error_bound));
        self.accuracy_warning.clone_from(&accuracy.accuracy_warning);
        self.rounding_limited = accuracy.rounding_limited;
        self.undetermined_descriptions =
            accuracy.undetermined.iter().map(|part| (part.to_string(), part.hint())).collect();
        self.undetermined = accuracy.undetermined;
        self.undetermined_omitted = accuracy.undetermined_omitted;

        self.memory_bytes = Some(solver.memory_bytes());
        self.record_end_reason(&outcome.end_reason);
    }

    /// Refines `x` for a network, and restates the results in terms of its node names.
    pub(crate) fn record_network(&mut self, network: Network, x: &mut [f64]) {
        if self.converged
            && let Some(absolute) = network.refine(x)
        {
            let kind = BoundKind::Estimated.as_str();
            self.error_bound = Some(BoundReport { kind, absolute: Some(absolute), relative: None });
        }
        self.undetermined_descriptions =
            self.undetermined.iter().map(|part| network.describe_undetermined(part)).collect();
        let unbalanced = self.undetermined.iter().position(|part| !part.is_balanced());
        if let Some(part) = unbalanced {
            let (detail, hint) = self.undetermined_descriptions[part].clone();
            self.detail = format!("the network has no solution: {detail}");
            self.hint = Some(hint);
        }
        self.potentials = network.potentials(x);
    }

    fn record_end_reason(&mut self, end_reason: &EndReason) {
        match end_reason {
            EndReason::Converged => {
                self.converged = true;
                self.end_reason = "converged";
            }
            EndReason::Stopped(error) => {
                self.end_reason = error.kind().code();
                self.detail = error
                    .to_string()
                    .replace("`max_iterations` or `tolerance`", "--max-iterations or --tolerance")
                    .replace("`max_iterations`", "--max-iterations")
                    .replace("`max_memory_bytes`", "--max-memory");
                self.hint = error.hint().map(str::to_owned);
            }
            EndReason::TimeBudget(budget) => {
                self.end_reason = "time_budget";
                self.detail = format!(
                    "the time budget of {} was exceeded (increase --time-budget)",
                    format_duration(*budget)
                );
            }
            EndReason::Interrupted => {
                self.end_reason = "interrupted";
                self.detail = "interrupted by Ctrl-C".to_owned();
            }
        }
    }

    /// Stores in the report the error message and hint for a solution method that was rejected
    /// before it started.
    pub(crate) fn record_rejection(&mut self, error: &Error) {
        self.detail = error.to_string();
        self.hint = error.hint().map(str::to_owned);
    }

    /// Stops the clock and stores in the report the seconds spent on reading, analysis, setup and
    /// iteration, and in total.
    pub(crate) fn finish(&mut self, mut timing: Timing) {
        timing.lap();
        self.seconds = Some(Seconds {
            read: timing.read.as_secs_f64(),
            analyze: timing.analyze.as_secs_f64(),
            setup: timing.setup.as_secs_f64(),
            iterate: timing.iterate.as_secs_f64(),
            total: timing.lap.since(timing.started).as_secs_f64(),
        });
    }

    /// Returns the one-line comment for the header of a solution file: the matrix file, how the
    /// solve ended, the relative residual, the method and the iteration count.
    pub(crate) fn solution_comment(&self) -> String {
        format!(
            "solution of A x = b for {}: {}, relative residual {:.3e}, method {}, iterations: {}",
            printable(&self.matrix),
            self.end_reason,
            self.relative_residual.unwrap_or(f64::NAN),
            self.method,
            self.iterations
        )
    }

    pub(crate) fn to_json(&self) -> String {
        serde_json::to_string_pretty(self).expect("a report contains only numbers and strings")
    }
}

fn describe_switch(switch: &MethodSwitch) -> String {
    let MethodSwitch { from, to, reason, .. } = switch;
    if from == to {
        format!("{from} continues with another preconditioner: {reason}")
    } else {
        format!("from {from} to {to}: {reason}")
    }
}

/// Returns short descriptions of the matrix properties that affect the choice of method.
fn properties(analysis: &Analysis) -> Vec<String> {
    let symmetry = match (&analysis.definiteness, analysis.symmetry.values) {
        (Definiteness::NotSymmetric, _) => "not symmetric",
        (Definiteness::Positive, _) => "symmetric positive definite",
        (Definiteness::Negative, _) => "symmetric negative definite",
        (Definiteness::RefutedByDiagonal { .. } | Definiteness::RefutedByMinor { .. }, _) => {
            "symmetric, NOT positive definite"
        }
        (Definiteness::Unknown, true) => "symmetric",
        (Definiteness::Unknown, false) => "symmetric up to rounding",
    };
    let dominance = match analysis.row_dominance.kind {
        DominanceKind::Strict => "strictly diagonally dominant".to_owned(),
        DominanceKind::Irreducible | DominanceKind::WeaklyChained | DominanceKind::Weak => {
            "weakly diagonally dominant".to_owned()
        }
        DominanceKind::None => {
            let violated = format_count(analysis.row_dominance.violated_lines);
            format!("not diagonally dominant in {violated} of the rows")
        }
    };

    let mut properties = vec![symmetry.to_owned(), dominance];
    if analysis.m_matrix {
        properties.push("M-matrix".to_owned());
    }
    if analysis.components.count > 1 {
        properties.push(format!("{} components", format_count(analysis.components.count)));
    }
    properties
}
