//! What `weir solve` says at the end: to people in lines, to programs as one JSON document with the same
//! facts.

use std::fmt::Write;
use std::path::Path;
use std::time::Duration;

use owo_colors::{AnsiColors, OwoColorize, Stream};
use serde::Serialize;
use weir_solver::advanced::Decimal;
use weir_solver::advanced::analysis::{Analysis, Definiteness, DominanceKind};
use weir_solver::advanced::{LinearSystem, MethodSwitch, SolverExt};
use weir_solver::{BoundKind, Error, ErrorBound, Options, Solver, Undetermined};

use crate::cli::solve::driver::{EndReason, RunOutcome};
use crate::cli::solve::input::Network;
use crate::cli::text::{format_count, format_duration, table};
use crate::runtime::clock::Clock;
use crate::runtime::moment::Moment;
use crate::runtime::system_files::RhsSource;

/// Where the time went.
#[derive(Debug, Clone)]
pub struct Timing {
    clock: Clock,
    started: Moment,
    lap: Moment,
    pub read: Duration,
    pub analyze: Duration,
    pub setup: Duration,
    pub iterate: Duration,
}

impl Timing {
    pub fn start(clock: &Clock) -> Self {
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

    /// Time since the lap before.
    pub fn lap(&mut self) -> Duration {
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
    /// From the start of the program to the end of the solve, checks included.
    total: f64,
}

/// Nodes of a network that the lines for people name.
const MAX_PRINTED_NODES: usize = 40;

/// Parts of a singular system that the lines for people name.
const MAX_PRINTED_COMPONENTS: usize = 5;

/// What is known of `‖x* − x‖∞`, as in every answer of weir.
#[derive(Debug, Clone, PartialEq, Serialize)]
struct BoundReport {
    kind: &'static str,
    absolute: Option<f64>,
    /// Against `‖x*‖∞`.
    relative: Option<f64>,
}

impl BoundReport {
    fn from_bound(bound: ErrorBound) -> Self {
        let ErrorBound { kind, absolute, relative } = bound;
        let absolute = (kind != BoundKind::None).then_some(absolute);
        Self { kind: kind.as_str(), absolute, relative }
    }
}

/// The facts of one `weir solve`.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Report {
    matrix: String,
    /// `given`, `beside` the matrix, `inside` its file, `injections` into a network, or `ones`.
    rhs_source: &'static str,
    rhs: Option<String>,
    unknowns: usize,
    nonzeros: usize,
    properties: Vec<String>,
    method_requested: &'static str,
    /// In force at the end.
    method: &'static str,
    preconditioner: Option<&'static str>,
    reasons: Vec<String>,
    preparations: Vec<String>,
    /// Changes of method on the way, with the reason.
    changes: Vec<String>,
    pub converged: bool,
    /// `converged`, or why not.
    end_reason: &'static str,
    detail: String,
    hint: Option<String>,
    iterations: u64,
    tolerance: f64,
    /// `‖b − A x‖₂`, computed from the `x` that was written.
    residual_norm: Option<f64>,
    relative_residual: Option<f64>,
    /// Of `‖x* − x‖∞`.
    error_bound: Option<BoundReport>,
    /// Where fewer than three digits of `x` are certain.
    accuracy_warning: Option<String>,
    /// Whether rounding errors keep the residual above the tolerance.
    rounding_limited: bool,
    /// What a singular matrix leaves open.
    undetermined: Vec<Undetermined>,
    /// The same for people, each with what would determine it.
    #[serde(skip)]
    undetermined_descriptions: Vec<(String, String)>,
    /// Parts beyond those.
    undetermined_omitted: usize,
    memory_bytes: Option<u64>,
    seconds: Option<Seconds>,
    pub output: Option<String>,
    /// Of the nodes of a network, in the order of its table.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub potentials: Vec<Potential>,
}

/// The potential of a node, by its name.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Potential {
    pub node: String,
    pub potential: f64,
}

impl Report {
    /// What is known before the solve.
    pub fn new(
        matrix: &Path,
        rhs: &RhsSource,
        system: &LinearSystem,
        analysis: &Analysis,
        options: &Options,
    ) -> Self {
        let (rhs_source, rhs) = match rhs {
            RhsSource::Explicit(path) => ("explicit", Some(path.display().to_string())),
            RhsSource::Sibling(path) => ("sibling", Some(path.display().to_string())),
            RhsSource::Embedded => ("embedded", None),
            RhsSource::Injections(_) => ("injections", None),
            RhsSource::Ones => ("ones", None),
        };
        Self {
            matrix: matrix.display().to_string(),
            rhs_source,
            rhs,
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

    /// Adds what the run did, and measures its result.
    pub fn record_run(&mut self, outcome: &RunOutcome, solver: &mut Solver) {
        let residual_norm = solver.residual_norm();
        let rhs_norm = solver.rhs_norm();
        self.method = solver.selection().method.as_str();
        self.preconditioner = Some(solver.selection().preconditioner.as_str());
        self.reasons.clone_from(&solver.selection().reasons);
        self.preparations.clone_from(&outcome.preparations);
        self.changes = outcome.switches.iter().map(describe_switch).collect();
        self.iterations = solver.iteration();
        self.residual_norm = Some(residual_norm);
        self.relative_residual =
            Some(if rhs_norm > 0.0 { residual_norm / rhs_norm } else { residual_norm });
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

    /// Names the unknowns, which are nodes.
    pub fn record_network(&mut self, network: Network, x: &mut [f64]) {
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
            (self.detail, self.hint) = (format!("no potentials solve it: {detail}"), Some(hint));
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
                self.detail = error.to_string();
                self.hint = error.hint().map(str::to_owned);
            }
            EndReason::TimeBudget(budget) => {
                self.end_reason = "time_budget";
                self.detail = format!("the time budget of {} is spent", format_duration(*budget));
            }
            EndReason::Interrupted => {
                self.end_reason = "interrupted";
                self.detail = "it was interrupted".to_owned();
            }
        }
    }

    /// The method would not start; the refusal itself names what would.
    pub fn record_rejection(&mut self, error: &Error) {
        self.detail = error.to_string();
    }

    pub fn finish(&mut self, mut timing: Timing) {
        timing.lap();
        self.seconds = Some(Seconds {
            read: timing.read.as_secs_f64(),
            analyze: timing.analyze.as_secs_f64(),
            setup: timing.setup.as_secs_f64(),
            iterate: timing.iterate.as_secs_f64(),
            total: timing.lap.since(timing.started).as_secs_f64(),
        });
    }

    /// One line for the head of a solution file.
    pub fn solution_comment(&self) -> String {
        format!(
            "x of A x = b for {}: {}, relative residual {:.3e}, {} after {} iterations",
            self.matrix,
            self.end_reason,
            self.relative_residual.unwrap_or(f64::NAN),
            self.method,
            self.iterations
        )
    }

    pub fn to_json(&self) -> String {
        serde_json::to_string_pretty(self).expect("a report holds numbers and strings only")
    }

    /// The lines for people, without a closing line break.
    pub fn to_text(&self) -> String {
        let mut text = String::new();
        let mut line = |label: &str, value: &str| {
            writeln!(text, "{label:<17}{value}").expect("writing to a string does not fail");
        };
        line("matrix", &self.matrix);
        let size = format!(
            "{} unknowns, {} entries",
            format_count(self.unknowns),
            format_count(self.nonzeros)
        );
        line("", &format!("{size}, {}", self.properties.join(", ")));
        line("right-hand side", &self.rhs_line());
        line("method", &self.method_line());
        self.reasons.iter().for_each(|reason| line("", reason));
        self.preparations.iter().for_each(|preparation| line("set-up", preparation));
        self.changes.iter().for_each(|change| line("changed", change));
        line(&self.verdict(), &self.result_line());
        if let Some(hint) = &self.hint {
            line("way out", hint);
        }
        let described = self.undetermined.iter().zip(&self.undetermined_descriptions);
        let balanced = described.filter(|(part, _)| part.is_balanced());
        for (_, (part, hint)) in balanced.clone().take(MAX_PRINTED_COMPONENTS) {
            line("one of many", part);
            line("", &format!("for one solution, {hint}"));
        }
        match (balanced.count() + self.undetermined_omitted).saturating_sub(MAX_PRINTED_COMPONENTS)
        {
            0 => {}
            remaining => line("", &format!("and {remaining} more such parts")),
        }
        if let Some(BoundReport { kind, absolute: Some(absolute), .. }) = &self.error_bound {
            let bound =
                format!("every entry of x is within {absolute:.2e} of the solution: {kind}");
            line("error bound", &bound);
        }
        if let Some(accuracy_warning) = &self.accuracy_warning {
            line("accuracy", accuracy_warning);
        }
        if let Some(seconds) = &self.seconds {
            line("time", &seconds.to_line());
        }
        if let Some(output) = &self.output {
            line("solution", output);
        }
        if !self.potentials.is_empty() {
            text += &format!("\n{}\n", self.potentials_table());
        }
        text.truncate(text.trim_end().len());
        text
    }

    fn potentials_table(&self) -> String {
        let mut table = table(["node", "potential"]);
        for Potential { node, potential } in self.potentials.iter().take(MAX_PRINTED_NODES) {
            table.add_row([node.clone(), Decimal(*potential).to_string()]);
        }
        match self.potentials.len().saturating_sub(MAX_PRINTED_NODES) {
            0 => table.to_string(),
            remaining => {
                format!("{table}\nand {} more; -o x.csv writes all", format_count(remaining))
            }
        }
    }

    /// Padded like every label; the colour must not count as width.
    fn verdict(&self) -> String {
        let (verdict, color) = match self.converged {
            true => ("converged", AnsiColors::Green),
            false => ("NOT CONVERGED", AnsiColors::Red),
        };
        let padded = format!("{verdict:<17}");
        padded.if_supports_color(Stream::Stdout, |text| text.color(color)).to_string()
    }

    fn rhs_line(&self) -> String {
        match (self.rhs_source, &self.rhs) {
            ("sibling", Some(path)) => format!("{path}, found beside the matrix"),
            ("embedded", _) => "from the file of the matrix".to_owned(),
            ("injections", _) => "the currents that --inject names".to_owned(),
            (_, Some(path)) => path.clone(),
            (_, None) => {
                "all ones, because none was given and none lies beside the matrix".to_owned()
            }
        }
    }

    fn method_line(&self) -> String {
        let preconditioner = match self.preconditioner {
            None | Some("none") => String::new(),
            Some(name) => format!(" with preconditioner {name}"),
        };
        let chosen = match self.method == self.method_requested {
            true => String::new(),
            false => format!(" (chosen by {})", self.method_requested),
        };
        format!("{}{preconditioner}{chosen}", self.method)
    }

    fn result_line(&self) -> String {
        let Some(relative_residual) = self.relative_residual else {
            return self.detail.clone();
        };
        let iterations = match self.iterations {
            1 => "1 iteration".to_owned(),
            count => format!("{} iterations", format_count(count as usize)),
        };
        let state = format!(
            "{iterations}, relative residual {relative_residual:.2e} (tolerance {:e})",
            self.tolerance
        );
        match self.converged {
            true if self.rounding_limited => {
                format!("{state}; this is the rounding floor of double precision")
            }
            true => state,
            false => format!("{}; {state}", self.detail),
        }
    }
}

impl Seconds {
    fn to_line(&self) -> String {
        let part = |name: &str, value: f64| {
            format!("{name} {}", format_duration(Duration::from_secs_f64(value)))
        };
        [
            part("read", self.read),
            part("analyze", self.analyze),
            part("set up", self.setup),
            part("iterate", self.iterate),
            part("in all", self.total),
        ]
        .join(" · ")
    }
}

fn describe_switch(switch: &MethodSwitch) -> String {
    let MethodSwitch { from, to, reason, .. } = switch;
    match from == to {
        true => format!("{from} goes on with another preconditioner: {reason}"),
        false => format!("{from} gave way to {to}: {reason}"),
    }
}

/// What the analysis proved that decides about methods, in a few words each.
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
            format!("{violated} rows not diagonally dominant")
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
