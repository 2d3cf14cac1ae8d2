//! The summary of a session's solution that several tools return.

use std::fmt;

use schemars::JsonSchema;
use serde::Serialize;
use weir_http::api::solution::check_not_expired;
use weir_policy::ids::{SessionName, SystemVersion};
use weir_protocol::accuracy::ErrorBoundDef;
use weir_protocol::frame::EndReason;
use weir_protocol::json::string_bytes;
use weir_protocol::problem::{Problem, ProblemKind};
use weir_protocol::solution::Residual;
use weir_protocol::warning::Warning;
use weir_session::query::{ReadResult, SolutionState, Unknowns};
use weir_solver::{ErrorBound, Id, MethodName};

use crate::output::shorten;
use crate::tool::invalid_arguments;

pub const MAX_ENTRIES: usize = 100;
/// Number of entries that are shown if the caller asks for none.
const LARGEST_ENTRIES: usize = 10;
/// Fewer are shown if their labels take more than this as JSON.
const MAX_LABEL_BYTES: u64 = 3_000;
/// Maximum number of warnings, and of singular parts, that are described.
const MAX_NOTES: usize = 3;

#[derive(Serialize, JsonSchema)]
pub struct Summary {
    #[schemars(with = "String")]
    pub session_id: SessionName,
    pub system_version: SystemVersion,
    /// Whether `x` includes every update that preceded the call.
    pub settled: bool,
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
    /// The URI of the resource that has all of `x`.
    pub resource: String,
    pub warnings: Vec<String>,
    #[serde(skip)]
    heading: &'static str,
}

#[derive(Serialize, JsonSchema)]
pub struct Entry {
    pub index: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub label: Option<String>,
    pub value: f64,
}

/// The entries of `x` that a caller asks for.
#[derive(Debug, Clone)]
pub struct Selection(pub Unknowns);

impl Selection {
    /// # Errors
    /// Fails for too many indices.
    pub fn new(indices: Option<Vec<Id>>) -> Result<Self, Problem> {
        match indices {
            Some(indices) if indices.len() > MAX_ENTRIES => Err(invalid_arguments(format!(
                "entries: expected at most {MAX_ENTRIES} indices, found {}",
                indices.len()
            ))
            .with_hint("read the session's resource to get all of x")),
            ids => Ok(Self(Unknowns { ids: ids.filter(|ids| !ids.is_empty()), with_labels: true })),
        }
    }

    /// # Errors
    /// Fails if an index is not less than `unknowns`.
    pub fn check(&self, unknowns: usize) -> Result<(), Problem> {
        let Some(index) =
            self.0.ids.iter().flatten().find(|id| matches!(id, Id::Index(it) if *it >= unknowns))
        else {
            return Ok(());
        };
        let detail =
            format!("entries: expected zero-based indices less than {unknowns}, found {index}");
        Err(Problem::new(ProblemKind::UnknownIndex, detail))
    }
}

/// Returns the selected entries of `x`, or else the largest ones. O(n).
fn entries(ReadResult { indices, labels, .. }: &ReadResult, x: &[f64]) -> Vec<Entry> {
    let label = |place: usize| labels.as_ref().map(|labels| &labels[place]);
    let entry = |(place, index)| Entry { index, label: label(place).cloned(), value: x[place] };
    if let Some(indices) = indices {
        return indices.iter().copied().enumerate().map(entry).collect();
    }
    let mut largest: Vec<usize> = vec![];
    for index in (0..x.len()).filter(|&it| label(it).is_none_or(|label| !label.is_empty())) {
        if largest.get(LARGEST_ENTRIES - 1).is_none_or(|&it| x[index].abs() > x[it].abs()) {
            largest.insert(largest.partition_point(|&it| x[it].abs() >= x[index].abs()), index);
            largest.truncate(LARGEST_ENTRIES);
        }
    }
    let mut bytes = 0;
    largest.retain(|&index| {
        bytes += label(index).map_or(0, |label| string_bytes(label));
        bytes <= MAX_LABEL_BYTES
    });
    if x.len() <= LARGEST_ENTRIES {
        largest.sort_unstable();
    }
    largest.into_iter().map(|index| entry((index, index as u32))).collect()
}

impl Summary {
    /// Summarizes what `read_current` returned for the indices of `selection`.
    ///
    /// # Errors
    /// Gives the diagnosis if the session has no solution.
    pub fn new(
        (result, settled): &(ReadResult, bool),
        selection: &Selection,
        warnings: &[Warning],
    ) -> Result<Self, Problem> {
        let (status, state) = (&result.status, solution(result)?);
        selection.check(status.unknowns)?;
        let SolutionState {
            residual_norm, relative_residual, residual_is_bound, converged, ..
        } = *state;
        let mut notes = Vec::from_iter(warnings.iter().take(MAX_NOTES).map(describe_warning));
        if status.missed_feed_updates {
            notes.push("the session has missed updates of a feed, so `x` may be wrong".to_owned());
        }
        if let Some(accuracy) = state.accuracy_fields() {
            notes.extend(accuracy.accuracy_warning);
            notes.extend(accuracy.undetermined.iter().take(MAX_NOTES).map(|it| it.describe()));
        }
        Ok(Self {
            session_id: status.session_id,
            system_version: status.system_version,
            settled: *settled,
            unknowns: status.unknowns,
            method: status.method,
            iteration: status.iteration,
            residual: Residual { residual_norm, relative_residual, residual_is_bound, converged },
            error_bound: state.accuracy.as_ref().map_or(ErrorBound::NONE, |it| it.error_bound),
            entries: entries(result, &state.x),
            resource: resource_uri(status.session_id),
            warnings: notes.iter().map(|note| shorten(note)).collect(),
            heading: match selection.0.ids {
                None if status.unknowns > LARGEST_ENTRIES => "Largest entries",
                None | Some(_) => "Entries",
            },
        })
    }
}

/// Returns the state of a session that has a solution or is approaching one.
///
/// # Errors
/// Says why it has neither.
pub fn solution(ReadResult { status, state, .. }: &ReadResult) -> Result<&SolutionState, Problem> {
    check_not_expired(status)?;
    let name = status.session_id;
    if let Some(reason) = &status.unsolvable_reason {
        let detail = format!(
            "version {} of session `{name}` cannot be solved: {reason}",
            status.system_version.0
        );
        return Err(Problem::new(ProblemKind::SolutionNotReady, detail)
            .with_hint("make the system solvable with `update_session`"));
    }
    match (status.end_reason, state) {
        (None | Some(EndReason::Converged), Some(state)) => Ok(state),
        (Some(reason), _) => {
            let detail = format!("session `{name}` ended without a solution ({})", reason.as_str());
            Err(Problem::new(ProblemKind::SessionEnded, detail).with_hint("solve the system again"))
        }
        (None, None) => {
            let detail = format!("session `{name}` is still preparing its first solution");
            Err(Problem::new(ProblemKind::SolutionNotReady, detail).with_hint("call again later"))
        }
    }
}

fn describe_warning(Warning { pointer, detail }: &Warning) -> String {
    if pointer.is_empty() { detail.clone() } else { format!("{pointer}: {detail}") }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { session_id, system_version: SystemVersion(version), unknowns, .. } = self;
        let outcome = match self.settled {
            true => "solved",
            false => "NOT solved yet; call `read_entries` to wait longer",
        };
        writeln!(f, "Session `{session_id}`, version {version}, {unknowns} unknowns: {outcome}.")?;
        let (residual, bound) = (self.residual.relative_residual, self.error_bound);
        writeln!(f, "Relative residual {residual:.1e}. Error bound of each entry: {bound}.")?;
        // `Debug` prints every digit, and uses an exponent where that is shorter.
        let entries = self.entries.iter().map(|it| {
            format!("x[{}] = {:?}", it.label.as_ref().unwrap_or(&it.index.to_string()), it.value)
        });
        write!(f, "{}: {}", self.heading, Vec::from_iter(entries).join(", "))?;
        self.warnings.iter().try_for_each(|warning| write!(f, "\nWarning: {warning}"))
    }
}

/// Returns the URI of the first page of a session's `x`.
pub fn resource_uri(session: SessionName) -> String {
    format!("weir://sessions/{session}/x")
}
