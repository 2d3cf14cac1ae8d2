//! State shared by all handlers. It excludes the node, which handlers reach only through `access`.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

use crate::http::request::decoder::DecoderPools;
use crate::http::request::fair_semaphore::FairSemaphore;
use crate::policy::verification::DEFAULT_PROBES;
use crate::protocol::options::RequestOptions;
use crate::protocol::stream_format::StreamFormat;
use crate::runtime::clock::Clock;

/// What a request gets if it does not choose.
#[derive(Debug, Clone)]
pub struct RequestDefaults {
    pub options: RequestOptions,
    /// Number of probes in a verification.
    pub probe_count: usize,
    pub stream_format: StreamFormat,
    /// Whether streams are compressed for clients that accept it.
    pub compresses_streams: bool,
}

impl Default for RequestDefaults {
    fn default() -> Self {
        Self {
            options: RequestOptions::default(),
            probe_count: DEFAULT_PROBES,
            stream_format: StreamFormat::Ndjson,
            compresses_streams: true,
        }
    }
}

/// The pools, clock and settings that all handlers share.
#[derive(Debug, Clone)]
pub struct AppState {
    pub(super) decoder_pools: Arc<DecoderPools>,
    pub defaults: RequestDefaults,
    pub clock: Clock,
    /// Limits the copies of whole systems that are being sent to clients.
    pub(super) download_slots: Arc<FairSemaphore>,
    pub(super) max_subscriptions: usize,
    pub(super) ping_interval: Duration,
    pub(super) idle_timeout: Duration,
    /// Becomes `true` during shutdown, once all sessions have ended.
    pub(super) draining: watch::Receiver<bool>,
}
