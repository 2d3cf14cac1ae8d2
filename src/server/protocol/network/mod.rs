//! The edges and the outputs of a network, as requests and responses describe them.

pub mod edges;
pub mod entries;
pub mod inputs;
pub mod outputs;
