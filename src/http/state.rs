//! What all handlers share. The node is not in it: `access` leads there.

use std::time::Duration;

use tokio::sync::watch;

use crate::http::request::decoder::RequestDecoder;
use crate::runtime::clock::Clock;

#[derive(Debug, Clone)]
pub struct AppState {
    pub(super) decoder: RequestDecoder,
    pub(super) clock: Clock,
    pub(super) max_subscriptions: usize,
    pub(super) ping_interval: Duration,
    pub(super) idle_timeout: Duration,
    /// Turns true when every session has ended because the server shuts down.
    pub(super) draining: watch::Receiver<bool>,
}
