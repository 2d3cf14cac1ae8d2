//! Communication and consensus between the nodes of a cluster. Request routing is in
//! `node/relay/mod.rs`.
//!
//! Transport, from the bottom up: `chunk` frames messages, `message` defines them, and `connection`
//! carries them. `peers` is the client side of a link, and `responder` is the server side.
//!
//! Certification: a session's `consensus_coordinator` sends requests to each `validator` over a
//! `validator_link` and counts the votes in a `ballot`. `evidence` records contradictory votes.

#![warn(clippy::print_stderr, clippy::print_stdout)]

mod ballot;
pub mod chunk;
pub mod connection;
pub mod consensus_coordinator;
pub mod evidence;
pub mod labels;
pub mod message;
pub mod peers;
pub mod responder;
mod solution_cache;
pub mod validator;
pub mod validator_link;
pub mod validator_message;
