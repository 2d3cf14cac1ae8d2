//! HTTP: thin adapters between requests and a [`Node`](crate::node::Node). A request becomes
//! a message, frames become bytes; what happens is decided elsewhere.

pub mod access;
mod api;
mod error;
mod middleware;
pub mod openapi;
pub mod request;
mod routes;
pub mod server;
mod shared;
pub mod transport;
mod websocket;
