//! The queue through which events reach the `--record` file.
//!
//! Latencies bypass the queue, so that none is dropped under load. They are collected in
//! histograms, which are written once per second.

use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use prometheus::IntCounter;
use tokio::sync::mpsc;
use weir_runtime::clock::Clock;
use weir_runtime::event::Event;
use weir_runtime::origin::Scope;
use weir_runtime::recorder::Record;
use weir_runtime::recording::{RecordedEvent, RecordedLine, Recording};

use crate::histograms::LatencyHistograms;
use crate::lock::lock;

const CAPACITY: usize = 8_192;

/// Pause after each write, so that senders rarely pay for waking another thread. At this interval,
/// the queue can absorb two million events per second.
const WRITE_INTERVAL: Duration = Duration::from_millis(4);
const LATENCY_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) struct RecordingQueue {
    lines: mpsc::Sender<RecordedLine>,
    unwritten: Arc<Unwritten>,
    dropped: IntCounter,
    clock: Clock,
}

#[derive(Default)]
struct Unwritten {
    latencies: Mutex<LatencyHistograms>,
    dropped: AtomicU64,
}

impl RecordingQueue {
    /// Spawns the task that writes to `recording` on the current thread.
    pub(crate) fn start(recording: Recording, clock: &Clock, dropped: IntCounter) -> Self {
        let (lines, queue) = mpsc::channel(CAPACITY);
        let unwritten = Arc::default();
        actix_rt::spawn(write_all(queue, Arc::clone(&unwritten), recording, clock.clone()));
        Self { lines, unwritten, dropped, clock: clock.clone() }
    }

    pub(crate) fn push(&self, Record { at, event, .. }: &Record, scope: &Scope) {
        if let Event::Measured(measurement) = event
            && let Some(sample) = measurement.latency()
        {
            lock(&self.unwritten.latencies).record(sample);
        }
        if let Some(event) = RecordedEvent::from_event(event, scope)
            && let Err(mpsc::error::TrySendError::Full(_)) =
                self.lines.try_send(RecordedLine { at_ns: at.nanoseconds(), event })
        {
            self.dropped.inc();
            self.unwritten.dropped.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Writes what is still queued, and the end marker.
    pub(crate) async fn stop(&self) {
        let at_ns = self.clock.now().nanoseconds();
        let event = RecordedEvent::RecordingStopped;
        // An error means that the recording has already stopped.
        let _ = self.lines.send(RecordedLine { at_ns, event }).await;
        self.lines.closed().await;
    }
}

impl Unwritten {
    fn take(&self, at_ns: u64) -> Vec<RecordedLine> {
        let latencies = std::mem::take(&mut *lock(&self.latencies));
        let latencies = latencies
            .encode()
            .map(|(operation, histogram)| RecordedEvent::Latencies { operation, histogram });
        let count = self.dropped.swap(0, Ordering::Relaxed);
        let events = latencies.chain((count > 0).then_some(RecordedEvent::Dropped { count }));
        events.map(|event| RecordedLine { at_ns, event }).collect()
    }
}

/// Writes until the recording is stopped or full, or a write fails. The server keeps running.
async fn write_all(
    mut queue: mpsc::Receiver<RecordedLine>,
    unwritten: Arc<Unwritten>,
    mut recording: Recording,
    clock: Clock,
) {
    let mut batch = Vec::new();
    let mut due = clock.now().after(LATENCY_INTERVAL);

    loop {
        let received = queue.recv_many(&mut batch, CAPACITY);
        if clock.timeout(due.since(clock.now()), received).await == Some(0) {
            return;
        }

        let stop =
            batch.extract_if(.., |line| line.event == RecordedEvent::RecordingStopped).last();
        let now = clock.now();
        let is_stopping = stop.is_some();
        if is_stopping || now >= due {
            due = now.after(LATENCY_INTERVAL);
            batch.extend(unwritten.take(now.nanoseconds()).into_iter().chain(stop));
        }

        match write_batch(&mut recording, batch.drain(..)) {
            Ok(true) if is_stopping => return,
            Ok(true) => clock.sleep(WRITE_INTERVAL).await,
            Ok(false) => {
                tracing::warn!(
                    event = "recording_stopped",
                    "recording stopped: the `--record` file reached its size limit; restart the \
                     server to begin a new recording"
                );
                return;
            }
            Err(error) => {
                tracing::error!(
                    event = "recording_stopped",
                    "recording stopped: cannot write to the `--record` file ({error}); check the \
                     disk, then restart the server to record again"
                );
                return;
            }
        }
    }
}

/// Writes and flushes `lines`. Returns `false` once the recording is full.
fn write_batch(
    recording: &mut Recording,
    lines: impl Iterator<Item = RecordedLine>,
) -> io::Result<bool> {
    let mut has_space = true;
    for line in lines {
        has_space = has_space && recording.write(&line)?;
    }
    recording.flush().map(|()| has_space)
}
