//! The answer as one JSON document.

use std::time::Duration;

use schemars::JsonSchema;
use serde::Serialize;
use weir_solver::advanced::entries::{Accuracy, BoundKind, EntryAnswer, EntryEnd, EntryMethod};

use crate::ids::{SessionId, SystemVersion};
use crate::protocol::entries::{AnswerGround, EntriesAnswer};
use crate::protocol::json::{finite, to_vec};
use crate::protocol::warning::Warning;

/// The requested entries, in the order of the request.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "EntriesAnswer")]
pub struct EntriesDocument<'a> {
    #[serde(flatten)]
    session: Option<SessionState>,
    unknowns: usize,
    nonzeros: usize,
    #[serde(with = "EntryAccuracy")]
    accuracy: Accuracy,
    /// Present if the request carried its own system.
    #[serde(skip_serializing_if = "Option::is_none")]
    setup: Option<EntriesSetup<'a>>,
    entries: Vec<SolutionEntry<'a>>,
    /// Number of matrix entries read or written.
    touched_entries: u64,
    elapsed_ms: f64,
    warnings: &'a [Warning],
}

/// The live session that the entries are from.
#[derive(Serialize, JsonSchema)]
struct SessionState {
    session_id: SessionId,
    system_version: SystemVersion,
    converged: bool,
}

/// The requested accuracy.
#[derive(Serialize, JsonSchema)]
#[serde(remote = "Accuracy", rename_all = "snake_case")]
#[schemars(inline)]
enum EntryAccuracy {
    Absolute(f64),
    Relative(f64),
}

/// The work before the first entry.
#[derive(Serialize, JsonSchema)]
struct EntriesSetup<'a> {
    summary: &'a str,
    /// Number of matrix entries read or written.
    touched_entries: u64,
    elapsed_ms: f64,
}

/// One entry of the solution, as far as it is known.
#[derive(Serialize, JsonSchema)]
struct SolutionEntry<'a> {
    entry: usize,
    /// `null` if the search ended before anything was known.
    #[serde(serialize_with = "finite")]
    value: Option<f64>,
    error_bound: EntryBound,
    end: EntryEnd,
    method: EntryMethod,
    reasons: &'a [String],
    /// Number of matrix entries read or written.
    touched_entries: u64,
    pushes: u64,
    walks: u64,
    elapsed_ms: f64,
}

/// Bound on the error of one entry. `relative` is relative to the entry itself, and `null` if that may be 0.
#[derive(Serialize, JsonSchema)]
#[serde(tag = "kind", rename_all = "snake_case")]
enum EntryBound {
    /// Holds with all rounding errors included.
    Proven {
        absolute: Option<f64>,
        relative: Option<f64>,
    },
    /// Holds with the probability `confidence`.
    Probabilistic {
        absolute: Option<f64>,
        relative: Option<f64>,
        confidence: f64,
    },
    /// A first-order estimate.
    Estimated {
        absolute: Option<f64>,
        relative: Option<f64>,
    },
    None,
}

/// Returns the text of the response, about 400 bytes per entry.
pub fn to_json(answer: &EntriesAnswer) -> Vec<u8> {
    let (session, setup) = match answer.ground {
        AnswerGround::Session { session, system_version, converged } => {
            (Some(SessionState { session_id: session, system_version, converged }), None)
        }
        AnswerGround::System { set_up: ref setup, set_up_took } => {
            let (touched_entries, elapsed_ms) = (setup.touched_entries, milliseconds(set_up_took));
            (None, Some(EntriesSetup { summary: &setup.finding, touched_entries, elapsed_ms }))
        }
    };
    to_vec(&EntriesDocument {
        session,
        unknowns: answer.unknowns,
        nonzeros: answer.nonzeros,
        accuracy: answer.options.accuracy,
        setup,
        entries: answer.entries.iter().map(|(entry, took)| entry_of(entry, *took)).collect(),
        touched_entries: answer.touched_entries,
        elapsed_ms: milliseconds(answer.took),
        warnings: &answer.warnings,
    })
}

fn entry_of(answer: &EntryAnswer, took: Duration) -> SolutionEntry<'_> {
    let absolute = Some(answer.bound).filter(|bound| bound.is_finite());
    let relative = relative(answer.value.unwrap_or(0.0), answer.bound);
    let confidence = 1.0 - answer.failure;
    SolutionEntry {
        entry: answer.entry,
        value: answer.value,
        error_bound: match answer.kind {
            BoundKind::Proven => EntryBound::Proven { absolute, relative },
            BoundKind::Probabilistic => {
                EntryBound::Probabilistic { absolute, relative, confidence }
            }
            BoundKind::Estimated => EntryBound::Estimated { absolute, relative },
            BoundKind::None => EntryBound::None,
        },
        end: answer.end,
        method: answer.method,
        reasons: &answer.reasons,
        touched_entries: answer.touched_entries,
        pushes: answer.pushes,
        walks: answer.walks,
        elapsed_ms: milliseconds(took),
    }
}

/// Against `|x*_i|`, which is at least `|value| − bound`; none where that is not positive.
fn relative(value: f64, bound: f64) -> Option<f64> {
    let least = value.abs() - bound;
    let relative = if bound == 0.0 { 0.0 } else { (bound / least).next_up() };
    (bound == 0.0 || least > 0.0).then_some(relative).filter(|relative| relative.is_finite())
}

fn milliseconds(duration: Duration) -> f64 {
    duration.as_secs_f64() * 1e3
}
