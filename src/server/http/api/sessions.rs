//! Endpoints that create, inspect, share, delete and list sessions.

use std::time::Duration;

use actix_web::http::Method;
use actix_web::http::header::LOCATION;
use actix_web::web::{Path, Payload};
use actix_web::{HttpRequest, HttpResponse};
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::json;
use weir_node::{Creation, SessionList};
use weir_policy::access::Permission;
use weir_policy::ids::SystemVersion;
use weir_protocol::parse::describe_string;
use weir_protocol::problem::{Problem, ProblemKind};
use weir_protocol::status::{
    ListPosition, NodeOverview, ResidualHistoryResponse, SessionLink, SessionPage, SessionStatus,
};
use weir_protocol::values::timestamp::Timestamp;
use weir_session::error::NodeError;
use weir_session::query::Unknowns;

use crate::access::{Access, AccessRule};
use crate::api::download::reserved_json;
use crate::api::feeds::authorize_tenant;
use crate::api::solve_stream::{describe_system, open_session};
use crate::endpoint::Endpoint;
use crate::error::HttpProblem;
use crate::openapi::{Operation, Tag};
use crate::request::negotiation::negotiate;
use crate::request::params::{
    TenantParams, VersionParams, WaitMs, at_least_param, base_url, params, parse_session_name,
    path_prefix, query,
};

/// Default lifetime of a signed link, in seconds.
const DEFAULT_LINK_TTL_S: u64 = 3_600;
const MAX_LINK_TTL_S: u64 = 30 * 86_400;

/// Maximum number of sessions in one listing.
const MAX_LISTED_SESSIONS: usize = 1_000;
const DEFAULT_PAGE_SIZE: usize = 100;

#[derive(Deserialize, JsonSchema)]
struct CreateParams {
    /// Wait up to this many milliseconds for the solution.
    wait_ms: Option<WaitMs>,
}

pub(crate) const CREATE_SESSION: Endpoint = Endpoint {
    method: Method::POST,
    path: "/api/v1/sessions",
    access: AccessRule::requires(Permission::Solve),
    handler: |route| route.to(create),
    operation: |operation| {
        describe_system(operation.query::<CreateParams>())
            .named("createSession", Tag::Solving, "Create a session")
            .description(
                "Starts a solve in the background and returns the session's URL in `Location`. \
                 The session runs to completion with or without subscribers. With the `live` \
                 option, it stays open and accepts updates. With a `session_id`, the request is \
                 safe to retry.",
            )
            .json::<SessionStatus>(
                201,
                "The new session. With `Accept: text/plain`, only its URL, for shell scripts",
            )
            .typed_content::<String>(201, "text/plain")
            .json::<SessionStatus>(200, "The session that an equal request has already created")
            .typed_content::<String>(200, "text/plain")
            .header(201, "Location", "The URL of the session.", json!({ "type": "string" }))
            .problems(&[ProblemKind::SessionEnded])
    },
};

async fn create(
    request: HttpRequest,
    payload: Payload,
    access: Access,
) -> Result<HttpResponse, HttpProblem> {
    let format = negotiate(&request, &["application/json", "text/plain"])?;
    let mut options = query(&request);
    let wait_query = options.split_off(&["wait_ms"]);
    let wait = wait_query.read(|CreateParams { wait_ms }, _| Some(wait_ms.map(Duration::from)))?;

    access.authorize()?;
    let prepared = access.decoder.read_session(&request, payload, &options).await?;
    access.revalidate().await?;
    let warnings = prepared.warnings.clone();
    let (opened, creation) = open_session(&access, prepared, None).await?;
    let session = opened.session;

    let mut status = access.node.status(session).await.map_err(|error| match error {
        NodeError::UnknownSession(_) => {
            let detail = "the session was created, but another request has already deleted it";
            HttpProblem::from(Problem::new(ProblemKind::SessionEnded, detail))
        }
        error => error.into(),
    })?;
    if let Some(wait) = wait {
        // The session has been created, so the request succeeds even if the wait fails.
        let result =
            access.node.read_solved(session, SystemVersion::default(), wait, Unknowns::NONE).await;
        status = result.map_or(status, |result| result.status);
    }

    let path = format!("/api/v1/sessions/{}", status.session_id);
    let mut created = match creation {
        Creation::New => HttpResponse::Created(),
        Creation::Existing => HttpResponse::Ok(),
    };
    created
        .insert_header((LOCATION, format!("{}{path}", path_prefix(&request))))
        .insert_header(("cache-control", "no-store"));
    if format == "text/plain" {
        let url = format!("{}{path}\n", base_url(&request));
        return Ok(created.content_type("text/plain").body(url));
    }
    Ok(created.json(SessionStatus { warnings, ..status }))
}

pub(crate) const GET_SESSION: Endpoint = Endpoint {
    method: Method::GET,
    path: "/api/v1/sessions/{id}",
    access: AccessRule::requires(Permission::Read),
    handler: |route| route.to(status),
    operation: |operation| {
        describe_status(operation).named("getSession", Tag::Sessions, "Get a session").description(
            "Returns the session's state, method, latest residual and agents. `GET \
             /api/v1/status/{id}` is an alias.",
        )
    },
};

pub(crate) const GET_STATUS: Endpoint =
    Endpoint { path: "/api/v1/status/{id}", operation: describe_status, ..GET_SESSION };

#[derive(Deserialize, JsonSchema)]
struct StatusParams {
    #[serde(flatten)]
    #[expect(dead_code, reason = "`in_requested_tenant` reads it")]
    tenant: TenantParams,
    #[serde(flatten)]
    version: VersionParams,
    /// Whether to list the session's agents. That takes time in proportion to their values, and
    /// restores an evicted session.
    #[schemars(extend("default" = true))]
    include_agents: Option<bool>,
}

fn describe_status(operation: Operation<'_>) -> Operation<'_> {
    operation
        .query::<StatusParams>()
        .json::<SessionStatus>(200, "The session status")
        .problems(&[ProblemKind::UnknownSession, ProblemKind::NotAcceptable])
        .problems(&[ProblemKind::InsufficientMemory])
}

async fn status(
    request: HttpRequest,
    path: Path<String>,
    access: Access,
) -> Result<HttpResponse, HttpProblem> {
    negotiate(&request, &["application/json"])?;
    let StatusParams { version, include_agents, .. } = params(&request)?;
    let access = access.at_least(version.at_least).in_requested_tenant(&request)?;
    let session = access.authorize_session(parse_session_name(&path)?).await?;
    let status = match include_agents {
        Some(false) => access.node.status(session).await?,
        Some(true) | None => access.node.status_with_agents(session).await?,
    };
    Ok(reserved_json(&access, &status)?)
}

pub(crate) const GET_RESIDUALS: Endpoint = Endpoint {
    method: Method::GET,
    path: "/api/v1/sessions/{id}/residuals",
    access: AccessRule::requires(Permission::Read),
    handler: |route| route.to(residuals),
    operation: |operation| {
        use ProblemKind::*;
        operation
            .named("getResiduals", Tag::Sessions, "Get the residual history")
            .description("Returns the residual norms of the last 1,000 states, and their trend.")
            .query::<VersionParams>()
            .json::<ResidualHistoryResponse>(200, "The residual history")
            .problems(&[UnknownSession, NotAcceptable, TooManySessions, InsufficientMemory])
    },
};

async fn residuals(
    request: HttpRequest,
    path: Path<String>,
    access: Access,
) -> Result<HttpResponse, HttpProblem> {
    negotiate(&request, &["application/json"])?;
    let access = access.at_least(at_least_param(&request)?);
    let session = access.authorize_session(parse_session_name(&path)?).await?;
    let history = access.node.residuals(session).await?;
    let body = ResidualHistoryResponse::from(&history);
    Ok(HttpResponse::Ok().insert_header(("cache-control", "no-store")).json(body))
}

pub(crate) const DELETE_SESSION: Endpoint = Endpoint {
    method: Method::DELETE,
    path: "/api/v1/sessions/{id}",
    access: AccessRule::requires(Permission::Solve),
    handler: |route| route.to(delete),
    operation: |operation| {
        operation
            .named("deleteSession", Tag::Sessions, "Delete a session")
            .description(
                "Ends and deletes the session. Its subscribers receive an `end` frame. Deleting a \
                 session whose stored records are damaged requires the `admin` permission.",
            )
            .query::<TenantParams>()
            .response(204, "The session no longer exists")
            .problems(&[ProblemKind::UnknownSession, ProblemKind::InvalidQuery])
    },
};

async fn delete(
    request: HttpRequest,
    path: Path<String>,
    access: Access,
) -> Result<HttpResponse, HttpProblem> {
    let name = parse_session_name(&path)?;
    authorize_tenant(&request, &access)?.delete_named(name).await?;
    Ok(HttpResponse::NoContent().finish())
}

#[derive(Deserialize, JsonSchema)]
struct LinkParams {
    /// Lifetime of the link, in seconds.
    #[schemars(range(min = 1, max = MAX_LINK_TTL_S), extend("default" = DEFAULT_LINK_TTL_S))]
    expires_in_s: Option<u64>,
}

pub(crate) const CREATE_LINK: Endpoint = Endpoint {
    method: Method::POST,
    path: "/api/v1/sessions/{id}/link",
    access: AccessRule::requires(Permission::Read),
    handler: |route| route.to(link),
    operation: |operation| {
        use ProblemKind::*;
        operation
            .named("createLink", Tag::Sessions, "Share a session")
            .description(
                "Creates a signed link that grants temporary read access to the session. Open it \
                 as a page, or add it as `?link=` to the session's URLs when a browser cannot \
                 send an API key. The link is valid no longer than the API key or token that \
                 created it.",
            )
            .query::<LinkParams>()
            .json::<SessionLink>(201, "The signed link")
            .problems(&[UnknownSession, NotAcceptable, InvalidQuery])
    },
};

async fn link(
    request: HttpRequest,
    path: Path<String>,
    access: Access,
) -> Result<HttpResponse, HttpProblem> {
    negotiate(&request, &["application/json"])?;
    let expires_in_s = params::<LinkParams>(&request)?.expires_in_s.unwrap_or(DEFAULT_LINK_TTL_S);
    let session = access.authorize_session(parse_session_name(&path)?).await?;
    let status = access.node.status(session).await?;

    let link = access.create_link(session, &status.tenant, Duration::from_secs(expires_in_s));
    let expires_at = link.as_ref().map(|link| Timestamp {
        unix_microseconds: i64::try_from(link.expires_s).unwrap_or(0) * 1_000_000,
    });
    let link = link.map(|link| link.text);

    // Browsers do not send the URL fragment, so the link appears in no server log.
    let mut url = format!("{}/#session={session}", base_url(&request));
    if let Some(link) = &link {
        url = format!("{url}&link={link}");
    }
    let created = SessionLink { url, link, expires_at };
    Ok(HttpResponse::Created().insert_header(("cache-control", "no-store")).json(created))
}

#[derive(Deserialize, JsonSchema)]
struct ListParams {
    /// Maximum number of sessions in the page.
    #[schemars(range(min = 1, max = MAX_LISTED_SESSIONS), extend("default" = DEFAULT_PAGE_SIZE))]
    limit: Option<usize>,
    /// The value of `next` in the previous page.
    #[schemars(extend("pattern" = ListPosition::PATTERN))]
    after: Option<String>,
}

pub(crate) const LIST_SESSIONS: Endpoint = Endpoint {
    method: Method::GET,
    path: "/api/v1/sessions",
    access: AccessRule::requires(Permission::Read),
    handler: |route| route.to(list),
    operation: |operation| {
        operation
            .named("listSessions", Tag::Sessions, "List sessions")
            .description(
                "Returns one page of the tenant's sessions on all nodes, ordered by `session_id`, \
                 with those that have ended last.",
            )
            .query::<ListParams>()
            .json::<SessionPage>(200, "A page of sessions")
            .problems(&[
                ProblemKind::NotAcceptable,
                ProblemKind::InvalidQuery,
                ProblemKind::InsufficientMemory,
            ])
    },
};

async fn list(request: HttpRequest, access: Access) -> Result<HttpResponse, HttpProblem> {
    negotiate(&request, &["application/json"])?;
    let (after, limit) = query(&request).read(|ListParams { limit, after }, findings| {
        let position = after.as_deref().and_then(ListPosition::parse);
        if let Some(text) = after.filter(|_| position.is_none()) {
            let expected = "the value of `next` in the previous page";
            findings.reject("/after", expected, describe_string(&text));
        }
        Some((position, limit.unwrap_or(DEFAULT_PAGE_SIZE)))
    })?;
    access.authorize()?;
    let page = access.node.list_page(after, limit).await?;
    Ok(reserved_json(&access, &page)?)
}

pub(crate) const GET_OVERVIEW: Endpoint = Endpoint {
    method: Method::GET,
    path: "/api/v1/status",
    access: AccessRule::requires(Permission::Read),
    handler: |route| route.to(overview),
    operation: |operation| {
        operation
            .named("getOverview", Tag::Server, "Get the server's status and sessions")
            .description("Returns the server's status and the first 1,000 sessions of the list.")
            .json::<NodeOverview>(200, "The server's status and its sessions")
            .problems(&[ProblemKind::NotAcceptable, ProblemKind::InsufficientMemory])
    },
};

async fn overview(request: HttpRequest, access: Access) -> Result<HttpResponse, HttpProblem> {
    negotiate(&request, &["application/json"])?;
    access.authorize()?;
    let node = match access.node.health().await {
        Err(NodeError::Forbidden(_)) => None,
        status => Some(status?),
    };
    let SessionList { sessions, unreachable_nodes } = access.node.list(MAX_LISTED_SESSIONS).await?;
    let unreachable_nodes = unreachable_nodes.iter().map(ToString::to_string).collect();
    Ok(reserved_json(&access, &NodeOverview { node, sessions, unreachable_nodes })?)
}
