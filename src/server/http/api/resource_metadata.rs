//! OAuth protected resource metadata (RFC 9728), from which an MCP client learns where to get a
//! token.

use actix_web::http::Method;
use actix_web::http::header::{HeaderValue, WWW_AUTHENTICATE};
use actix_web::web::Data;
use actix_web::{HttpRequest, HttpResponse};
use schemars::JsonSchema;
use serde::Serialize;
use weir_policy::access::Permission;
use weir_protocol::problem::{Problem, ProblemKind};

use crate::access::{AccessControl, AccessRule};
use crate::endpoint::Endpoint;
use crate::error::HttpProblem;
use crate::request::params::base_url;

pub const MCP_PATH: &str = "/mcp";

pub(crate) const GET_METADATA: Endpoint = Endpoint {
    method: Method::GET,
    path: "/.well-known/oauth-protected-resource",
    access: AccessRule::PUBLIC,
    handler: |route| route.to(metadata),
    operation: |operation| {
        operation.json::<ResourceMetadata>(200, "The metadata").problems(&[ProblemKind::NotFound])
    },
};

pub(crate) const GET_MCP_METADATA: Endpoint =
    Endpoint { path: "/.well-known/oauth-protected-resource/mcp", ..GET_METADATA };

/// Where to get an OAuth token for a resource (RFC 9728).
#[derive(Serialize, JsonSchema)]
struct ResourceMetadata {
    resource: String,
    /// The token issuers that the server trusts.
    authorization_servers: Vec<String>,
    scopes_supported: Vec<String>,
    bearer_methods_supported: Vec<&'static str>,
}

async fn metadata(
    request: HttpRequest,
    control: Data<AccessControl>,
) -> Result<HttpResponse, HttpProblem> {
    let authorization_servers = control.issuers();
    if authorization_servers.is_empty() {
        let problem = Problem::new(ProblemKind::NotFound, "the server has no token issuer");
        return Err(problem.with_hint("send an API key as `Authorization: Bearer KEY`").into());
    }
    let path = if request.path().ends_with(MCP_PATH) { MCP_PATH } else { "" };
    let scopes = [Permission::Read, Permission::Change, Permission::Solve];
    Ok(HttpResponse::Ok().json(ResourceMetadata {
        resource: base_url(&request) + path,
        authorization_servers,
        scopes_supported: scopes.map(|permission| format!("weir:{permission}")).into(),
        bearer_methods_supported: vec!["header"],
    }))
}

/// Adds the URL of the metadata of `/mcp` to a response's challenge, if an issuer is configured.
pub fn add_to_challenge(request: &HttpRequest, response: &mut HttpResponse) {
    let has_issuer = || {
        request
            .app_data::<Data<AccessControl>>()
            .is_some_and(|control| !control.issuers().is_empty())
    };
    let Some(challenge) = response.headers_mut().get_mut(WWW_AUTHENTICATE).filter(|_| has_issuer())
    else {
        return;
    };
    let parameter =
        format!(", resource_metadata=\"{}{}\"", base_url(request), GET_MCP_METADATA.path);
    if let Ok(extended) =
        HeaderValue::from_bytes(&[challenge.as_bytes(), parameter.as_bytes()].concat())
    {
        *challenge = extended;
    }
}
