//! Draining of request bodies that are not read to the end, because the request was rejected or its
//! stream has ended. Dropping a body resets its HTTP/2 stream, and the client may then lose the
//! response, so the rest is read and discarded for a short time.

use std::cell::{Cell, RefCell};
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use actix_web::HttpMessage;
use actix_web::dev::{Payload, ServiceRequest};
use actix_web::error::PayloadError;
use actix_web::http::header::{CONTENT_LENGTH, TRANSFER_ENCODING};
use actix_web::http::{Method, Version};
use actix_web::web::Bytes;
use futures_util::future::select;
use futures_util::{Stream, StreamExt};
use weir_runtime::clock::Clock;

/// How long an abandoned request body is still accepted, so that the client can read the response.
pub(crate) const LINGER: Duration = Duration::from_secs(1);

/// A shared handle to a request body that tracks whether it was read to the end, and keeps it alive
/// until the response is ready.
#[derive(Clone)]
pub(crate) struct TrackedBody(Rc<TrackedBodyInner>);

struct TrackedBodyInner {
    body: RefCell<Payload>,
    is_unread: Cell<bool>,
}

impl TrackedBody {
    /// Replaces the body of `request` with a tracked one, and returns a handle to it.
    pub(crate) fn wrap(request: &mut ServiceRequest) -> Self {
        let headers = request.headers();
        let has_length = headers.get(CONTENT_LENGTH).is_some_and(|length| length != "0");
        // An HTTP/2 request can have a body without announcing it in a header.
        let may_have_body = request.version() >= Version::HTTP_2
            && !headers.contains_key(CONTENT_LENGTH)
            && ![Method::GET, Method::HEAD].contains(request.method());
        let is_unread = has_length || may_have_body || headers.contains_key(TRANSFER_ENCODING);
        let body = if is_unread { request.take_payload() } else { Payload::None };
        let tracked =
            TrackedBodyInner { body: RefCell::new(body), is_unread: Cell::new(is_unread) };
        let tracked = Self(Rc::new(tracked));
        if is_unread {
            request.set_payload(Payload::Stream { payload: Box::pin(tracked.clone()) });
        }
        tracked
    }

    pub(crate) fn is_unread(&self) -> bool {
        self.0.is_unread.get()
    }
}

impl Stream for TrackedBody {
    type Item = Result<Bytes, PayloadError>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let next = ready!(self.0.body.borrow_mut().poll_next_unpin(context));
        self.0.is_unread.set(next.is_some());
        Poll::Ready(next)
    }
}

/// Spawns a task that reads and discards the rest of `body` for at most [`LINGER`].
pub(crate) fn discard_body(
    mut body: impl Stream<Item = Result<Bytes, PayloadError>> + Unpin + 'static,
    clock: &Clock,
) {
    let timeout = clock.sleep(LINGER);
    actix_web::rt::spawn(async move {
        // Stop at the first error: a broken connection yields errors forever.
        let drain = pin!(async { while let Some(Ok(_)) = body.next().await {} });
        select(drain, pin!(timeout)).await;
    });
}
