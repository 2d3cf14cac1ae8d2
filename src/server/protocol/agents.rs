//! JSON documents for agents: join requests and agent lists. Admission is decided in
//! `policy::roster`.

use schemars::JsonSchema;
use serde::Serialize;

use crate::ids::PublicKey;
use crate::policy::roster::{MAX_ROSTER_SIZE, Roster, RosterChange, RosterError};
use crate::protocol::costs::{MAX_NAME_BYTES, read_name};
use crate::protocol::fields::{report_missing, skip_unknown_field};
use crate::protocol::json::{FieldError, FieldErrors, JsonReader, SyntaxError};
use crate::protocol::keys::{Hex, KeyError, VerifyingKey};
use crate::protocol::options::unused_field_warning;
use crate::protocol::problem::{Problem, ProblemKind, decode_utf8};
use crate::protocol::warning::Warning;

pub(super) const FIELDS: [&str; 4] = ["node_id", "public_key", "roles", "capacity"];
const KEY_EXPECTED: &str = "an Ed25519 public key (64 hexadecimal digits)";

/// A parsed request to register an agent (a client that reports values for entries of `b`) with its
/// name and public key.
#[derive(Debug, Clone, PartialEq)]
pub struct AgentRegistration {
    pub name: String,
    pub key: PublicKey,
    pub warnings: Vec<Warning>,
}

/// The name and public key of an agent, a client that is registered to report values for entries of
/// `b`.
#[derive(Serialize, JsonSchema)]
struct Agent<'a> {
    #[schemars(length(min = 1, max = MAX_NAME_BYTES))]
    node_id: &'a str,
    /// Ed25519 public key, in hexadecimal.
    public_key: Hex<32>,
}

/// The response to an agent's registration: its name and public key, and whether it must sign its
/// cost reports.
#[derive(Serialize, JsonSchema)]
pub struct JoinResponse<'a> {
    #[serde(flatten)]
    agent: Agent<'a>,
    /// Whether cost reports must be signed. True if the server has a fixed list of agents
    /// (`--agents`).
    signature_required: bool,
    warnings: &'a [Warning],
}

/// The agents that are allowed to send cost reports.
#[derive(Serialize, JsonSchema)]
pub struct AgentList<'a> {
    agents: Vec<Agent<'a>>,
    /// Whether cost reports must be signed. True if the server has a fixed list of agents
    /// (`--agents`).
    signature_required: bool,
}

impl AgentRegistration {
    /// Parses an agent's request to register its name and public key, in time linear in its size.
    ///
    /// # Errors
    /// Returns a problem that lists the invalid fields by JSON pointer.
    pub fn from_json(body: &[u8]) -> Result<Self, Problem> {
        read_document(body, Self::read)
    }

    fn read(reader: &mut JsonReader<'_>) -> Result<Option<Self>, SyntaxError> {
        let (mut name, mut key, mut warnings) = (None, None, vec![]);
        let is_object =
            reader.object("an object with `node_id` and `public_key`", |reader, field| {
                match field {
                    _ if reader.null()? => {}
                    "node_id" => name = read_name(reader)?,
                    "public_key" => key = read_public_key(reader)?,
                    "roles" => {
                        warnings.push(unused_field_warning(reader));
                        reader.array("an array of names", |reader, _| {
                            reader.string("a name").map(drop)
                        })?;
                    }
                    "capacity" => {
                        warnings.push(unused_field_warning(reader));
                        if let Some(invalid) = reader.number()?.filter(|it| *it < 0.0) {
                            reader.push_error("a non-negative number", format!("{invalid:?}"));
                        }
                    }
                    _ => skip_unknown_field(&mut warnings, reader, field, &FIELDS)?,
                }
                Ok(())
            })?;
        if is_object {
            report_missing(
                reader,
                &[
                    ("node_id", name.is_none(), "a name"),
                    ("public_key", key.is_none(), KEY_EXPECTED),
                ],
            );
        }
        Ok(name.zip(key).map(|(name, key)| Self { name, key, warnings }))
    }

    /// Returns the response that confirms an agent's registration by echoing its name and public
    /// key.
    pub fn to_response(&self, signature_required: bool) -> JoinResponse<'_> {
        let agent = Agent { node_id: &self.name, public_key: Hex(self.key.0) };
        JoinResponse { agent, signature_required, warnings: &self.warnings }
    }
}

/// Parses the file passed to `--agents`: the names and public keys of the agents that may send cost
/// reports. O(agents²).
///
/// # Errors
/// Returns a problem that lists the invalid fields by JSON pointer, including duplicate names and
/// keys.
pub fn roster_from_json(text: &[u8]) -> Result<Roster, Problem> {
    read_document(text, |reader| {
        let mut roster = Roster::default();
        let mut add = |reader: &mut JsonReader<'_>, _| {
            let Some(AgentRegistration { name, key, .. }) = AgentRegistration::read(reader)? else {
                return Ok(());
            };
            match roster.admit(&name, key) {
                Ok(()) if roster.0.contains_key(&name) => {
                    reader.push_error("a unique agent name", format!("a duplicate of `{name}`"))
                }
                Ok(()) => roster.apply(RosterChange::Add(name, key)),
                Err(error) => reader.errors.push(to_field_error(reader.pointer(), &name, &error)),
            }
            Ok(())
        };
        reader.object("an object with `agents`", |reader, field| match field {
            "agents" => reader.array("an array of agents", &mut add).map(drop),
            _ => reader.skip(),
        })?;
        let is_empty = roster.0.is_empty() && reader.errors.is_empty();
        report_missing(reader, &[("agents", is_empty, "at least one agent")]);
        Ok(Some(roster))
    })
}

/// Returns the names and public keys of the registered agents, in the JSON format that
/// [`roster_from_json`] reads. O(agents).
pub fn roster_to_json(roster: &Roster, signature_required: bool) -> AgentList<'_> {
    let agents = roster.0.iter().map(|(name, key)| Agent { node_id: name, public_key: Hex(key.0) });
    AgentList { agents: agents.collect(), signature_required }
}

/// Returns the problem for a rejected request to add or remove the agent `name`.
pub fn roster_problem(name: &str, error: &RosterError) -> Problem {
    let (kind, hint) = match error {
        RosterError::NameTaken => (ProblemKind::AgentConflict, "choose a different `node_id`"),
        RosterError::KeyTaken(_) => (
            ProblemKind::AgentConflict,
            "join with the `node_id` that this key is registered to, or generate a new key",
        ),
        RosterError::Full => (
            ProblemKind::TooManyAgents,
            "remove an agent with `DELETE /api/v1/swarm/agents/{node_id}`",
        ),
        RosterError::ReadOnly => (
            ProblemKind::AgentListReadOnly,
            "ask the operator to edit the file passed to `--agents`",
        ),
    };
    let mut errors = FieldErrors::default();
    errors.push(to_field_error("", name, error));
    Problem::from_field_errors(kind, &errors).with_hint(hint)
}

fn to_field_error(parent: &str, name: &str, error: &RosterError) -> FieldError {
    let (field, expected, found) = match error {
        RosterError::NameTaken => (
            "node_id",
            "a name that is not registered to another key".to_owned(),
            format!("`{name}`"),
        ),
        RosterError::KeyTaken(other) => (
            "public_key",
            "a key that is not registered to another agent".to_owned(),
            format!("the key of `{other}`"),
        ),
        RosterError::Full => {
            ("node_id", format!("at most {MAX_ROSTER_SIZE} agents"), "more".to_owned())
        }
        RosterError::ReadOnly => (
            "node_id",
            "no changes to the read-only agent list".to_owned(),
            format!("a change for `{name}`"),
        ),
    };
    FieldError { pointer: format!("{parent}/{field}"), expected, found }
}

fn read_document<T>(
    text: &[u8],
    read: impl FnOnce(&mut JsonReader<'_>) -> Result<Option<T>, SyntaxError>,
) -> Result<T, Problem> {
    let mut reader = JsonReader::new(decode_utf8(text)?, "");
    let read = read(&mut reader)?;
    reader.finish()?;
    read.filter(|_| reader.errors.is_empty())
        .ok_or_else(|| Problem::from_field_errors(ProblemKind::InvalidRequest, &reader.errors))
}

/// Reads a public key. Errors echo at most one invalid character, because the input may be a secret
/// key sent by mistake.
fn read_public_key(reader: &mut JsonReader<'_>) -> Result<Option<PublicKey>, SyntaxError> {
    let Some(text) = reader.string(KEY_EXPECTED)? else { return Ok(None) };
    let found = match text.parse::<Hex<32>>().and_then(VerifyingKey::try_from) {
        Ok(key) => return Ok(Some(PublicKey(Hex::from(key).0))),
        Err(KeyError::Length { found, .. }) => format!("{found} digits"),
        Err(KeyError::InvalidDigit(c)) => format!("{c:?}"),
        Err(KeyError::NotOnCurve) => "a value that is not a curve point".to_owned(),
        Err(KeyError::Weak) => "a weak (small-order) key".to_owned(),
    };
    reader.push_error(KEY_EXPECTED, found);
    Ok(None)
}
