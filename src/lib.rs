//! weir keeps large sparse linear systems solved while their numbers change.
//!
//! Layers, each naming only what stands before it:
//! `ids → solver → formats | layout → policy → protocol → runtime → stream → session → swarm → node → http | simulation → cli`.
//! `ARCHITECTURE.md` has the map, the invariants and where to start reading.

#![warn(clippy::print_stdout, clippy::print_stderr)]

pub mod cli;
pub mod http;
pub mod ids;
pub mod layout;
pub mod node;
pub mod policy;
pub mod protocol;
pub mod runtime;
pub mod session;
pub mod simulation;
pub mod stream;
pub mod swarm;
