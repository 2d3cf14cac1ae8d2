//! `GET /examples/{file}`: real-world power grids as networks, for the start page and any other
//! client.

use actix_web::HttpResponse;
use actix_web::http::Method;
use actix_web::web::Path;
use weir_protocol::problem::{Problem, ProblemKind};
use weir_protocol::solve::SolveBody;

use crate::access::AccessRule;
use crate::endpoint::Endpoint;
use crate::error::HttpProblem;

/// The name and text of each file, which is the body of a request that creates a session.
const FILES: [(&str, &str); 2] = [
    ("ieee118.json", include_str!("../../../../scenarios/systems/ieee118.json")),
    ("case9241pegase.json", include_str!("../../../../scenarios/systems/case9241pegase.json")),
];

pub(crate) const GET_EXAMPLE: Endpoint = Endpoint {
    method: Method::GET,
    path: "/examples/{file}",
    access: AccessRule::PUBLIC,
    handler: |route| route.to(example),
    operation: |operation| {
        let schema = operation.components.request::<SolveBody>();
        operation
            .response(200, "A request that creates the grid as a network, in MW")
            .content(200, "application/json", schema)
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
        .content_type("application/json")
        .insert_header(("cache-control", "no-cache"))
        .body(text.trim_end()))
}

fn file_names() -> [&'static str; FILES.len()] {
    FILES.map(|(name, _)| name)
}
