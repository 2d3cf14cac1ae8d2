//! One session. `state` is what it does, without a runtime; `log` is the life of its changes; `solve` is what travels to
//! workers; `actor` carries out what `state` wants done.

pub(crate) mod actor;
mod effect;
pub(crate) mod inline_runs;
mod log;
pub mod messages;
mod mistakes;
pub mod opening;
pub mod question;
pub(crate) mod restoring;
pub(crate) mod session_index;
pub mod solve;
mod state;
pub(crate) mod timer;
pub(crate) mod watching;
