//! Watches: subscriptions that also report a session's outputs.
//!
//! A watch runs on the subscriber's node. It forwards an ordinary subscription, and reads the
//! outputs whenever the frames announce a new state. Both the stream and the reads follow the
//! session through evictions and failovers, so the session knows nothing of its watches.
//!
//! Reads skip versions. A watch of the limits takes the changes of state in those from the session's alarms.

mod limit_states;
mod shared_reader;

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Notify;
use weir_policy::ids::{FrameSequence, SessionId, SystemVersion};
use weir_policy::request_memory::Purpose;
use weir_protocol::problem::{ProblemCategory, ProblemKind};
use weir_protocol::stream::follow::Follow;
use weir_protocol::stream::frame::{Frame, FrameBody, StreamError};
use weir_protocol::stream::watch::{Watch, WatchedOutputs};
use weir_runtime::seeded_bug::SeededBug;
use weir_session::error::NodeError;
use weir_session::query::{OutputsResult, Since, StateChangesQuery};
use weir_solver::OutputSelection;
use weir_stream::frame_channel::{ClientSocket, FrameReceiver};

use crate::Node;
use crate::api::forwarder::Forwarder;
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

        let (forwarder, watched) = self.forwarder(session, from, socket).await?;

        let reader = self.inner.output_readers.get(self, session, &watch.outputs)?;
        let first_read = reader.read(self).await?;
        let mut states = LimitStates::new(&watch, self.reservation(Purpose::Response));
        let version = first_read.result.system_version;
        let converged = first_read.result.converged;
        let outputs = states.advance(self, &first_read, Finality::Final)?;
        let first_report = Report { version, outputs };

        let follows_limits = watch.outputs == OutputSelection::Limited;
        let missed = forwarder.resumes_from().filter(|_| follows_limits).map(Since::Frame);
        let watcher = Watcher {
            // Within a stream, the `restored` frame reports lost updates.
            node: self.at_least(None),
            session,
            reader,
            unreported: Cell::new(missed.or(follows_limits.then(|| reported(&first_read.result)))),
            reported_settled: Cell::new(converged.then_some(version)),
            is_unsolvable: Cell::new(!converged),
            read_due: Notify::new(),
        };
        // The first frame has the current states, and the next read adds what the subscriber has missed.
        if missed.is_some() {
            watcher.read_due.notify_one();
        }

        actix_rt::spawn(async move {
            let report =
                async |stream: &Forwarder| watcher.report(stream, states, first_report).await;
            forwarder.run(frames, |frame| watcher.observe(frame), report).await;
        });
        Ok(watched)
    }
}

/// Returns the versions whose final states a watch has reported with `read`.
fn reported(read: &OutputsResult) -> Since {
    let SystemVersion(version) = read.system_version;
    Since::Version(SystemVersion(if read.converged { version } else { version.saturating_sub(1) }))
}

/// Decides when a subscriber that watches outputs needs a frame.
struct Watcher {
    node: Node,
    session: SessionId,
    reader: Arc<SharedReader>,
    /// Where the changes of state begin that have yet to be reported. `None` for a list of outputs.
    unreported: Cell<Option<Since>>,
    /// The version of the last read, if it was settled.
    reported_settled: Cell<Option<SystemVersion>>,
    /// Whether the session may have given up on its current system.
    is_unsolvable: Cell<bool>,
    /// Signals that the outputs may have changed since the last read began.
    read_due: Notify,
}

impl Watcher {
    /// Schedules a read if `frame` announces a state that the last one may not have seen.
    fn observe(&self, frame: &Frame) {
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
    async fn report(&self, stream: &Forwarder, mut states: LimitStates, first_report: Report) {
        let mut report = first_report;
        loop {
            let Report { version, outputs } = report;
            if let Some(outputs) = outputs {
                stream.send(version, FrameBody::Outputs(outputs));
            }
            report = self.next_report(stream, &mut states, version).await;
        }
    }

    async fn read(
        &self,
        stream: &Forwarder,
        states: &mut LimitStates,
    ) -> Result<Report, NodeError> {
        let shared = self.reader.read(&self.node).await?;
        let version = shared.result.system_version;
        let converged = shared.result.converged;
        let finality = if converged || self.is_unsolvable.get() {
            Finality::Final
        } else {
            Finality::Provisional
        };
        self.report_skipped_versions(stream, states, &shared.result).await?;
        let outputs = states.advance(&self.node, &shared, finality)?;
        self.unreported.update(|since| since.map(|_| reported(&shared.result)));
        self.reported_settled.set(converged.then_some(version));
        Ok(Report { version, outputs })
    }

    /// Sends a frame for each version before that of `read` in which an unreported state has changed.
    async fn report_skipped_versions(
        &self,
        stream: &Forwarder,
        states: &mut LimitStates,
        read: &OutputsResult,
    ) -> Result<(), NodeError> {
        let before = read.system_version;
        let may_have_changes = |since: &Since| match *since {
            Since::Version(reported) => {
                read.alarm_version > Some(reported) && reported.0 + 1 < before.0
            }
            Since::Frame(_) => read.alarm_version.is_some(),
        };
        let Some(since) = self.unreported.get().filter(may_have_changes) else { return Ok(()) };

        let mut next_page = Some(0);
        while let Some(page) = next_page {
            let query = StateChangesQuery { since, before, page };
            let found = Box::pin(self.node.query(self.session, query)).await?;
            next_page = found.next_page;
            if found.is_incomplete {
                states.mark_missed();
            }
            // The current states matter more than past ones that may never fit into memory.
            let Ok(frames) = states.replay(&self.node, &found.alarms) else {
                states.mark_missed();
                break;
            };

            for (version, outputs) in frames {
                stream.send(version, FrameBody::Outputs(outputs));
                // If the next page fails, it may have more of this version.
                let complete = SystemVersion(version.0.saturating_sub(1));
                self.unreported.set(Some(Since::Version(complete)));
            }
            stream.drained().await;
        }
        Ok(())
    }

    /// Waits until a read is due and succeeds. An error that can last is sent once, with the
    /// `version` of the last values.
    async fn next_report(
        &self,
        stream: &Forwarder,
        states: &mut LimitStates,
        version: SystemVersion,
    ) -> Report {
        let mut has_sent_error = false;
        loop {
            self.read_due.notified().await;
            stream.drained().await;
            let (kind, detail) = match self.read(stream, states).await {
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
                stream.send(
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
}
