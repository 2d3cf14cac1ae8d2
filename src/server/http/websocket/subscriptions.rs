//! The subscriptions of a WebSocket and their frame streams.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures_util::stream::{AbortHandle, Abortable, SelectAll};
use futures_util::{Stream, StreamExt};
use weir_policy::ids::SessionId;
use weir_protocol::stream::frame::Frame;
use weir_protocol::stream::published_frames::PublishedFrames;
use weir_stream::frame_channel::FrameReceiver;
use weir_stream::outbound_queue::FrameBatch;

use crate::access::StreamPermit;

/// The active subscriptions of one socket, by session.
#[derive(Debug, Clone, Default)]
pub(crate) struct Subscriptions(Rc<RefCell<BTreeMap<SessionId, SubscriptionHandle>>>);

#[derive(Debug)]
struct SubscriptionHandle {
    frames: Rc<RefCell<Option<FrameReceiver>>>,
    abort: AbortHandle,
}

impl Subscriptions {
    pub(crate) fn len(&self) -> usize {
        self.0.borrow().len()
    }

    pub(crate) fn contains(&self, session: SessionId) -> bool {
        self.0.borrow().contains_key(&session)
    }

    /// Registers a subscription and returns its frame stream. `first` holds any frames that were
    /// already received. The subscription is removed when the stream is dropped.
    pub(crate) fn add(
        &self,
        session: SessionId,
        frames: FrameReceiver,
        first: Option<FrameBatch>,
        permit: Option<StreamPermit>,
    ) -> SubscriptionStream {
        let frames = Rc::new(RefCell::new(Some(frames)));
        let (abort, registration) = AbortHandle::new_pair();
        let handle = SubscriptionHandle { frames: Rc::clone(&frames), abort };
        self.0.borrow_mut().insert(session, handle);
        let subscriptions = self.clone();
        let guard_frames = Rc::clone(&frames);
        let guard =
            SubscriptionGuard { session, subscriptions, frames: guard_frames, _permit: permit };
        Abortable::new(BatchStream { frames, first, guard }, registration)
    }

    /// Ends the subscription to `session`. Returns `false` if there was none.
    pub(crate) fn remove(&self, session: SessionId) -> bool {
        let Some(SubscriptionHandle { frames, abort }) = self.0.borrow_mut().remove(&session)
        else {
            return false;
        };
        drop(frames.take());
        abort.abort();
        true
    }
}

/// Removes a subscription when its stream is dropped.
#[derive(Debug)]
struct SubscriptionGuard {
    session: SessionId,
    subscriptions: Subscriptions,
    frames: Rc<RefCell<Option<FrameReceiver>>>,
    _permit: Option<StreamPermit>,
}

impl Drop for SubscriptionGuard {
    fn drop(&mut self) {
        let mut subscriptions = self.subscriptions.0.borrow_mut();
        // The client may have resubscribed in the meantime.
        let is_own = |handle: &SubscriptionHandle| Rc::ptr_eq(&handle.frames, &self.frames);
        if subscriptions.get(&self.session).is_some_and(is_own) {
            subscriptions.remove(&self.session);
        }
    }
}

/// The frame stream of one subscription, which ends when the client unsubscribes.
pub(crate) type SubscriptionStream = Abortable<BatchStream>;

/// A stream of frame batches from one session.
#[derive(Debug)]
pub(crate) struct BatchStream {
    /// The receiver of the subscribed session's frames. Set to `None` when the client unsubscribes.
    frames: Rc<RefCell<Option<FrameReceiver>>>,
    first: Option<FrameBatch>,
    guard: SubscriptionGuard,
}

/// Frames that one session has delivered together to a WebSocket subscription, and that wait to be
/// encoded as messages.
pub(crate) struct Batch {
    pub session: SessionId,
    pub published: VecDeque<Arc<PublishedFrames>>,
    /// Frames that are too large to be encoded once for all subscribers, and are encoded
    /// incrementally instead.
    pub large_frames: VecDeque<Arc<Frame>>,
    pub receiver: Rc<RefCell<Option<FrameReceiver>>>,
}

impl Stream for BatchStream {
    type Item = Batch;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Batch>> {
        let stream = &mut *self;
        let polled = match (stream.first.take(), &mut *stream.frames.borrow_mut()) {
            (_, None) => Poll::Ready(None),
            (Some(first), Some(_)) => Poll::Ready(Some(first)),
            (None, Some(frames)) => frames.poll_next(context),
        };
        polled.map(|batch| {
            let session = stream.guard.session;
            let receiver = Rc::clone(&stream.frames);
            let large_frames = VecDeque::new();
            batch.map(|batch| Batch { session, published: batch.0.into(), large_frames, receiver })
        })
    }
}

/// Merges the frames of all sessions to which one WebSocket is subscribed into a single stream of
/// batches.
#[derive(Debug, Default)]
pub(crate) struct SubscriptionStreams {
    /// Fast path for the common case of one subscription: `SelectAll` accounts for a tenth of the
    /// CPU time of a small frame.
    single: Option<SubscriptionStream>,
    multiple: SelectAll<SubscriptionStream>,
}

impl SubscriptionStreams {
    pub(crate) fn push(&mut self, stream: SubscriptionStream) {
        if self.len() == 0 {
            self.single = Some(stream);
            return;
        }
        self.multiple.extend(self.single.take());
        self.multiple.push(stream);
    }

    pub(crate) fn len(&self) -> usize {
        self.multiple.len() + usize::from(self.single.is_some())
    }

    pub(crate) fn clear(&mut self) {
        *self = Self::default();
    }

    /// Polls for the next batch from any subscription. Returns `None` if there are no
    /// subscriptions.
    pub(crate) fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Option<Batch>> {
        let Some(stream) = &mut self.single else { return self.multiple.poll_next_unpin(context) };
        let polled = stream.poll_next_unpin(context);
        if let Poll::Ready(None) = polled {
            self.single = None;
        }
        polled
    }
}
