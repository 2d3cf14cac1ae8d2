//! Ways to ask for single entries of a solution, and to have a state checked.

use serde_json::json;

use crate::http::openapi::TOOLS;
use crate::http::openapi::operation::Operation;
use crate::http::openapi::solving::{OF_BODIES, matrix_file};
use crate::policy::access::Right;
use crate::protocol::entries::schema::{add_entries, example};
use crate::protocol::problem::ProblemKind::{
    self, Breakdown, Corrupted, Diverged, Indefinite, InvalidSystem, IterationLimit, MemoryBudget,
    NotLive, PrecisionLimit, ServerMemory, SessionEnded, Singular, Stagnated, TooManyChanges,
    TooManySessions, UnknownSession, UnsuitableMethod, UnsuitedPreconditioner,
};
use crate::protocol::schema::{Components, reference};
use crate::protocol::verification::schema::add_verification;

/// Why a session cannot be asked.
const OF_QUESTIONS: [ProblemKind; 6] =
    [UnknownSession, NotLive, SessionEnded, TooManyChanges, TooManySessions, ServerMemory];

/// Why a system cannot be solved where that is needed for an entry.
const OF_SOLVES: [ProblemKind; 12] = [
    InvalidSystem,
    UnsuitableMethod,
    IterationLimit,
    Breakdown,
    Indefinite,
    Diverged,
    Stagnated,
    Singular,
    PrecisionLimit,
    UnsuitedPreconditioner,
    MemoryBudget,
    Corrupted,
];

pub fn describe(components: &mut Components) -> Vec<Operation> {
    add_entries(components);
    add_verification(components);
    let file = json!({ "type": "string", "contentMediaType": "text/x-matrix-market" });
    let form = json!({
        "type": "object",
        "properties": { "matrix": file, "vector": file, "options": reference("EntriesOptions") },
        "required": ["matrix", "options"],
    });
    let parts =
        json!({ "matrix": matrix_file(), "vector": "1\n2\n3\n", "options": { "entries": [1] } });
    vec![
        Operation::new("post", "/api/v1/entries", "getEntries", TOOLS)
            .needs(Right::Read)
            .reads_your_writes()
            .says(
                "Some entries only",
                "Entries of the solution of a system, or of a live session, each with its bound and what \
                 it took to find it.",
            )
            .takes([
                ("application/json", reference("EntriesRequest"), Some(example())),
                ("multipart/form-data", form, Some(parts)),
            ])
            .answers(200, "The entries", [("application/json", reference("EntriesAnswer"), None)])
            .problems(&OF_BODIES)
            .problems(&OF_QUESTIONS)
            .problems(&OF_SOLVES),
        Operation::new("post", "/api/v1/verify", "verify", TOOLS)
            .needs(Right::Read)
            .reads_your_writes()
            .says(
                "Check a state",
                "Rows of a session's state are looked at afresh: `bᵢ − aᵢ·x` from what is stored. \
                 With `certificate`, the validators check the state, too.",
            )
            .takes([("application/json", reference("VerifyRequest"), None)])
            .answers(200, "The result", [("application/json", reference("VerifyAnswer"), None)]).problems(&[ProblemKind::NotCertified, ProblemKind::SolutionNotReady])
            .problems(&OF_BODIES)
            .problems(&OF_QUESTIONS),
    ]
}
