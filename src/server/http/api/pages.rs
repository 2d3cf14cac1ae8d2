//! Human-readable pages and their scripts: the start page, the status page, the API reference and
//! the explanations of problem types.

use std::sync::LazyLock;

use actix_web::HttpResponse;
use actix_web::http::Method;
use actix_web::http::header::{CACHE_CONTROL, CONTENT_SECURITY_POLICY, ContentType};
use actix_web::web::Path;
use weir_protocol::problem::{Problem, ProblemKind};

use crate::access::AccessRule;
use crate::endpoint::Endpoint;
use crate::error::HttpProblem;
use crate::transport::text_body::static_text_body;

const START_PAGE: &str = include_str!("../../../../dashboards/start.html");
const STATUS_PAGE: &str = include_str!("../../../../dashboards/status.html");

/// Expands to the path and contents of a file in `dashboards`.
macro_rules! asset {
    ($file:literal) => {
        ($file, include_str!(concat!("../../../../dashboards/", $file)))
    };
}

/// The modules and style sheets of the start page and the status page.
const ASSETS: &[(&str, &str)] = &[
    asset!("common/access.js"),
    asset!("common/dom.js"),
    asset!("common/elements.css"),
    asset!("common/elements.js"),
    asset!("common/format.js"),
    asset!("start/agents.js"),
    asset!("start/alarm_log.js"),
    asset!("start/alarms.js"),
    asset!("start/axes.js"),
    asset!("start/backend.js"),
    asset!("start/causes.js"),
    asset!("start/chart.js"),
    asset!("start/doubtful_inputs.js"),
    asset!("start/editor.js"),
    asset!("start/events.js"),
    asset!("start/examples.js"),
    asset!("start/main.js"),
    asset!("start/network.js"),
    asset!("start/past.js"),
    asset!("start/past_state.js"),
    asset!("start/past_tables.js"),
    asset!("start/picture.js"),
    asset!("start/screening.js"),
    asset!("start/session.js"),
    asset!("start/session_list.js"),
    asset!("start/snippets.js"),
    asset!("start/style.css"),
    asset!("start/swarm.js"),
    asset!("start/upload.js"),
    asset!("status/main.js"),
    asset!("status/nodes.js"),
    asset!("status/style.css"),
    asset!("status/views.js"),
];

/// Expands to the path and contents of a source file of the JavaScript package.
macro_rules! module {
    ($file:literal) => {
        ($file, include_str!(concat!("../../../../clients/javascript/src/", $file)))
    };
}

/// The JavaScript package without `weir.wasm`, so that the server builds with Rust alone.
const CLIENT_MODULES: &[(&str, &str)] = &[
    module!("blake3.js"),
    module!("bytes.js"),
    module!("edits.js"),
    module!("errors.js"),
    module!("index.js"),
    module!("input.js"),
    module!("input_times.js"),
    module!("latest.js"),
    module!("local.js"),
    module!("named_inputs.js"),
    module!("network.js"),
    module!("remote.js"),
    module!("remote/agents.js"),
    module!("remote/alarms.js"),
    module!("remote/certificates.js"),
    module!("remote/encoding.js"),
    module!("remote/http.js"),
    module!("remote/live.js"),
    module!("remote/problems.js"),
    module!("remote/queries.js"),
    module!("remote/replica.js"),
    module!("remote/session.js"),
    module!("remote/solution.js"),
    module!("remote/subscription.js"),
    module!("remote/updates.js"),
    module!("rules.js"),
    module!("signals.js"),
    module!("spelling.js"),
    module!("wasm.js"),
];

const DOCS_PAGE: &str = include_str!("../../../../dashboards/docs.html");

/// A Content Security Policy that forbids loading anything from other origins.
const SAME_ORIGIN_CSP: &str = "default-src 'none'; script-src 'self' 'unsafe-inline'; style-src \
     'self' 'unsafe-inline'; img-src data:; connect-src 'self'; base-uri 'none'; form-action 'none'; \
     frame-ancestors 'none'";

pub(crate) const GET_START_PAGE: Endpoint = Endpoint {
    method: Method::GET,
    path: "/",
    access: AccessRule::PUBLIC,
    handler: |route| route.to(start_page),
    operation: |operation| operation.text(200, "text/html", "The start page"),
};

pub(crate) const HEAD_START_PAGE: Endpoint = Endpoint {
    method: Method::HEAD,
    path: "/",
    access: AccessRule::PUBLIC,
    handler: |route| route.to(start_page),
    operation: |operation| operation.response(200, "The page exists"),
};

async fn start_page() -> HttpResponse {
    html_response(START_PAGE)
}

pub(crate) const GET_STATUS_PAGE: Endpoint = Endpoint {
    method: Method::GET,
    path: "/status",
    access: AccessRule::PUBLIC,
    handler: |route| route.to(status_page),
    operation: |operation| operation.text(200, "text/html", "The status page"),
};

async fn status_page() -> HttpResponse {
    html_response(STATUS_PAGE)
}

pub(crate) const GET_DOCS: Endpoint = Endpoint {
    method: Method::GET,
    path: "/api/v1/docs",
    access: AccessRule::PUBLIC,
    handler: |route| route.to(docs),
    operation: |operation| operation.text(200, "text/html", "The API reference"),
};

async fn docs() -> HttpResponse {
    html_response(DOCS_PAGE)
}

pub(crate) const GET_DOCS_SCRIPT: Endpoint = Endpoint {
    method: Method::GET,
    path: "/api/v1/docs/scalar.js",
    access: AccessRule::PUBLIC,
    handler: |route| route.to(docs_script),
    operation: |operation| operation.text(200, "text/javascript", "The script"),
};

async fn docs_script() -> HttpResponse {
    static SCRIPT: LazyLock<String> = LazyLock::new(|| {
        let bytes = scalar_api_reference::get_asset("scalar.js");
        String::from_utf8(bytes.expect("the crate embeds its script")).expect("the script is UTF-8")
    });
    HttpResponse::Ok()
        .content_type("text/javascript; charset=utf-8")
        .insert_header((CACHE_CONTROL, "max-age=3600"))
        .body(static_text_body(&SCRIPT))
}

pub(crate) const GET_CLIENT_MODULE: Endpoint = Endpoint {
    method: Method::GET,
    path: "/client/{path}",
    access: AccessRule::PUBLIC,
    handler: |route| route.to(client_module),
    operation: |operation| {
        operation.text(200, "text/javascript", "The module").problems(&[ProblemKind::NotFound])
    },
};

async fn client_module(path: Path<String>) -> Result<HttpResponse, HttpProblem> {
    let found = CLIENT_MODULES.iter().find(|(file, _)| *file == path.as_str());
    let (file, text) = found.ok_or_else(|| {
        Problem::new(ProblemKind::NotFound, "unknown module")
            .with_hint("import `/client/index.js`; the server does not have `weir.wasm`")
    })?;
    Ok(file_response(file, text))
}

pub(crate) const GET_PAGE_ASSET: Endpoint = Endpoint {
    method: Method::GET,
    path: "/pages/{path}",
    access: AccessRule::PUBLIC,
    handler: |route| route.to(page_asset),
    operation: |operation| {
        operation
            .text(200, "text/javascript", "A module or style sheet of the pages")
            .typed_content::<String>(200, "text/css")
            .problems(&[ProblemKind::NotFound])
    },
};

async fn page_asset(path: Path<String>) -> Result<HttpResponse, HttpProblem> {
    let found = ASSETS.iter().find(|(file, _)| *file == path.as_str());
    let (file, text) = found.ok_or_else(|| Problem::new(ProblemKind::NotFound, "unknown file"))?;
    Ok(file_response(file, text))
}

fn file_response(file: &str, text: &'static str) -> HttpResponse {
    let media_type = if file.ends_with(".css") { "text/css" } else { "text/javascript" };
    HttpResponse::Ok()
        .content_type(format!("{media_type}; charset=utf-8"))
        .insert_header((CACHE_CONTROL, "no-cache"))
        .body(text)
}

fn html_response(text: &'static str) -> HttpResponse {
    HttpResponse::Ok()
        .insert_header(ContentType::html())
        .insert_header((CONTENT_SECURITY_POLICY, SAME_ORIGIN_CSP))
        .body(static_text_body(text))
}

pub(crate) const GET_PROBLEM: Endpoint = Endpoint {
    method: Method::GET,
    path: "/problems/{code}",
    access: AccessRule::PUBLIC,
    handler: |route| route.to(problem),
    operation: |operation| {
        operation.text(200, "text/plain", "The explanation").problems(&[ProblemKind::NotFound])
    },
};

async fn problem(code: Path<String>) -> Result<HttpResponse, HttpProblem> {
    let kind = ProblemKind::ALL.into_iter().find(|kind| kind.code() == code.as_str());
    let kind = kind.ok_or_else(|| {
        let known: Vec<&str> = ProblemKind::ALL.into_iter().map(ProblemKind::code).collect();
        Problem::new(ProblemKind::NotFound, "unknown problem type")
            .with_hint(format!("use one of: {}", known.join(", ")))
    })?;
    let text = format!(
        "{}\n\n{}\n\nStatus {}, type /problems/{}\n",
        kind.title(),
        kind.explanation(),
        kind.status(),
        kind.code()
    );
    Ok(HttpResponse::Ok().insert_header(ContentType::plaintext()).body(text))
}
