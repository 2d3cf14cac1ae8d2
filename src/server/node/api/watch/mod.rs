//! Watches: subscriptions that also report a session's outputs.
//!
//! A watch runs on the subscriber's node. It forwards an ordinary subscription, and reads the
//! outputs whenever the frames announce a new state. Both the stream and the reads follow the
//! session through evictions and failovers, so the session knows nothing of its watches.

mod limit_states;
mod shared_reader;

use std::cell::Cell;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Notify;
use weir_policy::ids::{FrameSequence, SessionId, SessionName, SystemVersion};
use weir_policy::request_memory::Purpose;
use weir_protocol::problem::{ProblemCategory, ProblemKind};
use weir_protocol::stream::follow::Follow;
use weir_protocol::stream::frame::{Frame, FrameBody, StreamError};
use weir_protocol::stream::published_frames::PublishedFrames;
use weir_protocol::stream::watch::{Watch, WatchedOutputs};
use weir_runtime::seeded_bug::SeededBug;
use weir_runtime::tasks::race;
use weir_session::error::NodeError;
use weir_stream::frame_channel::{ClientSocket, FrameReceiver, FrameSender, frame_channel};

use crate::Node;
use crate::api::watch::limit_states::{Finality, LimitStates};
use crate::api::watch::shared_reader::SharedReader;
pub(crate) use crate::api::watch::shared_reader::SharedReaders;

/// Delay before a failed read is retried.
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// The same if memory was short. It is longer, because such a read is large.
const MEMORY_RETRY_DELAY: Duration = Duration::from_secs(1);

/// What one read of the outputs has found.
struct Report {
    version: SystemVersion,
    /// The body of the `outputs` frame, if the read needs one.
    outputs: Option<WatchedOutputs>,
}

impl Node {
    /// Subscribes like [`subscribe`](Self::subscribe), and adds `outputs` frames to the stream if
    /// there is a `watch`.
    ///
    /// # Errors
    /// Any error of [`subscribe`](Self::subscribe) or [`reserved_outputs`](Self::reserved_outputs).
    pub async fn subscribe_with_watch(
        &self,
        session: SessionId,
        follow: Follow,
        watch: Option<Watch>,
        from: Option<FrameSequence>,
        socket: &ClientSocket,
    ) -> Result<FrameReceiver, NodeError> {
        // Subscribe first: this authorizes the caller, and no state after the first read is missed.
        let frames = self.subscribe(session, follow, from, socket).await?;
        let Some(watch) = watch else { return Ok(frames) };

        let status = Box::pin(self.status(session)).await?;
        let name = status.session_id;
        // A stream starts over if the session has never issued the number before `from`.
        let from = from.filter(|&from| from <= status.sequence.next());

        let reader = self.inner.output_readers.get(self, session, &watch.outputs)?;
        let first_read = reader.read(self).await?;
        let mut states = LimitStates::new(&watch, self.reservation(Purpose::Response));
        let version = first_read.result.system_version;
        let converged = first_read.result.converged;
        let outputs = states.advance(self, &first_read, Finality::Final)?;
        let first_report = Report { version, outputs };

        // A stream that resumes has already delivered the frame before `from`.
        let last_sequence =
            FrameSequence(from.map_or(0, |FrameSequence(next)| next.saturating_sub(1)));
        let (sender, watched) = frame_channel(socket);
        let watcher = Watcher {
            // Within a stream, the `restored` frame reports lost updates.
            node: self.at_least(None),
            session,
            name,
            reader,
            sender,
            last_sequence: Cell::new(last_sequence),
            reported_settled: Cell::new(converged.then_some(version)),
            is_unsolvable: Cell::new(!converged),
            read_due: Notify::new(),
        };
        actix_rt::spawn(watcher.run(frames, states, first_report, from));
        Ok(watched)
    }
}

/// The task between a subscription and the socket of a subscriber that watches outputs.
struct Watcher {
    node: Node,
    session: SessionId,
    name: SessionName,
    reader: Arc<SharedReader>,
    sender: FrameSender,
    /// Sequence number of the last forwarded frame.
    last_sequence: Cell<FrameSequence>,
    /// The version of the last read, if it was settled.
    reported_settled: Cell<Option<SystemVersion>>,
    /// Whether the session may have given up on its current system.
    is_unsolvable: Cell<bool>,
    /// Signals that the outputs may have changed since the last read began.
    read_due: Notify,
}

impl Watcher {
    async fn run(
        self,
        mut frames: FrameReceiver,
        states: LimitStates,
        first_report: Report,
        from: Option<FrameSequence>,
    ) {
        let monitor = self.sender.monitor();
        let streaming = async {
            // A new stream starts with `session_opened`, which must precede the first report.
            let has_ended = from.is_none() && !self.forward_batch(&mut frames).await;
            if !has_ended {
                let forwarding = async { while self.forward_batch(&mut frames).await {} };
                race(self.report(states, first_report), forwarding).await;
            }
            drop(self);
            // A draining node waits for the subscription until the socket has written its end.
            pending().await
        };
        race(monitor.closed(), streaming).await;
    }

    /// Forwards the next batch of frames once the socket has taken the previous one. Returns whether
    /// the stream continues.
    async fn forward_batch(&self, frames: &mut FrameReceiver) -> bool {
        self.sender.drained().await;
        let Some(batch) = frames.next().await else { return false };
        for frame in batch.frames() {
            self.observe(frame);
        }
        for published in &batch.0 {
            self.sender.send(published);
        }
        !batch.is_last()
    }

    /// Schedules a read if `frame` announces a state that the last one may not have seen.
    fn observe(&self, frame: &Frame) {
        self.last_sequence.set(frame.sequence);
        let environment = &self.node.inner.environment;

        let is_due = match &frame.body {
            FrameBody::IterationUpdate(update) => {
                let settled = update.live.and_then(|live| live.settled);
                let settled_version = settled.map(|settled| settled.version);
                self.clear_unsolvable_if_solved(frame, settled_version);
                settled_version > self.reported_settled.get() || self.is_unsolvable.get()
            }
            FrameBody::ConvergenceSignal(signal) => {
                self.clear_unsolvable_if_solved(frame, signal.settled_version);
                signal.settled_version > self.reported_settled.get()
            }
            FrameBody::Error { problem } if problem.kind.category() != ProblemCategory::Feed => {
                let is_due = !environment.has_seeded_bug(SeededBug::WatchIgnoresErrors);
                self.is_unsolvable.set(is_due);
                is_due
            }
            // A session does not repeat its error while it stays unsolvable for the same reason.
            FrameBody::CostsAccepted(_) => self.is_unsolvable.get(),
            FrameBody::Restored(_) | FrameBody::Gap(_) | FrameBody::Correction(_) => true,
            _ => false,
        };

        if is_due {
            self.read_due.notify_one();
        }
    }

    /// Clears `is_unsolvable` if the version that `frame` reports as settled is the current one.
    fn clear_unsolvable_if_solved(&self, frame: &Frame, settled_version: Option<SystemVersion>) {
        if settled_version == Some(frame.system_version) {
            self.is_unsolvable.set(false);
        }
    }

    /// Reports the outputs whenever they are due and the socket is ready. Never returns.
    async fn report(&self, mut states: LimitStates, first_report: Report) {
        let mut report = first_report;
        loop {
            let Report { version, outputs } = report;
            if let Some(outputs) = outputs {
                self.send(version, FrameBody::Outputs(outputs));
            }
            report = self.next_report(&mut states, version).await;
        }
    }

    async fn read(&self, states: &mut LimitStates) -> Result<Report, NodeError> {
        let shared = self.reader.read(&self.node).await?;
        let version = shared.result.system_version;
        let converged = shared.result.converged;
        let finality = if converged || self.is_unsolvable.get() {
            Finality::Final
        } else {
            Finality::Provisional
        };
        let outputs = states.advance(&self.node, &shared, finality)?;
        self.reported_settled.set(converged.then_some(version));
        Ok(Report { version, outputs })
    }

    /// Waits until a read is due and succeeds. An error that can last is sent once, with the
    /// `version` of the last values.
    async fn next_report(&self, states: &mut LimitStates, version: SystemVersion) -> Report {
        let mut has_sent_error = false;
        loop {
            self.read_due.notified().await;
            self.sender.drained().await;
            let (kind, detail) = match self.read(states).await {
                Ok(report) => return report,
                Err(NodeError::Memory(error)) => {
                    self.retry_after(MEMORY_RETRY_DELAY).await;
                    (ProblemKind::InsufficientMemory, error.to_string())
                }
                Err(NodeError::Selection(error)) => (ProblemKind::UnknownName, error.to_string()),
                Err(NodeError::Solver { kind, detail }) => (kind, detail),
                Err(error @ NodeError::RelayFailed) => (ProblemKind::Internal, error.to_string()),
                // The session is moving or busy. If it is gone, the stream ends.
                Err(_) => {
                    self.retry_after(RETRY_DELAY).await;
                    continue;
                }
            };

            if !has_sent_error {
                has_sent_error = true;
                let hint = Some("no `outputs` frames are sent until this is fixed".to_owned());
                self.send(
                    version,
                    FrameBody::Error { problem: StreamError { kind, detail, hint } },
                );
            }
        }
    }

    /// Waits for `delay`, and then makes another read due.
    async fn retry_after(&self, delay: Duration) {
        self.node.inner.environment.clock.sleep(delay).await;
        self.read_due.notify_one();
    }

    /// Sends a frame that repeats the previous sequence number, so that resuming skips nothing.
    fn send(&self, system_version: SystemVersion, body: FrameBody) {
        let environment = &self.node.inner.environment;
        let frame = Frame {
            session_id: self.session,
            name: Some(self.name),
            sequence: self.last_sequence.get(),
            timestamp: environment.clock.wall(),
            system_version,
            body,
        };
        self.sender.send(&Arc::new(PublishedFrames::new(vec![Arc::new(frame)])));
    }
}
