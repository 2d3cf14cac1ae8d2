//! What the address of a request with changes says.

use std::time::Duration;

use actix_web::HttpRequest;

use crate::http::request::address::{query_pairs, read_at_least, read_wait};
use crate::ids::{SessionId, SystemVersion, UpdateKey, UpdateSource};
use crate::protocol::costs::NAME_BYTES_MAX;
use crate::protocol::json::{Fault, Faults};
use crate::protocol::problem::{Problem, ProblemKind};

/// What the address says.
#[derive(Debug, Clone, Default)]
pub struct Addressed {
    /// The session of all updates; without it each names its own.
    pub session: Option<SessionId>,
    pub acknowledge: Acknowledge,
    /// Who sends the update, and its number: for updates that have no place for it themselves.
    pub source: Option<UpdateSource>,
    /// How long the answer may wait until what was accepted is solved.
    pub wait: Option<Duration>,
    /// The updates are applied only if this version has not been lost.
    pub at_least: Option<SystemVersion>,
}

/// Which lines of a stream are answered.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Acknowledge {
    #[default]
    Each,
    /// Those that were refused; the last line counts the others. For a sender that does not read while it
    /// writes.
    Refused,
}

/// Reads the parameters of the address; `session` is the one in its path.
pub fn addressed(request: &HttpRequest, session: Option<SessionId>) -> Result<Addressed, Problem> {
    let mut addressed = Addressed { session, ..Addressed::default() };
    let mut faults = Faults::default();
    let (mut node, mut sequence) = (None, None);
    for (name, value) in query_pairs(request) {
        let mut fault = |expected: &str| faults.push(Fault::of_parameter(&name, expected, &value));
        match (name.as_str(), value.as_str()) {
            ("wait_ms", wait) => addressed.wait = read_wait(wait, &mut faults),
            ("at_least", version) => addressed.at_least = read_at_least(version, &mut faults),
            ("session_id", _) if session.is_some() => fault("nothing: the path names the session"),
            ("session_id", id) => match id.parse() {
                Ok(id) => addressed.session = Some(id),
                Err(_) => fault("the id of a session, a UUID"),
            },
            ("acknowledge", "each") => addressed.acknowledge = Acknowledge::Each,
            ("acknowledge", "rejected") => addressed.acknowledge = Acknowledge::Refused,
            ("acknowledge", _) => fault("`each` or `rejected`"),
            ("source_node", name) if (1..=NAME_BYTES_MAX).contains(&name.len()) => {
                node = Some(name.to_owned());
            }
            ("source_node", _) => fault(&format!("a name of 1 to {NAME_BYTES_MAX} bytes")),
            ("sequence", number) => match number.parse() {
                Ok(number) => sequence = Some(UpdateKey::Sequence(number)),
                Err(_) => fault("a whole number from 0"),
            },
            _ => {
                let expected = "`session_id`, `source_node`, `sequence`, `at_least`, `acknowledge` or `wait_ms`";
                faults.push(Fault::of_unknown_parameter(&name, expected));
            }
        }
    }
    if sequence.is_some() && node.is_none() {
        faults.push(Fault::of_parameter("source_node", "who numbers its updates", "nothing"));
    }
    if addressed.at_least.is_some() && addressed.session.is_none() {
        let expected = "the session whose version `at_least` names";
        faults.push(Fault::of_parameter("session_id", expected, "nothing"));
    }
    addressed.source =
        node.zip(sequence).map(|(node, key)| UpdateSource { node, key, sent_at: None });
    match faults.is_empty() {
        true => Ok(addressed),
        false => Err(Problem::of_faults(ProblemKind::InvalidQuery, &faults)),
    }
}
