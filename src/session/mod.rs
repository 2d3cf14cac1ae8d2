//! One session. `state` is what it does, without a runtime; `log` is the life of its changes; `solve` is what travels to
//! workers; `actor` carries out what `state` wants done.

pub(crate) mod actor;
mod effect;
pub(crate) mod inline_dispatcher;
pub mod messages;
pub mod prepared;
pub mod query;
pub(crate) mod restore;
mod seeded_bugs;
pub(crate) mod session_index;
pub mod solve;
mod state;
pub(crate) mod timer;
mod update_log;
pub(crate) mod watchdog;
