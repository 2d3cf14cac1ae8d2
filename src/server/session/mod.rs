//! A single session.
//!
//! `state` is its state machine, which needs no runtime, and `actor` performs the effects.
//! `update_log` orders and persists updates. `solve` is the part that moves to a worker for each
//! quantum.

pub(crate) mod actor;
mod effect;
pub mod error;
pub(crate) mod feed_backlog;
pub mod handle;
pub mod import;
pub mod labels;
pub mod messages;
pub mod prepared;
pub(crate) mod quantum_run;
pub mod query;
pub(crate) mod restore;
mod seeded_bugs;
pub(crate) mod session_index;
pub mod solve;
pub(crate) mod state;
pub(crate) mod timer;
mod update_log;
pub(crate) mod watchdog;
pub(crate) mod write_queue;
