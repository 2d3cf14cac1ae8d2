//! Endpoints that register, list and remove agents. Agents send their reports to the endpoints in
//! `costs`.

use actix_web::http::Method;
use actix_web::web::{Path, Payload};
use actix_web::{HttpRequest, HttpResponse};
use weir_node::AgentError;
use weir_policy::access::Permission;
use weir_protocol::agents::{
    AgentList, AgentRegistration, JoinRequest, JoinResponse, roster_problem, roster_to_json,
};
use weir_protocol::parse::decoded_bytes;
use weir_protocol::problem::ProblemKind;

use crate::access::{Access, AccessRule};
use crate::api::download::reserved_json;
use crate::endpoint::Endpoint;
use crate::error::HttpProblem;
use crate::openapi::Tag;
use crate::request::body::{BodyKind, content_format};
use crate::request::negotiation::negotiate;

pub(crate) const JOIN_SWARM: Endpoint = Endpoint {
    method: Method::POST,
    path: "/api/v1/swarm/join",
    access: AccessRule::requires(Permission::Change),
    handler: |route| route.to(join),
    operation: |operation| {
        use ProblemKind::*;
        operation
            .named("joinSwarm", Tag::Updates, "Register an agent")
            .description(
                "Registers the key that verifies an agent's signed cost reports on every node. \
                 Unsigned reports need no registration. Registering again with the same key is \
                 idempotent.",
            )
            .typed_body::<JoinRequest>("application/json")
            .json::<JoinResponse>(200, "The agent is registered")
            .problems(&[AgentConflict, TooManyAgents, AgentListReadOnly, InsufficientMemory])
    },
};

async fn join(
    request: HttpRequest,
    payload: Payload,
    access: Access,
) -> Result<HttpResponse, HttpProblem> {
    negotiate(&request, &["application/json"])?;
    access.authorize()?;
    let (_, encoding) = content_format(&request, &[BodyKind::Json])?;
    let estimate_bytes = decoded_bytes::<JoinRequest>;
    let (agent, _memory) = access
        .decoder
        .read_and_decode(&request, payload, encoding, estimate_bytes, AgentRegistration::from_json)
        .await?;
    access.revalidate().await?;
    access
        .node
        .register_agent(&agent.name, agent.key)
        .await
        .map_err(|error| agent_problem(&agent.name, error))?;
    Ok(HttpResponse::Ok().json(agent.to_response(access.node.has_static_roster())))
}

pub(crate) const LIST_AGENTS: Endpoint = Endpoint {
    method: Method::GET,
    path: "/api/v1/swarm/agents",
    access: AccessRule::requires(Permission::Change),
    handler: |route| route.to(list),
    operation: |operation| {
        operation
            .named("listAgents", Tag::Updates, "List agents")
            .description(
                "Returns the agents of the caller's tenant, or the server's static roster if it \
                 has one.",
            )
            .json::<AgentList>(200, "The names and public keys of the agents")
            .problems(&[ProblemKind::NotAcceptable, ProblemKind::InsufficientMemory])
    },
};

async fn list(request: HttpRequest, access: Access) -> Result<HttpResponse, HttpProblem> {
    negotiate(&request, &["application/json"])?;
    access.authorize()?;
    let roster = access.node.agents().await?;
    let agents = roster_to_json(&roster, access.node.has_static_roster());
    Ok(reserved_json(&access, &agents)?)
}

pub(crate) const REMOVE_AGENT: Endpoint = Endpoint {
    method: Method::DELETE,
    path: "/api/v1/swarm/agents/{node_id}",
    access: AccessRule::requires(Permission::Change),
    handler: |route| route.to(remove),
    operation: |operation| {
        operation
            .named("removeAgent", Tag::Updates, "Remove an agent")
            .description(
                "The values that the agent reported stay in their sessions until they are \
                 withdrawn.",
            )
            .response(204, "The agent is no longer registered")
            .problems(&[ProblemKind::AgentListReadOnly, ProblemKind::NotFound])
    },
};

async fn remove(name: Path<String>, access: Access) -> Result<HttpResponse, HttpProblem> {
    access.authorize()?;
    access.node.remove_agent(&name).await.map_err(|error| agent_problem(&name, error))?;
    Ok(HttpResponse::NoContent().finish())
}

fn agent_problem(name: &str, error: AgentError) -> HttpProblem {
    match error {
        AgentError::Rejected(error) => roster_problem(name, &error).into(),
        AgentError::Node(error) => error.into(),
    }
}
