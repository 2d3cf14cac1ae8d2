//! The `weir` command, the tools for AI assistants and the simulator, on top of [`weir_server`].
//!
//! This crate is optimized for a short build. Code that runs for every update belongs in the server.

#![warn(clippy::print_stdout, clippy::print_stderr)]

pub mod cli;
pub mod mcp;
pub mod simulation;
