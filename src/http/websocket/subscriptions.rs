//! The sessions that a WebSocket follows, and their frames.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures_util::stream::{AbortHandle, Abortable, SelectAll};
use futures_util::{Stream, StreamExt};

use crate::http::access::StreamPermit;
use crate::ids::SessionId;
use crate::protocol::frame::Frame;
use crate::protocol::published_frames::PublishedFrames;
use crate::stream::frame_channel::FrameReceiver;
use crate::stream::outbound_queue::FrameBatch;

/// The sessions that a socket follows.
#[derive(Debug, Clone, Default)]
pub struct Subscriptions(Rc<RefCell<BTreeMap<SessionId, SubscriptionHandle>>>);

#[derive(Debug)]
struct SubscriptionHandle {
    frames: Rc<RefCell<Option<FrameReceiver>>>,
    abort: AbortHandle,
}

impl Subscriptions {
    pub fn len(&self) -> usize {
        self.0.borrow().len()
    }

    pub fn contains(&self, session: SessionId) -> bool {
        self.0.borrow().contains_key(&session)
    }

    /// Notes that a session is followed until its frames end; `first` are those that have come already.
    pub fn add(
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

    /// Stops to follow a session; `false` where it was not followed.
    pub fn remove(&self, session: SessionId) -> bool {
        let Some(SubscriptionHandle { frames, abort }) = self.0.borrow_mut().remove(&session)
        else {
            return false;
        };
        drop(frames.take());
        abort.abort();
        true
    }
}

/// Forgets a subscription when its frames have ended.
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
        // The session may have been subscribed anew meanwhile.
        let is_own = |handle: &SubscriptionHandle| Rc::ptr_eq(&handle.frames, &self.frames);
        if subscriptions.get(&self.session).is_some_and(is_own) {
            subscriptions.remove(&self.session);
        }
    }
}

/// The frames of one session, for as long as it is subscribed.
pub type SubscriptionStream = Abortable<BatchStream>;

/// The frames of one session.
#[derive(Debug)]
pub struct BatchStream {
    /// Taken out when the client unsubscribes.
    frames: Rc<RefCell<Option<FrameReceiver>>>,
    first: Option<FrameBatch>,
    guard: SubscriptionGuard,
}

/// Some frames of one feed.
pub struct Batch {
    pub session: SessionId,
    pub published: VecDeque<Arc<PublishedFrames>>,
    /// What is too long to be shared, frame by frame.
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
            let (session, receiver) = (stream.guard.session, Rc::clone(&stream.frames));
            let large_frames = VecDeque::new();
            batch.map(|batch| Batch { session, published: batch.0.into(), large_frames, receiver })
        })
    }
}

/// The feeds of one socket, each in its turn.
#[derive(Debug, Default)]
pub struct SubscriptionStreams {
    /// A feed without another beside it, as most are: to choose among several takes a tenth of the processor
    /// time that a brief frame costs.
    single: Option<SubscriptionStream>,
    multiple: SelectAll<SubscriptionStream>,
}

impl SubscriptionStreams {
    pub fn push(&mut self, stream: SubscriptionStream) {
        if self.len() == 0 {
            self.single = Some(stream);
            return;
        }
        self.multiple.extend(self.single.take());
        self.multiple.push(stream);
    }

    pub fn len(&self) -> usize {
        self.multiple.len() + usize::from(self.single.is_some())
    }

    pub fn clear(&mut self) {
        *self = Self::default();
    }

    /// The next frames of any session; `None` where there are no feeds.
    pub fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Option<Batch>> {
        let Some(stream) = &mut self.single else { return self.multiple.poll_next_unpin(context) };
        let polled = stream.poll_next_unpin(context);
        if let Poll::Ready(None) = polled {
            self.single = None;
        }
        polled
    }
}
