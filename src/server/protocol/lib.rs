//! The wire protocol: request and response types, their parsers and serializers, and their
//! conversions to and from domain types. This layer does no I/O.

#![warn(clippy::print_stderr, clippy::print_stdout)]

pub mod access_file;
pub mod agents;
pub mod alarms;
pub mod costs;
pub mod feeds;
pub mod history;
pub mod json;
pub mod live_options;
pub mod network;
pub mod parse;
pub mod problem;
pub mod queries;
pub mod retention;
pub mod socket;
pub mod solve;
pub mod status;
pub mod storage;
pub mod stream;
pub mod values;
pub mod verification;
