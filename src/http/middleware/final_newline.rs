//! Ends every JSON document with a newline: what reads line by line drops a last line without one.

use std::error::Error as StdError;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use actix_web::Error;
use actix_web::body::{BodySize, BoxBody, EitherBody, MessageBody};
use actix_web::dev::{ServiceRequest, ServiceResponse};
use actix_web::http::header::{CONTENT_TYPE, HeaderMap};
use actix_web::middleware::Next;
use actix_web::web::Bytes;

/// Has every answer that is one JSON document end with a newline.
pub async fn end_documents<B: MessageBody + 'static>(
    request: ServiceRequest,
    next: Next<B>,
) -> Result<ServiceResponse<EitherBody<B>>, Error> {
    let response = next.call(request).await?;
    if !is_document(response.headers()) {
        return Ok(response.map_into_left_body());
    }
    Ok(response.map_body(|_, body| {
        EitherBody::right(BoxBody::new(Document { text: Some(body.boxed()), is_ended: false }))
    }))
}

fn is_document(headers: &HeaderMap) -> bool {
    let media_type = headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok());
    let media_type = media_type.and_then(|value| value.split(';').next()).map(str::trim);
    matches!(media_type, Some("application/json" | "application/problem+json"))
}

/// A text and the newline after it.
struct Document {
    /// Until it has ended; it must not be asked again then.
    text: Option<BoxBody>,
    is_ended: bool,
}

impl MessageBody for Document {
    type Error = Box<dyn StdError>;

    fn size(&self) -> BodySize {
        let left = u64::from(!self.is_ended);
        match self.text.as_ref().map_or(BodySize::Sized(0), MessageBody::size) {
            BodySize::None => BodySize::Sized(left),
            BodySize::Sized(bytes) => BodySize::Sized(bytes + left),
            BodySize::Stream => BodySize::Stream,
        }
    }

    fn poll_next(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Bytes, Self::Error>>> {
        let this = self.get_mut();
        if let Some(text) = &mut this.text {
            if let Some(piece) = ready!(Pin::new(text).poll_next(context)) {
                return Poll::Ready(Some(piece));
            }
            this.text = None;
        }
        let is_ended = std::mem::replace(&mut this.is_ended, true);
        Poll::Ready((!is_ended).then(|| Ok(Bytes::from_static(b"\n"))))
    }
}
