//! A single session.
//!
//! `state` is its state machine, which needs no runtime, and `actor` performs the effects.
//! `update_log` orders and persists updates. `solve` is the part that moves to a worker for each
//! quantum.

#![warn(clippy::print_stderr, clippy::print_stdout)]

pub mod actor;
mod effect;
pub mod error;
pub mod feed_backlog;
pub mod handle;
pub mod history;
pub mod import;
pub mod labels;
pub mod messages;
pub mod prepared;
pub mod quantum_run;
pub mod query;
pub mod restore;
mod seeded_bugs;
pub mod session_index;
pub mod solve;
pub mod state;
pub mod timer;
mod update_log;
pub mod watchdog;
pub mod write_queue;
