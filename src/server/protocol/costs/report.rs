//! Parsing of `cost_report` messages, their signed bytes, and the problems for rejected reports.
//! Whether a report is accepted is decided in `policy::reports`.

use std::time::Duration;

use weir_solver::Update;

use crate::ids::{SessionId, SessionName};
use crate::policy::reports::{
    CostError, CostReport, MAX_AGENTS, MAX_CLOCK_SKEW, MAX_REPORTED_VALUE, ReportError,
    ReportedEntry,
};
use crate::protocol::costs::edits::{EDIT_FIELDS, Edits};
use crate::protocol::costs::update::{
    describe_string, parse_timestamp_micros, read_body_session, read_name,
};
use crate::protocol::costs::{
    CostUpdate, InvalidUpdate, MAX_EDITS, ParsedUpdate, Propagation, Receipt, Target,
};
use crate::protocol::fields::{reject_unknown_field, report_missing};
use crate::protocol::json::{FieldError, FieldErrors, JsonReader, SyntaxError, ValueKind};
use crate::protocol::keys::Signature;
use crate::protocol::problem::{Problem, ProblemKind};

/// The JSON field names of a `cost_report` message. Any other field is an error.
pub const FIELDS: [&str; 9] = [
    "type",
    "session_id",
    "node_id",
    "timestamp",
    "local_costs",
    "withdraw",
    "computation_confidence",
    "network_latency",
    "signature",
];
/// Latest accepted timestamp (the year 2255), up to which an `f64` represents every microsecond.
/// The limit rejects timestamps in smaller units, which would make all later reports of the agent
/// look outdated.
pub const MAX_TIMESTAMP_MS: f64 = 9e12;
const TYPE_EXPECTED: &str = "the string \"cost_report\"";
const TIME_EXPECTED: &str =
    "milliseconds since the Unix epoch, or a timestamp such as 2026-01-31T12:00:00Z";

/// Returns the message that an agent signs to send `report` to `session`. O(costs).
pub fn signed_bytes(session: SessionId, report: &CostReport) -> Vec<u8> {
    [b"weir cost report 1", &session.bits().to_be_bytes()[..], &report.signed_bytes()].concat()
}

/// Reads the next object as a `cost_report`. Arguments and errors are as in [`CostUpdate::read`].
pub(super) fn read(
    reader: &mut JsonReader<'_>,
    url_session: Option<SessionName>,
    envelope: &[&str],
) -> Result<ParsedUpdate, SyntaxError> {
    let report = CostReport { confidence: 1.0, ..CostReport::default() };
    let mut fields = Fields { url_session, report, ..Fields::default() };
    reader.object("a cost report object", |reader, name| {
        if envelope.contains(&name) { reader.skip() } else { fields.read(reader, name) }
    })?;
    fields.check(reader);
    let Fields { body_session, report, costs, .. } = fields;
    let (pointer, errors) = (reader.pointer().to_owned(), std::mem::take(&mut reader.errors));
    let receipt = Receipt {
        session: body_session.filter(|_| url_session.is_none()),
        pointer,
        ..Receipt::default()
    };
    let Some(session) = url_session.or(body_session).filter(|_| errors.is_empty()) else {
        return Ok(Err(InvalidUpdate::boxed(
            receipt,
            Problem::from_field_errors(ProblemKind::InvalidRequest, &errors),
        )));
    };
    let report = Some(Box::new(costs.into_report(report)));
    Ok(Ok(CostUpdate {
        target: Target::Session(session),
        delta: Update::default(),
        report,
        source: None,
        propagation: Propagation::ToOwner,
        receipt,
    }))
}

#[derive(Default)]
struct Fields {
    url_session: Option<SessionName>,
    body_session: Option<SessionName>,
    has_type: bool,
    report: CostReport,
    costs: Edits,
}

impl Fields {
    fn read(&mut self, reader: &mut JsonReader<'_>, name: &str) -> Result<(), SyntaxError> {
        let is_known = FIELDS.contains(&name) || EDIT_FIELDS.contains(&name) || name == "feed";
        match name {
            _ if is_known && reader.null()? => {}
            "type" => {
                self.has_type = true;
                if let Some(other) =
                    reader.string(TYPE_EXPECTED)?.filter(|text| text != "cost_report")
                {
                    reader.push_error(
                        format!("{TYPE_EXPECTED} when `local_costs` is present"),
                        describe_string(&other),
                    );
                }
            }
            "session_id" => self.body_session = read_body_session(reader, self.url_session)?,
            "node_id" => self.report.agent = read_name(reader)?.unwrap_or_default(),
            "timestamp" => self.report.sent_at = read_timestamp(reader)?,
            "local_costs" => self.costs.read_additions(reader)?,
            "withdraw" => self.report.withdraws = reader.boolean()? == Some(true),
            "computation_confidence" => {
                self.report.confidence = reader.number()?.unwrap_or_default()
            }
            "network_latency" => drop(reader.number()?),
            "signature" => {
                const EXPECTED: &str = "an Ed25519 signature (128 hexadecimal digits)";
                let Some(text) = reader.string(EXPECTED)? else { return Ok(()) };
                match text.parse::<Signature>() {
                    Ok(signature) => self.report.signature = Some(signature.0.into()),
                    Err(_) => reader.push_error(EXPECTED, describe_string(&text)),
                }
            }
            "feed" => reader.type_mismatch("no `feed` (a report targets a single session)")?,
            _ if EDIT_FIELDS.contains(&name) => {
                reader.type_mismatch("no edits in a report (send them in a `cost_update`)")?
            }
            _ => reject_unknown_field(reader, name, &FIELDS)?,
        }
        Ok(())
    }

    fn check(&self, reader: &mut JsonReader<'_>) {
        let CostReport { agent, sent_at, withdraws, signature, .. } = &self.report;
        let has_session = self.url_session.or(self.body_session).is_some();
        report_missing(
            reader,
            &[
                ("type", !self.has_type, TYPE_EXPECTED),
                ("session_id", !has_session, "a session ID, in the body or in the URL"),
                ("node_id", agent.is_empty(), "an agent name"),
                (
                    "local_costs",
                    !self.costs.is_present() && !withdraws,
                    "an object with `indices` and `values`",
                ),
                (
                    "timestamp",
                    signature.is_some() && sent_at.is_none(),
                    "the timestamp covered by `signature`",
                ),
            ],
        );
        if self.costs.len() > MAX_EDITS {
            reader.push_error(format!("at most {MAX_EDITS} costs"), self.costs.len().to_string());
        }
    }
}

/// Reads a timestamp and returns it in microseconds since the Unix epoch.
fn read_timestamp(reader: &mut JsonReader<'_>) -> Result<Option<i64>, SyntaxError> {
    let found = reader.describe()?;
    let parsed = match reader.peek()? == ValueKind::Number {
        true => reader.number()?.map(|milliseconds| {
            let is_in_range = (0.0..=MAX_TIMESTAMP_MS).contains(&milliseconds);
            is_in_range.then(|| (1_000.0 * milliseconds).round_ties_even() as i64)
        }),
        false => reader.string(TIME_EXPECTED)?.map(|text| parse_timestamp_micros(&text)),
    };
    if parsed == Some(None) {
        reader.push_error(TIME_EXPECTED, found);
    }
    Ok(parsed.flatten())
}

impl Receipt {
    /// Returns the problem for a rejected cost report, or for an update that edits entries of `b`
    /// that are controlled by agents' reports.
    pub fn report_problem(&self, error: ReportError) -> Problem {
        let field_problem = |kind, field: &str, expected: &str, found: String| {
            self.problem(kind, [(format!("/{field}"), expected.to_owned(), found)])
        };
        match error {
            ReportError::Unchecked => {
                let detail = "cannot check whether the agent is registered because the store is \
                     unavailable; retry later";
                Problem::new(ProblemKind::StoreUnavailable, detail)
                    .with_retry_after(Duration::from_secs(1))
            }
            ReportError::UnknownAgent { agent } => field_problem(
                ProblemKind::UnknownAgent,
                "node_id",
                "a registered agent",
                format!("`{agent}`"),
            )
            .with_hint(
                "register the signing key with `POST /api/v1/swarm/join` and resend the report; if \
                 the server runs with `--agents`, ask the operator to add the agent to that file",
            ),
            ReportError::BadSignature { is_signed } => {
                let expected = "the agent's signature over this report and session ID";
                let found = if is_signed { "an invalid signature" } else { "nothing" };
                field_problem(
                    ProblemKind::InvalidSignature,
                    "signature",
                    expected,
                    found.to_owned(),
                )
                .with_hint("sign the report as described under \"Signed reports\" in the manual")
            }
            ReportError::TooManyAgents { agents } => {
                let expected =
                    format!("one of the session's {MAX_AGENTS} agents ({})", quote_names(&agents));
                field_problem(
                    ProblemKind::TooManyAgents,
                    "node_id",
                    &expected,
                    "an additional agent".to_owned(),
                )
                .with_hint("have one of these agents send a report with `\"withdraw\": true`")
            }
            ReportError::KeyInUse { other } => {
                let found = format!("an agent whose key has already reported as `{other}`");
                field_problem(ProblemKind::AgentConflict, "node_id", "one name per key", found)
                    .with_hint("send a report with `\"withdraw\": true` under that name first")
            }
            ReportError::Outdated { latest, found } => {
                let [latest, found] =
                    [latest, found].map(|time| format!("{} ms", time as f64 / 1e3));
                let expected = format!("a time after the agent's latest report ({latest})");
                field_problem(ProblemKind::UpdateTooOld, "timestamp", &expected, found)
                    .with_hint("report the current values with a later `timestamp`")
            }
            ReportError::ClockSkew(skew) => {
                let expected = format!(
                    "a time at most {} s ahead of the server's clock",
                    MAX_CLOCK_SKEW.as_secs()
                );
                field_problem(
                    ProblemKind::InvalidRequest,
                    "timestamp",
                    &expected,
                    format!("a time {} s ahead", skew.as_secs()),
                )
                .with_hint("synchronize the agent's clock")
            }
            ReportError::Confidence(found) => field_problem(
                ProblemKind::InvalidRequest,
                "computation_confidence",
                "a number from 0 to 1",
                format!("{found:?}"),
            ),
            ReportError::Costs(errors) => {
                self.problem(ProblemKind::InvalidCosts, errors.into_iter().map(cost_error))
            }
            ReportError::Reported(entries) => self
                .problem(
                    ProblemKind::ReportedCosts,
                    entries.into_iter().map(|it| self.reported_entry_error(it)),
                )
                .with_hint(
                    "send a `cost_report`, or have these agents send one with `\"withdraw\": true`",
                ),
        }
    }

    fn reported_entry_error(
        &self,
        ReportedEntry { edit, row, agents }: ReportedEntry,
    ) -> RelativeFieldError {
        let field = match edit.checked_sub(self.additions) {
            None => format!("/delta_costs/indices/{edit}"),
            Some(index) => format!("/b_updates/{index}/index"),
        };
        (
            field,
            "an entry that no agent reports".to_owned(),
            format!("entry {row}, reported by {}", quote_names(&agents)),
        )
    }

    fn problem(
        &self,
        kind: ProblemKind,
        fields: impl IntoIterator<Item = RelativeFieldError>,
    ) -> Problem {
        let mut errors = FieldErrors::default();
        for (field, expected, found) in fields {
            errors.push(FieldError {
                pointer: format!("{}{field}", self.pointer),
                expected,
                found,
            });
        }
        Problem::from_field_errors(kind, &errors)
    }
}

/// A field error as `(pointer, expected, found)`, with the pointer relative to the report or
/// update.
type RelativeFieldError = (String, String, String);

fn cost_error((index, error): (usize, CostError)) -> RelativeFieldError {
    let (list, expected, found) = match error {
        CostError::OutOfRange { row, order } => {
            ("indices", format!("a row index less than {order}"), row.to_string())
        }
        CostError::Duplicate { row } => {
            ("indices", "a unique row index".to_owned(), format!("a duplicate of {row}"))
        }
        CostError::TooLarge { value } => (
            "values",
            format!("a magnitude of at most {MAX_REPORTED_VALUE:e}"),
            format!("{value:e}"),
        ),
    };
    (format!("/local_costs/{list}/{index}"), expected, found)
}

fn quote_names(agents: &[String]) -> String {
    format!("`{}`", agents.join("`, `"))
}
