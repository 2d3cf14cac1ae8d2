//! `GET /api/v1/swarm`: the nodes of the cluster, which share one store.

use actix_web::http::Method;
use actix_web::{HttpRequest, HttpResponse};
use weir_node::Membership;
use weir_policy::access::Permission;
use weir_protocol::problem::ProblemKind;
use weir_protocol::status::{SwarmNode, SwarmStatus};
use weir_session::error::NodeError;
use weir_store::Peer;

use crate::access::{Access, AccessRule};
use crate::endpoint::Endpoint;
use crate::error::HttpProblem;
use crate::openapi::Tag;
use crate::request::negotiation::negotiate;

pub(crate) const GET_SWARM: Endpoint = Endpoint {
    method: Method::GET,
    path: "/api/v1/swarm",
    access: AccessRule::AUTHENTICATED,
    handler: |route| route.to(swarm),
    operation: |operation| {
        operation
            .named("getSwarm", Tag::Server, "List cluster nodes")
            .description(
                "Returns the nodes that share this server's store, with their leases and session \
                 counts. Not available with a signed link.",
            )
            .json::<SwarmStatus>(200, "The cluster status")
            .problems(&[ProblemKind::NotAcceptable])
    },
};

async fn swarm(request: HttpRequest, access: Access) -> Result<HttpResponse, HttpProblem> {
    negotiate(&request, &["application/json"])?;
    if access.is_link_holder() {
        return Err(NodeError::Forbidden(Permission::Metrics).into());
    }
    // Session counts require the `metrics` permission.
    let sessions = match access.node.health().await {
        Err(NodeError::Forbidden(_)) => None,
        health => Some(health?.running_sessions),
    };
    let swarm = access.node.membership();
    let outdated_ms = access.node.outdated_ms();
    let nodes = swarm.map_or_else(Vec::new, |Membership { own, others, .. }| {
        let others = others.into_iter().map(|peer| {
            let peer_sessions = sessions.map(|_| peer.sessions);
            to_swarm_node(peer, peer_sessions, false)
        });
        [to_swarm_node(own, sessions, true)].into_iter().chain(others).collect()
    });
    let rejected_links = sessions.and(access.node.rejected_links());
    let validators = access.node.validators();
    let contradictions = access.node.contradictions();
    let status = SwarmStatus { nodes, validators, contradictions, rejected_links, outdated_ms };
    Ok(HttpResponse::Ok().insert_header(("cache-control", "no-store")).json(status))
}

fn to_swarm_node(peer: Peer, sessions: Option<usize>, is_self: bool) -> SwarmNode {
    let Peer { name, address, host, lease_remaining, .. } = peer;
    let lease_remaining_ms = lease_remaining.as_millis() as u64;
    SwarmNode { name, address: address.to_string(), host, sessions, lease_remaining_ms, is_self }
}
