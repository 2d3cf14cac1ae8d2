//! The lines of an exported history. Each has the body of the request that would make its change again.

use std::collections::BTreeMap;
use std::sync::Arc;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use weir_policy::ids::{SessionName, SystemVersion};
use weir_policy::reports::{Action, CostReport};
use weir_policy::request_memory::{MemoryError, Reservation};
use weir_solver::Update;
use weir_solver::advanced::RoundingErrors;

use super::Provenance;
use crate::costs::request::to_request;
use crate::costs::{Edits, MAX_EDITS, MAX_NAME_BYTES, Time};
use crate::json::is_default;
use crate::network::outputs::OutputsRequest;
use crate::parse::{Findings, Json};
use crate::problem::{Problem, ProblemKind};
use crate::queries::system::{ReplacementRequest, SystemSnapshot};
use crate::storage::backup::rounding::BackupRounding;
use crate::storage::record::{Checkpoint, UpdateRecord};
use crate::values::timestamp::Timestamp;

/// One version in a session's history. It has one of `system`, `update`, `outputs` and `restored`.
#[derive(Default, Serialize, JsonSchema)]
pub struct HistoryLine {
    system_version: SystemVersion,
    #[serde(flatten)]
    provenance: Provenance,
    /// Present with `system` if the versions before this one are missing.
    #[serde(skip_serializing_if = "is_default")]
    follows_gap: bool,
    /// Present if the session was restored with the same system, as after a failover.
    #[serde(skip_serializing_if = "is_default")]
    restored: bool,
    /// What an agent has reported. `update` then has the result of the vote.
    #[serde(skip_serializing_if = "Option::is_none")]
    report: Option<Value>,
    /// The edits that were applied, in the form of a `CostUpdate`.
    #[serde(skip_serializing_if = "Option::is_none")]
    update: Option<Value>,
    /// New outputs, in the form of an `OutputsRequest`.
    #[serde(skip_serializing_if = "Option::is_none")]
    outputs: Option<Value>,
    /// With `system`: what decides whether later additions to entries of `A` cancel.
    #[serde(skip_serializing_if = "Option::is_none")]
    rounding_errors: Option<Value>,
    /// The whole system, in the form of a `System`. The first line has it, and so does a replacement.
    #[serde(skip_serializing_if = "Option::is_none")]
    system: Option<Value>,
}

impl HistoryLine {
    fn new(system_version: SystemVersion, provenance: &Provenance) -> Self {
        Self { system_version, provenance: provenance.clone(), ..Self::default() }
    }

    fn write(&self, text: &mut Vec<u8>) {
        serde_json::to_writer(&mut *text, self).expect("a line has only strings as keys");
        text.push(b'\n');
    }
}

/// Appends the line for a whole system to `text`, and adds its size to `memory`. O(nnz).
///
/// # Errors
/// Fails if it does not fit into the budget.
pub fn write_system_line(
    text: &mut Vec<u8>,
    checkpoint: Checkpoint,
    provenance: &Provenance,
    follows_gap: bool,
    memory: &mut Reservation,
) -> Result<(), MemoryError> {
    /// Memory for the rounding error of one entry, as a tree of values and as text.
    const BYTES_PER_ROUNDING_ERROR: u64 = 768;

    let Checkpoint { matrix, b, network, rounding, version, .. } = checkpoint;
    memory.grow(BYTES_PER_ROUNDING_ERROR * rounding.iter().count() as u64)?;
    let rounding = Some(BackupRounding::new(&rounding)).filter(|errors| !errors.is_empty());
    let rounding_errors = rounding.map(|errors| json!(errors));
    HistoryLine { follows_gap, rounding_errors, ..HistoryLine::new(version, provenance) }
        .write(text);

    // The system is too large for a tree of values, so it is appended to the object.
    text.truncate(text.len() - b"}\n".len());
    text.extend(br#","system":"#);
    let snapshot =
        SystemSnapshot { system_version: version, matrix, b, network, doubtful_inputs: 0 };
    let fields = snapshot.network_fields(memory)?;
    for chunk in snapshot.into_given().json_chunks(fields) {
        memory.grow(2 * chunk.len() as u64)?;
        text.extend(chunk);
    }
    text.extend(b"}\n");
    Ok(())
}

/// Appends the line for an update to `text`. O(edits).
pub fn write_update_line(text: &mut Vec<u8>, update: &UpdateRecord, provenance: &Provenance) {
    let mut line = HistoryLine::new(update.version, provenance);
    line.report = update.report.as_deref().map(describe_report);

    let request = to_request(&update.delta, None);
    let field = if request.contains_key("outputs") { &mut line.outputs } else { &mut line.update };
    *field = Some(request.into());
    line.write(text);
}

/// Appends the line for the first version of an epoch to `text`.
pub fn write_restore_line(text: &mut Vec<u8>, version: SystemVersion, provenance: &Provenance) {
    HistoryLine { restored: true, ..HistoryLine::new(version, provenance) }.write(text);
}

fn describe_report(report: &CostReport) -> Value {
    let action = match report.action {
        Action::Report if report.withdraws => "withdraw",
        Action::Report => "report",
        Action::Join => "join",
        Action::Remove => "remove",
        Action::Expire { .. } => "expire",
        Action::Silence { .. } => "silence",
    };
    let entries = report.costs.iter().enumerate().map(|(place, &(row, value))| {
        let name = report.labels.get(&place).cloned().unwrap_or_else(|| row.to_string());
        (name, value)
    });
    json!({ "action": action, "inputs": report.inputs, "b": BTreeMap::from_iter(entries) })
}

/// The text of the fields of a line. Splitting comes first, so that memory can be reserved for each.
#[derive(Debug, Default)]
pub struct LineParts<'a> {
    pub system: Option<&'a [u8]>,
    pub rounding_errors: Option<&'a [u8]>,
    pub update: Option<&'a [u8]>,
    pub outputs: Option<&'a [u8]>,
    restored: Option<&'a [u8]>,
    time: Option<&'a [u8]>,
    source: Option<&'a [u8]>,
}

/// What a line does to the system.
#[derive(Debug)]
pub enum LineChange {
    System(Box<ReplacementRequest>, RoundingErrors),
    Update(Update),
}

/// The fields of an `update` beside its edits.
#[derive(Deserialize, JsonSchema)]
struct UpdateHeader {
    #[expect(dead_code, reason = "the session has already skipped the values that were late")]
    timestamp: Option<Time>,
}

#[derive(Deserialize, JsonSchema)]
struct SourceName(#[schemars(length(min = 1, max = MAX_NAME_BYTES))] String);

impl<'a> LineParts<'a> {
    /// # Errors
    /// Fails if `line` is not a JSON object.
    pub fn split(line: &'a [u8]) -> Result<Self, Problem> {
        let mut parts = Self::default();
        Json::new(line).split_fields(|name, text| match name {
            "system" => parts.system = Some(text),
            "rounding_errors" => parts.rounding_errors = Some(text),
            "update" => parts.update = Some(text),
            "outputs" => parts.outputs = Some(text),
            "restored" => parts.restored = Some(text),
            "time" => parts.time = Some(text),
            "source" => parts.source = Some(text),
            _ => {}
        })?;
        Ok(parts)
    }

    /// Parses the change. Returns `None` for the line of a restore.
    ///
    /// # Errors
    /// Fails unless the line has exactly one valid change.
    pub fn change(&self) -> Result<Option<LineChange>, Problem> {
        let read_edits = |edits: Edits<UpdateHeader>, findings: &mut Findings| {
            let (_, update, _) = edits.validate(MAX_EDITS, findings);
            Some(update)
        };
        Ok(Some(match (self.system, self.update, self.outputs, self.restored) {
            (Some(system), None, None, None) => LineChange::System(
                Box::new(ReplacementRequest::from_json(system)?),
                self.rounding()?,
            ),
            (None, Some(edits), None, None) => {
                LineChange::Update(Json::new(edits).at("/update").read(read_edits)?)
            }
            (None, None, Some(outputs), None) => {
                LineChange::Update(OutputsRequest::from_json(outputs)?)
            }
            (None, None, None, Some(_)) => return Ok(None),
            _ => {
                let expected =
                    "a line of a history, with one of `system`, `update`, `outputs` and `restored`";
                return Err(Problem::at(
                    ProblemKind::InvalidRequest,
                    "",
                    expected,
                    "another object",
                ));
            }
        }))
    }

    fn rounding(&self) -> Result<RoundingErrors, Problem> {
        let Some(text) = self.rounding_errors else { return Ok(RoundingErrors::default()) };
        let table = serde_json::from_slice::<BackupRounding>(text).ok();
        table.and_then(|table| table.decode().ok()).ok_or_else(|| {
            let expected = "the table that the server has written";
            Problem::at(ProblemKind::InvalidRequest, "/rounding_errors", expected, "another value")
        })
    }

    /// # Errors
    /// Fails if the field is not a name.
    pub fn source(&self) -> Result<Option<Arc<str>>, Problem> {
        let read =
            |text| Json::new(text).at("/source").read(|SourceName(name), _| Some(name.into()));
        self.source.map(read).transpose()
    }

    /// # Errors
    /// Fails if the field is missing, or not a time.
    pub fn time(&self) -> Result<Timestamp, Problem> {
        self.time.and_then(|text| serde_json::from_slice(text).ok()).ok_or_else(|| {
            let expected = "a time such as 2027-01-31T14:03:00Z";
            Problem::at(ProblemKind::InvalidRequest, "/time", expected, "none")
        })
    }
}

/// The result of replaying a history into a session.
#[derive(Debug, Serialize, JsonSchema)]
pub struct ReplaySummary {
    pub session_id: SessionName,
    /// The number of systems and updates that were applied.
    pub applied: u64,
    /// The version that the last of them has produced.
    pub system_version: SystemVersion,
}
