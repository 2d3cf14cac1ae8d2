//! What a sender of updates is told about each: when it counts from, or why it does not.

use crate::ids::{FeedPosition, SystemVersion, UpdateKey};
use crate::policy::durability::Persistence;
use crate::protocol::costs::Receipt;
use crate::protocol::json::JsonObject;
use crate::protocol::problem::Problem;
use crate::protocol::warning::write_warning;

/// What became of an update.
#[derive(Debug, Clone, PartialEq)]
pub enum CostAnswer {
    /// It counts from this version on.
    Accepted(SystemVersion, Option<Persistence>),
    /// It was accepted before, and has counted since this version.
    Duplicate(SystemVersion, Option<Persistence>),
    /// Its feed has it at this position.
    Published(FeedPosition, Option<Persistence>),
    /// Its feed had it already.
    PublishedBefore(FeedPosition, Option<Persistence>),
    /// Nothing of it was applied.
    Refused(Box<Problem>),
}

impl CostAnswer {
    /// From which version on the update counts, if it does.
    pub fn version(&self) -> Option<SystemVersion> {
        match self {
            Self::Accepted(version, _) | Self::Duplicate(version, _) => Some(*version),
            Self::Published(..) | Self::PublishedBefore(..) | Self::Refused(_) => None,
        }
    }
}

/// How many updates became what.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Tally {
    pub accepted: u64,
    pub duplicates: u64,
    pub refused: u64,
}

impl Tally {
    pub fn count(&mut self, answer: &CostAnswer) {
        match answer {
            CostAnswer::Accepted(..) | CostAnswer::Published(..) => self.accepted += 1,
            CostAnswer::Duplicate(..) | CostAnswer::PublishedBefore(..) => self.duplicates += 1,
            CostAnswer::Refused(_) => self.refused += 1,
        }
    }

    fn write(self, object: &mut JsonObject<'_>) {
        let Self { accepted, duplicates, refused } = self;
        object
            .integer("accepted", accepted)
            .integer("duplicates", duplicates)
            .integer("refused", refused);
    }
}

/// Appends the acknowledgement of one update; `line` is where it stood in a stream, from 1.
pub fn write_answer(out: &mut Vec<u8>, line: Option<u64>, receipt: &Receipt, answer: &CostAnswer) {
    let Receipt { session, feed, key, warnings, settled, pointer: _, additions: _ } = receipt;
    let mut object = JsonObject::open(out);
    object.plain_text("type", b"cost_acknowledgement");
    if let Some(line) = line {
        object.integer("line", line);
    }
    if let Some(session) = session {
        object.plain_text("session_id", session.hyphenated(&mut [0; 36]));
    }
    if let Some(feed) = feed {
        object.text("feed", feed.as_str());
    }
    match key {
        Some(UpdateKey::Sequence(sequence)) => drop(object.integer("sequence", *sequence)),
        Some(UpdateKey::Id(id)) => drop(object.text("update_id", id)),
        None => {}
    }
    match answer {
        CostAnswer::Accepted(version, standing) => {
            object.plain_text("status", b"accepted").integer("system_version", version.0);
            write_standing(&mut object, *standing);
        }
        CostAnswer::Duplicate(version, standing) => {
            object.plain_text("status", b"duplicate").integer("system_version", version.0);
            write_standing(&mut object, *standing);
        }
        CostAnswer::Published(position, standing) => {
            object.plain_text("status", b"accepted").integer("position", position.0);
            write_standing(&mut object, *standing);
        }
        CostAnswer::PublishedBefore(position, standing) => {
            object.plain_text("status", b"duplicate").integer("position", position.0);
            write_standing(&mut object, *standing);
        }
        CostAnswer::Refused(problem) => {
            object.plain_text("status", b"refused");
            object.member("problem").extend_from_slice(&problem.to_json());
        }
    }
    if let Some(settled) = settled {
        object.flag("settled", *settled);
    }
    if !warnings.is_empty() {
        object.array("warnings", warnings, write_warning);
    }
    object.close();
}

/// Whether it would outlast the process; nothing where nothing is kept.
fn write_standing(object: &mut JsonObject<'_>, standing: Option<Persistence>) {
    match standing {
        None => {}
        Some(Persistence::Kept) => drop(object.plain_text("durability", b"kept")),
        Some(Persistence::KeptWithin(within)) => {
            let within_ms = u64::try_from(within.as_millis()).unwrap_or(u64::MAX);
            object.plain_text("durability", b"pending").integer("kept_within_ms", within_ms);
        }
        Some(Persistence::NotKept) => drop(object.plain_text("durability", b"not_kept")),
    }
}

/// Appends the answer to an array: the acknowledgements in its order.
pub fn write_answers(out: &mut Vec<u8>, answers: &[(Receipt, CostAnswer)]) {
    let mut tally = Tally::default();
    answers.iter().for_each(|(_, answer)| tally.count(answer));
    let mut object = JsonObject::open(out);
    object.plain_text("type", b"cost_acknowledgements");
    tally.write(&mut object);
    object.array("results", answers, |out, (receipt, answer)| {
        write_answer(out, None, receipt, answer);
    });
    object.close();
}

/// Appends the last line of a stream: what became of its lines, and the problem that ended it if
/// it was not the sender.
pub fn write_end(out: &mut Vec<u8>, tally: Tally, problem: Option<&Problem>) {
    let mut object = JsonObject::open(out);
    object.plain_text("type", b"end");
    tally.write(&mut object);
    if let Some(problem) = problem {
        object.member("problem").extend_from_slice(&problem.to_json());
    }
    object.close();
    out.push(b'\n');
}
