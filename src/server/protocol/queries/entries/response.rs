//! The JSON response to a request for individual entries.

use std::time::Duration;

use schemars::JsonSchema;
use serde::Serialize;
use weir_policy::ids::{SessionName, SystemVersion};
use weir_solver::advanced::entries::{
    AccuracyTarget, BoundKind, EntryMethod, EntryOutcome, EntryResult,
};

use crate::json::{finite, is_default, to_vec};
use crate::problem::warning::Warning;
use crate::queries::entries::{ComputedEntries, EntriesSource};

/// The response to a request for individual entries of `x`: their values and error bounds in
/// request order, and the work spent.
#[derive(Serialize, JsonSchema)]
pub struct EntriesResponse<'a> {
    #[serde(flatten)]
    session: Option<SessionState>,
    unknowns: usize,
    nonzeros: usize,
    #[serde(with = "EntryAccuracy")]
    accuracy: AccuracyTarget,
    /// Summary and cost of the one-time preparation before any entry of `x` was computed. Present
    /// if the request supplied its own system.
    #[serde(skip_serializing_if = "Option::is_none")]
    setup: Option<EntriesSetup<'a>>,
    entries: Vec<SolutionEntry<'a>>,
    /// Total number of matrix entries read or written for the request.
    touched_entries: u64,
    elapsed_ms: f64,
    warnings: &'a [Warning],
}

/// The ID, system version and convergence status of the live session from which entries of `x` were
/// read.
#[derive(Serialize, JsonSchema)]
struct SessionState {
    session_id: SessionName,
    system_version: SystemVersion,
    converged: bool,
    /// Present if the session may have missed updates of a feed, so that `x` may solve a different
    /// system than its publishers intended. It remains until the system is replaced.
    #[serde(skip_serializing_if = "is_default")]
    missed_feed_updates: bool,
    /// Number of inputs whose state is not good. Present if there are any.
    #[serde(skip_serializing_if = "is_default")]
    doubtful_inputs: usize,
}

/// The error bound that the client requested for each entry of `x`, either absolute or relative to
/// the entry.
#[derive(Serialize, JsonSchema)]
#[serde(remote = "AccuracyTarget", rename_all = "snake_case")]
#[schemars(inline)]
enum EntryAccuracy {
    Absolute(f64),
    Relative(f64),
}

/// Summary, work and duration of the one-time preparation of a system before individual entries of
/// `x` are computed.
#[derive(Serialize, JsonSchema)]
struct EntriesSetup<'a> {
    summary: &'a str,
    /// Number of matrix entries read or written during the setup.
    touched_entries: u64,
    elapsed_ms: f64,
}

/// One entry of the solution, with its error bound.
#[derive(Serialize, JsonSchema)]
struct SolutionEntry<'a> {
    entry: usize,
    /// The computed value of this entry of `x`; `null` if the computation stopped before it had an
    /// estimate.
    #[serde(serialize_with = "finite")]
    value: Option<f64>,
    error_bound: EntryBound,
    end: EntryOutcome,
    method: EntryMethod,
    reasons: &'a [String],
    /// Number of matrix entries read or written to compute this entry of the solution.
    touched_entries: u64,
    pushes: u64,
    walks: u64,
    elapsed_ms: f64,
}

/// Bound on the error of one computed entry of `x`. `relative` is relative to the exact entry, and
/// is `null` if that entry may be 0.
#[derive(Serialize, JsonSchema)]
#[serde(tag = "kind", rename_all = "snake_case")]
enum EntryBound {
    /// A rigorous bound on the error of an entry of `x`, which includes all rounding errors.
    Proven {
        absolute: Option<f64>,
        relative: Option<f64>,
    },
    /// A bound on the error of an entry of `x` that holds with probability `confidence`.
    Probabilistic {
        absolute: Option<f64>,
        relative: Option<f64>,
        confidence: f64,
    },
    /// A first-order estimate of the error, which is not guaranteed to hold.
    Estimated {
        absolute: Option<f64>,
        relative: Option<f64>,
    },
    None,
}

/// Encodes computed entries of `x` and their error bounds as a JSON response, about 400 bytes per
/// entry.
pub fn to_json(result: &ComputedEntries) -> Vec<u8> {
    let (session, setup) = match result.source {
        EntriesSource::Session {
            session: session_id,
            system_version,
            converged,
            missed_feed_updates,
            doubtful_inputs,
        } => {
            let state = SessionState {
                session_id,
                system_version,
                converged,
                missed_feed_updates,
                doubtful_inputs,
            };
            (Some(state), None)
        }
        EntriesSource::System { ref setup, setup_elapsed } => {
            let setup = EntriesSetup {
                summary: &setup.description,
                touched_entries: setup.touched_entries,
                elapsed_ms: milliseconds(setup_elapsed),
            };
            (None, Some(setup))
        }
    };

    let entries = result.entries.iter().map(|(entry, elapsed)| to_solution_entry(entry, *elapsed));
    to_vec(&EntriesResponse {
        session,
        unknowns: result.unknowns,
        nonzeros: result.nonzeros,
        accuracy: result.options.accuracy,
        setup,
        entries: entries.collect(),
        touched_entries: result.touched_entries,
        elapsed_ms: milliseconds(result.elapsed),
        warnings: &result.warnings,
    })
}

fn to_solution_entry(result: &EntryResult, elapsed: Duration) -> SolutionEntry<'_> {
    let absolute = Some(result.bound).filter(|bound| bound.is_finite());
    let relative = relative_bound(result.value.unwrap_or(0.0), result.bound);
    let confidence = 1.0 - result.failure_probability;
    SolutionEntry {
        entry: result.entry,
        value: result.value,
        error_bound: match result.kind {
            BoundKind::Proven => EntryBound::Proven { absolute, relative },
            BoundKind::Probabilistic => {
                EntryBound::Probabilistic { absolute, relative, confidence }
            }
            BoundKind::Estimated => EntryBound::Estimated { absolute, relative },
            BoundKind::None => EntryBound::None,
        },
        end: result.outcome,
        method: result.method,
        reasons: &result.reasons,
        touched_entries: result.touched_entries,
        pushes: result.pushes,
        walks: result.walks,
        elapsed_ms: milliseconds(elapsed),
    }
}

/// Converts the absolute error `bound` of `value` into a bound relative to the exact entry, whose
/// magnitude is at least `|value| − bound`. Returns `None` if that is not positive, unless `bound`
/// is 0.
fn relative_bound(value: f64, bound: f64) -> Option<f64> {
    if bound == 0.0 {
        return Some(0.0);
    }
    let min_magnitude = value.abs() - bound;
    let relative = (bound / min_magnitude).next_up();
    (min_magnitude > 0.0 && relative.is_finite()).then_some(relative)
}

fn milliseconds(duration: Duration) -> f64 {
    duration.as_secs_f64() * 1e3
}
