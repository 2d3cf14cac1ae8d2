//! The HTTP layer: thin adapters that turn requests into messages for a
//! [`Node`](weir_node::Node), and frames into bytes. The logic lives in the layers below.

#![warn(clippy::print_stderr, clippy::print_stdout)]

pub mod access;
pub mod api;
mod endpoint;
pub mod error;
mod middleware;
mod openapi;
pub mod request;
pub mod router;
pub mod server;
pub mod standby;
mod state;
pub mod transport;
mod websocket;
