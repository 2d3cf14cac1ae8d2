//! Bodies that nobody reads to their end, because the request was refused, or its stream has ended. HTTP/2 resets a stream
//! whose body is dropped, and its client may lose the answer. So the rest is taken for a while, and thrown away.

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

use crate::runtime::clock::Clock;

/// A client that goes on with a refused body is listened to for so long.
pub const LINGER: Duration = Duration::from_secs(1);

/// The body of a request, which is there until the request has its answer.
#[derive(Clone)]
pub struct TrackedBody(Rc<TrackedBodyInner>);

struct TrackedBodyInner {
    body: RefCell<Payload>,
    is_unread: Cell<bool>,
}

impl TrackedBody {
    /// Watches how far the body of a request is read.
    pub fn wrap(request: &mut ServiceRequest) -> Self {
        let headers = request.headers();
        let has_length = headers.get(CONTENT_LENGTH).is_some_and(|length| length != "0");
        // HTTP/2 says nothing of a body before it comes.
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

    pub fn is_unread(&self) -> bool {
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

/// Takes what still comes of a body, for as long as [`LINGER`], beside whatever else is done.
pub fn discard_body(
    mut body: impl Stream<Item = Result<Bytes, PayloadError>> + Unpin + 'static,
    clock: &Clock,
) {
    let timeout = clock.sleep(LINGER);
    actix_web::rt::spawn(async move {
        // A connection that has broken says so again and again.
        let drain = pin!(async { while let Some(Ok(_)) = body.next().await {} });
        select(drain, pin!(timeout)).await;
    });
}
