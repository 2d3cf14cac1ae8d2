//! HTTP: thin adapters between requests and a [`Node`](crate::node::Node). A request becomes
//! a message, frames become bytes; what happens is decided elsewhere.

pub mod access;
mod api;
mod endpoint;
mod error;
mod middleware;
mod openapi;
pub mod request;
pub mod router;
pub mod server;
mod state;
pub mod transport;
mod websocket;
