//! Parsing of cost updates (a single update, an array, or a line of a stream) and their
//! acknowledgements.
//!
//! The solver defines what an edit does ([`weir_solver::Update`]), and the session decides whether
//! and when it is applied.

mod edits;
mod input_values;
mod lines;
mod npz;
mod receipt;
mod report;
pub(crate) mod request;
mod response;
mod update;

pub use edits::{EditCounts, Edits, SparseVector};
pub use input_values::{InputValues, read_input_values};
pub use lines::{Line, LineBuffer};
pub use receipt::{CurrentValues, Layout, Receipt};
pub use report::{ReportBody, signed_bytes};
pub use response::{
    CostAcknowledgement, CostAcknowledgements, CostOutcome, CostResponse, CostStreamEnd,
    CostStreamLine, OutcomeCounts, write_acknowledgement, write_acknowledgements, write_stream_end,
};
use schemars::JsonSchema;
pub(crate) use update::parse_timestamp_micros;
pub use update::{
    CostUpdate, Propagation, Target, Time, UpdateBody, check_input_time, idempotency_key,
};
use weir_policy::ids::{SessionName, UpdateKey};

pub use crate::network::entries::SparseMatrix;
use crate::parse::Json;
pub use crate::parse::limits::{MAX_EDITS, MAX_NAME_BYTES};
use crate::problem::{Problem, ProblemKind};

/// Maximum length of one line in a client's NDJSON stream of updates, in bytes, excluding the
/// newline.
pub const MAX_LINE_BYTES: usize = 1 << 20;
/// Maximum number of updates to `A` or `b` that a client may send as one JSON array.
pub const MAX_UPDATES: usize = 1 << 16;
/// The header that gives an update an idempotency key. It is also the sender in that key.
pub const IDEMPOTENCY_KEY: &str = "Idempotency-Key";
/// Maximum number of invalid updates in an array. Beyond it, the whole array is rejected.
pub const MAX_INVALID_UPDATES: usize = 1 << 10;
/// Maximum number of updates in an array for which warnings are reported.
const MAX_UPDATES_WITH_WARNINGS: usize = 1 << 10;

/// A request body that modifies a live system: one update of `A` or `b`, one agent's report of
/// values for `b`, or an array of them.
#[derive(JsonSchema)]
#[schemars(untagged)]
pub enum CostRequest {
    Update(Box<UpdateBody>),
    Report(Box<ReportBody>),
    /// Independent updates: each gets its own acknowledgement.
    Array(#[schemars(length(max = MAX_UPDATES))] Vec<CostItem>),
}

#[derive(JsonSchema)]
#[schemars(untagged, inline)]
pub enum CostItem {
    Update(Box<UpdateBody>),
    Report(Box<ReportBody>),
}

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
    let json = Json::new(body);
    if !json.is_array() {
        return read_update(json, session).map(CostBody::One).map_err(|invalid| invalid.problem);
    }
    let mut batch = BatchReader::default();
    json.for_each_item(|text| batch.read(text, session))?;
    batch.finish()
}

/// Collects the updates in a request's JSON array as they are parsed, and enforces the limits on
/// updates, total edits and invalid updates.
#[derive(Default)]
struct BatchReader {
    updates: Vec<ParsedUpdate>,
    edits: usize,
    /// Number of invalid items in `updates`.
    invalid: usize,
    /// Number of valid items in `updates` that had warnings.
    with_warnings: usize,
    /// Number of items that were not parsed, because a limit had been reached.
    excess: usize,
}

impl BatchReader {
    fn is_full(&self) -> bool {
        self.updates.len() == MAX_UPDATES
            || self.edits > MAX_EDITS
            || self.invalid > MAX_INVALID_UPDATES
    }

    fn read(&mut self, text: &[u8], session: Option<SessionName>) {
        if self.is_full() {
            self.excess += 1;
            return;
        }
        let pointer = format!("/{}", self.updates.len());
        let mut read = read_update(Json::new(text).at(&pointer), session);
        match &mut read {
            Ok(update) => {
                self.edits += update.delta.len()
                    + update.report.as_ref().map_or(0, |report| report.value_count());
                self.with_warnings += usize::from(!update.receipt.warnings.is_empty());
                if self.with_warnings > MAX_UPDATES_WITH_WARNINGS {
                    update.receipt.warnings = vec![];
                }
            }
            Err(_) => self.invalid += 1,
        }
        self.updates.push(read);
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
        let expected = format!(
            "at most {MAX_UPDATES} updates, {MAX_EDITS} edits in total and {MAX_INVALID_UPDATES} \
             invalid updates"
        );
        let problem = Problem::at(ProblemKind::InvalidRequest, "", expected, found);
        Err(problem.with_hint("split the array, or stream the updates as application/x-ndjson"))
    }
}

/// Parses one line of a client's NDJSON stream as an update to `A` or `b`, or as a cost report.
///
/// # Errors
/// Returns the update's receipt and a problem that lists the errors found.
pub fn read_line(line: &[u8], session: Option<SessionName>) -> ParsedUpdate {
    read_update(Json::new(line), session)
}

/// Parses a WebSocket message like [`read_line`], and skips the fields of its envelope.
///
/// # Errors
/// Same as [`read_line`].
pub fn read_message(message: &[u8]) -> ParsedUpdate {
    read_update(Json::new(message).skipping(&["request_id", "at_least"]), None)
}

fn read_update(json: Json<'_>, url_session: Option<SessionName>) -> ParsedUpdate {
    // `type` may come last. Parsing reports twice spares ordinary updates a lookahead.
    let update = json.read(|body: UpdateBody, findings| body.validate(url_session, findings));
    let update = update.or_else(|problem| {
        if is_report(json) {
            json.read(|body: ReportBody, findings| body.validate(url_session, findings))
        } else {
            Err(problem)
        }
    });
    update.map_err(|problem| InvalidUpdate::boxed(salvage_receipt(json, url_session), problem))
}

fn is_report(json: Json<'_>) -> bool {
    let mut has_costs = false;
    json.for_each_field(|name, _| has_costs |= name == "local_costs");
    has_costs || json.field::<String>("type").is_some_and(|name| name == "cost_report")
}

/// Returns the fields of an invalid update by which its sender recognizes the rejection.
fn salvage_receipt(json: Json<'_>, url_session: Option<SessionName>) -> Receipt {
    let id = json.field::<String>("update_id").filter(|id| id.len() <= MAX_NAME_BYTES);
    Receipt {
        session: json.field("session_id").filter(|_| url_session.is_none()),
        feed: json.field("feed"),
        key: json
            .field("sequence")
            .map(UpdateKey::Sequence)
            .or(id.map(|id| UpdateKey::Id(id.into()))),
        ..Receipt::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn updates(body: &str) -> Vec<ParsedUpdate> {
        match read_body(
            body.as_bytes(),
            Some(weir_policy::ids::SessionId::from_random_bits(1).into()),
        )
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
        assert!(parsed[0].is_ok());
        assert!(parsed[3].is_ok());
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
