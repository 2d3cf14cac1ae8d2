//! The server's event recorder. Actors send events through a bounded channel to a background task,
//! which counts and logs them.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::sync::mpsc;

use crate::protocol::status::NodeTotals;
use crate::runtime::clock::Clock;
use crate::runtime::event::{Event, LeaveReason};
use crate::runtime::recorder::{EventSink, Record};
use crate::runtime::recording::Recording;

/// Maximum number of events waiting to be counted and logged. Events that arrive while the queue is
/// full are dropped and counted.
const QUEUE_CAPACITY: usize = 8_192;

/// Polling interval of the event queue. At this interval, the queue can absorb two million events
/// per second.
const POLL_INTERVAL: Duration = Duration::from_millis(4);

/// Number of consecutive polls of an empty event queue after which the logging task stops polling
/// and sleeps until the next event arrives.
const MAX_IDLE_POLLS: usize = 25;

/// Counts of accepted updates, worker failures, store failures and other events since the node
/// started. The event recorder writes them, and any thread can read them.
#[derive(Debug, Default)]
pub struct Totals {
    quanta: AtomicU64,
    updates: AtomicU64,
    costs_accepted: AtomicU64,
    worker_failures: AtomicU64,
    corrections: AtomicU64,
    replicas_fetched: AtomicU64,
    store_failures: AtomicU64,
    frames_conflated: AtomicU64,
    subscribers_stalled: AtomicU64,
    records_dropped: AtomicU64,
}

impl Totals {
    pub fn snapshot(&self) -> NodeTotals {
        let count = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        NodeTotals {
            quanta_total: count(&self.quanta),
            updates_total: count(&self.updates),
            costs_accepted_total: count(&self.costs_accepted),
            worker_failures_total: count(&self.worker_failures),
            corrections_total: count(&self.corrections),
            replicas_fetched_total: count(&self.replicas_fetched),
            store_failures_total: count(&self.store_failures),
            frames_conflated_total: count(&self.frames_conflated),
            subscribers_stalled_total: count(&self.subscribers_stalled),
            records_dropped_total: count(&self.records_dropped),
        }
    }

    fn add(&self, event: &Event) {
        let add = |counter: &AtomicU64, amount| {
            counter.fetch_add(amount, Ordering::Relaxed);
        };
        match event {
            Event::QuantumDone { updates, .. } => {
                add(&self.quanta, 1);
                add(&self.updates, *updates);
            }
            Event::CostsAccepted { updates, .. } => add(&self.costs_accepted, *updates),
            Event::QuantumFailed { .. } | Event::SetupFailed { .. } => {
                add(&self.worker_failures, 1);
            }
            Event::Corrected { .. } => add(&self.corrections, 1),
            Event::ReplicaFetched { .. } => add(&self.replicas_fetched, 1),
            Event::DurabilityLost { .. } => add(&self.store_failures, 1),
            Event::FramesConflated { count, .. } => add(&self.frames_conflated, *count),
            Event::SubscriberLeft { cause: LeaveReason::Stalled, .. } => {
                add(&self.subscribers_stalled, 1);
            }
            Event::SessionOpened { .. }
            | Event::SessionEnded { .. }
            | Event::QuantumStarted { .. }
            | Event::SetupStarted { .. }
            | Event::SetupDone { .. }
            | Event::SessionRejected { .. }
            | Event::SubscriberJoined { .. }
            | Event::SubscriberLeft { .. }
            | Event::Prepared { .. }
            | Event::MethodSwitched { .. }
            | Event::DriftDetected { .. }
            | Event::HeartbeatSent { .. }
            | Event::SessionRestored { .. }
            | Event::RestoreFailed { .. }
            | Event::SessionEvicted { .. }
            | Event::SessionRemoved { .. }
            | Event::Relayed { .. }
            | Event::LinkRejected { .. }
            | Event::SolutionConfirmed { .. }
            | Event::ReplicaMismatch { .. }
            | Event::ValidatorContradicted { .. }
            | Event::QuorumMissed { .. }
            | Event::ValidatorUnverified { .. }
            | Event::ValidatorsMissing { .. }
            | Event::LedgerFailed { .. }
            | Event::PeerFound { .. }
            | Event::PeerLost { .. }
            | Event::DrainStarted { .. } => {}
        }
    }
}

/// The sending end of the event queue, shared by all actors.
struct ChannelSink {
    records: mpsc::Sender<Record>,
    totals: Arc<Totals>,
}

impl EventSink for ChannelSink {
    fn accept(&self, record: Record) {
        if self.records.try_send(record).is_err() {
            self.totals.records_dropped.fetch_add(1, Ordering::Relaxed);
        }
    }

    fn is_drained(&self) -> bool {
        self.records.capacity() == self.records.max_capacity()
    }
}

/// The receiving end of the event queue. Call [`RecorderQueue::start`] to consume it.
pub struct RecorderQueue {
    records: mpsc::Receiver<Record>,
    totals: Arc<Totals>,
}

/// The background task that counts and logs a node's queued events, and writes them to the
/// `--record` file, if any. It processes the remaining events when dropped at shutdown.
struct Reader {
    records: mpsc::Receiver<Record>,
    totals: Arc<Totals>,
    recording: Option<Recording>,
}

/// Creates an event sink for actors, the queue that it feeds, and the counters that the queue's
/// reader updates.
pub fn recorder() -> (Arc<dyn EventSink>, RecorderQueue, Arc<Totals>) {
    let (sender, records) = mpsc::channel(QUEUE_CAPACITY);
    let totals = Arc::new(Totals::default());
    let sink = Arc::new(ChannelSink { records: sender, totals: Arc::clone(&totals) });
    (sink, RecorderQueue { records, totals: Arc::clone(&totals) }, totals)
}

impl RecorderQueue {
    /// Spawns the queue's reader on the current arbiter. While events keep arriving, the reader
    /// polls, so that senders do not pay for waking another thread. Events are also written to
    /// `recording`, if given.
    pub fn start(self, clock: Clock, recording: Option<Recording>) {
        let Self { records, totals } = self;
        actix_rt::spawn(Reader { records, totals, recording }.run(clock));
    }
}

impl Reader {
    /// Counts, logs and records the events that actors send to the queue, until all senders have
    /// been dropped.
    async fn run(mut self, clock: Clock) {
        let mut batch = Vec::new();
        while self.records.recv_many(&mut batch, QUEUE_CAPACITY).await > 0 {
            self.process(&batch);
            batch.clear();
            for _ in 0..MAX_IDLE_POLLS {
                clock.sleep(POLL_INTERVAL).await;
                if !self.records.is_empty() {
                    break;
                }
            }
        }
    }

    fn process(&mut self, records: &[Record]) {
        records.iter().for_each(|record| self.count_and_log(record));
        self.write_recording(records);
    }

    /// Appends events to the `--record` file. If it is full or a write fails, recording stops and
    /// the server keeps running.
    fn write_recording(&mut self, records: &[Record]) {
        let Some(recording) = &mut self.recording else { return };
        let mut has_space = true;
        let written = records.iter().try_for_each(|record| {
            if has_space {
                has_space = recording.write(record)?;
            }
            Ok(())
        });
        match written.and_then(|()| recording.flush()) {
            Ok(()) if has_space => {}
            Ok(()) => {
                tracing::warn!(
                    "recording stopped: the `--record` file reached its size limit; restart the \
                     server to begin a new recording"
                );
                self.recording = None;
            }
            Err(error) => {
                tracing::error!(
                    "recording stopped: cannot write to the `--record` file ({error}); check the \
                     disk, then restart the server to record again"
                );
                self.recording = None;
            }
        }
    }

    fn count_and_log(&self, record: &Record) {
        let Record { node, event, .. } = record;
        self.totals.add(event);
        match event {
            Event::QuantumFailed { .. } | Event::SetupFailed { .. } => {
                tracing::error!(%node, "{event}; please report this bug")
            }
            Event::RestoreFailed { .. } => tracing::error!(
                %node,
                "{event}; restore the store from a backup, or open a new session"
            ),
            Event::DurabilityLost { .. } => {
                tracing::error!(%node, "{event}; check that the store is reachable and has space")
            }
            Event::PeerLost { .. } => {
                tracing::warn!(%node, "{event}; unless it was stopped, check the peer and the network")
            }
            Event::LedgerFailed { .. } => {
                tracing::warn!(%node, "{event}")
            }
            Event::QuorumMissed { .. } => {
                tracing::warn!(%node, "{event}; check the validators with `GET /api/v1/swarm`")
            }
            Event::LinkRejected { .. }
            | Event::ReplicaMismatch { .. }
            | Event::ValidatorContradicted { .. }
            | Event::ValidatorUnverified { .. }
            | Event::ValidatorsMissing { .. } => tracing::warn!(%node, "{event}"),
            Event::SessionOpened { .. }
            | Event::SessionRestored { .. }
            | Event::SessionEnded { .. }
            | Event::PeerFound { .. }
            | Event::DrainStarted { .. } => {
                tracing::info!(%node, "{event}");
            }
            Event::DriftDetected { .. } | Event::Corrected { .. } => {
                tracing::info!(%node, "{event}")
            }
            Event::QuantumDone { .. }
            | Event::QuantumStarted { .. }
            | Event::Relayed { .. }
            | Event::CostsAccepted { .. } => {
                tracing::trace!(%node, "{event}");
            }
            Event::FramesConflated { .. }
            | Event::ReplicaFetched { .. }
            | Event::SolutionConfirmed { .. }
            | Event::SetupStarted { .. }
            | Event::SetupDone { .. }
            | Event::SessionRejected { .. }
            | Event::SubscriberJoined { .. }
            | Event::SubscriberLeft { .. }
            | Event::Prepared { .. }
            | Event::MethodSwitched { .. }
            | Event::HeartbeatSent { .. }
            | Event::SessionEvicted { .. }
            | Event::SessionRemoved { .. } => tracing::debug!(%node, "{event}"),
        }
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        let remaining: Vec<Record> = std::iter::from_fn(|| self.records.try_recv().ok()).collect();
        self.process(&remaining);
    }
}
