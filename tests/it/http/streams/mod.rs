//! Tests of what subscribers receive.

mod follow;
mod streaming;
pub(super) mod subscribers;
mod watches;
mod websocket;
