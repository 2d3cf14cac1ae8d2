//! The results of tools: a few lines for the model, and the same facts as structured content.

use std::fmt::Write as _;

use rmcp::model::{CallToolResult, ContentBlock};
use serde::Serialize;
use serde_json::Value;
use weir_protocol::problem::{Problem, ProblemKind};
use weir_solver::advanced::Decimal;
use weir_solver::{ErrorBound, OutputValue};

/// Maximum size of a result in JSON, which leaves room for the envelope within 20,000 characters.
const MAX_RESULT_BYTES: usize = 19_000;
/// Maximum length of a text that can quote a client's input.
const MAX_TEXT_CHARS: usize = 600;
const MAX_LISTED_ERRORS: usize = 8;

pub(crate) struct Output {
    pub text: String,
    pub structured: Value,
}

impl Output {
    pub(crate) fn new(text: String, structured: &impl Serialize) -> Self {
        let structured = serde_json::to_value(structured).expect("a result has only string keys");
        Self { text, structured }
    }
}

pub(crate) fn to_result(outcome: Result<Output, Problem>) -> CallToolResult {
    let Output { text, structured } = match outcome {
        Ok(output) => output,
        Err(problem) => return CallToolResult::error(vec![ContentBlock::text(describe(&problem))]),
    };
    let mut result = CallToolResult::success(vec![ContentBlock::text(text)]);
    result.structured_content = Some(structured);
    if serde_json::to_vec(&result).is_ok_and(|json| json.len() <= MAX_RESULT_BYTES) {
        return result;
    }
    let detail = "the call succeeded, but its result is too large for a conversation";
    let hint = "ask for fewer entries, or get the certificate through the HTTP API";
    to_result(Err(Problem::new(ProblemKind::BodyTooLarge, detail).with_hint(hint)))
}

/// Says what is wrong and what would work, in a bounded number of characters.
pub(crate) fn describe(problem: &Problem) -> String {
    let title = match problem.kind {
        ProblemKind::SolutionNotReady => "No solution",
        kind => kind.title(),
    };
    let mut text = format!("{title}: {}", shorten(&problem.detail));
    // The detail already has the only error.
    let errors = if problem.errors.len() > 1 { problem.errors.as_slice() } else { &[] };
    for error in errors.iter().take(MAX_LISTED_ERRORS) {
        let line: String =
            format!("{}: {}", error.pointer, error.detail).chars().take(200).collect();
        let _ = write!(text, "\n- {}", shorten(&line));
    }
    if let Some(hint) = tool_hint(problem.kind).or(problem.hint.as_deref()) {
        let _ = write!(text, "\nHint: {}", shorten(hint));
    }
    if let Some(delay) = problem.retry_after {
        let _ = write!(text, "\nRetry in {} s.", delay.as_secs_f64().ceil());
    }
    text
}

/// Describes an output, such as `L2 = 1.25 ± 1e-15 (proven), was 0.5, violated, loading 125%`.
pub(crate) fn describe_value(output: &OutputValue) -> String {
    let OutputValue { name, value, error_bound, error_bound_kind, state, loading, base, .. } =
        output;
    let Some(value) = value else { return format!("{name} is undetermined") };
    let bound = ErrorBound { kind: *error_bound_kind, absolute: *error_bound, relative: None };
    let mut text = format!("{name} = {} ± {bound}", Decimal(*value));
    text.extend(base.map(|base| format!(", was {}", Decimal(base))));
    if output.min.or(output.max).is_some() {
        let _ = write!(text, ", {}", state.as_str());
    }
    text.extend(loading.map(|loading| format!(", loading {:.4}%", Decimal(100.0 * loading))));
    text
}

/// Replaces the hints that name endpoints or options of the HTTP API.
fn tool_hint(kind: ProblemKind) -> Option<&'static str> {
    Some(match kind {
        ProblemKind::UnknownSession => "`list_sessions` shows the existing sessions",
        ProblemKind::NotLive => "solve the system again, with `stream_options.real_time` true",
        ProblemKind::TooManySessions => "remove unused sessions with `delete_session`",
        ProblemKind::SessionExists => {
            "choose another `session_id`, omit the system to use the existing one, or remove that \
             with `delete_session`"
        }
        ProblemKind::NotCertified => {
            "solve with `stream_options.swarm_coordination`, on a cluster that was started with \
             `weir serve --validators`"
        }
        _ => return None,
    })
}

/// Truncates `text`, and replaces the control characters that would grow sixfold in JSON.
pub(crate) fn shorten(text: &str) -> String {
    let printable =
        text.chars().map(|character| if character.is_control() { ' ' } else { character });
    let mut short: String = printable.take(MAX_TEXT_CHARS).collect();
    short.extend(text.chars().nth(MAX_TEXT_CHARS).map(|_| '…'));
    short
}
