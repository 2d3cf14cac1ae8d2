//! Endpoints for the agents of a session, and for the keys of a tenant's agents. Agents send their
//! reports to the endpoints in `costs`.

use std::time::Duration;

use actix_web::http::Method;
use actix_web::web::{Path, Payload};
use actix_web::{HttpRequest, HttpResponse};
use weir_node::AgentError;
use weir_policy::access::Permission;
use weir_policy::ids::SessionName;
use weir_policy::reports::{Action, CostReport};
use weir_protocol::agents::{
    AgentList, AgentRegistration, JoinRequest, JoinResponse, roster_problem, roster_to_json,
};
use weir_protocol::costs::{CostOutcome, Receipt};
use weir_protocol::parse::decoded_bytes;
use weir_protocol::problem::{Problem, ProblemKind};
use weir_session::solve::SourcedUpdate;

use crate::access::{Access, AccessRule};
use crate::api::costs::{apply_with_retry, session_outcome};
use crate::api::download::reserved_json;
use crate::endpoint::Endpoint;
use crate::error::HttpProblem;
use crate::openapi::Tag;
use crate::request::body::{BodyKind, content_format};
use crate::request::negotiation::negotiate;
use crate::request::params::{TenantParams, parse_session_name};

/// How long a join or a removal waits for capacity in its session's queue.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) const JOIN_SWARM: Endpoint = Endpoint {
    method: Method::POST,
    path: "/api/v1/swarm/join",
    access: AccessRule::requires(Permission::Report),
    handler: |route| route.to(join),
    operation: |operation| {
        use ProblemKind::*;
        operation
            .named("joinSwarm", Tag::Updates, "Join a session as an agent")
            .description(
                "Makes an agent a member of a live session, and returns what it needs to report. A \
                 first report joins too. With `public_key`, it also registers the key with \
                 which the agent must sign all of its reports. Joining again is harmless.",
            )
            .typed_body::<JoinRequest>("application/json")
            .json::<JoinResponse>(200, "The agent has joined")
            .problems(&[AgentConflict, TooManyAgents, AgentListReadOnly, AgentRemoved])
            .problems(SESSION_PROBLEMS)
    },
};

/// The problems of a change of a session's membership, apart from those that concern the agent.
const SESSION_PROBLEMS: &[ProblemKind] = &[
    ProblemKind::UnknownSession,
    ProblemKind::NotLive,
    ProblemKind::SessionEnded,
    ProblemKind::TooManyUpdates,
    ProblemKind::TooManySessions,
    ProblemKind::InsufficientMemory,
    ProblemKind::OutcomeUnknown,
];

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

    if access.node.has_static_roster() && agent.key.is_none() {
        let expected = "the agent's key in the server's agent list";
        return Err(
            Problem::at(ProblemKind::InvalidRequest, "/public_key", expected, "nothing").into()
        );
    }

    let signature_required = agent.key.is_some() || access.node.is_registered(&agent.name).await?;
    // The session's owner checks this too, but only after the key has been registered.
    if signature_required && agent.time_to_live.is_some() {
        access.node.require(Permission::Admin).map_err(|error| {
            Problem::from(error).with_hint("send `time_to_live_ms` in a signed report instead")
        })?;
    }

    // No key is registered for a session that does not exist.
    let session = match agent.session {
        Some(name) => Some(access.node.resolve(Permission::Report, name).await?),
        None => None,
    };
    if let Some(session) = session {
        access.node.apply_updates(session, vec![]).await?;
    }
    if let Some(key) = agent.key {
        let registered = access.node.register_agent(&agent.name, key).await;
        registered.map_err(|error| agent_problem(&agent.name, error))?;
    }

    let mut joined = None;
    if let Some(session) = session {
        let join = CostReport::for_action(agent.name.clone(), Action::Join);
        let join = CostReport { time_to_live: agent.time_to_live, ..join };
        change_membership(&access, session.into(), join).await?;
        joined = Some(access.node.joined_session(session).await?);
    }
    Ok(HttpResponse::Ok().json(agent.to_response(joined, signature_required)))
}

/// Applies a join or a removal like any other update.
async fn change_membership(
    access: &Access,
    session: SessionName,
    report: CostReport,
) -> Result<(), HttpProblem> {
    let updates = vec![SourcedUpdate::from_report(report)];
    let mut reply = apply_with_retry(access.clone(), session, updates, QUEUE_TIMEOUT).await?;

    let verdict = reply.verdicts.pop();
    let mut receipt = Receipt::default();
    match session_outcome(&mut receipt, verdict, reply.persistence, access.current_values()) {
        CostOutcome::Rejected(problem) => Err(HttpProblem(problem)),
        _ => Ok(()),
    }
}

pub(crate) const REMOVE_MEMBER: Endpoint = Endpoint {
    method: Method::DELETE,
    path: "/api/v1/sessions/{id}/agents/{node_id}",
    access: AccessRule::requires(Permission::Admin),
    handler: |route| route.to(remove_member),
    operation: |operation| {
        operation
            .named("removeSessionAgent", Tag::Updates, "Remove an agent from a session")
            .description(
                "Withdraws the agent's values, and rejects its reports until an administrator \
                 joins it again.",
            )
            .query::<TenantParams>()
            .response(204, "The agent is removed")
            .problems(&[ProblemKind::NotFound, ProblemKind::InvalidQuery])
            .problems(SESSION_PROBLEMS)
    },
};

async fn remove_member(
    request: HttpRequest,
    path: Path<(String, String)>,
    access: Access,
) -> Result<HttpResponse, HttpProblem> {
    let (session, agent) = path.into_inner();
    let session = parse_session_name(&session)?;
    access.authorize()?;

    let access = access.in_requested_tenant(&request)?;
    change_membership(&access, session, CostReport::for_action(agent, Action::Remove)).await?;
    Ok(HttpResponse::NoContent().finish())
}

pub(crate) const LIST_AGENTS: Endpoint = Endpoint {
    method: Method::GET,
    path: "/api/v1/swarm/agents",
    access: AccessRule::requires(Permission::Change),
    handler: |route| route.to(list),
    operation: |operation| {
        operation
            .named("listAgents", Tag::Updates, "List the registered keys of agents")
            .description(
                "Returns the keys of the caller's tenant, or the server's static roster if it has \
                 one. A session's status lists the agents that have joined it.",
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
    access: AccessRule::requires(Permission::Admin),
    handler: |route| route.to(remove),
    operation: |operation| {
        operation
            .named("removeAgent", Tag::Updates, "Remove the key of an agent")
            .description(
                "Its name can then report without a signature, or register another key. The \
                 values that the agent reported stay in their sessions until they are withdrawn.",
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
