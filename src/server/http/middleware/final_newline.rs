//! Appends a newline to every JSON response, because line-oriented tools drop an unterminated last
//! line.

use std::error::Error as StdError;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use actix_web::Error;
use actix_web::body::{BodySize, BoxBody, EitherBody, MessageBody};
use actix_web::dev::{ServiceRequest, ServiceResponse};
use actix_web::http::header::{CONTENT_TYPE, HeaderMap};
use actix_web::middleware::Next;
use actix_web::web::Bytes;

/// Middleware that appends a newline to `application/json` and `application/problem+json`
/// responses.
pub(crate) async fn append_newline_to_json<B: MessageBody + 'static>(
    request: ServiceRequest,
    next: Next<B>,
) -> Result<ServiceResponse<EitherBody<B>>, Error> {
    let response = next.call(request).await?;
    if !is_json(response.headers()) {
        return Ok(response.map_into_left_body());
    }
    Ok(response.map_body(|_, body| {
        EitherBody::right(BoxBody::new(NewlineTerminated {
            inner: Some(body.boxed()),
            is_newline_sent: false,
        }))
    }))
}

fn is_json(headers: &HeaderMap) -> bool {
    let media_type = headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok());
    let media_type = media_type.and_then(|value| value.split(';').next()).map(str::trim);
    matches!(media_type, Some("application/json" | "application/problem+json"))
}

/// A response body followed by a newline.
struct NewlineTerminated {
    /// The wrapped body, or `None` once it has ended and must not be polled again.
    inner: Option<BoxBody>,
    is_newline_sent: bool,
}

impl MessageBody for NewlineTerminated {
    type Error = Box<dyn StdError>;

    fn size(&self) -> BodySize {
        let newline_bytes = u64::from(!self.is_newline_sent);
        match self.inner.as_ref().map_or(BodySize::Sized(0), MessageBody::size) {
            BodySize::None => BodySize::Sized(newline_bytes),
            BodySize::Sized(bytes) => BodySize::Sized(bytes + newline_bytes),
            BodySize::Stream => BodySize::Stream,
        }
    }

    fn poll_next(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Bytes, Self::Error>>> {
        let this = self.get_mut();
        if let Some(inner) = &mut this.inner {
            if let Some(chunk) = ready!(Pin::new(inner).poll_next(context)) {
                return Poll::Ready(Some(chunk));
            }
            this.inner = None;
        }
        let is_newline_sent = std::mem::replace(&mut this.is_newline_sent, true);
        Poll::Ready((!is_newline_sent).then(|| Ok(Bytes::from_static(b"\n"))))
    }
}
