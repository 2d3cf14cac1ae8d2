//! The HTTP layer: thin adapters that turn requests into messages for a
//! [`Node`](crate::node::Node), and frames into bytes. The logic lives in the layers below.

pub mod access;
mod api;
mod endpoint;
mod error;
mod mcp;
mod middleware;
mod openapi;
pub mod request;
pub mod router;
pub mod server;
mod state;
pub mod transport;
mod websocket;
