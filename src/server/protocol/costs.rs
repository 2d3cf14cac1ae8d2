//! Parsing of cost updates (a single update, an array, or a line of a stream) and their
//! acknowledgements.
//!
//! The solver defines what an edit does (`solver::live`), and the session decides whether and when
//! it is applied.

pub(super) mod edits;
mod lines;
mod npz;
mod receipt;
pub(super) mod report;
mod response;
pub(super) mod update;

pub use super::fields::MAX_EDITS;
pub use edits::{EDIT_FIELDS, Edits};
pub use lines::{Line, LineBuffer};
pub use receipt::{CurrentValues, Receipt};
pub use report::signed_bytes;
pub use response::{
    CostAcknowledgement, CostAcknowledgements, CostOutcome, CostResponse, CostStreamEnd,
    CostStreamLine, OutcomeCounts, write_acknowledgement, write_acknowledgements, write_stream_end,
};
pub(super) use update::read_name;
pub use update::{CostUpdate, Propagation, Target};

use crate::ids::SessionName;
use crate::protocol::json::{FieldError, FieldErrors, JsonReader, SyntaxError, ValueKind};
use crate::protocol::problem::{Problem, ProblemKind};

/// Maximum length of one line in a client's NDJSON stream of updates, in bytes, excluding the
/// newline.
pub const MAX_LINE_BYTES: usize = 1 << 20;
/// Maximum number of updates to `A` or `b` that a client may send as one JSON array.
pub const MAX_UPDATES: usize = 1 << 16;
/// Maximum number of invalid updates in an array. Beyond it, the whole array is rejected.
const MAX_INVALID_UPDATES: usize = 1 << 10;
/// Maximum number of updates in an array for which warnings are reported.
const MAX_UPDATES_WITH_WARNINGS: usize = 1 << 10;
/// Maximum length of `source_node` and `update_id`, in bytes.
pub const MAX_NAME_BYTES: usize = 128;

/// A client's update to `A` or `b` after parsing: either valid, or invalid with the errors to send
/// back.
pub type ParsedUpdate = Result<CostUpdate, Box<InvalidUpdate>>;

/// An update that failed validation, with the data needed to acknowledge it.
#[derive(Debug, Clone, PartialEq)]
pub struct InvalidUpdate {
    pub receipt: Receipt,
    pub problem: Problem,
}

impl InvalidUpdate {
    pub fn boxed(receipt: Receipt, problem: Problem) -> Box<Self> {
        Box::new(Self { receipt, problem })
    }
}

/// A parsed request body: one update or an array of updates.
#[derive(Debug, Clone, PartialEq)]
#[expect(clippy::large_enum_variant, reason = "only one value exists per request")]
pub enum CostBody {
    One(CostUpdate),
    /// Independent updates, each of which is accepted or rejected separately.
    Array(Vec<ParsedUpdate>),
}

/// Parses a JSON body that holds an update or an array of updates. `session` is the session in the
/// URL, if any.
///
/// # Errors
/// Fails if the body is malformed, if a single update is invalid, or if an array exceeds its
/// limits. Invalid updates within an array are returned as items.
pub fn read_body(body: &[u8], session: Option<SessionName>) -> Result<CostBody, Problem> {
    let mut reader = JsonReader::new(decode_utf8(body)?, "");
    if reader.peek()? != ValueKind::Array {
        let parsed = CostUpdate::read(&mut reader, session, &[])?;
        reader.finish()?;
        return parsed.map(CostBody::One).map_err(|invalid| invalid.problem);
    }
    let mut batch = BatchReader::default();
    reader.array("an update or an array of updates", |reader, _| batch.read(reader, session))?;
    reader.finish()?;
    batch.finish()
}

/// Collects the updates in a request's JSON array as they are parsed, and enforces the limits on
/// updates, total edits and invalid updates.
#[derive(Default)]
struct BatchReader {
    updates: Vec<ParsedUpdate>,
    edits: usize,
    invalid: usize,
    with_warnings: usize,
    excess: usize,
}

impl BatchReader {
    fn is_full(&self) -> bool {
        self.updates.len() == MAX_UPDATES
            || self.edits > MAX_EDITS
            || self.invalid > MAX_INVALID_UPDATES
    }

    fn read(
        &mut self,
        reader: &mut JsonReader<'_>,
        session: Option<SessionName>,
    ) -> Result<(), SyntaxError> {
        if self.is_full() {
            self.excess += 1;
            return reader.skip();
        }
        let mut read = CostUpdate::read(reader, session, &[])?;
        match &mut read {
            Ok(update) => {
                self.edits +=
                    update.delta.len() + update.report.as_ref().map_or(0, |it| it.costs.len());
                self.with_warnings += usize::from(!update.receipt.warnings.is_empty());
                if self.with_warnings > MAX_UPDATES_WITH_WARNINGS {
                    update.receipt.warnings = vec![];
                }
            }
            Err(_) => self.invalid += 1,
        }
        self.updates.push(read);
        Ok(())
    }

    fn finish(self) -> Result<CostBody, Problem> {
        let Self { updates, edits, invalid, excess, .. } = self;
        let found = if invalid > MAX_INVALID_UPDATES {
            format!("{invalid} invalid updates (further updates not read: {excess})")
        } else if edits > MAX_EDITS {
            format!("{edits} edits (further updates not read: {excess})")
        } else if excess > 0 {
            format!("{} updates", updates.len() + excess)
        } else {
            return Ok(CostBody::Array(updates));
        };
        let mut errors = FieldErrors::default();
        let expected = format!(
            "at most {MAX_UPDATES} updates, {MAX_EDITS} edits in total and {MAX_INVALID_UPDATES} \
             invalid updates"
        );
        errors.push(FieldError { pointer: String::new(), expected, found });
        let problem = Problem::from_field_errors(ProblemKind::InvalidRequest, &errors);
        Err(problem.with_hint("split the array, or stream the updates as application/x-ndjson"))
    }
}

/// Parses one line of a client's NDJSON stream as an update to `A` or `b`, or as a cost report.
///
/// # Errors
/// Returns the update's receipt and a problem that lists the errors found.
pub fn read_line(line: &[u8], session: Option<SessionName>) -> ParsedUpdate {
    read_document(line, session, &[])
}

/// Parses a WebSocket message like [`read_line`], and skips the fields of its envelope.
///
/// # Errors
/// Same as [`read_line`].
pub fn read_message(message: &[u8]) -> ParsedUpdate {
    read_document(message, None, &["request_id", "at_least"])
}

fn read_document(text: &[u8], session: Option<SessionName>, envelope: &[&str]) -> ParsedUpdate {
    let invalid = |problem| InvalidUpdate::boxed(Receipt::default(), problem);
    let mut reader = JsonReader::new(decode_utf8(text).map_err(invalid)?, "");
    let parsed =
        CostUpdate::read(&mut reader, session, envelope).map_err(|error| invalid(error.into()))?;
    reader.finish().map_err(|error| invalid(error.into()))?;
    parsed
}

fn decode_utf8(body: &[u8]) -> Result<&str, Problem> {
    std::str::from_utf8(body).map_err(|error| {
        let detail = format!(
            "invalid UTF-8 at byte {} of the body or NDJSON line; encode it as UTF-8",
            error.valid_up_to()
        );
        Problem::new(ProblemKind::MalformedBody, detail)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn updates(body: &str) -> Vec<ParsedUpdate> {
        match read_body(body.as_bytes(), Some(crate::ids::SessionId::from_random_bits(1).into()))
            .unwrap()
        {
            CostBody::Array(updates) => updates,
            CostBody::One(update) => panic!("{update:?}"),
        }
    }

    #[test]
    fn invalid_update_does_not_affect_rest_of_array() {
        let edit = r#"{"delta_costs": {"indices": [1], "values": [2]}}"#;
        let invalid = r#"{"delta_costs": {"indices": [1, -1], "values": [2]}}"#;
        let parsed = updates(&format!("[{edit}, {invalid}, 7, {edit}]"));
        assert!(parsed[0].is_ok() && parsed[3].is_ok());
        let pointers = |parsed: &ParsedUpdate| -> Vec<String> {
            let errors = &parsed.as_ref().unwrap_err().problem.errors;
            errors.iter().map(|entry| entry.pointer.clone()).collect()
        };
        assert_eq!(pointers(&parsed[1]), ["/1/delta_costs/indices/1", "/1/delta_costs/values"]);
        assert_eq!(pointers(&parsed[2]), ["/2"]);
    }

    #[test]
    fn array_length_is_limited() {
        let array =
            |updates: usize| format!("[{}]", vec![r#"{"matrix_updates":[]}"#; updates].join(","));
        assert_eq!(updates(&array(MAX_UPDATES)).len(), MAX_UPDATES);
        assert_eq!(updates("[]").len(), 0);
        let problem = read_body(array(MAX_UPDATES + 1).as_bytes(), None).unwrap_err();
        assert_eq!(problem.kind, ProblemKind::InvalidRequest);
    }
}
