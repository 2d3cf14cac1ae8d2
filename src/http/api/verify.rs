//! `POST /api/v1/verify`: rows of a live session's state are looked at afresh, drawn by the node, named by
//! the client, or all of them. The validators may be asked for a certificate, too.

use actix_web::http::Method;
use actix_web::web::Payload;
use actix_web::{HttpRequest, HttpResponse};

use crate::http::access::{Access, AccessRule};
use crate::http::api::certificate::certify;
use crate::http::endpoint::Endpoint;
use crate::http::error::HttpProblem;
use crate::http::openapi::Tag;
use crate::http::request::address::at_least_of;
use crate::http::request::body::{BodyKind, kind_of};
use crate::http::request::negotiation::negotiate;
use crate::http::request::received::items_of;
use crate::policy::access::Right;
use crate::protocol::json::{Fault, Faults, to_vec};
use crate::protocol::problem::{Problem, ProblemKind};
use crate::protocol::request;
use crate::protocol::verification::{LooksAt, VerificationResult, VerifyAnswer, VerifyRequest};
use crate::session::messages::{Challenge, QuestionUnavailable};

/// An item of a body is a row at most, beside the text that it was read from.
const BYTES_OF_ITEM: u64 = 8;

pub const VERIFY: Endpoint = Endpoint {
    method: Method::POST,
    path: "/api/v1/verify",
    access: AccessRule::needs(Right::Read),
    handler: |route| route.to(verify),
    operation: |operation| {
        use ProblemKind::*;
        operation
            .named("verify", Tag::Tools, "Check a state")
            .description(
                "Recomputes rows of a session's residual, `bᵢ − aᵢ·x`, from the stored data. With \
                 `certificate`, the validators check the state too.",
            )
            .reads_your_writes()
            .body_of::<request::VerifyRequest>("application/json")
            .json::<VerifyAnswer>(200, "The result")
            .problems(&[UnknownSession, NotLive, SessionEnded, TooManyUpdates, TooManySessions])
            .problems(&[InsufficientMemory, NotCertified, SolutionNotReady])
    },
};

async fn verify(
    request: HttpRequest,
    payload: Payload,
    access: Access,
) -> Result<HttpResponse, HttpProblem> {
    negotiate(&request, &["application/json"])?;
    access.authorize()?;
    let access = access.at_least(at_least_of(&request)?);
    let (_, encoding) = kind_of(&request, &[BodyKind::Json])?;
    let decode = VerifyRequest::from_json;
    let bytes_of = |text: &[u8]| BYTES_OF_ITEM * items_of(text);
    let asked = access.intake.receive_whole(&request, payload, encoding, bytes_of, decode).await?;
    access.confirm().await?;
    Ok(HttpResponse::Ok()
        .content_type("application/json")
        .insert_header(("cache-control", "no-store"))
        .body(check(&access, asked).await?))
}

/// Checks as asked and answers with the document of the result.
///
/// # Errors
/// The session takes no questions, or has no such rows.
pub async fn check(access: &Access, asked: VerifyRequest) -> Result<Vec<u8>, Problem> {
    let VerifyRequest { session, looks_at, certificate, warnings } = asked;
    // This comes first: it waits for a solved state.
    let certification = match certificate {
        Some(request) => {
            Some(certify(access, session, request).await.map_err(|problem| *problem.0)?)
        }
        None => None,
    };
    let challenge = match &looks_at {
        LooksAt::Probes(probes) => Challenge::Random { probes: *probes },
        LooksAt::Rows(rows) => Challenge::Rows(rows.clone()),
        LooksAt::All => Challenge::Exhaustive,
    };
    let verification = match (access.node.verify(session, challenge).await, &looks_at) {
        (Ok(verification), _) => verification,
        (Err(QuestionUnavailable::OutOfRange { unknowns }), LooksAt::Rows(rows)) => {
            return Err(beyond(rows, unknowns));
        }
        (Err(unavailable), _) => return Err(unavailable.into()),
    };
    let result = VerificationResult::from(verification);
    Ok(to_vec(&VerifyAnswer {
        r#type: VerifyAnswer::TYPE,
        session_id: session,
        timestamp: access.clock.wall(),
        system_version: result.checked_version,
        result,
        certification,
        warnings,
    }))
}

/// Rows that there are not.
fn beyond(rows: &[u32], unknowns: usize) -> Problem {
    let mut faults = Faults::default();
    for row in rows.iter().filter(|row| **row as usize >= unknowns) {
        faults.push(Fault {
            pointer: "/rows".to_owned(),
            expected: format!("rows below {unknowns}, the number of unknowns"),
            found: row.to_string(),
        });
    }
    Problem::of_faults(ProblemKind::InvalidRequest, &faults)
}
