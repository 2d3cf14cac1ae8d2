//! The summary of a session's solution that several tools return.

use std::fmt;

use schemars::JsonSchema;
use serde::Serialize;
use weir_http::api::settlement::check_solved;
use weir_node::Node;
use weir_policy::ids::{SessionId, SessionName, SystemVersion};
use weir_protocol::json::{is_default, string_bytes};
use weir_protocol::problem::warning::Warning;
use weir_protocol::problem::{Problem, ProblemCategory, ProblemKind};
use weir_protocol::solve::solution::Residual;
use weir_protocol::values::accuracy::ErrorBoundDef;
use weir_session::query::{InputSelection, OutputsResult, ReadResult, SolutionState};
use weir_solver::advanced::Decimal;
use weir_solver::{ErrorBound, LimitState, MethodName, OutputSelection, OutputValue};

use crate::agents::Agent;
use crate::inputs::{Input, describe_doubt, notable_inputs};
use crate::output::{describe_value, shorten};
use crate::ranking::main_outputs;
use crate::selection::Selection;

/// Number of flows and other outputs that are shown if the caller asks for none.
const MAIN_OUTPUTS: usize = 10;
/// Number of entries that are shown if the caller asks for none.
const LARGEST_ENTRIES: usize = 10;
/// Fewer are shown if their labels take more than this as JSON.
const MAX_LABEL_BYTES: u64 = 3_000;
/// Maximum number of singular parts that are described.
const MAX_NOTES: usize = 3;
/// Maximum number of warnings that are described. The tables of a network cause fewer.
const MAX_WARNINGS: usize = 16;
const READ_AGAIN: &str = "call `read_entries` to wait longer";

#[derive(Serialize, JsonSchema)]
pub(crate) struct Summary {
    #[schemars(with = "String")]
    pub session_id: SessionName,
    pub system_version: SystemVersion,
    pub unknowns: usize,
    pub method: MethodName,
    pub iteration: u64,
    #[serde(flatten)]
    pub residual: Residual,
    /// It applies to each entry.
    #[serde(with = "ErrorBoundDef")]
    pub error_bound: ErrorBound,
    /// The requested entries, or else those of the largest magnitude.
    pub entries: Vec<Entry>,
    /// The requested flows and other outputs, or else the main ones.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub outputs: Vec<OutputValue>,
    /// The number of edges and other outputs that the session has.
    #[serde(skip_serializing_if = "is_default")]
    pub output_count: usize,
    /// With the main outputs, how many of all outputs violate a limit.
    #[serde(skip_serializing_if = "is_default")]
    pub violated: usize,
    /// The number of inputs whose state is not good.
    #[serde(skip_serializing_if = "is_default")]
    pub doubtful_inputs: usize,
    /// The requested inputs, or else the first few, beginning with the doubtful ones.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub inputs: Vec<Input>,
    /// With the first few inputs, the number of all.
    #[serde(skip_serializing_if = "is_default")]
    pub input_count: usize,
    /// The most deviating and the expired agents.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub agents: Vec<Agent>,
    /// The URI of the resource that has all of `x`.
    pub resource: String,
    pub warnings: Vec<String>,
    #[serde(skip)]
    heading: &'static str,
}

#[derive(Serialize, JsonSchema)]
pub(crate) struct Entry {
    pub index: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub label: Option<String>,
    pub value: f64,
}

/// Returns the selected entries of `x`, or else the largest ones. O(n).
///
/// With a selection, `x` and `labels` have only the selected entries, and `indices` has their indices in
/// the whole solution. Without one, a position in `x` is that index.
fn entries(ReadResult { indices, labels, .. }: &ReadResult, x: &[f64]) -> Vec<Entry> {
    let label = |position: usize| labels.as_ref().map(|labels| &labels[position]);
    let entry = |position: usize, index: u32| Entry {
        index,
        label: label(position).cloned(),
        value: x[position],
    };
    if let Some(indices) = indices {
        return indices
            .iter()
            .enumerate()
            .map(|(position, &index)| entry(position, index))
            .collect();
    }

    // An empty label marks a vacant position.
    let is_occupied = |&position: &usize| label(position).is_none_or(|label| !label.is_empty());
    let mut shown = largest_entries(x, (0..x.len()).filter(is_occupied));

    // Keep the largest entries whose labels fit together.
    let mut total_label_bytes = 0;
    shown.retain(|&position| {
        total_label_bytes += label(position).map_or(0, |label| string_bytes(label));
        total_label_bytes <= MAX_LABEL_BYTES
    });

    // A system that is small enough to be shown in full is listed by index.
    if x.len() <= LARGEST_ENTRIES {
        shown.sort_unstable();
    }
    shown.into_iter().map(|position| entry(position, position as u32)).collect()
}

/// Returns the [`LARGEST_ENTRIES`] of `candidates` at which `|x|` is largest, in descending order.
fn largest_entries(x: &[f64], candidates: impl Iterator<Item = usize>) -> Vec<usize> {
    let mut largest: Vec<usize> = vec![];
    for index in candidates {
        if largest.get(LARGEST_ENTRIES - 1).is_none_or(|&last| x[index].abs() > x[last].abs()) {
            let rank = largest.partition_point(|&other| x[other].abs() >= x[index].abs());
            largest.insert(rank, index);
            largest.truncate(LARGEST_ENTRIES);
        }
    }
    largest
}

impl Summary {
    /// Summarizes what `read_current` returned for the indices of `selection`.
    ///
    /// # Errors
    /// Gives the diagnosis if the session has no solution.
    pub(crate) fn new(
        read: &(ReadResult, bool),
        selection: &Selection,
        warnings: &[Warning],
    ) -> Result<Self, Problem> {
        let (result, _) = read;
        let status = &result.status;
        let state = solution(read)?;
        selection.check(status.unknowns)?;
        let SolutionState {
            residual_norm, relative_residual, residual_is_bound, converged, ..
        } = *state;

        let mut notes = Vec::from_iter(warnings.iter().take(MAX_WARNINGS).map(describe_warning));
        let omitted = warnings.len() - notes.len();
        notes.extend((omitted > 0).then(|| format!("{omitted} more warnings are omitted")));
        if let Some(accuracy) = state.accuracy_fields() {
            notes.extend(accuracy.accuracy_warning);
            notes.extend(
                accuracy.undetermined.iter().take(MAX_NOTES).map(|unknown| unknown.describe()),
            );
        }

        Ok(Self {
            session_id: status.session_id,
            system_version: status.system_version,
            unknowns: status.unknowns,
            method: status.method,
            iteration: status.iteration,
            residual: Residual { residual_norm, relative_residual, residual_is_bound, converged },
            error_bound: state
                .accuracy
                .as_ref()
                .map_or(ErrorBound::NONE, |accuracy| accuracy.error_bound),
            entries: entries(result, &state.x),
            outputs: vec![],
            output_count: status.output_count(),
            violated: 0,
            doubtful_inputs: status.doubtful_inputs,
            inputs: vec![],
            input_count: 0,
            agents: vec![],
            resource: resource_uri(status.session_id),
            warnings: notes.iter().map(|note| shorten(note)).collect(),
            heading: match selection.unknowns.ids {
                None if status.unknowns > LARGEST_ENTRIES => "Largest entries",
                None | Some(_) => "Entries",
            },
        })
    }

    /// Adds the outputs that `selection` names.
    ///
    /// # Errors
    /// Fails for an unknown name, or like [`check_version`](Self::check_version).
    pub(crate) async fn add_selected_outputs(
        &mut self,
        node: &Node,
        session: SessionId,
        selection: &Selection,
    ) -> Result<(), Problem> {
        if let Some(result) = selection.read_outputs(node, session).await? {
            self.check_version(&result)?;
            self.outputs = result.values;
        }
        Ok(())
    }

    /// Adds the main outputs of a network, unless others were selected. The caller has not
    /// asked for them, so a failure is only a warning.
    pub(crate) async fn add_main_outputs(&mut self, node: &Node, session: SessionId) {
        if self.output_count == 0 || !self.outputs.is_empty() {
            return;
        }
        if let Err(Problem { detail, .. }) = self.read_main_outputs(node, session).await {
            self.warnings.push(shorten(&format!("flows and limits were not read: {detail}")));
        }
    }

    async fn read_main_outputs(&mut self, node: &Node, session: SessionId) -> Result<(), Problem> {
        let (result, _memory) = node.reserved_outputs(session, OutputSelection::All, None).await?;
        self.check_version(&result)?;
        let states = result.values.iter().map(|output| output.state);
        self.violated = states.filter(|&state| state == LimitState::Violated).count();
        self.outputs = main_outputs(&result.values, MAIN_OUTPUTS);
        Ok(())
    }

    /// Adds the inputs with these `names`, or else the notable ones.
    ///
    /// # Errors
    /// Fails for an unknown name.
    pub(crate) async fn add_inputs(
        &mut self,
        node: &Node,
        session: SessionId,
        names: Option<Vec<String>>,
    ) -> Result<(), Problem> {
        let is_selected = names.is_some();
        let selection = InputSelection { names, only_doubtful: false };
        let (version, inputs, _memory) = node.reserved_inputs(session, selection).await?;
        if version != self.system_version && !inputs.is_empty() {
            self.warnings.push(format!("the inputs are of version {}", version.0));
        }

        if is_selected {
            self.inputs = inputs.into_iter().map(Input::from).collect();
        } else {
            self.input_count = inputs.len();
            self.inputs = notable_inputs(inputs);
        }
        Ok(())
    }

    /// Warns if another client's update has come between the reads of `x` and of the outputs.
    ///
    /// # Errors
    /// Fails if that update is not solved yet.
    pub(crate) fn check_version(&mut self, result: &OutputsResult) -> Result<(), Problem> {
        let version = result.system_version.0;
        if !result.converged {
            let detail = format!("a later update, version {version}, is not solved yet");
            return Err(Problem::new(ProblemKind::SolutionNotReady, detail).with_hint(READ_AGAIN));
        }
        if result.system_version != self.system_version {
            self.warnings.push(format!("the outputs are of version {version}"));
        }
        Ok(())
    }
}

/// Returns the solution that `read_current` has found.
///
/// # Errors
/// Says why there is none, with a hint that refers to the tools.
pub(crate) fn solution(
    (ReadResult { status, state, .. }, is_settled): &(ReadResult, bool),
) -> Result<&SolutionState, Problem> {
    check_solved(status, *is_settled).map_err(|problem| {
        let hint = match problem.kind.category() {
            _ if status.missed_feed_updates => "create the session again, with the current system",
            _ if status.unsolvable_problem.is_some() => {
                "make the system solvable with `update_session`"
            }
            ProblemCategory::Unavailable => READ_AGAIN,
            _ => "solve the system again",
        };
        problem.with_hint(hint)
    })?;
    Ok(state.as_ref().expect("a settled read has a state"))
}

fn describe_entry(Entry { index, label, value }: &Entry) -> String {
    format!("x[{}] = {}", label.as_ref().unwrap_or(&index.to_string()), Decimal(*value))
}

fn describe_warning(Warning { pointer, detail }: &Warning) -> String {
    if pointer.is_empty() { detail.clone() } else { format!("{pointer}: {detail}") }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { session_id, system_version: SystemVersion(version), unknowns, .. } = self;
        writeln!(f, "Session `{session_id}`, version {version}, {unknowns} unknowns: solved.")?;
        let residual = Decimal(self.residual.relative_residual);
        let bound = self.error_bound;
        write!(f, "Relative residual {residual:.2}. Error bound of each entry: {bound}.")?;

        if !self.entries.is_empty() {
            let entries = Vec::from_iter(self.entries.iter().map(describe_entry));
            write!(f, "\n{}: {}", self.heading, entries.join(", "))?;
        }
        if !self.outputs.is_empty() {
            write!(f, "\nFlows and outputs ({} of {}):", self.outputs.len(), self.output_count)?;
            self.outputs.iter().try_for_each(|output| write!(f, "\n{}", describe_value(output)))?;
        }
        if self.violated > 0 {
            write!(f, "\nViolations of limits: {}.", self.violated)?;
        }
        f.write_str(&describe_doubt(self.doubtful_inputs))?;
        if self.input_count > self.inputs.len() {
            write!(f, "\nInputs ({} of {}):", self.inputs.len(), self.input_count)?;
        }
        self.inputs.iter().try_for_each(|input| write!(f, "\nInput {input}"))?;
        self.agents.iter().try_for_each(|agent| write!(f, "\nAgent {agent}"))?;
        self.warnings.iter().try_for_each(|warning| write!(f, "\nWarning: {warning}"))
    }
}

/// Returns the URI of the first page of a session's `x`.
pub(crate) fn resource_uri(session: SessionName) -> String {
    format!("weir://sessions/{session}/x")
}
