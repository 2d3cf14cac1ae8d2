//! `POST /api/v1/entries`: a system or a live session in, some entries of its solution out, each with what
//! is known of its error and how it was found. No session is opened.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use actix_web::http::Method;
use actix_web::web::Payload;
use actix_web::{HttpRequest, HttpResponse};
use serde_json::json;
use weir_solver::advanced::Diagnosis;
use weir_solver::advanced::entries::InquiryFault;

use crate::http::access::{Access, AccessRule};
use crate::http::endpoint::Endpoint;
use crate::http::error::HttpProblem;
use crate::http::openapi::Tag;
use crate::http::request::address::at_least_of;
use crate::http::request::intake::AskedEntries;
use crate::http::request::negotiation::negotiate;
use crate::policy::access::Right;
use crate::protocol::entries::{
    AnswerGround, EntriesAnswer, EntriesDocument, EntriesOfSession, EntriesOptions,
    PreparedEntries, ask, to_json,
};
use crate::protocol::problem::{Problem, ProblemKind};
use crate::protocol::request::{EntriesRequest, EntriesUpload, SystemUpload};
use crate::runtime::clock::Clock;
use crate::session::messages::QuestionUnavailable;
use crate::session::question::{EntriesQuestion, EntriesState};

pub const GET_ENTRIES: Endpoint = Endpoint {
    method: Method::POST,
    path: "/api/v1/entries",
    access: AccessRule::needs(Right::Read),
    handler: |route| route.to(entries),
    operation: |operation| {
        use ProblemKind::*;
        let matrix = SystemUpload::EXAMPLE_MATRIX;
        let parts =
            json!({ "matrix": matrix, "vector": "1\n2\n3\n", "options": { "entries": [1] } });
        operation
            .named("getEntries", Tag::Tools, "Some entries only")
            .description(
                "Entries of the solution of a system or of a live session, each with its error \
                 bound and the work it took.",
            )
            .reads_your_writes()
            .body_of::<EntriesRequest>("application/json")
            .body_example("application/json", EntriesRequest::example())
            .body_of::<EntriesUpload>("multipart/form-data")
            .body_example("multipart/form-data", parts)
            .json::<EntriesDocument>(200, "The entries")
            .problems(&[UnknownSession, NotLive, SessionEnded, TooManyUpdates, TooManySessions])
            .problems(&[
                InsufficientMemory,
                InvalidSystem,
                UnsuitableMethod,
                IterationLimit,
                Breakdown,
            ])
            .problems(&[Indefinite, Diverged, Stagnated, Singular, PrecisionLimit])
            .problems(&[UnsuitablePreconditioner, MemoryBudget, Corrupted])
    },
};

/// A client that disconnects cancels the work.
async fn entries(
    request: HttpRequest,
    payload: Payload,
    access: Access,
) -> Result<HttpResponse, HttpProblem> {
    negotiate(&request, &["application/json"])?;
    access.authorize()?;
    let access = access.at_least(at_least_of(&request)?);
    let asked = access.intake.receive_entries(&request, payload).await?;
    access.confirm().await?;
    let document = match asked {
        AskedEntries::OfSession(question) => answer_of_session(&access, question).await?,
        AskedEntries::OfSystem(asked) => {
            access.node.require(Right::Solve)?;
            let unwanted = Unwanted::default();
            let (clock, is_unwanted) = (access.clock.clone(), Arc::clone(&unwanted.0));
            let answer = move |prepared, methods_bytes| {
                answered(prepared, methods_bytes, &clock, &is_unwanted).map_err(of_fault)
            };
            access.intake.answer_entries(asked, answer).await?
        }
    };
    Ok(HttpResponse::Ok()
        .content_type("application/json")
        .insert_header(("cache-control", "no-store"))
        .body(document))
}

/// Asks a live session.
async fn answer_of_session(
    access: &Access,
    question: EntriesOfSession,
) -> Result<Vec<u8>, HttpProblem> {
    let EntriesOfSession { session, asked } = question;
    let options = asked.options;
    let question = EntriesQuestion { entries: asked.entries.clone(), options };
    let state = match access.node.ask_entries(session, question).await {
        Ok(state) => state,
        Err(QuestionUnavailable::OutOfRange { unknowns }) => {
            asked.check(unknowns)?;
            return Err(Problem::new(ProblemKind::Internal, "an entry went missing").into());
        }
        Err(unavailable) => return Err(Problem::from(unavailable).into()),
    };
    let EntriesState {
        system_version,
        unknowns,
        nonzeros,
        converged,
        entries,
        touched_entries,
        took,
    } = state;
    Ok(to_json(&EntriesAnswer {
        unknowns,
        nonzeros,
        options: options.inquiry,
        ground: AnswerGround::Session { session, system_version, converged },
        entries,
        touched_entries,
        took,
        warnings: asked.warnings,
    }))
}

/// Set when the request is dropped: nobody waits for its answer any more.
#[derive(Debug, Default)]
struct Unwanted(Arc<AtomicBool>);

impl Drop for Unwanted {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

fn answered(
    prepared: PreparedEntries,
    methods_bytes: u64,
    clock: &Clock,
    is_unwanted: &AtomicBool,
) -> Result<Vec<u8>, InquiryFault> {
    let PreparedEntries { system, entries, mut options, warnings } = prepared;
    let EntriesOptions { inquiry, .. } = &mut options;
    inquiry.max_memory_bytes = inquiry.max_memory_bytes.min(methods_bytes);
    let started = clock.now();
    let elapsed = || clock.now().since(started);
    let is_wanted = || !is_unwanted.load(Ordering::Relaxed);
    let mut answer = ask(system, &entries, &options, &elapsed, &is_wanted)?;
    answer.warnings = warnings;
    Ok(to_json(&answer))
}

fn of_fault(fault: InquiryFault) -> Problem {
    match fault {
        InquiryFault::Refused(refusal) => refusal.into(),
        InquiryFault::Stopped(ref reason) => {
            let error = Diagnosis::Stopped(reason.clone()).into();
            Problem::new(ProblemKind::of_solver(&error), fault.to_string())
        }
        // Indices and options were checked where they were read.
        InquiryFault::Entry(fault) => Problem::new(ProblemKind::Internal, fault.to_string()),
    }
}
