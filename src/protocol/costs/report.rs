//! A `cost_report` (plan 3.1): how it is read, what its signature covers, and how a refusal is told. Whether it counts is
//! decided in `policy::reports`.

use std::time::Duration;

use weir_solver::Update;

use crate::ids::SessionId;
use crate::policy::reports::{
    AGENTS_MAX, AHEAD_MAX, CostFault, CostReport, REPORTED_MAX, ReportRefusal, ReportedEntry,
};
use crate::protocol::costs::edits::{Edits, ignore, missing};
use crate::protocol::costs::update::{microseconds_of, name_of, quoted, session_of};
use crate::protocol::costs::{
    CostUpdate, EDITS_MAX, Reach, ReadUpdate, Receipt, Target, Unreadable,
};
use crate::protocol::json::{Fault, Faults, JsonReader, Kind, Malformed};
use crate::protocol::keys::Signature;
use crate::protocol::options::not_acted_on;
use crate::protocol::problem::{Problem, ProblemKind};
use crate::protocol::warning::Warning;

/// Members of a report that are read.
pub const MEMBERS: [&str; 9] = [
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
/// The year 2255. A float holds every microsecond up to there. A time in a smaller unit is refused, because it would
/// make all later reports of its agent look old.
pub const MILLISECONDS_MAX: f64 = 9e12;
const TYPE: &str = "the string \"cost_report\"";
const TIME: &str = "milliseconds since 1970, or a time such as 2026-01-31T12:00:00Z";

/// What an agent signs for a report to this session. O(costs).
pub fn signed_bytes(session: SessionId, report: &CostReport) -> Vec<u8> {
    [b"weir cost report 1", &session.bits().to_be_bytes()[..], &report.content()].concat()
}

/// Reads the object that is next as a report; see [`CostUpdate::read`].
pub(super) fn read(
    reader: &mut JsonReader<'_>,
    in_address: Option<SessionId>,
) -> Result<ReadUpdate, Malformed> {
    let report = CostReport { confidence: 1.0, ..CostReport::default() };
    let mut members = Members { in_address, report, ..Members::default() };
    reader.object("a report of costs", |reader, name| members.read(reader, name))?;
    members.check(reader);
    let Members { named, report, costs, warnings, .. } = members;
    let (pointer, faults) = (reader.pointer().to_owned(), std::mem::take(&mut reader.faults));
    let receipt = Receipt {
        session: named.filter(|_| in_address.is_none()),
        warnings,
        pointer,
        ..Receipt::default()
    };
    let Some(session) = in_address.or(named).filter(|_| faults.is_empty()) else {
        return Ok(Err(Unreadable::boxed(
            receipt,
            Problem::of_faults(ProblemKind::InvalidRequest, &faults),
        )));
    };
    let report = Some(Box::new(CostReport { costs: costs.into_pairs(), ..report }));
    Ok(Ok(CostUpdate {
        target: Target::Session(session),
        delta: Update::default(),
        report,
        source: None,
        reach: Reach::Owner,
        receipt,
    }))
}

#[derive(Default)]
struct Members {
    in_address: Option<SessionId>,
    named: Option<SessionId>,
    has_type: bool,
    report: CostReport,
    costs: Edits,
    warnings: Vec<Warning>,
}

impl Members {
    fn read(&mut self, reader: &mut JsonReader<'_>, name: &str) -> Result<(), Malformed> {
        match name {
            _ if reader.null()? => {}
            "type" => {
                self.has_type = true;
                if let Some(other) = reader.string(TYPE)?.filter(|text| text != "cost_report") {
                    reader.fault(format!("{TYPE} beside `local_costs`"), quoted(&other));
                }
            }
            "session_id" => self.named = session_of(reader, self.in_address)?,
            "node_id" => self.report.agent = name_of(reader)?.unwrap_or_default(),
            "timestamp" => self.report.sent_at = time_of(reader)?,
            "local_costs" => self.costs.read_additions(reader, &mut self.warnings)?,
            "withdraw" => self.report.withdraws = reader.boolean()? == Some(true),
            "computation_confidence" => {
                self.report.confidence = reader.number()?.unwrap_or_default()
            }
            "network_latency" => {
                self.warnings.push(not_acted_on(reader));
                reader.number()?;
            }
            "signature" => {
                const EXPECTED: &str = "an Ed25519 signature, 128 hexadecimal digits";
                let Some(text) = reader.string(EXPECTED)? else { return Ok(()) };
                match text.parse::<Signature>() {
                    Ok(signature) => self.report.signature = Some(signature.0.into()),
                    Err(_) => reader.fault(EXPECTED, quoted(&text)),
                }
            }
            "feed" => reader.wrong("nothing: a report goes to one session")?,
            "delta_costs" | "rhs_updates" | "matrix_updates" => {
                reader.wrong("nothing: edits belong in a `cost_update`")?
            }
            _ => ignore(&mut self.warnings, reader, name, &MEMBERS)?,
        }
        Ok(())
    }

    fn check(&self, reader: &mut JsonReader<'_>) {
        let CostReport { agent, sent_at, withdraws, signature, .. } = &self.report;
        let has_session = self.in_address.or(self.named).is_some();
        missing(
            reader,
            &[
                ("type", !self.has_type, TYPE),
                ("session_id", !has_session, "the id of a session, here or in the address"),
                ("node_id", agent.is_empty(), "the name of an agent"),
                ("local_costs", !self.costs.were_seen() && !withdraws, "`indices` and `values`"),
                ("timestamp", signature.is_some() && sent_at.is_none(), "the time that was signed"),
            ],
        );
        if self.costs.len() > EDITS_MAX {
            reader.fault(format!("at most {EDITS_MAX} costs"), self.costs.len().to_string());
        }
    }
}

/// In microseconds.
fn time_of(reader: &mut JsonReader<'_>) -> Result<Option<i64>, Malformed> {
    let found = reader.describe()?;
    let read = match reader.peek()? == Kind::Number {
        true => reader.number()?.map(|milliseconds| {
            let is_time = (0.0..=MILLISECONDS_MAX).contains(&milliseconds);
            is_time.then(|| (1_000.0 * milliseconds).round_ties_even() as i64)
        }),
        false => reader.string(TIME)?.map(|text| microseconds_of(&text)),
    };
    if read == Some(None) {
        reader.fault(TIME, found);
    }
    Ok(read.flatten())
}

impl Receipt {
    /// The problem of a report that does not count, or of an update that edits reported entries.
    pub fn report_refusal(&self, refusal: ReportRefusal) -> Problem {
        let about = |kind, member: &str, expected: &str, found: String| {
            self.problem(kind, [(format!("/{member}"), expected.to_owned(), found)])
        };
        match refusal {
            ReportRefusal::Unchecked => {
                let detail =
                    "the store does not answer, so nobody knows whether this agent has joined";
                Problem::new(ProblemKind::StoreUnavailable, detail)
                    .with_retry_after(Duration::from_secs(1))
            }
            ReportRefusal::Stranger { agent } => about(
                ProblemKind::UnknownAgent,
                "node_id",
                "the name of an agent",
                format!("`{agent}`"),
            )
            .with_way_out(
                "join by `POST /api/v1/swarm/join`, and send the report again; \
                 where servers have `--agents`, ask the operator to add the agent to that file",
            ),
            ReportRefusal::Impostor { is_signed } => {
                let expected = "the agent's signature of this report to this session";
                let found = if is_signed { "another one" } else { "nothing" };
                about(ProblemKind::InvalidSignature, "signature", expected, found.to_owned())
                    .with_way_out("sign the report as /api/v1/docs#signed-reports shows")
            }
            ReportRefusal::Full { agents } => {
                let expected =
                    format!("one of the session's {AGENTS_MAX} agents ({})", listed(&agents));
                about(ProblemKind::TooManyAgents, "node_id", &expected, "one more".to_owned())
                    .with_way_out("have one of them send a report with `\"withdraw\": true`")
            }
            ReportRefusal::SecondVoice { other } => {
                let found = format!("an agent whose key has reported as `{other}`");
                about(ProblemKind::AgentConflict, "node_id", "one name for each key", found)
                    .with_way_out("send a report with `\"withdraw\": true` under that name first")
            }
            ReportRefusal::Outdated { latest, found } => {
                let [latest, found] =
                    [latest, found].map(|time| format!("{} ms", time as f64 / 1e3));
                let expected = format!("a time after {latest}, that of the agent's latest report");
                about(ProblemKind::UpdateTooOld, "timestamp", &expected, found)
                    .with_way_out("report the present values with a later `timestamp`")
            }
            ReportRefusal::Ahead(by) => {
                let expected =
                    format!("a time at most {} s ahead of the server's", AHEAD_MAX.as_secs());
                about(
                    ProblemKind::InvalidRequest,
                    "timestamp",
                    &expected,
                    format!("one {} s ahead", by.as_secs()),
                )
                .with_way_out("set the clock of the agent")
            }
            ReportRefusal::Confidence(found) => about(
                ProblemKind::InvalidRequest,
                "computation_confidence",
                "a number from 0 to 1",
                format!("{found:?}"),
            ),
            ReportRefusal::Costs(faults) => {
                self.problem(ProblemKind::InvalidCosts, faults.into_iter().map(of_cost))
            }
            ReportRefusal::Reported(entries) => self
                .problem(
                    ProblemKind::ReportedCosts,
                    entries.into_iter().map(|it| self.of_entry(it)),
                )
                .with_way_out(
                    "send a `cost_report`, or have these agents send one with `\"withdraw\": true`",
                ),
        }
    }

    fn of_entry(&self, ReportedEntry { edit, row, agents }: ReportedEntry) -> MemberFault {
        let member = match edit.checked_sub(self.additions) {
            None => format!("/delta_costs/indices/{edit}"),
            Some(at) => format!("/rhs_updates/{at}/index"),
        };
        (
            member,
            "an entry that no agent reports".to_owned(),
            format!("entry {row}, reported by {}", listed(&agents)),
        )
    }

    fn problem(
        &self,
        kind: ProblemKind,
        members: impl IntoIterator<Item = MemberFault>,
    ) -> Problem {
        let mut faults = Faults::default();
        for (member, expected, found) in members {
            faults.push(Fault { pointer: format!("{}{member}", self.pointer), expected, found });
        }
        Problem::of_faults(kind, &faults)
    }
}

/// A pointer within a report or an update, what was expected there, and what was found.
type MemberFault = (String, String, String);

fn of_cost((at, fault): (usize, CostFault)) -> MemberFault {
    let (list, expected, found) = match fault {
        CostFault::OutOfRange { row, order } => {
            ("indices", format!("a row below {order}"), row.to_string())
        }
        CostFault::Repeated { row } => {
            ("indices", "each row once".to_owned(), format!("{row} again"))
        }
        CostFault::TooLarge { value } => {
            ("values", format!("a magnitude of at most {REPORTED_MAX:e}"), format!("{value:e}"))
        }
    };
    (format!("/local_costs/{list}/{at}"), expected, found)
}

fn listed(agents: &[String]) -> String {
    format!("`{}`", agents.join("`, `"))
}
