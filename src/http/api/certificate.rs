//! `GET /api/v1/sessions/{id}/certificate`: the latest statement about a session that a quorum has signed.

use std::time::Duration;

use actix_web::http::Method;
use actix_web::web::Path;
use actix_web::{HttpRequest, HttpResponse};

use crate::http::access::{Access, AccessRule};
use crate::http::api::solution::json_with;
use crate::http::endpoint::Endpoint;
use crate::http::error::HttpProblem;
use crate::http::openapi::Tag;
use crate::http::request::address::{
    WAIT_DEFAULT, at_least_of, query_pairs, read_at_least, read_wait, session_of,
};
use crate::http::request::negotiation::negotiate;
use crate::ids::{SessionId, SystemVersion};
use crate::policy::access::Right;
use crate::protocol::certificate::Certificate;
use crate::protocol::certification::{CertificateRequest, Certification, Said, Wanted};
use crate::protocol::json::{Fault, Faults};
use crate::protocol::problem::{Problem, ProblemKind};

pub const GET_CERTIFICATE: Endpoint = Endpoint {
    method: Method::GET,
    path: "/api/v1/sessions/{id}/certificate",
    access: AccessRule::needs(Right::Read),
    handler: |route| route.to(certificate),
    operation: |operation| {
        use ProblemKind::*;
        let wait = format!("How long to wait at most; {} by default.", WAIT_DEFAULT.as_millis());
        operation
            .named("getCertificate", Tag::Sessions, "The latest certificate")
            .description(
                "A statement about a solved state that a quorum of validators has signed. The \
                 request waits if there is none yet.",
            )
            .flag("settled", "Wait for a certificate of the current version.")
            .at_least("Wait for a certificate of this version or a later one.")
            .wait_ms(&wait)
            .flag("include_solution", "Whether it includes its `x`.")
            .json::<Certificate>(200, "The certificate")
            .problems(&[InvalidQuery, UnknownSession, NotAcceptable, NotCertified, SessionEnded])
            .problems(&[NoQuorum, SolutionNotReady, Busy, TooManySessions, InsufficientMemory])
    },
};

async fn certificate(
    request: HttpRequest,
    path: Path<String>,
    access: Access,
) -> Result<HttpResponse, HttpProblem> {
    negotiate(&request, &["application/json"])?;
    let (session, asked) = (session_of(&path)?, asked_of(&request)?);
    let access = access.at_least(at_least_of(&request)?);
    access.authorize()?;
    let mut outcome = certify(&access, session, asked).await?;
    let mut certificate = outcome.certificate.take().ok_or_else(|| no_quorum(&outcome))?;
    let x = certificate.x.take();
    let mut response = HttpResponse::Ok();
    response.insert_header(("cache-control", "no-store"));
    Ok(json_with(response, &certificate, x))
}

/// # Errors
/// Those of the node; or the caller has lost his access while he waited.
pub async fn certify(
    access: &Access,
    session: SessionId,
    request: CertificateRequest,
) -> Result<Certification, HttpProblem> {
    let outcome = access.node.certify(session, request).await.map_err(HttpProblem::from);
    let is_late = matches!(&outcome, Err(it) if it.0.kind == ProblemKind::SolutionNotReady);
    let obstacle = if is_late {
        access.node.at_least(None).status(session).await?.unsolvable_reason
    } else {
        None
    };
    access.confirm().await?;
    obstacle.map_or(outcome, |obstacle| Err(unsolved(&obstacle).into()))
}

/// Waiting does not help, so it names no time to ask again.
fn unsolved(obstacle: &str) -> Problem {
    Problem::new(ProblemKind::SolutionNotReady, format!("there is nothing to certify: {obstacle}"))
        .with_way_out("change the system so that it can be solved")
}

fn no_quorum(
    Certification { signed, quorum, validators: witnesses, .. }: &Certification,
) -> Problem {
    let others = witnesses.iter().filter(|witness| witness.outcome != Said::Confirmed);
    let others: Vec<_> =
        others.map(|it| format!("{} {}", it.validator, it.outcome.predicate())).collect();
    let (validators, others) = (witnesses.len(), others.join("; "));
    let detail =
        format!("{signed} of {validators} validators have signed, and it takes {quorum}: {others}");
    Problem::new(ProblemKind::NoQuorum, detail)
        .with_retry_after(Duration::from_secs(1))
        .with_way_out("ask again when more validators are there; `GET /api/v1/swarm` lists them")
}

fn asked_of(request: &HttpRequest) -> Result<CertificateRequest, Problem> {
    let (mut faults, mut at_least, mut wait) = (Faults::default(), None, None);
    let (mut is_of_present, mut include_solution) = (false, false);
    for (name, value) in query_pairs(request) {
        let mut fault = |expected: &str| faults.push(Fault::of_parameter(&name, expected, &value));
        match (name.as_str(), value.as_str()) {
            ("settled", "1" | "true") => is_of_present = true,
            ("include_solution", "1" | "true") => include_solution = true,
            ("settled" | "include_solution", "0" | "false") => {}
            ("settled" | "include_solution", _) => fault("`1` or `0`"),
            ("at_least", version) => at_least = read_at_least(version, &mut faults),
            ("wait_ms", value) => wait = read_wait(value, &mut faults),
            _ => {
                let expected = "`settled`, `at_least`, `wait_ms` or `include_solution`";
                faults.push(Fault::of_unknown_parameter(&name, expected));
            }
        }
    }
    if !faults.is_empty() {
        return Err(Problem::of_faults(ProblemKind::InvalidQuery, &faults));
    }
    let wanted = Wanted::AtLeast(at_least.or((!is_of_present).then(SystemVersion::default)));
    Ok(CertificateRequest { wanted, include_solution, patience: wait.unwrap_or(WAIT_DEFAULT) })
}
