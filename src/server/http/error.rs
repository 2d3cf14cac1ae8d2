//! Conversion of problem documents to HTTP responses.

use std::fmt;

use actix_web::http::StatusCode;
use actix_web::http::header::{
    ALLOW, CACHE_CONTROL, CONTENT_TYPE, HeaderValue, RETRY_AFTER, SEC_WEBSOCKET_VERSION, UPGRADE,
    WWW_AUTHENTICATE,
};
use actix_web::{HttpResponse, ResponseError};
use weir_protocol::problem::{Problem, ProblemKind};

/// A [`Problem`] that handlers can return as an HTTP error response.
#[derive(Debug)]
pub struct HttpProblem(pub Box<Problem>);

impl<E: Into<Problem>> From<E> for HttpProblem {
    fn from(error: E) -> Self {
        Self(Box::new(error.into()))
    }
}

impl fmt::Display for HttpProblem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.detail)
    }
}

impl ResponseError for HttpProblem {
    fn status_code(&self) -> StatusCode {
        StatusCode::from_u16(self.0.kind.status())
            .expect("every problem kind has a valid status code")
    }

    fn error_response(&self) -> HttpResponse {
        let mut response = HttpResponse::build(self.status_code());
        response.insert_header((CONTENT_TYPE, "application/problem+json"));
        response.insert_header((CACHE_CONTROL, "no-store"));
        if self.0.kind == ProblemKind::UpgradeRequired {
            response.insert_header((UPGRADE, "websocket"));
            response.insert_header((SEC_WEBSOCKET_VERSION, "13"));
        }
        if let Some(challenge) = auth_challenge(&self.0) {
            response.insert_header((WWW_AUTHENTICATE, challenge));
        }
        if let Some(retry_after) = self.0.retry_after {
            response.insert_header((RETRY_AFTER, retry_after.as_secs_f64().ceil().to_string()));
        }
        // For the metrics and the log.
        response.extensions_mut().insert(self.0.kind);
        response.body(self.0.to_json())
    }
}

/// Returns the `WWW-Authenticate` challenge for an authentication or permission error (RFC 6750
/// §3).
fn auth_challenge(problem: &Problem) -> Option<String> {
    match problem.kind {
        ProblemKind::AuthenticationRequired => Some("Bearer realm=\"weir\"".to_owned()),
        ProblemKind::InvalidCredentials => {
            Some("Bearer realm=\"weir\", error=\"invalid_token\"".to_owned())
        }
        ProblemKind::InsufficientPermissions => {
            problem.extensions.as_ref()?.required_permission.map(|permission| {
                format!(
                    "Bearer realm=\"weir\", error=\"insufficient_scope\", scope=\"weir:{permission}\""
                )
            })
        }
        _ => None,
    }
}

/// Returns a 405 response whose `Allow` header is `allowed`.
pub fn method_not_allowed(allowed: &str) -> HttpResponse {
    let detail = format!("unsupported HTTP method for this endpoint; use one of: {allowed}");
    let problem = HttpProblem::from(Problem::new(ProblemKind::MethodNotAllowed, detail));
    let mut response = problem.error_response();
    let value = HeaderValue::from_str(allowed).expect("method names are valid in a header");
    response.headers_mut().insert(ALLOW, value);
    response
}
