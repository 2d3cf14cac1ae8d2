//! State shared by all handlers. It excludes the node, which handlers reach only through `access`.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Semaphore, watch};

use crate::http::request::decoder::RequestDecoder;
use crate::runtime::clock::Clock;

/// The request decoder, clock and settings that all handlers share.
#[derive(Debug, Clone)]
pub struct AppState {
    pub(super) decoder: RequestDecoder,
    pub(super) clock: Clock,
    /// Limits the copies of whole systems that are being sent to clients.
    pub(super) download_slots: Arc<Semaphore>,
    pub(super) max_subscriptions: usize,
    pub(super) ping_interval: Duration,
    pub(super) idle_timeout: Duration,
    /// Becomes `true` during shutdown, once all sessions have ended.
    pub(super) draining: watch::Receiver<bool>,
}
