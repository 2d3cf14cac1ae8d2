//! JSON documents for agents: join requests and agent lists. Admission is decided in
//! `policy::roster` and `policy::membership`.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use weir_policy::cost_merge::CostAggregation;
use weir_policy::ids::{PublicKey, SessionId, SessionName, SystemVersion};
use weir_policy::reports::membership::{MAX_TIME_TO_LIVE, MIN_TIME_TO_LIVE};
use weir_policy::roster::{MAX_ROSTER_SIZE, Roster, RosterChange, RosterError};

use crate::json::FieldError;
use crate::parse::limits::MAX_NAME_BYTES;
use crate::parse::{Findings, Json};
use crate::problem::warning::Warning;
use crate::problem::{Problem, ProblemKind};
use crate::status::whole_milliseconds;
use crate::values::keys::{Hex, KeyError, VerifyingKey};

/// A time of silence after which an agent expires, in milliseconds.
#[derive(Debug, Clone, Copy, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct TimeToLive(
    #[schemars(range(
        min = whole_milliseconds(MIN_TIME_TO_LIVE),
        max = whole_milliseconds(MAX_TIME_TO_LIVE)
    ))]
    u64,
);

impl From<TimeToLive> for Duration {
    fn from(TimeToLive(milliseconds): TimeToLive) -> Self {
        Self::from_millis(milliseconds)
    }
}

/// A request to make an agent a member of a session, to register the key with which it signs its
/// reports, or both.
#[derive(Debug, Deserialize, JsonSchema)]
#[schemars(example = Self::example())]
#[schemars(extend("anyOf" = [{ "required": ["session_id"] }, { "required": ["public_key"] }]))]
pub struct JoinRequest {
    /// The session to join. Without it, only the key is registered.
    pub session_id: Option<SessionName>,
    /// The agent's name.
    #[schemars(length(min = 1, max = MAX_NAME_BYTES))]
    pub node_id: String,
    /// Ed25519 public key, in hexadecimal. It is registered for all sessions of the tenant.
    /// Required if the server has a fixed list of agents.
    #[schemars(with = "Option<Hex<32>>")]
    pub public_key: Option<String>,
    /// The agent's time to live, in milliseconds. It overrides that of the session.
    pub time_to_live_ms: Option<TimeToLive>,
}

impl JoinRequest {
    /// Returns an example request with a valid public key.
    pub fn example() -> Value {
        let key = "d75a980182b10ab7d54bfed3c964073a0ee172f3daa62325af021a68f707511a";
        json!({ "node_id": "meter-7", "public_key": key })
    }
}

/// Parses the public key of the object at `pointer`. Errors echo at most one invalid character,
/// because the input may be a secret key that was sent by mistake.
fn parse_key(text: &str, pointer: &str, findings: &mut Findings) -> Option<PublicKey> {
    let found = match text.parse::<Hex<32>>().and_then(VerifyingKey::try_from) {
        Ok(key) => return Some(PublicKey(Hex::from(key).0)),
        Err(KeyError::Length { found, .. }) => format!("{found} digits"),
        Err(KeyError::InvalidDigit(c)) => format!("{c:?}"),
        Err(KeyError::NotOnCurve) => "a value that is not a curve point".to_owned(),
        Err(KeyError::Weak) => "a weak (small-order) key".to_owned(),
    };
    let expected = "an Ed25519 public key (64 hexadecimal digits)";
    findings.reject(&format!("{pointer}/public_key"), expected, found);
    None
}

/// The file that is passed to `--agents`.
#[derive(Deserialize, JsonSchema)]
struct RosterFile {
    #[schemars(length(min = 1))]
    agents: Vec<RosterEntry>,
}

#[derive(Deserialize, JsonSchema)]
struct RosterEntry {
    #[schemars(length(min = 1, max = MAX_NAME_BYTES))]
    node_id: String,
    #[schemars(with = "Hex<32>")]
    public_key: String,
}

/// A parsed [`JoinRequest`]. It has a session, a key or both.
#[derive(Debug, Clone, PartialEq)]
pub struct AgentRegistration {
    pub name: String,
    pub session: Option<SessionName>,
    pub key: Option<PublicKey>,
    pub time_to_live: Option<Duration>,
    pub warnings: Vec<Warning>,
}

/// What an agent needs to know about a session before it reports.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct JoinedSession {
    pub session_id: SessionName,
    /// The ID that signed reports cover.
    pub internal_id: SessionId,
    pub system_version: SystemVersion,
    /// Number of entries of `b`.
    pub unknowns: usize,
    pub cost_aggregation: CostAggregation,
    /// The time to live in the request, or else that of the session, in milliseconds. Report at
    /// least three times within it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time_to_live_ms: Option<u64>,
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

/// The response to a join. The fields of the session are absent if the request named none.
#[derive(Serialize, JsonSchema)]
pub struct JoinResponse<'a> {
    #[schemars(length(min = 1, max = MAX_NAME_BYTES))]
    node_id: &'a str,
    /// The key in the request, if any.
    #[serde(skip_serializing_if = "Option::is_none")]
    public_key: Option<Hex<32>>,
    #[serde(flatten)]
    session: Option<JoinedSession>,
    /// Whether the agent must sign its reports, because its name has a key.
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
    /// Parses a [`JoinRequest`], in time linear in its size.
    ///
    /// # Errors
    /// Returns a problem that lists the invalid fields by JSON pointer.
    pub fn from_json(body: &[u8]) -> Result<Self, Problem> {
        Json::new(body).read(|request: JoinRequest, findings| {
            let needs_session = request.public_key.is_none() || request.time_to_live_ms.is_some();
            if needs_session && request.session_id.is_none() {
                findings.reject("/session_id", "the session to join", "nothing");
            }

            Some(Self {
                name: request.node_id,
                session: request.session_id,
                key: request.public_key.and_then(|text| parse_key(&text, "", findings)),
                time_to_live: request.time_to_live_ms.map(Duration::from),
                warnings: findings.take_warnings(),
            })
        })
    }

    pub fn to_response(
        &self,
        session: Option<JoinedSession>,
        signature_required: bool,
    ) -> JoinResponse<'_> {
        let session = session.map(|session| JoinedSession {
            time_to_live_ms: self.time_to_live.map(whole_milliseconds).or(session.time_to_live_ms),
            ..session
        });
        JoinResponse {
            node_id: &self.name,
            public_key: self.key.map(|key| Hex(key.0)),
            session,
            signature_required,
            warnings: &self.warnings,
        }
    }
}

/// Parses the file passed to `--agents`: the names and public keys of the agents that may send cost
/// reports. O(agents²).
///
/// # Errors
/// Returns a problem that lists the invalid fields by JSON pointer, including duplicate names and
/// keys.
pub fn roster_from_json(text: &[u8]) -> Result<Roster, Problem> {
    Json::new(text).read(|RosterFile { agents }, findings| {
        let mut roster = Roster::default();
        for (index, agent) in agents.into_iter().enumerate() {
            let pointer = format!("/agents/{index}");
            let Some(key) = parse_key(&agent.public_key, &pointer, findings) else { continue };
            let name = agent.node_id;
            match roster.admit(&name, key) {
                Ok(()) if roster.0.contains_key(&name) => {
                    findings.reject(
                        &pointer,
                        "a unique agent name",
                        format!("a duplicate of `{name}`"),
                    );
                }
                Ok(()) => roster.apply(RosterChange::Add(name, key)),
                Err(error) => {
                    let error = to_field_error(&pointer, &name, &error);
                    findings.reject(&error.pointer, error.expected, error.found);
                }
            }
        }
        Some(roster)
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
    let FieldError { pointer, expected, found } = to_field_error("", name, error);
    Problem::at(kind, pointer, expected, found).with_hint(hint)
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
