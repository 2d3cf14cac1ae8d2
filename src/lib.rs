//! weir keeps large sparse linear systems `A x = b` solved while `A` and `b` change.
//!
//! The code is layered, and each layer imports only from the layers to its left: `ids → solver →
//! formats | layout → policy → protocol → runtime → stream | telemetry → session → swarm → node →
//! http | simulation → cli`. See `ARCHITECTURE.md` for an overview, the invariants and where to
//! start reading.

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
pub mod telemetry;
