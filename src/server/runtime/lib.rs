//! A node's interfaces to the outside world: time, randomness, work cost, settings, links
//! and event recording. The server and the simulator use the same types.

#![warn(clippy::print_stderr, clippy::print_stdout)]

pub mod cancellable;
pub mod client_request;
pub mod clock;
pub mod config;
pub mod crypto;
pub mod entropy;
pub mod environment;
pub mod event;
pub mod file_version;
pub mod keyring;
pub mod ledger;
pub mod links;
pub mod measurement;
pub mod moment;
pub mod origin;
pub mod panics;
pub mod recorder;
pub mod recording;
pub mod seeded_bug;
pub mod stopwatch;
pub mod system_files;
pub mod tasks;
pub mod timeline;
pub mod traced_message;
pub mod watched;
