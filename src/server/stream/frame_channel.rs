//! The channel from a session to one subscriber's socket: a conflating queue that the session fills
//! without blocking and the socket drains at its own pace.
//!
//! No actor sits in between. The session wakes the socket's task directly, and only if that task is
//! waiting.

use std::fmt;
use std::future::poll_fn;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker, ready};

use tokio::sync::{Notify, OwnedSemaphorePermit};
use weir_policy::request_memory::Reservation;
use weir_protocol::stream::frame::{EndReason, Frame};
use weir_protocol::stream::published_frames::PublishedFrames;

use crate::outbound_queue::{FrameBatch, OutboundQueue};
use crate::position::StreamPosition;

/// Shared state of a client's socket: its write progress and whether it has been aborted.
///
/// All streams on one socket share this state, so no stream is considered stalled while the client
/// is reading another.
#[derive(Debug, Clone, Default)]
pub struct ClientSocket(Arc<SocketState>);

#[derive(Debug, Default)]
struct SocketState {
    /// Progress counter for detecting a stalled client, incremented for every chunk of bytes that
    /// its socket accepts and every batch of frames that it dequeues.
    writes: AtomicU64,
    abort: Notify,
    is_aborted: AtomicBool,
    is_remote: bool,
}

impl ClientSocket {
    /// Creates the stand-in for a socket on another node. Only that node can detect a stall.
    pub fn remote() -> Self {
        Self(Arc::new(SocketState { is_remote: true, ..SocketState::default() }))
    }

    pub fn is_remote(&self) -> bool {
        self.0.is_remote
    }

    /// Records write progress. Call this for every chunk that the socket accepts.
    pub fn record_write(&self) {
        self.0.writes.fetch_add(1, Ordering::Relaxed);
    }

    fn abort(&self) {
        self.0.is_aborted.store(true, Ordering::Relaxed);
        self.0.abort.notify_one();
    }

    /// Resolves when a session aborts the client for stalling. The caller must then close the
    /// connection.
    pub async fn aborted(&self) {
        while !self.0.is_aborted.load(Ordering::Relaxed) {
            self.0.abort.notified().await;
        }
    }
}

/// The session's half of a frame channel. Dropping it ends the stream after the queued frames.
#[derive(Debug)]
pub struct FrameSender {
    channel: Arc<Channel>,
    socket: ClientSocket,
}

/// The socket's half of a frame channel. Dropping it notifies the session that the subscriber has
/// left.
#[derive(Debug)]
pub struct FrameReceiver {
    channel: Arc<Channel>,
    socket: ClientSocket,
    ended: bool,
    /// The stream's slot under the node's limit on concurrent streams.
    _permit: Option<OwnedSemaphorePermit>,
    /// Covers the list of entries that the subscriber follows.
    _follow_memory: Option<Reservation>,
    resumption: Option<Box<Resumption>>,
}

/// What is needed to resume a subscriber's stream after its session moves or is evicted: the
/// position that it has reached, and a callback that resubscribes it.
struct Resumption {
    position: StreamPosition,
    resume: Box<dyn Fn(StreamPosition, FrameSender) + Send + Sync>,
}

impl fmt::Debug for Resumption {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.position.fmt(f)
    }
}

/// A view of a subscriber's progress, used to detect disconnects and stalls.
#[derive(Debug)]
pub struct SubscriberMonitor {
    channel: Arc<Channel>,
    socket: ClientSocket,
}

#[derive(Debug)]
struct Channel {
    state: Mutex<State>,
    receiver_dropped: Notify,
}

#[derive(Debug, Default)]
struct State {
    queue: OutboundQueue,
    /// Covers the conflated frames until the socket has caught up.
    memory: Option<Reservation>,
    /// Wakes the socket's task when it is waiting on an empty queue.
    receiver_waker: Option<Waker>,
    /// Whether the socket's task is still writing the last dequeued batch of frames to the client.
    is_writing: bool,
    /// Whether no more frames will be queued, because the sender is gone or the queue overflowed.
    is_closed: bool,
    is_receiver_dropped: bool,
    has_received_end: bool,
    /// Whether the subscriber lost its connection to this node and may reconnect.
    is_interrupted: bool,
    /// Number of frames that conflation has replaced.
    conflated: u64,
    /// Whether the `end` frame is final, so that the stream does not resume even if the session
    /// moved or was evicted.
    is_final: bool,
    /// Wakes a sender that is waiting for the queue to drain.
    sender_waker: Option<Waker>,
}

/// Creates the sender and receiver of a queue that carries a session's frames to one subscriber on
/// `socket`.
pub fn frame_channel(socket: &ClientSocket) -> (FrameSender, FrameReceiver) {
    let channel = Arc::new(Channel { state: Mutex::default(), receiver_dropped: Notify::new() });
    let sender = FrameSender { channel: Arc::clone(&channel), socket: socket.clone() };
    let receiver = FrameReceiver {
        channel,
        socket: socket.clone(),
        ended: false,
        _permit: None,
        _follow_memory: None,
        resumption: None,
    };
    (sender, receiver)
}

impl Channel {
    fn state(&self) -> MutexGuard<'_, State> {
        // Poisoning is harmless: no panic can leave the queue partly modified.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Modifies the channel state. Returns the waker of the socket's task if it is waiting; the
    /// caller must wake it.
    fn modify(&self, modify: impl FnOnce(&mut State)) -> Option<Waker> {
        let mut state = self.state();
        modify(&mut state);
        state.receiver_waker.take()
    }
}

impl FrameSender {
    /// Charges the frames that are conflated for this subscriber to `memory`.
    pub fn charge_to(&self, memory: Reservation) {
        self.channel.state().memory = Some(memory);
    }

    /// Sends an `end` frame and prevents the stream from resuming, whatever the end reason.
    pub fn end_with(self, end: Frame) {
        self.channel.state().is_final = true;
        self.send(&Arc::new(PublishedFrames::new(vec![Arc::new(end)])));
    }

    /// Resolves when the socket has taken every queued frame.
    pub async fn drained(&self) {
        poll_fn(|context| {
            let mut state = self.channel.state();
            if state.queue.is_empty() {
                state.sender_waker = None;
                Poll::Ready(())
            } else {
                state.sender_waker = Some(context.waker().clone());
                Poll::Pending
            }
        })
        .await;
    }

    /// Queues the frames that the subscriber missed, exempt from conflation. The queue must be
    /// empty.
    pub fn replay(&self, missed: Vec<Arc<PublishedFrames>>) {
        self.modify(|state| state.queue.replay(missed));
    }

    /// Queues frames for the subscriber without blocking, conflating them if the queue is full. For
    /// the cost, see `OutboundQueue::push`. If the queue overflows or memory is short, the
    /// subscriber is disconnected and has to resume.
    pub fn send(&self, published: &Arc<PublishedFrames>) {
        self.modify(|state| {
            if state.is_receiver_dropped || state.is_closed {
                return;
            }
            state.conflated += state.queue.push(published);
            let bytes = state.queue.conflated_bytes();
            let lacks_memory =
                |memory: &mut Reservation| memory.resize(bytes.max(memory.bytes())).is_err();
            if state.queue.is_overflowing() || state.memory.as_mut().is_some_and(lacks_memory) {
                state.queue = OutboundQueue::default();
                state.is_closed = true;
                self.socket.abort();
            }
        });
    }

    fn modify(&self, modify: impl FnOnce(&mut State)) {
        if let Some(waker) = self.channel.modify(modify) {
            waker.wake();
        }
    }

    /// Returns whether any frames are queued for the subscriber.
    pub(crate) fn is_lagging(&self) -> bool {
        !self.channel.state().queue.is_empty()
    }

    pub fn monitor(&self) -> SubscriberMonitor {
        SubscriberMonitor { channel: Arc::clone(&self.channel), socket: self.socket.clone() }
    }
}

impl Drop for FrameSender {
    fn drop(&mut self) {
        // Wake immediately instead of batching: the thread may be exiting.
        if let Some(waker) = self.channel.modify(|state| state.is_closed = true) {
            waker.wake();
        }
    }
}

impl SubscriberMonitor {
    /// Returns a counter that increases whenever the client's socket dequeues frames or accepts
    /// bytes, so that a stalled client can be detected.
    pub fn write_count(&self) -> u64 {
        self.socket.0.writes.load(Ordering::Relaxed)
    }

    /// Returns whether the socket has written everything queued for it. A remote socket always
    /// counts as idle.
    pub fn is_idle(&self) -> bool {
        let state = self.channel.state();
        self.socket.is_remote() || (!state.is_writing && state.queue.is_empty())
    }

    /// Returns whether the subscriber left only because its connection to this node broke.
    pub fn is_interrupted(&self) -> bool {
        self.channel.state().is_interrupted
    }

    /// Returns the number of frames that were merged into later ones so far because the subscriber
    /// was slow.
    pub fn conflated(&self) -> u64 {
        self.channel.state().conflated
    }

    /// Resolves when the receiver is dropped. Returns whether it received the `end` frame.
    pub async fn closed(&self) -> bool {
        loop {
            let dropped = self.channel.receiver_dropped.notified();
            let (closed, has_received_end) = {
                let state = self.channel.state();
                (state.is_receiver_dropped, state.has_received_end)
            };
            if closed {
                return has_received_end;
            }
            dropped.await;
        }
    }

    /// Returns whether the client's socket was disconnected for being too slow.
    pub fn is_aborted(&self) -> bool {
        self.socket.0.is_aborted.load(Ordering::Relaxed)
    }

    /// Signals the socket's task to disconnect a stalled client.
    pub fn abort(&self) {
        self.socket.abort();
    }
}

impl FrameReceiver {
    /// Attaches the stream's permit under the limit on concurrent streams, so that it is released
    /// when the receiver is dropped.
    pub fn with_permit(mut self, permit: OwnedSemaphorePermit) -> Self {
        self._permit = Some(permit);
        self
    }

    /// Holds the reservation for the subscriber's list of entries until the receiver is dropped.
    pub fn with_follow_memory(mut self, memory: Reservation) -> Self {
        self._follow_memory = Some(memory);
        self
    }

    /// Makes the stream resume if its sender is dropped before the `end` frame, or if its session
    /// moves or is evicted.
    ///
    /// `resume` is then called with the subscriber's position and a new sender.
    pub fn with_resume(
        mut self,
        position: StreamPosition,
        resume: impl Fn(StreamPosition, FrameSender) + Send + Sync + 'static,
    ) -> Self {
        self.resumption = Some(Box::new(Resumption { position, resume: Box::new(resume) }));
        self
    }

    /// Waits for the first frames, then returns all queued frames as one batch, including any
    /// snapshot and `gap` frame.
    ///
    /// They must be delivered together: a stream that was resumed partway through them would
    /// silently miss both.
    pub async fn initial_batch(&mut self) -> Option<FrameBatch> {
        poll_fn(|context| {
            let mut state = self.channel.state();
            if !state.is_closed && state.queue.is_empty() {
                state.receiver_waker = Some(context.waker().clone());
                return Poll::Pending;
            }
            let mut all = FrameBatch(vec![]);
            while !state.queue.is_empty() {
                all.0.extend(state.queue.take_batch().0);
            }
            self.ended = all.is_last();
            state.has_received_end = all.is_last();
            Poll::Ready(Some(all).filter(|all| !all.0.is_empty()))
        })
        .await
    }

    /// Waits for the next batch of frames to write to the subscriber. Returns `None` after the
    /// `end` frame or once the session is gone. Cancel safe.
    pub async fn next(&mut self) -> Option<FrameBatch> {
        poll_fn(|context| self.poll_next(context)).await
    }

    /// Polls for the subscriber's next batch of frames like [`next`](Self::next), for use in HTTP
    /// response bodies.
    pub fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Option<FrameBatch>> {
        while !self.ended {
            let mut batch = ready!(self.poll_channel(context));
            let Some(resumption) = &mut self.resumption else { return Poll::Ready(batch) };

            let can_resume = self.ended
                && !self.channel.state().is_final
                && !self.socket.0.is_aborted.load(Ordering::Relaxed);
            let resumes = match &mut batch {
                // The subscriber must not see the `end` frame of a session that continues.
                Some(batch) if can_resume => {
                    batch.drop_end(EndReason::Moved) || batch.drop_end(EndReason::Evicted)
                }
                Some(_) => false,
                // The sender was dropped without an `end` frame.
                None => can_resume,
            };
            if let Some(batch) = &batch {
                resumption.position.advance(batch);
            }

            if resumes {
                // Switch to a new channel. `previous` ends up with the old one, and drops it.
                let (sender, mut previous) = frame_channel(&self.socket);
                sender.channel.state().memory = self.channel.state().memory.take();
                std::mem::swap(&mut self.channel, &mut previous.channel);
                self.ended = false;
                (resumption.resume)(resumption.position, sender);
            }
            if batch.as_ref().is_some_and(|batch| !batch.0.is_empty()) {
                return Poll::Ready(batch);
            }
        }
        Poll::Ready(None)
    }

    fn poll_channel(&mut self, context: &mut Context<'_>) -> Poll<Option<FrameBatch>> {
        // Block on the lock: with `try_lock`, a socket that is about to close could miss its `end`
        // frame.
        let mut state = self.channel.state();
        state.is_writing = !state.queue.is_empty();
        if state.is_writing {
            let batch = state.queue.take_batch();
            self.ended = batch.is_last();
            state.has_received_end = self.ended;
            self.socket.record_write();
            let sender_waker = state.sender_waker.take();
            drop(state);
            if let Some(waker) = sender_waker {
                waker.wake();
            }
            return Poll::Ready(Some(batch));
        }

        if let Some(memory) = &mut state.memory {
            memory.shrink_to(0);
        }
        if state.is_closed {
            self.ended = true;
            return Poll::Ready(None);
        }

        match &mut state.receiver_waker {
            Some(waker) => waker.clone_from(context.waker()),
            none => *none = Some(context.waker().clone()),
        }
        Poll::Pending
    }

    /// Drops the receiver as interrupted, so that a session that ends with its last subscriber
    /// waits for a reconnect.
    pub fn interrupt(self) {
        self.channel.state().is_interrupted = true;
    }

    /// Returns the socket that this stream is written to.
    pub fn socket(&self) -> &ClientSocket {
        &self.socket
    }
}

impl Drop for FrameReceiver {
    fn drop(&mut self) {
        let mut state = self.channel.state();
        state.is_receiver_dropped = true;
        // Freeing the unsent frames can be slow, so do it outside the lock.
        let unsent = std::mem::take(&mut state.queue);
        drop(state);
        drop(unsent);
        self.channel.receiver_dropped.notify_waiters();
    }
}
