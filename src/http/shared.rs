//! What all handlers share. The node is not in it: `access` leads there.

use std::time::Duration;

use tokio::sync::watch;

use crate::http::request::intake::Intake;
use crate::runtime::clock::Clock;

#[derive(Debug, Clone)]
pub struct Shared {
    pub(super) intake: Intake,
    pub(super) clock: Clock,
    pub(super) subscriptions_max: usize,
    pub(super) ping_interval: Duration,
    pub(super) silence_limit: Duration,
    /// Turns true when every session has ended because the server shuts down.
    pub(super) draining: watch::Receiver<bool>,
}
