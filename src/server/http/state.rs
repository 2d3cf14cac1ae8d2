//! State shared by all handlers. It excludes the node, which handlers reach only through `access`.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use weir_policy::verification::DEFAULT_PROBES;
use weir_protocol::solve::options::RequestOptions;
use weir_protocol::stream::format::StreamFormat;
use weir_runtime::clock::Clock;

use crate::request::decoder::DecoderPools;
use crate::request::fair_semaphore::FairSemaphore;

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
    pub(crate) decoder_pools: Arc<DecoderPools>,
    pub defaults: RequestDefaults,
    pub clock: Clock,
    /// Limits the copies of whole systems that are being sent to clients.
    pub(crate) download_slots: Arc<FairSemaphore>,
    pub(crate) max_subscriptions: usize,
    pub(crate) ping_interval: Duration,
    pub(crate) idle_timeout: Duration,
    /// Becomes `true` during shutdown, once all sessions have ended.
    pub(crate) draining: watch::Receiver<bool>,
}
