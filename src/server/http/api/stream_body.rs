//! Streams a session's frames as an NDJSON or SSE response body. Frames are written as soon as they
//! are available: small ones are coalesced into chunks, and large ones are encoded incrementally.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use actix_web::http::header::CONTENT_ENCODING;
use actix_web::web::Bytes;
use actix_web::{HttpRequest, HttpResponse};
use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;
use weir_policy::ids::{FrameSequence, SessionId, SessionName, SystemVersion};
use weir_protocol::stream::format::StreamFormat;
use weir_protocol::stream::frame::{End, Frame, FrameBody};
use weir_protocol::stream::frame_encoder::{FrameEncoder, shared_text};
use weir_protocol::stream::published_frames::PublishedFrames;
use weir_protocol::stream::sse;
use weir_runtime::clock::Clock;
use weir_stream::frame_channel::FrameReceiver;

use crate::access::{Access, StreamPermit};
use crate::api::compression::GzipEncoder;
use crate::transport::abortable_body::AbortableBody;
use crate::transport::chunk_source::{
    CHUNK_BYTES, ChunkSource, MIN_SHARED_CHUNK_BYTES, SHARED_CHUNK_DISCOUNT, YIELD_AFTER_BYTES,
    wake_after_io,
};
use crate::transport::connection::{Connection, StreamGuard};
use crate::transport::flush::FlushTimer;

/// A [`ChunkSource`] that encodes a session's frames as NDJSON or server-sent events, optionally
/// gzip-compressed, for one subscriber's HTTP response.
struct FrameChunks {
    frames: FrameReceiver,
    format: StreamFormat,
    queue: VecDeque<Arc<PublishedFrames>>,
    /// Frames that are too large to be encoded once for all subscribers, and are encoded
    /// incrementally instead.
    large_frames: VecDeque<Arc<Frame>>,
    frame_encoder: Option<FrameEncoder>,
    buffer: Vec<u8>,
    /// An encoded chunk that is shared with other subscribers. Set only while `buffer` is empty.
    shared_chunk: Option<Bytes>,
    gzip: Option<GzipEncoder>,
    bytes_since_yield: usize,
    /// Whether no further frames will arrive.
    ended: bool,
    flush: Option<FlushTimer>,
    /// Sequence number and system version of the last frame written.
    last_position: (FrameSequence, SystemVersion),
    /// Yields the `end` frame when the subscriber loses access.
    access_revoked: Option<LocalBoxFuture<'static, End>>,
    /// The `end` frame from `access_revoked`, until the frame in progress has been written.
    end: Option<End>,
    permit: Option<StreamPermit>,
    clock: Clock,
    session: SessionId,
    name: SessionName,
    _stream_guard: Option<StreamGuard>,
}

/// A subscription to a session's frames, with its output settings.
pub(crate) struct FrameSubscription {
    pub session: SessionId,
    /// The name by which the client addressed the session.
    pub name: SessionName,
    pub frames: FrameReceiver,
    pub format: StreamFormat,
    pub flush_interval: Option<Duration>,
    pub permit: Option<StreamPermit>,
}

/// Returns a response that streams a session's frames, gzip-compressed if the client accepts that.
pub(crate) fn stream_response(
    request: &HttpRequest,
    subscription: FrameSubscription,
    access: &Access,
) -> HttpResponse {
    let gzip =
        access.defaults.compresses_streams.then(|| GzipEncoder::negotiate(request)).flatten();
    let coding = gzip.as_ref().map(|_| GzipEncoder::CONTENT_CODING);
    let FrameSubscription { session, name, frames, format, flush_interval, permit } = subscription;
    let (content_type, start) = match format {
        StreamFormat::Sse => ("text/event-stream", sse::STREAM_START),
        StreamFormat::Ndjson | StreamFormat::Messages => ("application/x-ndjson", &[][..]),
    };

    let connection = request.conn_data::<Connection>();
    let socket = frames.socket().clone();
    let source = FrameChunks {
        _stream_guard: connection.map(Connection::track_stream),
        frames,
        format,
        queue: VecDeque::new(),
        large_frames: VecDeque::new(),
        frame_encoder: None,
        buffer: start.to_vec(),
        shared_chunk: None,
        gzip,
        bytes_since_yield: 0,
        ended: false,
        flush: flush_interval.map(|interval| FlushTimer::new(&access.clock, interval)),
        last_position: Default::default(),
        access_revoked: access.end_on_revocation(session),
        end: None,
        permit,
        clock: access.clock.clone(),
        session,
        name,
    };
    let body = AbortableBody::new(source, socket, request);

    let mut response = HttpResponse::Ok();
    if let Some(coding) = coding {
        response.insert_header((CONTENT_ENCODING, coding));
    }
    response
        .content_type(content_type)
        .insert_header(("cache-control", "no-store, no-transform"))
        .insert_header(("x-accel-buffering", "no"))
        .insert_header(("vary", "Accept, Accept-Encoding"))
        .insert_header(("weir-session-id", name.to_string()))
        .streaming(body)
}

impl ChunkSource for FrameChunks {
    fn poll_chunk(&mut self, context: &mut Context<'_>) -> Poll<Option<io::Result<Bytes>>> {
        if self.bytes_since_yield >= YIELD_AFTER_BYTES {
            self.bytes_since_yield = 0;
            wake_after_io(context);
            return Poll::Pending;
        }

        if let Some(revoked) = &mut self.access_revoked
            && let Poll::Ready(end) = revoked.poll_unpin(context)
        {
            self.access_revoked = None;
            self.end = Some(end);
        }

        loop {
            if let Some(shared_chunk) = self.shared_chunk.take() {
                self.bytes_since_yield += shared_chunk.len() / SHARED_CHUNK_DISCOUNT;
                return Poll::Ready(Some(Ok(shared_chunk)));
            }
            if self.buffer.len() >= CHUNK_BYTES {
                self.bytes_since_yield += self.buffer.len();
                return self.take_chunk();
            }
            if self.encode_next() {
                continue;
            }
            if self.ended {
                return if self.buffer.is_empty() {
                    Poll::Ready(self.gzip.take().map(|gzip| Ok(gzip.finish().into())))
                } else {
                    self.take_chunk()
                };
            }

            match self.frames.poll_next(context) {
                Poll::Ready(Some(batch)) => self.queue.extend(batch.0),
                Poll::Ready(None) => self.ended = true,
                Poll::Pending => {
                    self.bytes_since_yield = 0;
                    let flush = self.flush.as_mut().filter(|_| !self.buffer.is_empty());
                    let must_wait = flush.is_some_and(|flush| flush.is_pending(context));
                    if self.buffer.is_empty() || must_wait {
                        return Poll::Pending;
                    }
                    return self.take_chunk();
                }
            }
        }
    }
}

fn frame_position(frame: &Arc<Frame>) -> (FrameSequence, SystemVersion) {
    (frame.sequence, frame.system_version)
}

impl FrameChunks {
    /// Encodes the next group of published frames, or the next part of a large frame. Returns
    /// `false` if nothing is left to encode.
    fn encode_next(&mut self) -> bool {
        if self.frame_encoder.is_none()
            && let Some(frame) = self.large_frames.pop_front()
            && self.end.is_none()
        {
            self.last_position = frame_position(&frame);
            self.frame_encoder = Some(FrameEncoder::new(frame, self.format));
        }

        if let Some(encoder) = &mut self.frame_encoder {
            let is_finished = encoder.append(&mut self.buffer, CHUNK_BYTES);
            if is_finished {
                self.frame_encoder = None;
            }
            return true;
        }

        if let Some(end) = self.end.take() {
            self.write_end(end);
            return false;
        }

        let Some(published) = self.queue.pop_front() else { return false };
        if let Some(last) = published.frames().last() {
            self.last_position = frame_position(last);
            // Release the permit now, so that the client can reconnect as soon as it reads the
            // `end` frame.
            if let FrameBody::End(_) = last.body {
                self.permit = None;
            }
        }

        match shared_text(&published, self.format) {
            Some(text) if self.can_send_shared(text) => self.shared_chunk = Some(text.clone()),
            Some(text) => self.buffer.extend_from_slice(text),
            None => self.large_frames.extend(published.frames().iter().cloned()),
        }
        true
    }

    /// Ends the stream for this subscriber only. The `end` frame repeats the previous sequence
    /// number, so a client that resumes misses no frame.
    fn write_end(&mut self, end: End) {
        let (sequence, system_version) = self.last_position;
        let session_id = self.session;
        let timestamp = self.clock.wall();
        let body = FrameBody::End(end);
        let frame =
            Frame { session_id, name: Some(self.name), sequence, timestamp, system_version, body };
        FrameEncoder::new(Arc::new(frame), self.format).append(&mut self.buffer, CHUNK_BYTES);
        self.queue.clear();
        self.large_frames.clear();
        self.ended = true;
        self.permit = None;
    }

    /// Returns whether `text` can be sent immediately as its own chunk, without copying.
    fn can_send_shared(&self, text: &Bytes) -> bool {
        let is_plain = self.gzip.is_none() && self.flush.is_none();
        is_plain && self.buffer.is_empty() && text.len() >= MIN_SHARED_CHUNK_BYTES
    }

    fn take_chunk(&mut self) -> Poll<Option<io::Result<Bytes>>> {
        if let Some(flush) = &mut self.flush {
            flush.restart();
        }
        if let Some(gzip) = &mut self.gzip {
            let encoded = gzip.encode(&self.buffer);
            self.buffer.clear();
            return Poll::Ready(Some(Ok(encoded.into())));
        }
        let capacity = self.buffer.len().min(CHUNK_BYTES) + CHUNK_BYTES / 16;
        let chunk = std::mem::replace(&mut self.buffer, Vec::with_capacity(capacity));
        Poll::Ready(Some(Ok(Bytes::from(chunk))))
    }
}
