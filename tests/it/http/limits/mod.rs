//! Tests that no client can exhaust the resources of a server.

mod connections;
mod large_bodies;
mod request_memory;
mod session_memory;
mod stress;
