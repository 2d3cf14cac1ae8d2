//! Reports of malformed JSON.

use jiter::{Jiter, JiterError, LinePosition, Peek};

use super::{Json, pointer_token, truncate};
use crate::problem::{Problem, ProblemEntry, ProblemKind};

/// Maximum number of tokens in the pointer of an error. Each costs a pass over the text.
const MAX_DEPTH: usize = 6;

/// Returns the problem for a syntax error in `json`.
pub(crate) fn syntax_problem(json: Json<'_>, error: &JiterError) -> Problem {
    let detail = describe(json.text, error);
    let position = LinePosition::find(json.text, error.index);
    let located = format!("{detail} at line {}, column {}", position.line, position.column.max(1));
    let mut pointer = json.pointer.to_owned();
    let mut rest = json.text.get(..=error.index).unwrap_or(json.text);
    for _ in 0..MAX_DEPTH {
        let Some((token, start)) = find_malformed_child(rest) else { break };
        pointer = format!("{pointer}/{token}");
        rest = &rest[start..];
    }
    let entry = ProblemEntry { pointer, detail, expected: None, found: None, current: None };
    Problem { errors: vec![entry], ..Problem::new(ProblemKind::MalformedBody, located) }
}

fn describe(text: &[u8], error: &JiterError) -> String {
    let is_word = |byte: &&u8| byte.is_ascii_alphanumeric() || b"+-.".contains(byte);
    let (before, after) = text.split_at(error.index.min(text.len()));
    let start = before.len() - before.iter().rev().take_while(is_word).count();
    let length = before.len() - start + after.iter().take_while(is_word).count();
    let word = &text[start..text.len().min(start + length.max(1))];
    let token = truncate(&String::from_utf8_lossy(word));
    let reason = error.error_type.to_string();
    match token.trim_start_matches(['-', '+']).to_ascii_lowercase().as_str() {
        "nan" | "inf" | "infinity" => format!("expected a finite number, found `{token}`"),
        _ if after.is_empty() => reason.replace("EOF", "unexpected end of input"),
        _ if !word.iter().all(u8::is_ascii_graphic) => reason,
        _ => format!("{reason}, found `{token}`"),
    }
}

/// Returns the pointer token and the offset of the first malformed item or field value in the
/// array or object that `text` starts with.
fn find_malformed_child(text: &[u8]) -> Option<(String, usize)> {
    let mut tokens = Jiter::new(text);
    let is_array = tokens.peek().ok()? == Peek::Array;
    let mut index = 0;
    loop {
        let name = match (is_array, index) {
            (true, 0) => tokens.next_array().ok()?.map(|_| None),
            (true, _) => tokens.array_step().ok()?.map(|_| None),
            (false, 0) => tokens.next_object().ok()?.map(|name| Some(pointer_token(name))),
            (false, _) => tokens.next_key().ok()?.map(|name| Some(pointer_token(name))),
        }?;
        let start = tokens.current_index();
        if tokens.next_skip().is_err() {
            return Some((name.unwrap_or_else(|| index.to_string()), start));
        }
        index += 1;
    }
}
