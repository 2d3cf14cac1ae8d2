//! How the nodes of a swarm talk to each other. What a node asks, and of whom, is decided in `node/relay.rs`.
//!
//! From the bytes up: `pieces` cuts and joins messages, `message` says what they mean, `connection` carries them.
//! `peers` is the side that asks, `answering` the side that is asked.

pub mod answering;
pub mod connection;
pub mod message;
pub mod node_error;
pub mod peers;
pub mod pieces;
pub mod solutions;
