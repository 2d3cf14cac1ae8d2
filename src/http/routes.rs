//! Which address is served by what. Everything that is not in this table is a 404, every method that
//! is not in its line a 405 with `Allow`.

use actix_web::http::Method;
use actix_web::web::{self, ServiceConfig};
use actix_web::{HttpRequest, ResponseError, Route};

use crate::http::api::{
    agents, certificate, costs, entries, examples, pages, picture, sessions, solution,
    solve_stream, swarm, verify,
};
use crate::http::error::{HttpProblem, method_not_allowed};
use crate::http::{openapi, websocket};
use crate::protocol::problem::{Problem, ProblemKind};

/// An address, and by which methods it is served.
struct Resource {
    path: &'static str,
    methods: Vec<(Method, Route)>,
}

/// Every resource.
fn resources() -> Vec<Resource> {
    let resource = |path, methods| Resource { path, methods };
    vec![
        // One after the other is tried for each request. That took a third of the time of a change.
        resource(
            "/api/v1/sessions/{id}/costs",
            vec![(Method::POST, web::post().to(costs::of_session))],
        ),
        resource(
            "/api/v1/sessions/{id}/solution",
            vec![(Method::GET, web::get().to(solution::solution))],
        ),
        resource(
            "/api/v1/sessions/{id}/stream",
            vec![(Method::GET, web::get().to(sessions::listen))],
        ),
        resource(
            "/api/v1/sessions/{id}",
            vec![
                (Method::GET, web::get().to(sessions::status)),
                (Method::DELETE, web::delete().to(sessions::delete)),
            ],
        ),
        resource(
            "/",
            vec![
                (Method::GET, web::get().to(pages::start)),
                (Method::HEAD, web::head().to(pages::start)),
            ],
        ),
        resource("/livez", vec![(Method::GET, web::get().to(sessions::livez))]),
        resource("/readyz", vec![(Method::GET, web::get().to(sessions::readyz))]),
        resource("/examples/{file}", vec![(Method::GET, web::get().to(examples::example))]),
        resource("/problems/{code}", vec![(Method::GET, web::get().to(pages::problem))]),
        resource("/ws/solver", vec![(Method::GET, web::get().to(websocket::open))]),
        resource(
            "/api/v1/solve-stream",
            vec![
                (Method::POST, web::post().to(solve_stream::solve_stream)),
                (Method::GET, web::get().to(websocket::open)),
            ],
        ),
        resource("/api/v1/entries", vec![(Method::POST, web::post().to(entries::entries))]),
        resource("/api/v1/verify", vec![(Method::POST, web::post().to(verify::verify))]),
        resource("/api/v1/sessions", vec![(Method::POST, web::post().to(sessions::create))]),
        resource(
            "/api/v1/sessions/{id}/picture",
            vec![(Method::GET, web::get().to(picture::picture))],
        ),
        resource(
            "/api/v1/sessions/{id}/residuals",
            vec![(Method::GET, web::get().to(sessions::residuals))],
        ),
        resource(
            "/api/v1/sessions/{id}/certificate",
            vec![(Method::GET, web::get().to(certificate::certificate))],
        ),
        resource(
            "/api/v1/sessions/{id}/link",
            vec![(Method::POST, web::post().to(sessions::link))],
        ),
        resource("/api/v1/swarm", vec![(Method::GET, web::get().to(swarm::swarm))]),
        resource(
            "/api/v1/swarm/costs",
            vec![(Method::POST, web::post().to(costs::of_any_session))],
        ),
        resource("/api/v1/swarm/join", vec![(Method::POST, web::post().to(agents::join))]),
        resource("/api/v1/swarm/agents", vec![(Method::GET, web::get().to(agents::list))]),
        resource(
            "/api/v1/swarm/agents/{node_id}",
            vec![(Method::DELETE, web::delete().to(agents::remove))],
        ),
        resource("/api/v1/status", vec![(Method::GET, web::get().to(sessions::node_status))]),
        resource("/api/v1/status/{id}", vec![(Method::GET, web::get().to(sessions::status))]),
        resource(
            "/api/v1/health",
            vec![
                (Method::GET, web::get().to(sessions::health)),
                (Method::HEAD, web::head().to(sessions::health)),
            ],
        ),
        resource("/api/v1/openapi.json", vec![(Method::GET, web::get().to(openapi::document))]),
        resource("/api/v1/docs", vec![(Method::GET, web::get().to(pages::docs))]),
    ]
}

/// Registers every resource.
pub fn register(config: &mut ServiceConfig) {
    for Resource { path, methods } in resources() {
        let allowed: Vec<&str> = methods.iter().map(|(method, _)| method.as_str()).collect();
        let allowed = allowed.join(", ");
        let resource = methods
            .into_iter()
            .fold(web::resource(path), |resource, (_, route)| resource.route(route));
        let refuse = move || std::future::ready(method_not_allowed(&allowed));
        config.service(resource.default_service(web::to(refuse)));
    }
    config.default_service(web::to(not_found));
    // A wrong path segment or query string never reaches a handler otherwise.
    config.app_data(web::PathConfig::default().error_handler(|error, _| {
        HttpProblem::from(Problem::new(ProblemKind::NotFound, error.to_string())).into()
    }));
}

async fn not_found(request: HttpRequest) -> actix_web::HttpResponse {
    let path: String = request.path().chars().take(100).collect();
    let detail = format!("there is nothing at `{path}`");
    HttpProblem::from(
        Problem::new(ProblemKind::NotFound, detail).with_way_out("`GET /` lists what there is"),
    )
    .error_response()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn what_is_served_is_described_and_nothing_else() {
        let served: BTreeSet<(String, String)> = resources()
            .into_iter()
            .flat_map(|Resource { path, methods }| {
                let named = move |(method, _): (Method, Route)| {
                    (path.to_owned(), method.as_str().to_ascii_lowercase())
                };
                methods.into_iter().map(named)
            })
            .collect();
        let paths = openapi::DOCUMENT["paths"].as_object().unwrap();
        let described = paths.iter().flat_map(|(path, methods)| {
            let methods = methods.as_object().unwrap().keys();
            methods.map(move |method| (path.clone(), method.clone()))
        });
        assert_eq!(served, described.collect());
    }
}
