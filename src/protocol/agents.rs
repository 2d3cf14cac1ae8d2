//! Agents as documents: the request to join, and lists of agents. Who may join is decided in `policy::roster`.

use schemars::JsonSchema;
use serde::Serialize;

use crate::ids::PublicKey;
use crate::policy::roster::{ROSTER_MAX, Roster, RosterChange, RosterRefusal};
use crate::protocol::costs::{NAME_BYTES_MAX, ignore, missing, name_of};
use crate::protocol::json::{Fault, Faults, JsonReader, Malformed};
use crate::protocol::keys::{Hex, KeyFault, VerifyingKey};
use crate::protocol::options::not_acted_on;
use crate::protocol::problem::{Problem, ProblemKind};
use crate::protocol::solve::text_of;
use crate::protocol::warning::Warning;

pub(super) const MEMBERS: [&str; 4] = ["node_id", "public_key", "roles", "capacity"];
const KEY: &str = "an Ed25519 public key, 64 hexadecimal digits";

/// How an agent introduces itself.
#[derive(Debug, Clone, PartialEq)]
pub struct Introduction {
    pub name: String,
    pub key: PublicKey,
    pub warnings: Vec<Warning>,
}

/// An agent's name and key.
#[derive(Serialize, JsonSchema)]
struct Agent<'a> {
    #[schemars(length(min = 1, max = NAME_BYTES_MAX))]
    node_id: &'a str,
    /// Ed25519.
    public_key: Hex<32>,
}

/// An agent that has joined.
#[derive(Serialize, JsonSchema)]
pub struct Joined<'a> {
    #[serde(flatten)]
    agent: Agent<'a>,
    /// Whether reports must be signed, because the server has a fixed list of agents.
    signature_required: bool,
    warnings: &'a [Warning],
}

/// The agents that may report.
#[derive(Serialize, JsonSchema)]
pub struct Agents<'a> {
    agents: Vec<Agent<'a>>,
    /// Whether reports must be signed, because the server has a fixed list of agents.
    signature_required: bool,
}

impl Introduction {
    /// Linear in the body.
    ///
    /// # Errors
    /// A problem that names every fault found, by JSON pointer.
    pub fn from_json(body: &[u8]) -> Result<Self, Problem> {
        read_whole(body, Self::read)
    }

    fn read(reader: &mut JsonReader<'_>) -> Result<Option<Self>, Malformed> {
        let (mut name, mut key, mut warnings) = (None, None, vec![]);
        let is_object =
            reader.object("an object with `node_id` and `public_key`", |reader, member| {
                match member {
                    _ if reader.null()? => {}
                    "node_id" => name = name_of(reader)?,
                    "public_key" => key = key_of(reader)?,
                    "roles" => {
                        warnings.push(not_acted_on(reader));
                        reader.array("an array of names", |reader, _| {
                            reader.string("a name").map(drop)
                        })?;
                    }
                    "capacity" => {
                        warnings.push(not_acted_on(reader));
                        if let Some(wrong) = reader.number()?.filter(|it| *it < 0.0) {
                            reader.fault("a number of at least 0", format!("{wrong:?}"));
                        }
                    }
                    _ => ignore(&mut warnings, reader, member, &MEMBERS)?,
                }
                Ok(())
            })?;
        if is_object {
            missing(
                reader,
                &[("node_id", name.is_none(), "a name"), ("public_key", key.is_none(), KEY)],
            );
        }
        Ok(name.zip(key).map(|(name, key)| Self { name, key, warnings }))
    }

    /// The answer when it has joined.
    pub fn welcome(&self, signature_required: bool) -> Joined<'_> {
        let agent = Agent { node_id: &self.name, public_key: Hex(self.key.0) };
        Joined { agent, signature_required, warnings: &self.warnings }
    }
}

/// Reads the file of `--agents`. O(agents²).
///
/// # Errors
/// A problem that names every fault found, by JSON pointer. A name or a key that comes twice is one.
pub fn roster_from_json(text: &[u8]) -> Result<Roster, Problem> {
    read_whole(text, |reader| {
        let mut roster = Roster::default();
        let mut add = |reader: &mut JsonReader<'_>, _| {
            let Some(Introduction { name, key, .. }) = Introduction::read(reader)? else {
                return Ok(());
            };
            match roster.admit(&name, key) {
                Ok(()) if roster.0.contains_key(&name) => {
                    reader.fault("each agent once", format!("`{name}` again"))
                }
                Ok(()) => roster.apply(RosterChange::Add(name, key)),
                Err(refusal) => reader.faults.push(fault_of(reader.pointer(), &name, &refusal)),
            }
            Ok(())
        };
        reader.object("an object with `agents`", |reader, member| match member {
            "agents" => reader.array("an array of agents", &mut add).map(drop),
            _ => reader.skip(),
        })?;
        let is_empty = roster.0.is_empty() && reader.faults.is_empty();
        missing(reader, &[("agents", is_empty, "at least one agent")]);
        Ok(Some(roster))
    })
}

/// A document that [`roster_from_json`] reads. O(agents).
pub fn roster_to_json(roster: &Roster, signature_required: bool) -> Agents<'_> {
    let agents = roster.0.iter().map(|(name, key)| Agent { node_id: name, public_key: Hex(key.0) });
    Agents { agents: agents.collect(), signature_required }
}

/// The problem of an agent of this name that cannot join or leave.
pub fn roster_problem(name: &str, refusal: &RosterRefusal) -> Problem {
    let (kind, hint) = match refusal {
        RosterRefusal::NameTaken => (ProblemKind::AgentConflict, "choose another `node_id`"),
        RosterRefusal::KeyTaken(_) => {
            (ProblemKind::AgentConflict, "join under that name, or make another key")
        }
        RosterRefusal::Full => {
            (ProblemKind::TooManyAgents, "remove one by `DELETE /api/v1/swarm/agents/{node_id}`")
        }
        RosterRefusal::Fixed => {
            (ProblemKind::AgentListReadOnly, "ask the operator to change the file of `--agents`")
        }
    };
    let mut faults = Faults::default();
    faults.push(fault_of("", name, refusal));
    Problem::of_faults(kind, &faults).with_way_out(hint)
}

fn fault_of(place: &str, name: &str, refusal: &RosterRefusal) -> Fault {
    let (member, expected, found) = match refusal {
        RosterRefusal::NameTaken => {
            ("node_id", "a name that no other key has".to_owned(), format!("`{name}`"))
        }
        RosterRefusal::KeyTaken(other) => {
            ("public_key", "a key that no other agent has".to_owned(), format!("that of `{other}`"))
        }
        RosterRefusal::Full => {
            ("node_id", format!("at most {ROSTER_MAX} agents"), "one more".to_owned())
        }
        RosterRefusal::Fixed => {
            ("node_id", "no change of the listed agents".to_owned(), format!("one for `{name}`"))
        }
    };
    Fault { pointer: format!("{place}/{member}"), expected, found }
}

fn read_whole<T>(
    text: &[u8],
    read: impl FnOnce(&mut JsonReader<'_>) -> Result<Option<T>, Malformed>,
) -> Result<T, Problem> {
    let mut reader = JsonReader::new(text_of(text)?, "");
    let read = read(&mut reader)?;
    reader.finish()?;
    read.filter(|_| reader.faults.is_empty())
        .ok_or_else(|| Problem::of_faults(ProblemKind::InvalidRequest, &reader.faults))
}

/// No fault repeats the text: it may be a secret.
fn key_of(reader: &mut JsonReader<'_>) -> Result<Option<PublicKey>, Malformed> {
    let Some(text) = reader.string(KEY)? else { return Ok(None) };
    let found = match text.parse::<Hex<32>>().and_then(VerifyingKey::try_from) {
        Ok(key) => return Ok(Some(PublicKey(Hex::from(key).0))),
        Err(KeyFault::Length { found, .. }) => format!("{found} digits"),
        Err(KeyFault::NoDigit(letter)) => format!("{letter:?}"),
        Err(KeyFault::NoPoint) => "no point of the curve".to_owned(),
        Err(KeyFault::Weak) => "a point for which anybody can sign".to_owned(),
    };
    reader.fault(KEY, found);
    Ok(None)
}
