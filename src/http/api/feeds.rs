//! Endpoints that list and delete feeds. Updates are published through the endpoints in `costs`.

use actix_web::http::Method;
use actix_web::web::Path;
use actix_web::{HttpRequest, HttpResponse};

use crate::http::access::{Access, AccessRule};
use crate::http::endpoint::Endpoint;
use crate::http::error::HttpProblem;
use crate::http::openapi::Tag;
use crate::http::request::negotiation::negotiate;
use crate::ids::FeedName;
use crate::policy::access::Permission;
use crate::protocol::feeds::FeedList;
use crate::protocol::problem::{Problem, ProblemKind};

pub const LIST_FEEDS: Endpoint = Endpoint {
    method: Method::GET,
    path: "/api/v1/feeds",
    access: AccessRule::requires(Permission::Read),
    handler: |route| route.to(list),
    operation: |operation| {
        operation
            .named("listFeeds", Tag::Updates, "List feeds")
            .description("Returns the feeds of the caller's tenant, ordered by name.")
            .json::<FeedList>(200, "The feeds")
            .problems(&[ProblemKind::NotAcceptable])
    },
};

async fn list(request: HttpRequest, access: Access) -> Result<HttpResponse, HttpProblem> {
    negotiate(&request, &["application/json"])?;
    access.authorize()?;
    let feeds = access.node.feeds().await?;
    Ok(HttpResponse::Ok().insert_header(("cache-control", "no-store")).json(FeedList { feeds }))
}

pub const DELETE_FEED: Endpoint = Endpoint {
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
            .response(204, "The feed no longer exists")
            .problems(&[ProblemKind::NotFound, ProblemKind::OriginNotAllowed])
    },
};

async fn delete(name: Path<String>, access: Access) -> Result<HttpResponse, HttpProblem> {
    access.authorize()?;
    let feed = FeedName::new(&name).ok_or_else(|| {
        let detail = format!("`{:.80}` is not a feed name", name.as_str());
        Problem::new(ProblemKind::NotFound, detail)
            .with_hint("list the feeds with `GET /api/v1/feeds`")
    })?;
    access.node.delete_feed(feed).await?;
    Ok(HttpResponse::NoContent().finish())
}
