//! A session's frames as a response body: gathers what is there into chunks, renders long frames piece
//! by piece, and writes each frame as soon as it is there.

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

use crate::http::access::{Access, StreamPlace};
use crate::http::api::coding::StreamCoder;
use crate::http::transport::abortable_body::AbortableBody;
use crate::http::transport::connection::{Connection, ConnectionShare};
use crate::http::transport::flush::FlushTimer;
use crate::http::transport::pump::{
    BYTES_IN_A_ROW, CHUNK_BYTES, Pump, SHARED_RATIO, WHOLE_BYTES_MIN,
};
use crate::http::transport::socket_writer::Framing;
use crate::ids::{FrameSequence, SessionId, SystemVersion};
use crate::protocol::announcement::Announcement;
use crate::protocol::frame::{End, Frame, FrameBody};
use crate::protocol::frame_text::{FrameText, shared_text};
use crate::protocol::sse;
use crate::protocol::stream_format::StreamFormat;
use crate::runtime::clock::Clock;
use crate::stream::frame_channel::FrameReceiver;

/// Frames on their way into a body.
struct FramePump {
    frames: FrameReceiver,
    format: StreamFormat,
    waiting: VecDeque<Arc<Announcement>>,
    /// What is too long to be shared, frame by frame.
    long: VecDeque<Arc<Frame>>,
    rendering: Option<FrameText>,
    gathered: Vec<u8>,
    /// A chunk that is shared with other listeners; nothing is gathered then.
    whole: Option<Bytes>,
    coder: Option<StreamCoder>,
    in_a_row: usize,
    ended: bool,
    flush: Option<FlushTimer>,
    /// The last frame that was written, and the version of its system.
    last: (FrameSequence, SystemVersion),
    /// Resolves to the end of the stream when its listener may no longer follow it.
    access_ended: Option<LocalBoxFuture<'static, End>>,
    end: Option<End>,
    place: Option<StreamPlace>,
    clock: Clock,
    session: SessionId,
    _share: Option<ConnectionShare>,
}

/// What is to be streamed, and how.
pub struct Listening {
    pub session: SessionId,
    pub frames: FrameReceiver,
    pub format: StreamFormat,
    pub flush_interval: Option<Duration>,
    pub place: Option<StreamPlace>,
}

/// Returns the response that streams a session, compressed if the client asks for that.
pub fn stream_response(
    request: &HttpRequest,
    listening: Listening,
    access: &Access,
) -> HttpResponse {
    let coder = StreamCoder::for_client(request);
    let coding = coder.as_ref().map(|_| StreamCoder::NAME);
    let Listening { session, frames, format, flush_interval, place } = listening;
    let (content_type, start) = match format {
        StreamFormat::Sse => ("text/event-stream", sse::STREAM_START),
        StreamFormat::Ndjson | StreamFormat::Messages => ("application/x-ndjson", &[][..]),
    };
    let connection = request.conn_data::<Connection>();
    let socket = frames.socket().clone();
    let pump = FramePump {
        _share: connection.map(Connection::share),
        frames,
        format,
        waiting: VecDeque::new(),
        long: VecDeque::new(),
        rendering: None,
        gathered: start.to_vec(),
        whole: None,
        coder,
        in_a_row: 0,
        ended: false,
        flush: flush_interval.map(|interval| FlushTimer::new(&access.clock, interval)),
        last: Default::default(),
        access_ended: access.end_of_stream(session),
        end: None,
        place,
        clock: access.clock.clone(),
        session,
    };
    let body = AbortableBody::new(pump, socket, request, Framing::Chunked);
    let mut response = HttpResponse::Ok();
    if let Some(coding) = coding {
        response.insert_header((CONTENT_ENCODING, coding));
    }
    response
        .content_type(content_type)
        .insert_header(("cache-control", "no-store, no-transform"))
        .insert_header(("x-accel-buffering", "no"))
        .insert_header(("vary", "Accept, Accept-Encoding"))
        .insert_header(("weir-session-id", session.to_string()))
        .streaming(body)
}

impl Pump for FramePump {
    fn poll_chunk(&mut self, context: &mut Context<'_>) -> Poll<Option<io::Result<Bytes>>> {
        if self.in_a_row >= BYTES_IN_A_ROW {
            self.in_a_row = 0;
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        if let Some(ended) = &mut self.access_ended
            && let Poll::Ready(end) = ended.poll_unpin(context)
        {
            (self.access_ended, self.end) = (None, Some(end));
        }
        loop {
            if let Some(whole) = self.whole.take() {
                self.in_a_row += whole.len() / SHARED_RATIO;
                return Poll::Ready(Some(Ok(whole)));
            }
            if self.gathered.len() >= CHUNK_BYTES {
                self.in_a_row += self.gathered.len();
                return self.chunk();
            }
            if self.render() {
                continue;
            }
            if self.ended {
                return match self.gathered.is_empty() {
                    true => Poll::Ready(self.coder.take().map(|coder| Ok(coder.finish().into()))),
                    false => self.chunk(),
                };
            }
            match self.frames.poll_next(context) {
                Poll::Ready(Some(batch)) => self.waiting.extend(batch.0),
                Poll::Ready(None) => self.ended = true,
                Poll::Pending => {
                    self.in_a_row = 0;
                    let flush = self.flush.as_mut().filter(|_| !self.gathered.is_empty());
                    let must_wait = flush.is_some_and(|flush| flush.holds_back(context));
                    match self.gathered.is_empty() || must_wait {
                        true => return Poll::Pending,
                        false => return self.chunk(),
                    }
                }
            }
        }
    }
}

fn place_of(frame: &Arc<Frame>) -> (FrameSequence, SystemVersion) {
    (frame.sequence, frame.system_version)
}

impl FramePump {
    /// Writes the next announcement, or the next piece of one that is too long for that; tells whether there
    /// was one.
    fn render(&mut self) -> bool {
        if self.rendering.is_none() {
            let next = self.long.pop_front().filter(|_| self.end.is_none());
            self.last = next.as_ref().map_or(self.last, place_of);
            self.rendering = next.map(|frame| FrameText::new(frame, self.format));
        }
        if let Some(text) = &mut self.rendering {
            if text.append(&mut self.gathered, CHUNK_BYTES) {
                self.rendering = None;
            }
            return true;
        }
        if let Some(end) = self.end.take() {
            self.write_end(end);
            return false;
        }
        let Some(announcement) = self.waiting.pop_front() else { return false };
        if let Some(last) = announcement.frames().last() {
            self.last = place_of(last);
            // Whoever has read it may come again at once.
            if let FrameBody::End(_) = last.body {
                self.place = None;
            }
        }
        match shared_text(&announcement, self.format) {
            Some(text) if self.is_chunk(text) => self.whole = Some(text.clone()),
            Some(text) => self.gathered.extend_from_slice(text),
            None => self.long.extend(announcement.frames().iter().cloned()),
        }
        true
    }

    /// Ends the stream for its listener alone. The frame has the number of the one before it, so that he who comes back
    /// misses nothing.
    fn write_end(&mut self, end: End) {
        let (sequence, system_version) = self.last;
        let (session_id, timestamp) = (self.session, self.clock.wall());
        let body = FrameBody::End(end);
        let frame = Frame { session_id, sequence, timestamp, system_version, body };
        FrameText::new(Arc::new(frame), self.format).append(&mut self.gathered, CHUNK_BYTES);
        self.waiting.clear();
        self.long.clear();
        (self.ended, self.place) = (true, None);
    }

    /// Whether a text may go out as it is, with nothing to wait for.
    fn is_chunk(&self, text: &Bytes) -> bool {
        let is_plain = self.coder.is_none() && self.flush.is_none();
        is_plain && self.gathered.is_empty() && text.len() >= WHOLE_BYTES_MIN
    }

    fn chunk(&mut self) -> Poll<Option<io::Result<Bytes>>> {
        if let Some(flush) = &mut self.flush {
            flush.restart();
        }
        if let Some(coder) = &mut self.coder {
            let encoded = coder.encode(&self.gathered);
            self.gathered.clear();
            return Poll::Ready(Some(Ok(encoded.into())));
        }
        let capacity = self.gathered.len().min(CHUNK_BYTES) + CHUNK_BYTES / 16;
        let chunk = std::mem::replace(&mut self.gathered, Vec::with_capacity(capacity));
        Poll::Ready(Some(Ok(Bytes::from(chunk))))
    }
}
