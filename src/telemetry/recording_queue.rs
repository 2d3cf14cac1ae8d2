//! The queue through which events reach the `--record` file.

use std::time::Duration;

use prometheus::IntCounter;
use tokio::sync::mpsc;

use crate::runtime::clock::Clock;
use crate::runtime::event::Event;
use crate::runtime::recorder::Record;
use crate::runtime::recording::Recording;

const CAPACITY: usize = 8_192;

/// Pause after each write, so that senders rarely pay for waking another thread. At this interval,
/// the queue can absorb two million events per second.
const WRITE_INTERVAL: Duration = Duration::from_millis(4);

pub struct RecordingQueue {
    records: mpsc::Sender<Record>,
    dropped: IntCounter,
}

impl RecordingQueue {
    /// Spawns the task that writes to `recording` on the current thread.
    pub fn start(recording: Recording, clock: &Clock, dropped: IntCounter) -> Self {
        let (records, queue) = mpsc::channel(CAPACITY);
        actix_rt::spawn(write_all(queue, recording, clock.clone()));
        Self { records, dropped }
    }

    pub fn push(&self, record: Record) {
        if !matches!(record.event, Event::Measured(_) | Event::RequestServed(_))
            && let Err(mpsc::error::TrySendError::Full(_)) = self.records.try_send(record)
        {
            self.dropped.inc();
        }
    }

    pub fn is_empty(&self) -> bool {
        self.records.is_closed() || self.records.capacity() == CAPACITY
    }
}

/// Writes the queued events until the file is full or a write fails. The server keeps running.
async fn write_all(mut queue: mpsc::Receiver<Record>, mut recording: Recording, clock: Clock) {
    let mut batch = Vec::new();
    while queue.recv_many(&mut batch, CAPACITY).await > 0 {
        let written = batch.drain(..).try_fold(true, |has_space, record| match has_space {
            true => recording.write(&record),
            false => Ok(false),
        });
        match written.and_then(|has_space| recording.flush().map(|()| has_space)) {
            Ok(true) => clock.sleep(WRITE_INTERVAL).await,
            Ok(false) => {
                return tracing::warn!(
                    event = "recording_stopped",
                    "recording stopped: the `--record` file reached its size limit; restart the \
                     server to begin a new recording"
                );
            }
            Err(error) => {
                return tracing::error!(
                    event = "recording_stopped",
                    "recording stopped: cannot write to the `--record` file ({error}); check the \
                     disk, then restart the server to record again"
                );
            }
        }
    }
}
