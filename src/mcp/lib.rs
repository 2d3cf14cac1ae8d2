//! The Model Context Protocol (MCP) server, for both Streamable HTTP and standard I/O.
//!
//! Its tools are adapters like the HTTP endpoints: they parse their arguments with the same
//! parsers, and reach the node through the same [`Access`](weir_http::access::Access).

#![warn(clippy::print_stderr, clippy::print_stdout)]

mod agents;
mod executor;
mod files;
mod handler;
mod inputs;
mod lists;
mod output;
mod pages;
mod ranking;
mod schema;
mod selection;
mod stdio;
mod summary;
mod tool;
mod tools;
mod transport;

pub use stdio::serve_stdio;
pub use transport::register;
