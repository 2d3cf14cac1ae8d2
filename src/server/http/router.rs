//! The list of all endpoints, from which both the routes and the OpenAPI document are built. Any
//! other path gets 404, and any other method 405 with `Allow`.

use std::sync::LazyLock;

use actix_web::http::Method;
use actix_web::web::{self, Data, ServiceConfig};
use actix_web::{HttpRequest, HttpResponse, ResponseError};
use serde_json::{Value, json};
use weir_protocol::json::schema::Components;
use weir_protocol::problem::{Problem, ProblemKind};

use crate::access::{AccessControl, AccessRule, AccessRules};
use crate::api::settlement::NO_SOLUTION;
use crate::api::*;
use crate::endpoint::Endpoint;
use crate::error::{HttpProblem, method_not_allowed};
use crate::openapi::{self, Operation, Tag};
use crate::transport::text_body::static_text_body;
use crate::websocket;

/// The endpoints that the API reference lists. Paths are matched in this order, so the most
/// frequently used come first.
static LISTED: &[Endpoint] = &[
    costs::UPDATE_COSTS,
    inputs::SET_INPUTS,
    solution::GET_SOLUTION,
    subscribe::SUBSCRIBE,
    subscribe::SUBSCRIBE_TO_ENTRIES,
    sessions::GET_SESSION,
    solve_stream::SOLVE,
    sessions::CREATE_SESSION,
    websocket::OPEN_SOCKET,
    certificate::GET_CERTIFICATE,
    sessions::GET_RESIDUALS,
    system::GET_SYSTEM,
    system::REPLACE_SYSTEM,
    inputs::GET_INPUTS,
    alarms::GET_ALARMS,
    outputs::GET_OUTPUTS,
    outputs::REPLACE_OUTPUTS,
    output_metrics::GET_OUTPUT_METRICS,
    history::GET_HISTORY,
    history::REPLAY_HISTORY,
    history::GET_CAUSES,
    options::GET_OPTIONS,
    options::CHANGE_OPTIONS,
    block_solve::SOLVE_BLOCK,
    what_if::WHAT_IF,
    sensitivities::GET_SENSITIVITIES,
    picture::GET_PICTURE,
    sessions::CREATE_LINK,
    sessions::DELETE_SESSION,
    sessions::LIST_SESSIONS,
    sessions::GET_OVERVIEW,
    backup::EXPORT_SESSION,
    backup::IMPORT_SESSION,
    backup::EXPORT_FEED,
    backup::IMPORT_FEED,
    backup::IMPORT_AGENT_KEYS,
    backup::GET_MANIFEST,
    swarm::GET_SWARM,
    costs::UPDATE_SWARM_COSTS,
    feeds::LIST_FEEDS,
    feeds::DELETE_FEED,
    agents::JOIN_SWARM,
    agents::REMOVE_MEMBER,
    agents::LIST_AGENTS,
    agents::REMOVE_AGENT,
    entries::GET_ENTRIES,
    verify::VERIFY,
    monitoring::GET_METRICS,
    monitoring::GET_CLUSTER,
    health::GET_LIVENESS,
    health::GET_HEALTH,
    GET_OPENAPI,
];

/// The endpoints that the API reference omits: aliases of listed ones, pages with their files, and
/// OAuth metadata.
static UNLISTED: &[Endpoint] = &[
    websocket::UPGRADE_TO_SOCKET,
    sessions::GET_STATUS,
    health::HEAD_HEALTH,
    health::GET_ROOT_HEALTH,
    health::HEAD_ROOT_HEALTH,
    Endpoint { method: Method::HEAD, operation: describe_head, ..health::GET_LIVENESS },
    Endpoint { method: Method::HEAD, operation: describe_head, ..monitoring::GET_METRICS },
    Endpoint { method: Method::HEAD, operation: describe_session_head, ..sessions::GET_SESSION },
    Endpoint { method: Method::HEAD, operation: describe_solution_head, ..solution::GET_SOLUTION },
    pages::GET_DOCS,
    pages::GET_DOCS_SCRIPT,
    pages::GET_START_PAGE,
    pages::HEAD_START_PAGE,
    pages::GET_STATUS_PAGE,
    pages::GET_CLIENT_MODULE,
    pages::GET_PAGE_ASSET,
    examples::GET_EXAMPLE,
    pages::GET_PROBLEM,
    resource_metadata::GET_METADATA,
    resource_metadata::GET_MCP_METADATA,
];

fn describe_head(operation: Operation<'_>) -> Operation<'_> {
    operation.response(200, "The headers of the response to `GET`")
}

fn describe_session_head(operation: Operation<'_>) -> Operation<'_> {
    describe_head(operation).problems(&[ProblemKind::UnknownSession])
}

fn describe_solution_head(operation: Operation<'_>) -> Operation<'_> {
    describe_session_head(operation).problems(NO_SOLUTION)
}

fn all_endpoints() -> impl Iterator<Item = &'static Endpoint> {
    LISTED.iter().chain(UNLISTED)
}

/// Another path for an endpoint, for monitoring systems that expect it there.
#[derive(Debug, Clone)]
pub struct PathAlias {
    pub alias: String,
    path: &'static str,
}

impl PathAlias {
    /// Creates an alias for the endpoint at `path`.
    ///
    /// # Errors
    /// Returns a message if `alias` is not a plain path, or could be that of another endpoint.
    pub fn new(alias: &str, path: &'static str) -> Result<Self, String> {
        let is_segment = |segment: &str| {
            !segment.is_empty()
                && segment.chars().all(|c| c.is_ascii_alphanumeric() || "_-".contains(c))
        };
        if !alias.strip_prefix('/').is_some_and(|rest| rest.split('/').all(is_segment)) {
            return Err(format!("expected a path of letters, digits, `_` and `-`, such as {path}"));
        }
        let root = |path: &str| path.split('/').nth(1).unwrap_or_default().to_owned();
        let mut taken = all_endpoints().map(|endpoint| endpoint.path).chain(["/mcp"]);
        if alias != path && taken.any(|other| other != path && root(other) == root(alias)) {
            Err(format!("expected a path outside /{}, which weir uses", root(alias)))
        } else {
            Ok(Self { alias: alias.to_owned(), path })
        }
    }
}

/// Adds the routes of all API endpoints to the actix application, with a 404 handler for any other
/// path.
pub(crate) fn register(config: &mut ServiceConfig, aliases: &[PathAlias]) {
    let mut paths = vec![];
    // Routes are tried in order, and one with parameters costs a search with a regular expression.
    let mut endpoints = Vec::from_iter(all_endpoints());
    endpoints.sort_by_key(|endpoint| endpoint.path.contains('{'));
    for Endpoint { path, .. } in endpoints {
        if !paths.contains(path) {
            paths.push(path);
            config.service(resource(path, path));
        }
    }

    for PathAlias { alias, path } in aliases.iter().filter(|entry| entry.alias != entry.path) {
        config.service(resource(alias, path));
    }

    config.default_service(web::to(not_found));
    // Otherwise actix responds to an invalid path segment with its own error format.
    config.app_data(web::PathConfig::default().error_handler(|error, _| {
        let problem = Problem::new(ProblemKind::NotFound, format!("invalid path: {error}"));
        HttpProblem::from(problem.with_hint("see the API reference at `/api/v1/docs`")).into()
    }));
}

/// Returns the resource that serves the endpoints of `path` at `route`.
fn resource(route: &str, path: &'static str) -> actix_web::Resource {
    let endpoints = || all_endpoints().filter(|endpoint| endpoint.path == path);
    let allowed = Vec::from_iter(endpoints().map(|endpoint| endpoint.method.as_str())).join(", ");
    let reject_method = move || std::future::ready(method_not_allowed(&allowed));

    let by_method =
        endpoints().map(|endpoint| (endpoint.method.clone(), endpoint.access)).collect();
    let rules = AccessRules { path, by_method };
    let routes =
        endpoints().map(|endpoint| (endpoint.handler)(web::method(endpoint.method.clone())));

    // OpenAPI has no notation for a parameter that can contain slashes.
    let route = route.replace("{path}", "{path:.*}");
    let resource = web::resource(route).app_data(rules).default_service(web::to(reject_method));
    routes.fold(resource, actix_web::Resource::route)
}

async fn not_found(request: HttpRequest) -> HttpResponse {
    let path: String = request.path().chars().take(100).collect();
    let problem = Problem::new(ProblemKind::NotFound, format!("no endpoint at `{path}`"));
    HttpProblem::from(problem.with_hint("see the API reference at `/api/v1/docs`")).error_response()
}

/// The OpenAPI document of a server that requires authentication.
pub static OPENAPI_DOCUMENT: LazyLock<Value> = LazyLock::new(|| describe(LISTED.iter()));

/// Like [`OPENAPI_DOCUMENT`], but with the unlisted endpoints too. It is not served: the tests check
/// every route against it.
pub static ALL_ROUTES_DOCUMENT: LazyLock<Value> = LazyLock::new(|| describe(all_endpoints()));

fn describe(endpoints: impl Iterator<Item = &'static Endpoint>) -> Value {
    let mut paths = json!({});
    let mut components = Components::default();
    for Endpoint { method, path, access, operation, .. } in endpoints {
        let operation = operation(Operation::new(method, path, *access, &mut components));
        paths[path][method.as_str().to_ascii_lowercase()] = operation.into_json();
    }
    openapi::document(paths, components)
}

const GET_OPENAPI: Endpoint = Endpoint {
    method: Method::GET,
    path: "/api/v1/openapi.json",
    access: AccessRule::PUBLIC,
    handler: |route| route.to(openapi_json),
    operation: |operation| {
        operation
            .named("getOpenApi", Tag::Server, "Get the OpenAPI document")
            .description("Returns this API description in OpenAPI 3.1 format.")
            .response(200, "The OpenAPI document")
            .content(200, "application/json", json!({ "type": "object" }))
    },
};

async fn openapi_json(control: Data<AccessControl>) -> HttpResponse {
    static WITH_AUTH: LazyLock<String> = LazyLock::new(|| OPENAPI_DOCUMENT.to_string());
    static WITHOUT_AUTH: LazyLock<String> =
        LazyLock::new(|| openapi::without_security(OPENAPI_DOCUMENT.clone()).to_string());
    let text = if control.is_disabled() { &WITHOUT_AUTH } else { &WITH_AUTH };
    HttpResponse::Ok()
        .content_type("application/json")
        .insert_header(("cache-control", "no-cache"))
        .body(static_text_body(text))
}
