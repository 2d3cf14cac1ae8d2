//! The way from a session to the socket that serves one of its listeners: a queue that conflates, which the
//! session fills without waiting and the socket empties as it takes data.
//!
//! There is no actor between the two. The session wakes the socket's task directly, and only if that task waits.

use std::fmt;
use std::future::poll_fn;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker, ready};

use tokio::sync::{Notify, OwnedSemaphorePermit};
use weir_solver::advanced::PartialXLimit;

use crate::ids::NodeId;
use crate::protocol::frame::{EndReason, Frame};
use crate::protocol::published_frames::PublishedFrames;
use crate::stream::outbound_queue::{FrameBatch, OutboundQueue};
use crate::stream::position::StreamPosition;
use crate::stream::wake_batch::wake_soon;

/// A client's socket, as far as those who send over it must know: whether it takes anything, and whether
/// it was given up. All streams that go over one socket share it, so that none of them is taken for
/// stalled while the client takes another's frames.
#[derive(Debug, Clone, Default)]
pub struct ClientSocket(Arc<SocketState>);

#[derive(Debug, Default)]
struct SocketState {
    /// Counts up whenever the socket took something.
    writes: AtomicU64,
    abort: Notify,
    is_aborted: AtomicBool,
    is_remote: bool,
}

impl ClientSocket {
    /// That of a client of another node, which alone sees whether it has stalled.
    pub fn remote() -> Self {
        Self(Arc::new(SocketState { is_remote: true, ..SocketState::default() }))
    }

    pub fn is_remote(&self) -> bool {
        self.0.is_remote
    }

    /// To be called for every piece that the socket took.
    pub fn record_write(&self) {
        self.0.writes.fetch_add(1, Ordering::Relaxed);
    }

    /// Resolves when a session gave the client up, because it took nothing for too long: its connection
    /// must be shut down.
    pub async fn aborted(&self) {
        while !self.0.is_aborted.load(Ordering::Relaxed) {
            self.0.abort.notified().await;
        }
    }
}

/// The session's end. Dropping it ends the stream after what has been sent.
#[derive(Debug)]
pub struct FrameSender {
    channel: Arc<Channel>,
    socket: ClientSocket,
}

/// The socket's end. Dropping it tells the session that the listener has gone.
#[derive(Debug)]
pub struct FrameReceiver {
    channel: Arc<Channel>,
    socket: ClientSocket,
    ended: bool,
    /// Its place among the streams of the node.
    _permit: Option<OwnedSemaphorePermit>,
    resumption: Option<Box<Resumption>>,
}

/// How a stream goes on that has broken off.
struct Resumption {
    position: StreamPosition,
    resume: Box<dyn Fn(StreamPosition, FrameSender) + Send + Sync>,
}

impl fmt::Debug for Resumption {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.position.fmt(f)
    }
}

/// How a listener fares, for whoever decides when it has gone.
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

#[derive(Debug)]
struct State {
    queue: OutboundQueue,
    /// Wakes the socket's task, which has taken everything and waits for more.
    receiver_waker: Option<Waker>,
    /// The socket's task is still writing the last batch.
    is_writing: bool,
    is_closed: bool,
    is_receiver_dropped: bool,
    has_received_end: bool,
    /// Its way here has broken, and it may come back.
    is_interrupted: bool,
    conflated: u64,
    is_lossless: bool,
    /// The listener is yet to get the present `x`, or to be told of a gap.
    is_catching_up: bool,
    /// Its end is one from which the stream cannot go on.
    is_final: bool,
    /// Wakes a sender that waits until the socket has taken everything.
    sender_waker: Option<Waker>,
}

/// A connected pair, for a stream that goes over `socket`.
pub fn frame_channel(socket: &ClientSocket) -> (FrameSender, FrameReceiver) {
    let state = State {
        queue: OutboundQueue::new(PartialXLimit::All),
        receiver_waker: None,
        is_writing: false,
        is_closed: false,
        is_receiver_dropped: false,
        has_received_end: false,
        is_interrupted: false,
        conflated: 0,
        is_lossless: false,
        is_catching_up: false,
        is_final: false,
        sender_waker: None,
    };
    let channel = Arc::new(Channel { state: Mutex::new(state), receiver_dropped: Notify::new() });
    let sender = FrameSender { channel: Arc::clone(&channel), socket: socket.clone() };
    (
        sender,
        FrameReceiver {
            channel,
            socket: socket.clone(),
            ended: false,
            _permit: None,
            resumption: None,
        },
    )
}

impl Channel {
    fn state(&self) -> MutexGuard<'_, State> {
        // Nothing that could panic leaves a queue half changed.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Changes the queue. Returns the waker of the socket's task if that waits; the caller must wake it.
    fn modify(&self, modify: impl FnOnce(&mut State)) -> Option<Waker> {
        let mut state = self.state();
        modify(&mut state);
        state.receiver_waker.take()
    }
}

impl FrameSender {
    /// Updates that take the place of others carry at most so many entries of `x`. To be said before anything
    /// is sent.
    pub fn set_max_entries(&self, x_partial: PartialXLimit) {
        let mut state = self.channel.state();
        (state.queue, state.is_lossless) =
            (OutboundQueue::new(x_partial), x_partial == PartialXLimit::All);
    }

    pub fn is_lossless(&self) -> bool {
        self.channel.state().is_lossless
    }

    /// What is sent until [`finish_catch_up`](Self::finish_catch_up) is of use only as a whole.
    pub fn begin_catch_up(&self) {
        self.channel.state().is_catching_up = true;
    }

    pub fn finish_catch_up(&self, node: NodeId) {
        self.modify(node, |state| state.is_catching_up = false);
    }

    /// Sends an end after which the stream is not resumed, whatever its reason.
    pub fn end_with(self, end: Frame, node: NodeId) {
        self.channel.state().is_final = true;
        self.send(&Arc::new(PublishedFrames::new(vec![Arc::new(end)])), node);
    }

    /// Resolves when the socket has taken all that was sent.
    pub async fn drained(&self) {
        poll_fn(|context| {
            let mut state = self.channel.state();
            state.sender_waker = (!state.queue.is_empty()).then(|| context.waker().clone());
            if state.sender_waker.is_some() { Poll::Pending } else { Poll::Ready(()) }
        })
        .await;
    }

    /// What the listener has missed; it gets all of it. To be called while nothing waits for it.
    pub fn replay(&self, missed: Vec<Arc<PublishedFrames>>, node: NodeId) {
        self.modify(node, |state| state.queue.replay(missed));
    }

    /// Queues frames for the subscriber without blocking. Costs the same as `OutboundQueue::push`.
    pub fn send(&self, published: &Arc<PublishedFrames>, node: NodeId) {
        self.modify(node, |state| {
            if !state.is_receiver_dropped {
                state.conflated += state.queue.push(published);
            }
        });
    }

    fn modify(&self, node: NodeId, modify: impl FnOnce(&mut State)) {
        self.channel.modify(modify).into_iter().for_each(|waker| wake_soon(node, waker));
    }

    /// Whether the listener has yet to take something.
    pub fn is_lagging(&self) -> bool {
        !self.channel.state().queue.is_empty()
    }

    pub fn monitor(&self) -> SubscriberMonitor {
        SubscriberMonitor { channel: Arc::clone(&self.channel), socket: self.socket.clone() }
    }
}

impl Drop for FrameSender {
    fn drop(&mut self) {
        // At once: the thread may be at its end.
        self.channel.modify(|state| state.is_closed = true).into_iter().for_each(Waker::wake);
    }
}

impl SubscriberMonitor {
    /// Counts up whenever the socket takes something.
    pub fn write_count(&self) -> u64 {
        self.socket.0.writes.load(Ordering::Relaxed)
    }

    /// Whether the socket has taken all that there was for it, as far as this node can see.
    pub fn is_idle(&self) -> bool {
        let state = self.channel.state();
        self.socket.is_remote() || !state.is_writing && state.queue.is_empty()
    }

    /// Whether it has left only because its way here has broken.
    pub fn is_interrupted(&self) -> bool {
        self.channel.state().is_interrupted
    }

    /// Frames that took the place of others.
    pub fn conflated(&self) -> u64 {
        self.channel.state().conflated
    }

    /// Resolves when the socket needs nothing more; tells whether it had the end frame.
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

    /// Tells the socket side to give up on a client that takes nothing.
    pub fn abort(&self) {
        self.socket.0.is_aborted.store(true, Ordering::Relaxed);
        self.socket.0.abort.notify_one();
    }
}

impl FrameReceiver {
    /// The same, with a place that is given back when it is dropped.
    pub fn with_permit(mut self, permit: OwnedSemaphorePermit) -> Self {
        self._permit = Some(permit);
        self
    }

    /// The same for a stream that goes on if its sender is dropped before the end, or if its session moves or is parked.
    /// `resume` is then given a new sender, and told where the listener stands.
    pub fn with_resume(
        mut self,
        position: StreamPosition,
        resume: impl Fn(StreamPosition, FrameSender) + Send + Sync + 'static,
    ) -> Self {
        self.resumption = Some(Box::new(Resumption { position, resume: Box::new(resume) }));
        self
    }

    /// The first frames in one batch, with the present `x` and the gap that belong to them. A stream that was resumed
    /// between these would lack both, without anybody knowing.
    pub async fn initial_batch(&mut self) -> Option<FrameBatch> {
        poll_fn(|context| {
            let mut state = self.channel.state();
            if !state.is_closed && (state.is_catching_up || state.queue.is_empty()) {
                state.receiver_waker = Some(context.waker().clone());
                return Poll::Pending;
            }
            let mut all = FrameBatch(vec![]);
            while !state.queue.is_empty() {
                all.0.extend(state.queue.take_batch().0);
            }
            (self.ended, state.has_received_end) = (all.is_last(), all.is_last());
            Poll::Ready(Some(all).filter(|all| !all.0.is_empty()))
        })
        .await
    }

    /// The next frames; `None` after the end frame, or when the session is no more. Cancel safe.
    pub async fn next(&mut self) -> Option<FrameBatch> {
        poll_fn(|context| self.poll_next(context)).await
    }

    /// Poll form of [`next`](Self::next), for bodies that are polled by a socket.
    pub fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Option<FrameBatch>> {
        while !self.ended {
            let mut batch = ready!(self.poll_channel(context));
            let Some(resumption) = &mut self.resumption else { return Poll::Ready(batch) };
            let can_resume = self.ended
                && !self.channel.state().is_final
                && !self.socket.0.is_aborted.load(Ordering::Relaxed);
            let strip_handover_end = |batch: &mut FrameBatch| {
                batch.drop_end(EndReason::Moved) || batch.drop_end(EndReason::Evicted)
            };
            let resumes = can_resume && batch.as_mut().is_none_or(strip_handover_end);
            batch.iter().for_each(|batch| resumption.position.advance(batch));
            if resumes {
                let (sender, mut previous) = frame_channel(&self.socket);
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
        // Blocks for the lock: with `try_lock`, a socket that is about to close could miss its end frame.
        let mut state = self.channel.state();
        state.is_writing = !state.queue.is_empty();
        if state.is_writing {
            let batch = state.queue.take_batch();
            self.ended = batch.is_last();
            state.has_received_end = self.ended;
            self.socket.record_write();
            let sender_waker = state.sender_waker.take();
            drop(state);
            sender_waker.into_iter().for_each(Waker::wake);
            return Poll::Ready(Some(batch));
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

    /// Leaves, and has a session that ends with its listeners wait for this one to come back.
    pub fn interrupt(self) {
        self.channel.state().is_interrupted = true;
    }

    /// The socket that takes these frames.
    pub fn socket(&self) -> &ClientSocket {
        &self.socket
    }
}

impl Drop for FrameReceiver {
    fn drop(&mut self) {
        let mut state = self.channel.state();
        state.is_receiver_dropped = true;
        // Nobody takes what is left, and letting go of it takes a while.
        let unsent = std::mem::replace(&mut state.queue, OutboundQueue::new(PartialXLimit::All));
        drop(state);
        drop(unsent);
        self.channel.receiver_dropped.notify_waiters();
    }
}
