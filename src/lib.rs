//! The `weir` command. See `ARCHITECTURE.md` for the crates below it.
//!
//! This crate is optimized for a short build. Code that runs for every update belongs in one of those.

#![warn(clippy::print_stdout, clippy::print_stderr)]

pub mod cli;
