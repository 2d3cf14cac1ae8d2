//! The weir server: sessions, their actors, the cluster and the HTTP API.
//!
//! Each layer imports only from the layers to its left: `ids → layout → policy → protocol →
//! runtime → stream | telemetry → session → swarm → node → http`. See `ARCHITECTURE.md` for an
//! overview, the invariants and where to start reading.

#![warn(clippy::print_stdout, clippy::print_stderr)]

pub mod http;
pub mod ids;
pub mod layout;
pub mod node;
pub mod policy;
pub mod protocol;
pub mod runtime;
pub mod session;
pub mod stream;
pub mod swarm;
pub mod telemetry;
