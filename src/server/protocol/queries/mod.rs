//! Requests that read a system or compute with it, and change nothing.

pub mod block;
pub mod entries;
pub mod inputs;
pub mod picture;
pub mod sensitivities;
pub mod system;
pub mod what_if;
