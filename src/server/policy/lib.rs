//! Decision logic as pure functions of a state and an input, with no I/O, clock or actors.

#![warn(clippy::print_stderr, clippy::print_stdout)]

pub mod access;
pub mod admission;
pub mod claim;
pub mod convergence;
pub mod correction;
pub mod cost_merge;
pub mod digest;
pub mod durability;
pub mod epochs;
pub mod fair_queue;
pub mod formats;
pub mod history;
pub mod idempotency;
pub mod ids;
pub mod invariants;
pub mod lateness;
pub mod load;
pub mod names;
pub mod ownership;
pub mod publish_interval;
pub mod quorum;
pub mod quota;
pub mod reports;
pub mod request_memory;
pub mod residuals;
pub mod roster;
pub mod scheduling;
pub mod session_memory;
pub mod session_size;
pub mod slow_iteration;
pub mod stored_bytes;
pub mod tenant_quota;
pub mod turn_queue;
pub mod verification;
