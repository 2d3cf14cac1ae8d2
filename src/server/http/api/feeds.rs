//! Endpoints that list and delete feeds. Updates are published through the endpoints in `costs`.

use actix_web::http::Method;
use actix_web::web::Path;
use actix_web::{HttpRequest, HttpResponse};
use weir_node::Node;
use weir_policy::access::{Permission, Tenant};
use weir_policy::ids::FeedName;
use weir_protocol::feeds::FeedList;
use weir_protocol::problem::{Problem, ProblemKind};

use crate::access::{Access, AccessRule};
use crate::api::download::reserved_json;
use crate::endpoint::Endpoint;
use crate::error::HttpProblem;
use crate::openapi::Tag;
use crate::request::negotiation::negotiate;
use crate::request::params::{TenantParams, params};

pub(crate) const LIST_FEEDS: Endpoint = Endpoint {
    method: Method::GET,
    path: "/api/v1/feeds",
    access: AccessRule::requires(Permission::Read),
    handler: |route| route.to(list),
    operation: |operation| {
        operation
            .named("listFeeds", Tag::Updates, "List feeds")
            .description("Returns the feeds of the caller's tenant, ordered by name.")
            .query::<TenantParams>()
            .json::<FeedList>(200, "The feeds")
            .problems(&[
                ProblemKind::NotAcceptable,
                ProblemKind::InvalidQuery,
                ProblemKind::InsufficientMemory,
            ])
    },
};

async fn list(request: HttpRequest, access: Access) -> Result<HttpResponse, HttpProblem> {
    negotiate(&request, &["application/json"])?;
    let feeds = authorize_tenant(&request, &access)?.feeds().await?;
    Ok(reserved_json(&access, &FeedList { feeds })?)
}

pub(crate) const DELETE_FEED: Endpoint = Endpoint {
    method: Method::DELETE,
    path: "/api/v1/feeds/{name}",
    access: AccessRule::requires(Permission::Solve),
    handler: |route| route.to(delete),
    operation: |operation| {
        operation
            .named("deleteFeed", Tag::Updates, "Delete a feed")
            .description(
                "Discards the feed's updates and idempotency keys. A session that has not read \
                 all of them reports `missed_feed_updates`. Sessions continue to follow the name, \
                 and a later update creates the feed again.",
            )
            .query::<TenantParams>()
            .response(204, "The feed no longer exists")
            .problems(&[ProblemKind::NotFound, ProblemKind::InvalidQuery])
    },
};

async fn delete(
    request: HttpRequest,
    name: Path<String>,
    access: Access,
) -> Result<HttpResponse, HttpProblem> {
    let node = authorize_tenant(&request, &access)?;
    node.delete_feed(parse_feed_name(&name)?).await?;
    Ok(HttpResponse::NoContent().finish())
}

pub(crate) fn parse_feed_name(name: &str) -> Result<FeedName, Problem> {
    FeedName::new(name).ok_or_else(|| feed_not_found(format!("`{name:.80}` is not a feed name")))
}

pub(crate) fn feed_not_found(detail: String) -> Problem {
    Problem::new(ProblemKind::NotFound, detail).with_hint("list the feeds with `GET /api/v1/feeds`")
}

/// Authorizes the request, and returns the node for the tenant that it names, or else the caller's.
pub(crate) fn authorize_tenant(
    request: &HttpRequest,
    access: &Access,
) -> Result<Node, HttpProblem> {
    let TenantParams { tenant } = params(request)?;
    access.authorize()?;
    Ok(tenant.map_or(Ok(access.node.clone()), |name| access.node.for_tenant(Tenant::new(&name)))?)
}
