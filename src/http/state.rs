//! State shared by all handlers. It excludes the node, which handlers reach only through `access`.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

use crate::http::request::decoder::DecoderPools;
use crate::http::request::fair_semaphore::FairSemaphore;
use crate::runtime::clock::Clock;

/// The pools, clock and settings that all handlers share.
#[derive(Debug, Clone)]
pub struct AppState {
    pub(super) decoder_pools: Arc<DecoderPools>,
    pub(super) clock: Clock,
    /// Limits the copies of whole systems that are being sent to clients.
    pub(super) download_slots: Arc<FairSemaphore>,
    pub(super) max_subscriptions: usize,
    pub(super) ping_interval: Duration,
    pub(super) idle_timeout: Duration,
    /// Becomes `true` during shutdown, once all sessions have ended.
    pub(super) draining: watch::Receiver<bool>,
}
