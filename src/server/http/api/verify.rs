//! `POST /api/v1/verify`: recomputes the residual of a live session for random, selected or all
//! rows, and optionally requests a quorum certificate.

use std::collections::BTreeSet;

use actix_web::http::Method;
use actix_web::web::Payload;
use actix_web::{HttpRequest, HttpResponse};
use weir_policy::access::Permission;
use weir_protocol::json::{FieldError, FieldErrors};
use weir_protocol::parse::decoded_bytes;
use weir_protocol::problem::{Problem, ProblemKind};
use weir_protocol::verification::{
    RowSelection, VerificationResult, VerifyBody, VerifyRequest, VerifyResponse,
};
use weir_session::error::NodeError;
use weir_session::messages::Challenge;

use crate::access::{Access, AccessRule};
use crate::api::certificate::certify;
use crate::api::download::reserved_json;
use crate::api::settlement::check_no_feed_gap;
use crate::endpoint::Endpoint;
use crate::error::HttpProblem;
use crate::openapi::Tag;
use crate::request::body::{BodyKind, content_format};
use crate::request::negotiation::negotiate;
use crate::request::params::{VersionParams, at_least_param};

pub(crate) const VERIFY: Endpoint = Endpoint {
    method: Method::POST,
    path: "/api/v1/verify",
    access: AccessRule::requires(Permission::Read),
    handler: |route| route.to(verify),
    operation: |operation| {
        use ProblemKind::*;
        operation
            .named("verify", Tag::Entries, "Verify a solution")
            .description(
                "Recomputes rows of a session's residual, `bᵢ − aᵢ·x`, from the stored data. With \
                 `certificate`, the validators also verify the solution.",
            )
            .query::<VersionParams>()
            .typed_body::<VerifyBody>("application/json")
            .json::<VerifyResponse>(200, "The verification result")
            .problems(&[
                UnknownSession,
                UnknownName,
                NotLive,
                SessionEnded,
                TooManyUpdates,
                TooManySessions,
            ])
            .problems(&[InsufficientMemory, NotCertified, SolutionNotReady, FeedGap])
    },
};

async fn verify(
    request: HttpRequest,
    payload: Payload,
    access: Access,
) -> Result<HttpResponse, HttpProblem> {
    negotiate(&request, &["application/json"])?;
    access.authorize()?;
    let access = access.at_least(at_least_param(&request)?);
    let (_, encoding) = content_format(&request, &[BodyKind::Json])?;
    let decode = VerifyRequest::from_json;
    let estimate_bytes = decoded_bytes::<VerifyBody>;
    let (query, _memory) =
        access.decoder.read_and_decode(&request, payload, encoding, estimate_bytes, decode).await?;
    access.revalidate().await?;
    Ok(reserved_json(&access, &run_verification(&access, query).await?)?)
}

/// Checks a session's solution against the requested rows of `A x = b`, gets a certificate if one
/// was requested, and returns the response.
///
/// # Errors
/// Fails if the session cannot be queried or certified, if it has missed updates of a feed, or if a
/// row is out of range.
pub async fn run_verification(
    access: &Access,
    query: VerifyRequest,
) -> Result<VerifyResponse, Problem> {
    let VerifyRequest { session: name, selection, certificate, warnings } = query;
    let session = access.node.resolve(Permission::Read, name).await?;

    // Certify first, because certification waits for a solved state.
    let certification = match certificate {
        Some(request) => {
            Some(certify(access, session, request).await.map_err(|problem| *problem.0)?)
        }
        None => None,
    };

    let challenge = match &selection {
        RowSelection::Probes(probes) => {
            Challenge::Random { probes: probes.unwrap_or(access.defaults.probe_count) }
        }
        RowSelection::Rows(ids) => {
            let rows = access.node.indices(session, ids).await;
            let rows = BTreeSet::from_iter(rows?);
            Challenge::Rows(rows.into_iter().collect())
        }
        RowSelection::All => Challenge::Exhaustive,
    };

    let verification = match (access.node.verify(session, challenge.clone()).await, &challenge) {
        (Ok(verification), _) => verification,
        (Err(NodeError::OutOfRange { unknowns }), Challenge::Rows(rows)) => {
            return Err(rows_out_of_range(rows, unknowns));
        }
        (Err(unavailable), _) => return Err(unavailable.into()),
    };

    check_no_feed_gap(&access.node.status(session).await?)?;

    let result = VerificationResult::from(verification);
    Ok(VerifyResponse {
        r#type: VerifyResponse::TYPE,
        session_id: name,
        timestamp: access.clock.wall(),
        system_version: result.checked_version,
        result,
        certification,
        warnings,
    })
}

/// Builds the error response for a verification request, listing the requested row indices that are
/// not less than `unknowns`.
fn rows_out_of_range(rows: &[u32], unknowns: usize) -> Problem {
    let mut errors = FieldErrors::default();
    for row in rows.iter().filter(|row| **row as usize >= unknowns) {
        errors.push(FieldError {
            pointer: "/rows".to_owned(),
            expected: format!("row indices less than {unknowns}, the number of unknowns"),
            found: row.to_string(),
        });
    }
    Problem::from_field_errors(ProblemKind::InvalidRequest, &errors)
}
