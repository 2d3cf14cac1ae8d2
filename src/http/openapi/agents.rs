//! How agents that report costs come and go.

use crate::http::openapi::COSTS;
use crate::http::openapi::operation::Operation;
use crate::http::openapi::solving::OF_BODIES;
use crate::policy::access::Right;
use crate::protocol::agents::add_agents;
use crate::protocol::problem::ProblemKind::{
    AgentConflict, AgentsFixed, NotAcceptable, NotFound, TooManyAgents,
};
use crate::protocol::schema::{Components, reference};

pub fn describe(components: &mut Components) -> Vec<Operation> {
    add_agents(components);
    let json = |name| [("application/json", reference(name), None)];
    let operation =
        |method, path, name| Operation::new(method, path, name, COSTS).needs(Right::Change);
    vec![
        operation("post", "/api/v1/swarm/join", "joinSwarm")
            .says(
                "Join as an agent",
                "An agent may [report costs](/api/v1/docs#reports-of-many-agents) at every server. \
                 It may join again with the same key.",
            )
            .takes(json("JoinRequest"))
            .answers(200, "It has joined", json("Joined"))
            .problems(&OF_BODIES)
            .problems(&[AgentConflict, TooManyAgents, AgentsFixed]),
        operation("get", "/api/v1/swarm/agents", "listAgents")
            .says("The agents", "Those of the caller's tenant, or those of the server's list.")
            .answers(200, "Their names and keys", json("Agents"))
            .problems(&[NotAcceptable]),
        operation("delete", "/api/v1/swarm/agents/{node_id}", "removeAgent")
            .says(
                "Remove an agent",
                "Its values stay in their sessions until somebody withdraws them.",
            )
            .answers(204, "No agent has this name any more", [])
            .problems(&[AgentsFixed, NotFound]),
    ]
}
