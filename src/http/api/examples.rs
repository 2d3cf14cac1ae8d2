//! `GET /examples/{file}`: real-world example systems as Matrix Market files, for the start page
//! and any other client.

use actix_web::HttpResponse;
use actix_web::http::Method;
use actix_web::web::Path;

use crate::http::access::AccessRule;
use crate::http::endpoint::Endpoint;
use crate::http::error::HttpProblem;
use crate::http::openapi::Tag;
use crate::protocol::problem::{Problem, ProblemKind};

/// The example power grid systems that the server offers for download: the name and Matrix Market
/// text of each matrix and right-hand side file.
const FILES: [(&str, &str); 4] = [
    ("ieee118.mtx", include_str!("../../../scenarios/systems/ieee118.mtx")),
    ("ieee118_b.mtx", include_str!("../../../scenarios/systems/ieee118_b.mtx")),
    ("case9241pegase.mtx", include_str!("../../../scenarios/systems/case9241pegase.mtx")),
    ("case9241pegase_b.mtx", include_str!("../../../scenarios/systems/case9241pegase_b.mtx")),
];

pub const GET_EXAMPLE: Endpoint = Endpoint {
    method: Method::GET,
    path: "/examples/{file}",
    access: AccessRule::PUBLIC,
    handler: |route| route.to(example),
    operation: |operation| {
        operation
            .named("getExample", Tag::Server, "Download an example system")
            .description(&format!("Available files: {}.", file_names().join(", ")))
            .text(200, "text/plain", "A Matrix Market file")
            .problems(&[ProblemKind::NotFound])
    },
};

async fn example(file: Path<String>) -> Result<HttpResponse, HttpProblem> {
    let found = FILES.into_iter().find(|(name, _)| *name == file.as_str());
    let (_, text) = found.ok_or_else(|| {
        Problem::new(ProblemKind::NotFound, "unknown example file")
            .with_hint(format!("use one of: {}", file_names().join(", ")))
    })?;
    Ok(HttpResponse::Ok()
        .content_type("text/plain; charset=utf-8")
        .insert_header(("cache-control", "no-cache"))
        .body(text))
}

fn file_names() -> [&'static str; FILES.len()] {
    FILES.map(|(name, _)| name)
}
