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
use weir_solver::advanced::XPartialMax;

use crate::ids::NodeId;
use crate::protocol::announcement::Announcement;
use crate::protocol::frame::{EndReason, Frame};
use crate::stream::outbound_queue::{FrameBatch, OutboundQueue};
use crate::stream::position::Position;
use crate::stream::wake_batch::wake_soon;

/// A client's socket, as far as those who send over it must know: whether it takes anything, and whether
/// it was given up. All streams that go over one socket share it, so that none of them is taken for
/// stalled while the client takes another's frames.
#[derive(Debug, Clone, Default)]
pub struct ClientSocket(Arc<SocketState>);

#[derive(Debug, Default)]
struct SocketState {
    /// Counts up whenever the socket took something.
    taken: AtomicU64,
    cut: Notify,
    was_cut: AtomicBool,
    is_at_another_node: bool,
}

impl ClientSocket {
    /// That of a client of another node, which alone sees whether it has stalled.
    pub fn at_another_node() -> Self {
        Self(Arc::new(SocketState { is_at_another_node: true, ..SocketState::default() }))
    }

    pub fn is_at_another_node(&self) -> bool {
        self.0.is_at_another_node
    }

    /// To be called for every piece that the socket took.
    pub fn note_taken(&self) {
        self.0.taken.fetch_add(1, Ordering::Relaxed);
    }

    /// Resolves when a session gave the client up, because it took nothing for too long: its connection
    /// must be shut down.
    pub async fn given_up(&self) {
        while !self.0.was_cut.load(Ordering::Relaxed) {
            self.0.cut.notified().await;
        }
    }
}

/// The session's end. Dropping it ends the stream after what has been sent.
#[derive(Debug)]
pub struct FrameSender {
    way: Arc<Way>,
    socket: ClientSocket,
}

/// The socket's end. Dropping it tells the session that the listener has gone.
#[derive(Debug)]
pub struct FrameReceiver {
    way: Arc<Way>,
    socket: ClientSocket,
    ended: bool,
    /// Its place among the streams of the node.
    _place: Option<OwnedSemaphorePermit>,
    resumption: Option<Box<Resumption>>,
}

/// How a stream goes on that has broken off.
struct Resumption {
    position: Position,
    resume: Box<dyn Fn(Position, FrameSender) + Send + Sync>,
}

impl fmt::Debug for Resumption {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.position.fmt(f)
    }
}

/// How a listener fares, for whoever decides when it has gone.
#[derive(Debug)]
pub struct ListenerWatch {
    way: Arc<Way>,
    socket: ClientSocket,
}

#[derive(Debug)]
struct Way {
    state: Mutex<State>,
    left: Notify,
}

#[derive(Debug)]
struct State {
    queue: OutboundQueue,
    /// Wakes the socket's task, which has taken everything and waits for more.
    waiting: Option<Waker>,
    /// The socket's task is still writing the last batch.
    is_busy: bool,
    is_closed: bool,
    has_left: bool,
    has_end: bool,
    /// Its way here has broken, and it may come back.
    is_cut_off: bool,
    conflated: u64,
    is_lossless: bool,
    /// The listener is yet to get the present `x`, or to be told of a gap.
    is_opening: bool,
    /// Its end is one from which the stream cannot go on.
    is_final: bool,
    /// Wakes a sender that waits until the socket has taken everything.
    feeder: Option<Waker>,
}

/// A connected pair, for a stream that goes over `socket`.
pub fn frame_channel(socket: &ClientSocket) -> (FrameSender, FrameReceiver) {
    let state = State {
        queue: OutboundQueue::new(XPartialMax::All),
        waiting: None,
        is_busy: false,
        is_closed: false,
        has_left: false,
        has_end: false,
        is_cut_off: false,
        conflated: 0,
        is_lossless: false,
        is_opening: false,
        is_final: false,
        feeder: None,
    };
    let way = Arc::new(Way { state: Mutex::new(state), left: Notify::new() });
    let sender = FrameSender { way: Arc::clone(&way), socket: socket.clone() };
    (
        sender,
        FrameReceiver { way, socket: socket.clone(), ended: false, _place: None, resumption: None },
    )
}

impl Way {
    fn state(&self) -> MutexGuard<'_, State> {
        // Nothing that could panic leaves a queue half changed.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Changes the queue. Returns the waker of the socket's task if that waits; the caller must wake it.
    fn change(&self, change: impl FnOnce(&mut State)) -> Option<Waker> {
        let mut state = self.state();
        change(&mut state);
        state.waiting.take()
    }
}

impl FrameSender {
    /// Updates that take the place of others carry at most so many entries of `x`. To be said before anything
    /// is sent.
    pub fn limit_updates(&self, x_partial: XPartialMax) {
        let mut state = self.way.state();
        (state.queue, state.is_lossless) =
            (OutboundQueue::new(x_partial), x_partial == XPartialMax::All);
    }

    pub fn is_lossless(&self) -> bool {
        self.way.state().is_lossless
    }

    /// What is sent until [`finish_opening`](Self::finish_opening) is of use only as a whole.
    pub fn begin_opening(&self) {
        self.way.state().is_opening = true;
    }

    pub fn finish_opening(&self, node: NodeId) {
        self.change(node, |state| state.is_opening = false);
    }

    /// Sends an end after which the stream is not resumed, whatever its reason.
    pub fn end_with(self, end: Frame, node: NodeId) {
        self.way.state().is_final = true;
        self.send(&Arc::new(Announcement::new(vec![Arc::new(end)])), node);
    }

    /// Resolves when the socket has taken all that was sent.
    pub async fn taken(&self) {
        poll_fn(|context| {
            let mut state = self.way.state();
            state.feeder = (!state.queue.is_empty()).then(|| context.waker().clone());
            if state.feeder.is_some() { Poll::Pending } else { Poll::Ready(()) }
        })
        .await;
    }

    /// What the listener has missed; it gets all of it. To be called while nothing waits for it.
    pub fn begin_with(&self, missed: Vec<Arc<Announcement>>, node: NodeId) {
        self.change(node, |state| state.queue.begin_with(missed));
    }

    /// Queues frames for the subscriber without blocking. Costs the same as `OutboundQueue::push`.
    pub fn send(&self, announcement: &Arc<Announcement>, node: NodeId) {
        self.change(node, |state| {
            if !state.has_left {
                state.conflated += state.queue.push(announcement);
            }
        });
    }

    fn change(&self, node: NodeId, change: impl FnOnce(&mut State)) {
        self.way.change(change).into_iter().for_each(|waker| wake_soon(node, waker));
    }

    /// Whether the listener has yet to take something.
    pub fn is_behind(&self) -> bool {
        !self.way.state().queue.is_empty()
    }

    pub fn watch(&self) -> ListenerWatch {
        ListenerWatch { way: Arc::clone(&self.way), socket: self.socket.clone() }
    }
}

impl Drop for FrameSender {
    fn drop(&mut self) {
        // At once: the thread may be at its end.
        self.way.change(|state| state.is_closed = true).into_iter().for_each(Waker::wake);
    }
}

impl ListenerWatch {
    /// Counts up whenever the socket takes something.
    pub fn taken(&self) -> u64 {
        self.socket.0.taken.load(Ordering::Relaxed)
    }

    /// Whether the socket has taken all that there was for it, as far as this node can see.
    pub fn is_idle(&self) -> bool {
        let state = self.way.state();
        self.socket.is_at_another_node() || !state.is_busy && state.queue.is_empty()
    }

    /// Whether it has left only because its way here has broken.
    pub fn is_cut_off(&self) -> bool {
        self.way.state().is_cut_off
    }

    /// Frames that took the place of others.
    pub fn conflated(&self) -> u64 {
        self.way.state().conflated
    }

    /// Resolves when the socket needs nothing more; tells whether it had the end frame.
    pub async fn has_left(&self) -> bool {
        loop {
            let left = self.way.left.notified();
            let (has_left, has_end) = {
                let state = self.way.state();
                (state.has_left, state.has_end)
            };
            if has_left {
                return has_end;
            }
            left.await;
        }
    }

    /// Tells the socket side to give up on a client that takes nothing.
    pub fn cut(&self) {
        self.socket.0.was_cut.store(true, Ordering::Relaxed);
        self.socket.0.cut.notify_one();
    }
}

impl FrameReceiver {
    /// The same, with a place that is given back when it is dropped.
    pub fn in_place(mut self, place: OwnedSemaphorePermit) -> Self {
        self._place = Some(place);
        self
    }

    /// The same for a stream that goes on if its sender is dropped before the end, or if its session moves or is parked.
    /// `resume` is then given a new sender, and told where the listener stands.
    pub fn resumed_by(
        mut self,
        position: Position,
        resume: impl Fn(Position, FrameSender) + Send + Sync + 'static,
    ) -> Self {
        self.resumption = Some(Box::new(Resumption { position, resume: Box::new(resume) }));
        self
    }

    /// The first frames in one batch, with the present `x` and the gap that belong to them. A stream that was resumed
    /// between these would lack both, without anybody knowing.
    pub async fn opening(&mut self) -> Option<FrameBatch> {
        poll_fn(|context| {
            let mut state = self.way.state();
            if !state.is_closed && (state.is_opening || state.queue.is_empty()) {
                state.waiting = Some(context.waker().clone());
                return Poll::Pending;
            }
            let mut all = FrameBatch(vec![]);
            while !state.queue.is_empty() {
                all.0.extend(state.queue.take_batch().0);
            }
            (self.ended, state.has_end) = (all.is_last(), all.is_last());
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
            let mut batch = ready!(self.poll_way(context));
            let Some(resumption) = &mut self.resumption else { return Poll::Ready(batch) };
            let may_go_on = self.ended
                && !self.way.state().is_final
                && !self.socket.0.was_cut.load(Ordering::Relaxed);
            let has_left = |batch: &mut FrameBatch| {
                batch.drop_end(EndReason::Moved) || batch.drop_end(EndReason::Evicted)
            };
            let goes_on = may_go_on && batch.as_mut().is_none_or(has_left);
            batch.iter().for_each(|batch| resumption.position.advance(batch));
            if goes_on {
                let (sender, mut former) = frame_channel(&self.socket);
                std::mem::swap(&mut self.way, &mut former.way);
                self.ended = false;
                (resumption.resume)(resumption.position, sender);
            }
            if batch.as_ref().is_some_and(|batch| !batch.0.is_empty()) {
                return Poll::Ready(batch);
            }
        }
        Poll::Ready(None)
    }

    fn poll_way(&mut self, context: &mut Context<'_>) -> Poll<Option<FrameBatch>> {
        // Blocks for the lock: with `try_lock`, a socket that is about to close could miss its end frame.
        let mut state = self.way.state();
        state.is_busy = !state.queue.is_empty();
        if state.is_busy {
            let batch = state.queue.take_batch();
            self.ended = batch.is_last();
            state.has_end = self.ended;
            self.socket.note_taken();
            let feeder = state.feeder.take();
            drop(state);
            feeder.into_iter().for_each(Waker::wake);
            return Poll::Ready(Some(batch));
        }
        if state.is_closed {
            self.ended = true;
            return Poll::Ready(None);
        }
        match &mut state.waiting {
            Some(waker) => waker.clone_from(context.waker()),
            none => *none = Some(context.waker().clone()),
        }
        Poll::Pending
    }

    /// Leaves, and has a session that ends with its listeners wait for this one to come back.
    pub fn leave_for_now(self) {
        self.way.state().is_cut_off = true;
    }

    /// The socket that takes these frames.
    pub fn socket(&self) -> &ClientSocket {
        &self.socket
    }
}

impl Drop for FrameReceiver {
    fn drop(&mut self) {
        let mut state = self.way.state();
        state.has_left = true;
        // Nobody takes what is left, and letting go of it takes a while.
        let left = std::mem::replace(&mut state.queue, OutboundQueue::new(XPartialMax::All));
        drop(state);
        drop(left);
        self.way.left.notify_waiters();
    }
}
