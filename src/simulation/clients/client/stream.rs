//! How a client reads its session's stream to the end, over as many connections as that takes.

use std::cell::Cell;

use futures_util::FutureExt;
use futures_util::future::{Either, join, select};
use tokio::sync::Notify;
use weir_policy::ids::{FrameSequence, SessionId};
use weir_protocol::stream::follow::Follow;
use weir_protocol::stream::frame::{EndReason, FrameBody};
use weir_runtime::traced_message::Label;
use weir_session::error::NodeError;
use weir_stream::frame_channel::{ClientSocket, FrameReceiver};
use weir_stream::outbound_queue::FrameBatch;
use weir_swarm::labels;

use super::{Client, ClientOutcome};
use crate::checks::checker::SequenceChecker;
use crate::checks::reference_model::ReferenceModel;
use crate::clients::follower::check_copy;
use crate::cluster::machine::Process;

/// Why a client stopped reading frames from a connection.
enum ReadOutcome {
    /// The stream has ended, or the client has read all that it was planned to.
    Done,
    /// The client has finished sending updates or reports, but the stream is still open.
    SenderDone,
    Disconnected,
    /// The node is shutting down gracefully.
    Drained,
}

/// What ends a client's wait for frames.
enum ReadEvent {
    Batch(FrameBatch),
    /// It is the time at which the client is planned to disconnect.
    Leave,
    SenderDone,
    /// The node has closed the stream.
    Closed,
    Disconnected,
}

impl Client {
    /// Reads and checks a session's frames, concurrently with the future `sending`, which sends the
    /// simulated client's updates or agent reports.
    pub(super) async fn consume_stream_during(
        &mut self,
        sending: impl Future<Output = ()>,
        process: Process,
        session: SessionId,
        frames: FrameReceiver,
        model: &ReferenceModel,
    ) -> ClientOutcome {
        let sender_done = Notify::new();
        let sending = async {
            sending.await;
            sender_done.notify_one();
        };
        let reconnects = self.plan.client.reconnects_after.is_some();
        let consuming = async {
            let sender_done = reconnects.then_some(&sender_done);
            let outcome = self.consume_stream(process, session, frames, model, sender_done).await;
            if let Some(target) = &self.storm_target {
                target.set_session(None);
            }
            outcome
        };
        let (outcome, ()) = join(consuming, sending).await;
        outcome
    }

    /// Reads the stream to its end, reconnecting as needed. `sender_done` notifies a reconnecting
    /// client that its sender is done; the client then deletes the session and reads the resulting
    /// end frame.
    pub(super) async fn consume_stream(
        &mut self,
        mut process: Process,
        session: SessionId,
        mut frames: FrameReceiver,
        model: &ReferenceModel,
        mut sender_done: Option<&Notify>,
    ) -> ClientOutcome {
        let mut checker = SequenceChecker::default();
        loop {
            let outcome =
                self.read(&process, session, &mut frames, &mut checker, model, sender_done).await;
            if let ReadOutcome::SenderDone = outcome {
                self.delete(process.clone(), session);
                sender_done = None;
                continue;
            }

            // Unsubscribe first: the client must not subscribe twice, and a draining node waits for
            // its subscribers to leave.
            drop(frames);
            match outcome {
                ReadOutcome::Done | ReadOutcome::SenderDone => return ClientOutcome::Completed,
                ReadOutcome::Disconnected | ReadOutcome::Drained if self.is_deleting => {
                    return ClientOutcome::Completed;
                }
                ReadOutcome::Disconnected if self.plan.client.reconnects_after.is_none() => {
                    self.log("stream closed without an end frame");
                    return ClientOutcome::Failed;
                }
                ReadOutcome::Disconnected => {}
                ReadOutcome::Drained => self.await_failover(&process).await,
            }

            match self.reconnect(session, checker.next_sequence()).await {
                Ok(reconnected) => (process, frames) = reconnected,
                Err(outcome) => return outcome,
            }
        }
    }

    /// Retries a subscription from the sequence number `from` until a node accepts it, or reports
    /// that the session is gone.
    pub(super) async fn reconnect(
        &mut self,
        session: SessionId,
        from: u64,
    ) -> Result<(Process, FrameReceiver), ClientOutcome> {
        let delay = self.plan.client.reconnects_after;
        let delay = delay.expect("only clients with `reconnects_after` reconnect").0;
        self.begin_connecting();

        loop {
            self.clock.sleep(delay).await;
            self.simulate_latency().await;
            let process = self.machines.process().await;

            self.socket = ClientSocket::default();
            let from = Some(FrameSequence(from));
            let request = process.node.subscribe(session, Follow::All, from, &self.socket);
            let label = || labels::subscribe(from);
            match self.machines.request(&process, Some(session), label, request).await {
                Some(Ok(frames)) => {
                    self.log(format!("reconnected{}", self.machines.location_suffix(&process)));
                    // Any corruption in the previous process's memory is gone, so no warning is
                    // due.
                    self.was_warned = true;
                    self.end_connecting();
                    return Ok((process, frames));
                }
                Some(Err(NodeError::UnknownSession(_) | NodeError::RestoreFailed { .. })) => {
                    self.log("session not found");
                    self.check_storm_updates_survive(session);
                    return Err(ClientOutcome::SessionLost);
                }
                Some(Err(error)) => {
                    self.log(format!("cannot reconnect: {error}"));
                    self.machines.rotate();
                }
                None => {}
            }
        }
    }

    /// Reads and checks the frames of one connection.
    async fn read(
        &mut self,
        process: &Process,
        session: SessionId,
        frames: &mut FrameReceiver,
        checker: &mut SequenceChecker,
        model: &ReferenceModel,
        sender_done: Option<&Notify>,
    ) -> ReadOutcome {
        loop {
            let batch = match self.next_event(process, frames, sender_done).await {
                ReadEvent::Batch(batch) => batch,
                ReadEvent::Leave => {
                    self.log("disconnected");
                    return ReadOutcome::Done;
                }
                ReadEvent::SenderDone => {
                    self.log("finished");
                    return ReadOutcome::SenderDone;
                }
                ReadEvent::Closed => {
                    self.check_stream_end(process, session, None);
                    return ReadOutcome::Disconnected;
                }
                ReadEvent::Disconnected => {
                    self.machines.trace_note(|| Label::new("stream broken"));
                    return ReadOutcome::Disconnected;
                }
            };

            self.simulate_latency().await;
            for frame in batch.frames() {
                self.machines.trace_frame(process, frame);
                self.requests.observe(frame, self.clock.now());
                self.check_frame(process, frame, checker, model);
                self.check_no_false_alarm(frame);
                check_copy(&mut self.copy, frame, &self.machines, &self.findings, &self.label);
            }

            if let Some(outcome) = self.check_for_end(process, session, &batch, checker) {
                return outcome;
            }
            self.clock.sleep(self.plan.client.pause.0).await;
        }
    }

    /// Returns why the client stops reading after `batch`, if it does, and runs the checks that are
    /// due then.
    fn check_for_end(
        &self,
        process: &Process,
        session: SessionId,
        batch: &FrameBatch,
        checker: &SequenceChecker,
    ) -> Option<ReadOutcome> {
        let end = batch.frames().find_map(|frame| match &frame.body {
            FrameBody::End(end) => Some(end.reason),
            _ => None,
        });
        if end.is_some() {
            self.check_stream_end(process, session, end);
        }

        let reconnects = self.plan.client.reconnects_after.is_some();
        match end {
            Some(EndReason::Draining) if reconnects => Some(ReadOutcome::Drained),
            Some(EndReason::Evicted | EndReason::Moved | EndReason::Lost) if reconnects => {
                Some(ReadOutcome::Disconnected)
            }
            Some(_) => {
                self.check_corruption_detected(batch);
                self.record_frame_check(process, checker.check_complete());
                Some(ReadOutcome::Done)
            }
            None if !reconnects && batch.frames().any(|frame| self.plan.is_last_state(frame)) => {
                self.check_corruption_detected(batch);
                self.log("finished");
                Some(ReadOutcome::Done)
            }
            None => None,
        }
    }

    async fn next_event(
        &self,
        process: &Process,
        frames: &mut FrameReceiver,
        sender_done: Option<&Notify>,
    ) -> ReadEvent {
        let leaving = async {
            match (self.plan.client.disconnects_at, sender_done) {
                (Some(disconnects_at), _) => {
                    let now = self.clock.now().since(Default::default());
                    self.clock.sleep(disconnects_at.0.saturating_sub(now)).await;
                    ReadEvent::Leave
                }
                (None, Some(sender_done)) => {
                    sender_done.notified().await;
                    ReadEvent::SenderDone
                }
                (None, None) => std::future::pending().await,
            }
        };

        let is_in_transit = Cell::new(false);
        let next_batch = frames.next().inspect(|_| is_in_transit.set(true));
        let next_batch = next_batch.then(|batch| process.write_frames(batch));
        let next_batch = self.machines.call(process, next_batch);
        let received = match select(Box::pin(leaving), Box::pin(next_batch)).await {
            // Abandoning the read would skip frames on a connection that stays open.
            Either::Left((ReadEvent::SenderDone, next_batch)) if is_in_transit.get() => {
                if let Some(sender_done) = sender_done {
                    sender_done.notify_one();
                }
                next_batch.await
            }
            Either::Left((next_event, _)) => return next_event,
            Either::Right((received, _)) => received,
        };

        match received {
            Some(Some(batch)) => ReadEvent::Batch(batch),
            Some(None) => ReadEvent::Closed,
            None => ReadEvent::Disconnected,
        }
    }
}
