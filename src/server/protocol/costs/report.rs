//! `cost_report` messages, their signed bytes, and the problems for rejected reports.
//! Whether a report is accepted is decided in `policy::reports`.

use std::time::Duration;

use schemars::JsonSchema;
use serde::Deserialize;
use weir_policy::ids::{SessionId, SessionName};
use weir_policy::reports::{
    CostError, CostReport, MAX_CLOCK_SKEW, MAX_REPORTED_VALUE, ReportError, ReportedEntry,
};
use weir_solver::Update;
use weir_solver::advanced::UpdateField;

use crate::agents::TimeToLive;
use crate::costs::edits::SparseVector;
use crate::costs::update::{Time, check_input_time, parse_timestamp_micros, target_session};
use crate::costs::{CostUpdate, Propagation, Receipt, Target};
use crate::json::{FieldError, FieldErrors};
use crate::network::inputs::NamedValues;
use crate::parse::limits::{MAX_EDITS, MAX_NAME_BYTES};
use crate::parse::{Findings, describe_string};
use crate::problem::{Problem, ProblemKind};
use crate::values::keys::Signature;

/// Latest accepted timestamp (the year 2255), up to which an `f64` represents every microsecond.
/// The limit rejects timestamps in smaller units, which would make all later reports of the agent
/// look outdated.
pub(crate) const MAX_TIMESTAMP_MS: f64 = 9e12;
const TIME_EXPECTED: &str =
    "milliseconds since the Unix epoch, or a timestamp such as 2026-01-31T12:00:00Z";

const REPORTED_HINT: &str =
    "send a `cost_report`, or have these agents send one with `\"withdraw\": true`";

/// Returns the message that an agent signs to send `report` to `session`. O(costs).
pub fn signed_bytes(session: SessionId, report: &CostReport) -> Vec<u8> {
    [b"weir cost report 1", &session.bits().to_be_bytes()[..], &report.signed_bytes()].concat()
}

/// An agent's current values for entries of `b` and for inputs. The session merges the values of all agents.
#[derive(Debug, Deserialize, JsonSchema)]
#[schemars(extend("anyOf" = [{ "required": ["local_costs"] }, { "required": ["inputs"] }, { "required": ["withdraw"] }]))]
#[schemars(rename = "CostReport")]
pub struct ReportBody {
    #[schemars(extend("const" = "cost_report"))]
    pub r#type: String,
    /// The session whose `b` the agent reports values for. Required unless the URL names one.
    #[schemars(with = "Option<SessionName>")]
    pub session_id: Option<String>,
    #[schemars(length(min = 1, max = MAX_NAME_BYTES))]
    pub node_id: String,
    /// The time at which the report was sent, as an RFC 3339 string or milliseconds since the Unix
    /// epoch. A value that is older than the agent's latest for its entry is skipped, and a report
    /// with only such values is rejected.
    #[schemars(extend("minimum" = 0, "maximum" = MAX_TIMESTAMP_MS))]
    pub timestamp: Option<Time>,
    /// Distinct entries of `b`, and the agent's values for them.
    pub local_costs: Option<SparseVector>,
    /// The agent's values for declared inputs, by name.
    pub inputs: Option<NamedValues>,
    /// Whether to withdraw all values that the agent has reported earlier. Without new values, the
    /// agent leaves the session.
    pub withdraw: Option<bool>,
    /// The weight of this agent's report when several agents' values for an entry of `b` are
    /// merged; 1 by default.
    #[schemars(range(min = 0, max = 1))]
    pub computation_confidence: Option<f64>,
    /// The agent's own measurement of its network latency, in milliseconds. The session's status
    /// shows it.
    #[schemars(range(min = 0))]
    pub network_latency: Option<f64>,
    /// The agent's time to live from now on, in milliseconds. It overrides that of the session.
    pub time_to_live_ms: Option<TimeToLive>,
    /// Ed25519 signature of the report, in hexadecimal. Required if the server has a fixed list of
    /// agents.
    #[schemars(with = "Option<Signature>")]
    pub signature: Option<String>,
}

impl ReportBody {
    /// `url_session` is the session in the URL, if any; the body may repeat it.
    pub(super) fn validate(
        self,
        url_session: Option<SessionName>,
        findings: &mut Findings,
    ) -> Option<CostUpdate> {
        let session = target_session(self.session_id.as_deref(), url_session, findings);
        let report = Some(Box::new(self.into_report(findings)));
        let receipt = Receipt {
            session: session.filter(|_| url_session.is_none()),
            pointer: findings.locate(""),
            ..Receipt::default()
        };
        Some(CostUpdate {
            target: Target::Session(session?),
            delta: Update::default(),
            report,
            source: None,
            sender: None,
            propagation: Propagation::ToOwner,
            receipt,
        })
    }

    fn into_report(self, findings: &mut Findings) -> CostReport {
        if self.signature.is_some() && self.timestamp.is_none() {
            findings.reject("/timestamp", "the timestamp covered by `signature`", "nothing");
        }

        let mut report = CostReport {
            agent: self.node_id,
            sent_at: self.timestamp.and_then(|time| to_microseconds(time, findings)),
            withdraws: self.withdraw == Some(true),
            confidence: self.computation_confidence.unwrap_or(1.0),
            network_latency: self.network_latency,
            time_to_live: self.time_to_live_ms.map(Duration::from),
            inputs: self.inputs.unwrap_or_default().0,
            ..CostReport::default()
        };

        if !report.inputs.is_empty() {
            check_input_time(report.sent_at, findings);
        }

        if let Some(text) = self.signature {
            report.signature = text.parse().ok().map(|signature: Signature| signature.0.into());
            if report.signature.is_none() {
                let expected = "an Ed25519 signature (128 hexadecimal digits)";
                findings.reject("/signature", expected, describe_string(&text));
            }
        }

        if let Some(costs) = self.local_costs {
            let count = costs.check("local_costs", findings);
            if count > MAX_EDITS {
                findings.reject("", format!("at most {MAX_EDITS} costs"), count.to_string());
            } else {
                for (id, value) in costs.indices.into_ids().zip(costs.values.0) {
                    report.push(id, value);
                }
            }
        } else if !report.withdraws && report.inputs.is_empty() {
            findings.reject("/local_costs", "`local_costs`, `inputs` or `withdraw`", "nothing");
        }
        report
    }
}

/// Returns the microseconds since the Unix epoch.
fn to_microseconds(time: Time, findings: &mut Findings) -> Option<i64> {
    let (parsed, found) = match time {
        Time::Text(text) => (parse_timestamp_micros(&text), describe_string(&text)),
        Time::Milliseconds(milliseconds) => {
            let is_in_range = (0.0..=MAX_TIMESTAMP_MS).contains(&milliseconds);
            let microseconds = (1_000.0 * milliseconds).round_ties_even() as i64;
            (is_in_range.then_some(microseconds), format!("{milliseconds:e}"))
        }
    };
    if parsed.is_none() {
        findings.reject("/timestamp", TIME_EXPECTED, found);
    }
    parsed
}

impl Receipt {
    /// Returns the problem for a rejected cost report, or for an update that edits entries of `b`
    /// that are controlled by agents' reports.
    pub fn report_problem(&self, error: ReportError) -> Problem {
        let field_problem = |kind, pointer: &str, expected: &str, found: String| {
            let error =
                FieldError { pointer: pointer.to_owned(), expected: expected.to_owned(), found };
            self.problem(kind, [error])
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
                "/node_id",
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
                    "/signature",
                    expected,
                    found.to_owned(),
                )
                .with_hint(
                    "the agent has a registered key; sign the report as described under \"Signed \
                     reports\" in the manual",
                )
            }
            ReportError::TooManyAgents { limit } => field_problem(
                ProblemKind::TooManyAgents,
                "/node_id",
                &format!("one of the session's {limit} active agents"),
                "an additional agent".to_owned(),
            )
            .with_hint(
                "have an agent leave with `\"withdraw\": true`, or start the server with a larger \
                 `--max-agents`",
            ),
            ReportError::NotMember { agent } => {
                Problem::new(ProblemKind::NotFound, format!("the session has no agent `{agent}`"))
                    .with_hint("the session's status lists its agents")
            }
            ReportError::Removed { agent } => field_problem(
                ProblemKind::AgentRemoved,
                "/node_id",
                "an agent that has not been removed",
                format!("`{agent}`"),
            )
            .with_hint("ask an administrator to readmit it with `POST /api/v1/swarm/join`"),
            ReportError::KeyInUse { other } => {
                let found = format!("an agent whose key has already reported as `{other}`");
                field_problem(ProblemKind::AgentConflict, "/node_id", "one name per key", found)
                    .with_hint("send a report with `\"withdraw\": true` under that name first")
            }
            ReportError::Outdated { latest, found } => {
                let [latest, found] =
                    [latest, found].map(|time| format!("{} ms", time as f64 / 1e3));
                let expected = format!("a time after the agent's latest report ({latest})");
                field_problem(ProblemKind::UpdateTooOld, "/timestamp", &expected, found)
                    .with_hint("report the current values with a later `timestamp`")
            }
            ReportError::ClockSkew(skew) => {
                let expected = format!(
                    "a time at most {} s ahead of the server's clock",
                    MAX_CLOCK_SKEW.as_secs()
                );
                field_problem(
                    ProblemKind::InvalidRequest,
                    self.layout.timestamp_pointer(),
                    &expected,
                    format!("a time {} s ahead", skew.as_secs()),
                )
                .with_hint("give the time in milliseconds, and synchronize the sender's clock")
            }
            ReportError::Confidence(found) => field_problem(
                ProblemKind::InvalidRequest,
                "/computation_confidence",
                "a number from 0 to 1",
                format!("{found:?}"),
            ),
            ReportError::Costs(errors) => {
                self.problem(ProblemKind::InvalidCosts, errors.into_iter().map(cost_error))
            }
            ReportError::ReportedInput { name, agents } => {
                let found = format!("`{name}`, reported by {}", quote_names(&agents));
                field_problem(
                    ProblemKind::ReportedCosts,
                    self.layout.inputs_pointer(),
                    "inputs that no agent reports",
                    found,
                )
                .with_hint(REPORTED_HINT)
            }
            ReportError::Reported(entries) => self
                .problem(
                    ProblemKind::ReportedCosts,
                    entries.into_iter().map(|entry| self.reported_entry_error(entry)),
                )
                .with_hint(REPORTED_HINT),
        }
    }

    fn reported_entry_error(
        &self,
        ReportedEntry { edit, row, agents }: ReportedEntry,
    ) -> FieldError {
        FieldError {
            pointer: self.locate_edit(UpdateField::B, edit, "index"),
            expected: "an entry that no agent reports".to_owned(),
            found: format!("entry {row}, reported by {}", quote_names(&agents)),
        }
    }

    /// Returns the problem for errors whose pointers are relative to the report or update.
    fn problem(
        &self,
        kind: ProblemKind,
        relative_errors: impl IntoIterator<Item = FieldError>,
    ) -> Problem {
        let mut errors = FieldErrors::default();
        for error in relative_errors {
            let pointer = format!("{}{}", self.pointer, error.pointer);
            errors.push(FieldError { pointer, ..error });
        }
        Problem::from_field_errors(kind, &errors)
    }
}

fn cost_error((index, error): (usize, CostError)) -> FieldError {
    let (array, expected, found) = match error {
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
    FieldError { pointer: format!("/local_costs/{array}/{index}"), expected, found }
}

fn quote_names(agents: &[String]) -> String {
    format!("`{}`", agents.join("`, `"))
}
