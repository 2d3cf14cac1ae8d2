//! End-to-end tests of the HTTP API, with a real server on a free port and real clients.

mod contract;
mod limits;
mod mcp;
mod operations;
mod security;
mod sessions;
mod solves;
mod streams;
mod updates;
