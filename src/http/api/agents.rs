//! Agents join, are listed and are removed. Their reports come where updates do, in `costs`.

use actix_web::web::{Path, Payload};
use actix_web::{HttpRequest, HttpResponse};

use crate::http::access::Access;
use crate::http::error::HttpProblem;
use crate::http::request::body::{BodyKind, kind_of};
use crate::http::request::negotiation::negotiate;
use crate::node::AgentError;
use crate::policy::access::Right;
use crate::protocol::agents::{Introduction, roster_problem, roster_to_json};

/// `POST /api/v1/swarm/join`.
pub async fn join(
    request: HttpRequest,
    payload: Payload,
    access: Access,
) -> Result<HttpResponse, HttpProblem> {
    negotiate(&request, &["application/json"])?;
    access.node.require(Right::Change)?;
    let (_, encoding) = kind_of(&request, &[BodyKind::Json])?;
    let bytes_of = |text: &[u8]| text.len() as u64;
    let agent = access
        .intake
        .receive_whole(&request, payload, encoding, bytes_of, Introduction::from_json)
        .await?;
    access.confirm().await?;
    access.node.join(&agent.name, agent.key).await.map_err(|error| problem(&agent.name, error))?;
    Ok(HttpResponse::Ok().json(agent.welcome(access.node.has_listed_agents())))
}

/// `GET /api/v1/swarm/agents`.
pub async fn list(request: HttpRequest, access: Access) -> Result<HttpResponse, HttpProblem> {
    negotiate(&request, &["application/json"])?;
    let agents = roster_to_json(&*access.node.agents().await?, access.node.has_listed_agents());
    Ok(HttpResponse::Ok().insert_header(("cache-control", "no-store")).json(agents))
}

/// `DELETE /api/v1/swarm/agents/{node_id}`.
pub async fn remove(name: Path<String>, access: Access) -> Result<HttpResponse, HttpProblem> {
    access.node.remove_agent(&name).await.map_err(|error| problem(&name, error))?;
    Ok(HttpResponse::NoContent().finish())
}

fn problem(name: &str, error: AgentError) -> HttpProblem {
    match error {
        AgentError::Refused(refusal) => roster_problem(name, &refusal).into(),
        AgentError::Node(error) => error.into(),
    }
}
