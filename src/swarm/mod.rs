//! How the nodes of a swarm talk to each other. What a node asks, and of whom, is decided in `node/relay.rs`.
//!
//! From the bytes up: `pieces` cuts and joins messages, `message` says what they mean, `connection` carries them.
//! `peers` is the side that asks, `answering` the side that is asked.
//!
//! Certificates: the `consensus_coordinator` of a session sends each `witness` its `duty` over a `validator_link`, and counts
//! the votes in a `ballot`. `evidence` keeps who has contradicted whom.

mod ballot;
pub mod chunk;
pub mod connection;
pub mod consensus_coordinator;
pub mod evidence;
pub mod message;
pub mod node_error;
pub mod peers;
pub mod responder;
pub mod solution_cache;
pub mod validator;
pub mod validator_link;
pub mod validator_message;
