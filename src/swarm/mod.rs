//! How the nodes of a swarm talk to each other. What a node asks, and of whom, is decided in `node/relay.rs`.
//!
//! From the bytes up: `pieces` cuts and joins messages, `message` says what they mean, `connection` carries them.
//! `peers` is the side that asks, `answering` the side that is asked.
//!
//! Certificates: the `consensus_coordinator` of a session sends each `witness` its `duty` over a `witness_link`, and counts
//! the votes in a `ballot`. `evidence` keeps who has contradicted whom.

pub mod answering;
mod ballot;
pub mod connection;
pub mod consensus_coordinator;
pub mod duty;
pub mod evidence;
pub mod message;
pub mod node_error;
pub mod peers;
pub mod pieces;
pub mod solutions;
pub mod witness;
pub mod witness_link;
