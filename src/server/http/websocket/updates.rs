//! The updates that a WebSocket has received and not yet acknowledged.

use std::collections::VecDeque;
use std::time::Duration;

use weir_policy::request_memory::{Purpose, Reservation};
use weir_protocol::costs::{CostOutcome, read_message, write_acknowledgement};
use weir_protocol::socket::{RequestEnvelope, append_envelope};

use crate::access::Access;
use crate::api::costs::{
    CompletedUpdate, PendingUpdates, check_permission, count_outcomes, deliver,
};
use crate::request::body::BodyPermit;
use crate::request::decoder::MAX_INLINE_DECODE_BYTES;
use crate::request::raw::estimate_update_bytes;
use crate::websocket::context::{Disconnected, SocketContext};
use crate::websocket::outbound::Outgoing;

/// How long updates wait for capacity in their session's queue.
const BACKPRESSURE_TIMEOUT: Duration = Duration::from_secs(30);
/// Initial capacity for the text of an acknowledgement.
const ACKNOWLEDGEMENT_CAPACITY: usize = 160;

/// Applies the consecutive updates of a socket concurrently, and replies to them in order.
pub(super) struct SocketUpdates {
    pending: PendingUpdates,
    /// Covers `pending` until their replies are queued.
    memory: Reservation,
    /// The envelope of each update in `pending`, in the same order. All have the same `at_least`.
    envelopes: VecDeque<RequestEnvelope>,
}

impl SocketUpdates {
    pub(super) fn new(access: &Access) -> Self {
        Self {
            pending: PendingUpdates::default(),
            memory: access.node.reservation(Purpose::Input),
            envelopes: VecDeque::new(),
        }
    }

    /// Parses and queues an update, and then waits until there is room for the next one.
    pub(super) async fn queue(
        &mut self,
        ctx: &SocketContext,
        envelope: RequestEnvelope,
        text: String,
        memory_permit: Option<BodyPermit>,
    ) -> Result<(), Disconnected> {
        let parsed = if text.len() <= MAX_INLINE_DECODE_BYTES {
            read_message(text.as_bytes())
        } else {
            let decode = move |text: &[u8]| {
                let _permit = memory_permit;
                read_message(text)
            };
            let decoder = ctx.access().decoder;
            match decoder.decode_message(text.into_bytes(), estimate_update_bytes, decode).await {
                Ok(parsed) => parsed,
                Err(problem) => {
                    self.finish(ctx).await?;
                    return ctx.reject(&envelope, problem).await;
                }
            }
        };

        if self.envelopes.back().is_some_and(|last| last.at_least != envelope.at_least) {
            self.finish(ctx).await?;
        }
        self.pending.push(None, check_permission(&ctx.access(), parsed));
        self.envelopes.push_back(envelope);

        while !self.pending.reserve(&mut self.memory) && !self.pending.is_empty() {
            self.send_batches(ctx);
            self.pending.wait_for_outcome().await;
            self.flush(ctx).await?;
        }
        Ok(())
    }

    /// Waits until a session or feed has replied to a batch. Never resolves if none is in flight.
    pub(super) fn wait_for_batch(&mut self) -> impl Future<Output = ()> {
        self.pending.wait_for_batch()
    }

    /// Sends the queued updates, and replies to those that are complete. Waits for no session.
    pub(super) async fn flush(&mut self, ctx: &SocketContext) -> Result<(), Disconnected> {
        while !self.pending.is_empty() {
            self.send_batches(ctx);
            let completed = self.pending.take_completed();
            if completed.is_empty() {
                break;
            }
            count_outcomes(&ctx.access(), completed.iter().map(|update| &update.outcome));
            self.acknowledge(ctx, completed).await?;
        }
        Ok(())
    }

    /// Applies all pending updates, and replies to them.
    pub(super) async fn finish(&mut self, ctx: &SocketContext) -> Result<(), Disconnected> {
        if self.pending.is_empty() {
            return Ok(());
        }
        let access = self.access(ctx);
        let pending = std::mem::take(&mut self.pending);
        let completed = pending.apply_all(&access, BACKPRESSURE_TIMEOUT).await;
        self.acknowledge(ctx, completed).await
    }

    /// Returns the access with which the pending updates are applied.
    fn access(&self, ctx: &SocketContext) -> Access {
        let at_least = self.envelopes.front().and_then(|oldest| oldest.at_least);
        ctx.access().at_least(at_least)
    }

    /// Sends the queued updates of each session or feed that has replied to its last batch.
    fn send_batches(&mut self, ctx: &SocketContext) {
        let access = self.access(ctx);
        self.pending
            .send(|target, updates| deliver(access.clone(), target, updates, BACKPRESSURE_TIMEOUT));
    }

    /// Replies to the oldest pending updates, which have the outcomes in `completed`.
    async fn acknowledge(
        &mut self,
        ctx: &SocketContext,
        completed: Vec<CompletedUpdate>,
    ) -> Result<(), Disconnected> {
        let access = ctx.access();
        let envelopes = self.envelopes.drain(..completed.len());
        for (envelope, CompletedUpdate { receipt, outcome, .. }) in envelopes.zip(completed) {
            if let CostOutcome::Rejected(problem) = &outcome {
                access.record_denial(problem.kind);
            }
            let mut text = Vec::with_capacity(ACKNOWLEDGEMENT_CAPACITY);
            write_acknowledgement(&mut text, None, &receipt, &outcome);
            append_envelope(&mut text, &envelope);
            self.pending.poll_during(ctx.send(Outgoing::Message(text))).await?;
        }

        // Shrinks the reservation to the updates that remain.
        self.pending.reserve(&mut self.memory);
        Ok(())
    }
}
