//! `GET` and `PATCH /api/v1/sessions/{id}/options`: the options that can be changed while a session runs.

use actix_web::http::Method;
use actix_web::web::{Path, Payload};
use actix_web::{HttpRequest, HttpResponse};
use weir_policy::access::Permission;
use weir_protocol::live_options::{OptionsPatch, OptionsResponse};
use weir_protocol::parse::decoded_bytes;
use weir_protocol::problem::ProblemKind;
use weir_session::query::GetOptions;

use crate::access::{Access, AccessRule};
use crate::api::download::json_head;
use crate::endpoint::Endpoint;
use crate::error::HttpProblem;
use crate::openapi::Tag;
use crate::request::negotiation::negotiate;
use crate::request::params::parse_session_name;

pub(crate) const GET_OPTIONS: Endpoint = Endpoint {
    method: Method::GET,
    path: "/api/v1/sessions/{id}/options",
    access: AccessRule::requires(Permission::Read),
    handler: |route| route.to(get_options),
    operation: |operation| {
        use ProblemKind::*;
        operation
            .named("getOptions", Tag::Sessions, "Get the options that can be changed")
            .description(
                "Returns the options of a live session for alarms, its history and its agents.",
            )
            .json::<OptionsResponse>(200, "The options")
            .problems(&[UnknownSession, NotAcceptable, NotLive, SessionEnded, SolutionNotReady])
            .problems(&[TooManySessions, InsufficientMemory, UpgradeIncomplete])
    },
};

pub(crate) const CHANGE_OPTIONS: Endpoint = Endpoint {
    method: Method::PATCH,
    path: "/api/v1/sessions/{id}/options",
    access: AccessRule::requires(Permission::Solve),
    handler: |route| route.to(change_options),
    operation: |operation| {
        use ProblemKind::*;
        operation
            .named("changeOptions", Tag::Sessions, "Change options")
            .description(
                "Changes options of a live session, and responds once that is durable. It creates no \
                 version. The other options are fixed when a session is created.",
            )
            .typed_body::<OptionsPatch>("application/json")
            .json::<OptionsResponse>(200, "The new options")
            .problems(&[UnknownSession, NotAcceptable, NotLive, SessionEnded, SolutionNotReady, OutcomeUnknown])
            .problems(&[TooManySessions, InsufficientMemory, UpgradeIncomplete, StoreFull])
            .problems(&[StoredLimitReached, TenantOverQuota])
    },
};

async fn get_options(
    request: HttpRequest,
    path: Path<String>,
    access: Access,
) -> Result<HttpResponse, HttpProblem> {
    negotiate(&request, &["application/json"])?;
    let name = parse_session_name(&path)?;
    let session = access.authorize_session(name).await?;
    let options = access.node.query(session, GetOptions).await?;
    Ok(json_head().json(OptionsResponse::new(name, options)))
}

async fn change_options(
    request: HttpRequest,
    path: Path<String>,
    payload: Payload,
    access: Access,
) -> Result<HttpResponse, HttpProblem> {
    negotiate(&request, &["application/json"])?;
    let name = parse_session_name(&path)?;
    let session = access.authorize_session(name).await?;
    let estimate_bytes = decoded_bytes::<OptionsPatch>;
    let changes = access
        .decoder
        .read_query(&request, payload, estimate_bytes, OptionsPatch::from_json)
        .await?;

    access.revalidate().await?;
    let options = access.node.change_options(session, changes).await?;
    Ok(json_head().json(OptionsResponse::new(name, options)))
}
