//! Encodes outgoing WebSocket messages: replies to requests, and the frames of subscribed sessions.
//! Each is one text message. Large frames are fragmented and encoded as fast as the socket accepts
//! them.

use std::cell::{Cell, RefCell};
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll};

use actix_http::ws::{CloseCode, CloseReason, OpCode, Parser};
use actix_web::rt::task::JoinHandle;
use actix_web::web::{Bytes, BytesMut};
use futures_util::task::AtomicWaker;
use tokio::sync::mpsc;
use weir_policy::request_memory::Reservation;
use weir_protocol::problem::{Problem, ProblemKind};
use weir_protocol::socket::{Reply, RequestEnvelope};
use weir_protocol::stream::format::StreamFormat;
use weir_protocol::stream::frame::Frame;
use weir_protocol::stream::frame_encoder::FrameEncoder;

use crate::transport::abortable_body::AbortOnDrop;
use crate::transport::chunk_source::{
    CHUNK_BYTES, ChunkSource, MIN_SHARED_CHUNK_BYTES, SHARED_CHUNK_DISCOUNT, YIELD_AFTER_BYTES,
    wake_after_io,
};
use crate::transport::connection::StreamGuard;
use crate::transport::flush::FlushTimer;
use crate::websocket::subscriptions::{Batch, SubscriptionStream, SubscriptionStreams};

/// Number of frame batches per subscription that a closing socket still sends, as a total shared by
/// all its subscriptions. Enough for a full queue plus the replay of a typical history to a
/// resuming subscriber.
const MAX_BATCHES_ON_CLOSE: usize = 8;

/// Maximum length of the reason in a close frame (RFC 6455 §5.5).
const MAX_CLOSE_REASON_BYTES: usize = 123;

/// The FIN bit of a frame that ends its message.
const IS_FINAL: bool = true;
/// A server never masks its frames (RFC 6455 §5.1).
const IS_MASKED: bool = false;

/// An item in a WebSocket's output queue: a reply to send, a new subscription whose frames to
/// forward, or an instruction to close.
#[derive(Debug)]
pub(crate) enum Outgoing {
    Message(Vec<u8>),
    /// A reply that may contain `x`. It is fragmented, so that it does not outlive its reservation.
    LargeMessage(Bytes, Reservation),
    Subscription(SubscriptionStream),
    /// Closes the socket. The close frame is the last thing sent.
    Close(Option<CloseReason>),
}

/// Pending ping and pong frames. They bypass the output queue and can be sent between the fragments
/// of a large message.
#[derive(Debug, Default)]
pub(crate) struct ControlFrames {
    pong: RefCell<Option<Bytes>>,
    ping: Cell<bool>,
    waker: AtomicWaker,
}

impl ControlFrames {
    /// Schedules a pong. Only the most recent ping is answered (RFC 6455 §5.5.3).
    pub(crate) fn pong(&self, payload: Bytes) {
        *self.pong.borrow_mut() = Some(payload);
        self.waker.wake();
    }

    /// Schedules a keepalive ping.
    pub(crate) fn ping(&self) {
        self.ping.set(true);
        self.waker.wake();
    }
}

/// A [`ChunkSource`] that encodes replies and session frames as WebSocket messages.
pub(crate) struct MessageEncoder {
    control_frames: Rc<ControlFrames>,
    flush: Option<FlushTimer>,
    stream_guard: Option<StreamGuard>,
    /// The reader task, which is aborted when the response body is dropped.
    _reader: AbortOnDrop<()>,
    outgoing: mpsc::Receiver<Outgoing>,
    streams: SubscriptionStreams,
    /// The batch that is being written.
    batch: Option<Batch>,
    /// The encoder of the large frame of `batch` that is being written.
    frame_encoder: Option<FrameEncoder>,
    /// The unsent part of an [`Outgoing::LargeMessage`].
    large_message: Option<(Bytes, Reservation)>,
    /// Whether a message has been started, and its last fragment has not been written.
    is_fragmented: bool,
    /// The payload of the next fragment.
    fragment: Vec<u8>,
    /// Encoded WebSocket frames that have not been returned as a chunk yet.
    buffer: BytesMut,
    /// An encoded chunk that is shared with other subscribers. Set only while `buffer` is empty.
    shared_chunk: Option<Bytes>,
    bytes_since_yield: usize,
    close_state: CloseState,
}

/// How far the server has got in closing a WebSocket: still open, sending the last session frames,
/// or done writing the close frame.
enum CloseState {
    Open,
    /// The WebSocket is closing: at most `batches_left` more batches of session frames are sent,
    /// followed by the close frame.
    Draining {
        batches_left: usize,
        reason: Option<CloseReason>,
    },
    /// The close frame has been written.
    Closed,
}

impl MessageEncoder {
    pub(crate) fn new(
        outgoing: mpsc::Receiver<Outgoing>,
        reader: JoinHandle<()>,
        control_frames: Rc<ControlFrames>,
        flush: Option<FlushTimer>,
        stream_guard: Option<StreamGuard>,
    ) -> Self {
        Self {
            control_frames,
            flush,
            stream_guard,
            _reader: AbortOnDrop(reader),
            outgoing,
            streams: SubscriptionStreams::default(),
            batch: None,
            frame_encoder: None,
            large_message: None,
            is_fragmented: false,
            fragment: Vec::new(),
            buffer: BytesMut::new(),
            shared_chunk: None,
            bytes_since_yield: 0,
            close_state: CloseState::Open,
        }
    }

    /// Encodes pending pings, pongs, replies and session frames as WebSocket frames until there is
    /// enough for a chunk. Returns `Ready` once the socket is closed and the reader has exited.
    ///
    /// Control frames come first, then the rest of the message or batch in progress, then the output
    /// queue, and last the next batch of a subscription.
    fn fill_buffer(&mut self, context: &mut Context<'_>) -> Poll<()> {
        self.control_frames.waker.register(context.waker());
        while self.buffer.len() < CHUNK_BYTES && self.shared_chunk.is_none() {
            self.write_control_frames();
            if self.write_large_message() {
                continue;
            }

            let has_written = match catch_unwind(AssertUnwindSafe(|| self.write_frame())) {
                Ok(has_written) => has_written,
                Err(_) => self.drop_subscription(),
            };
            if has_written {
                continue;
            }

            match self.outgoing.poll_recv(context) {
                Poll::Ready(Some(outgoing)) => {
                    self.handle_outgoing(outgoing);
                    continue;
                }
                // The reader has exited, which is normal only after it has requested a close.
                Poll::Ready(None) => match self.close_state {
                    CloseState::Closed => return Poll::Ready(()),
                    CloseState::Draining { .. } => {}
                    CloseState::Open => {
                        let reason = (CloseCode::Error, "internal server error; reconnect");
                        self.close(Some(reason.into()));
                    }
                },
                Poll::Pending => {
                    if let CloseState::Closed = self.close_state {
                        return Poll::Pending;
                    }
                }
            }

            let can_take_batch = match &mut self.close_state {
                CloseState::Draining { batches_left, .. } => {
                    let left = *batches_left;
                    *batches_left = left.saturating_sub(1);
                    left > 0
                }
                CloseState::Open | CloseState::Closed => true,
            };
            match self.streams.poll_next(context) {
                Poll::Ready(Some(batch)) if can_take_batch => self.batch = Some(batch),
                Poll::Ready(Some(_) | None) | Poll::Pending => {
                    if !self.write_close() {
                        return Poll::Pending;
                    }
                }
            }
        }
        Poll::Pending
    }

    /// Writes the next fragment of the large reply in progress. Returns `false` if there is none.
    fn write_large_message(&mut self) -> bool {
        let Some((mut unsent, memory)) = self.large_message.take() else { return false };
        self.fragment = unsent.split_to(unsent.len().min(CHUNK_BYTES)).to_vec();
        let is_last = unsent.is_empty();
        self.write_fragment(is_last);
        if !is_last {
            self.large_message = Some((unsent, memory));
        }
        true
    }

    fn handle_outgoing(&mut self, outgoing: Outgoing) {
        // No message may follow a close frame.
        if let CloseState::Closed = self.close_state {
            return;
        }
        match outgoing {
            Outgoing::Message(text) => {
                Parser::write_message(&mut self.buffer, text, OpCode::Text, IS_FINAL, IS_MASKED);
            }
            Outgoing::LargeMessage(text, memory) => self.large_message = Some((text, memory)),
            Outgoing::Subscription(stream) => self.streams.push(stream),
            Outgoing::Close(reason) => self.close(reason),
        }
    }

    fn close(&mut self, reason: Option<CloseReason>) {
        if let CloseState::Open = self.close_state {
            let batches_left = MAX_BATCHES_ON_CLOSE * self.streams.len();
            self.close_state = CloseState::Draining { batches_left, reason };
        }
    }

    /// Writes the close frame if the socket is draining, and returns whether it did.
    fn write_close(&mut self) -> bool {
        let CloseState::Draining { reason, .. } = &mut self.close_state else { return false };
        let reason = reason.take().map(|CloseReason { code, description }| CloseReason {
            code,
            description: description.map(truncate_reason),
        });
        Parser::write_close(&mut self.buffer, reason, IS_MASKED);
        self.streams.clear();
        self.close_state = CloseState::Closed;
        true
    }

    fn write_control_frames(&mut self) {
        if let CloseState::Closed = self.close_state {
            return;
        }
        if let Some(payload) = self.control_frames.pong.take() {
            Parser::write_message(&mut self.buffer, payload, OpCode::Pong, IS_FINAL, IS_MASKED);
        }
        if self.control_frames.ping.take() {
            Parser::write_message(&mut self.buffer, b"", OpCode::Ping, IS_FINAL, IS_MASKED);
        }
    }

    /// Encodes the next group of published frames in the batch, or the next fragment of a large
    /// frame. Returns `false` if the batch is finished.
    fn write_frame(&mut self) -> bool {
        if self.frame_encoder.is_none() {
            let Some(batch) = &mut self.batch else { return false };
            // Drop the batch if the client has unsubscribed. Checked only between frames, so no
            // message is cut short.
            if batch.receiver.borrow().is_none() {
                self.batch = None;
                return false;
            }
            #[cfg(test)]
            tests::panic_if_broken(batch.session);

            if batch.large_frames.is_empty() {
                let Some(next) = batch.published.pop_front() else {
                    self.batch = None;
                    return false;
                };
                if let Some(messages) = next.text(StreamFormat::Messages, encode_messages) {
                    if self.flush.is_none()
                        && self.buffer.is_empty()
                        && messages.len() >= MIN_SHARED_CHUNK_BYTES
                    {
                        self.shared_chunk = Some(messages.clone());
                    } else {
                        self.buffer.extend_from_slice(messages);
                    }
                    return true;
                }
                batch.large_frames.extend(next.frames().iter().cloned());
            }

            let next = batch.large_frames.pop_front();
            self.frame_encoder = next.map(|next| FrameEncoder::new(next, StreamFormat::Messages));
        }

        let Some(frame_encoder) = &mut self.frame_encoder else { return false };
        self.fragment.clear();
        let is_last = frame_encoder.append(&mut self.fragment, CHUNK_BYTES);
        self.write_fragment(is_last);
        if is_last {
            self.frame_encoder = None;
        }
        true
    }

    /// Writes `fragment` as the next fragment of a message.
    fn write_fragment(&mut self, is_last: bool) {
        let opcode = if self.is_fragmented { OpCode::Continue } else { OpCode::Text };
        Parser::write_message(&mut self.buffer, &self.fragment, opcode, is_last, IS_MASKED);
        self.is_fragmented = !is_last;
    }

    /// Ends the current batch's subscription after a panic in encoding, and reports it to the
    /// client. Other subscriptions continue. The call that panicked has written nothing to
    /// `buffer`.
    fn drop_subscription(&mut self) -> bool {
        self.frame_encoder = None;
        if std::mem::take(&mut self.is_fragmented) {
            Parser::write_message(&mut self.buffer, b"", OpCode::Continue, IS_FINAL, IS_MASKED);
        }
        let Some(batch) = self.batch.take() else { return false };
        drop(batch.receiver.take());
        let detail =
            format!("the server panicked while encoding a frame of session {}", batch.session);
        let problem = Problem::new(ProblemKind::Internal, detail)
            .with_hint("subscribe to the session again, or fetch its solution over HTTP");
        let text =
            Reply::Error { problem: Box::new(problem) }.to_json(&RequestEnvelope::default(), &[]);
        Parser::write_message(&mut self.buffer, text, OpCode::Text, IS_FINAL, IS_MASKED);
        true
    }

    fn take_chunk(&mut self) -> Poll<Option<io::Result<Bytes>>> {
        if let Some(flush) = &mut self.flush {
            flush.restart();
        }
        Poll::Ready(Some(Ok(self.buffer.split().freeze())))
    }
}

/// Encodes each frame as one WebSocket text message.
fn encode_messages(frames: &[Arc<Frame>]) -> Bytes {
    let mut messages = BytesMut::new();
    let mut text = vec![];
    for frame in frames {
        text.clear();
        let mut frame_encoder = FrameEncoder::new(Arc::clone(frame), StreamFormat::Messages);
        frame_encoder.append(&mut text, usize::MAX);
        Parser::write_message(&mut messages, &text, OpCode::Text, IS_FINAL, IS_MASKED);
    }
    messages.freeze()
}

/// Truncates `text` at a character boundary to fit in a close frame.
fn truncate_reason(mut text: String) -> String {
    let mut end = text.len().min(MAX_CLOSE_REASON_BYTES);
    while !text.is_char_boundary(end) {
        end -= 1;
    }
    text.truncate(end);
    text
}

impl ChunkSource for MessageEncoder {
    fn poll_chunk(&mut self, context: &mut Context<'_>) -> Poll<Option<io::Result<Bytes>>> {
        if self.bytes_since_yield >= YIELD_AFTER_BYTES {
            self.bytes_since_yield = 0;
            wake_after_io(context);
            return Poll::Pending;
        }

        let filled = self.fill_buffer(context);
        if let Some(shared_chunk) = self.shared_chunk.take() {
            self.bytes_since_yield += shared_chunk.len() / SHARED_CHUNK_DISCOUNT;
            return Poll::Ready(Some(Ok(shared_chunk)));
        }
        if self.buffer.len() >= CHUNK_BYTES {
            self.bytes_since_yield += self.buffer.len();
            return self.take_chunk();
        }

        self.bytes_since_yield = 0;
        if self.buffer.is_empty() {
            if filled.is_ready()
                && let Some(stream_guard) = &self.stream_guard
            {
                // Both sides have closed. Otherwise actix would keep waiting for more input.
                stream_guard.stop_reading();
            }
            return filled.map(|()| None);
        }

        let is_open = matches!(self.close_state, CloseState::Open);
        if self.flush.as_mut().is_some_and(|flush| is_open && flush.is_pending(context)) {
            Poll::Pending
        } else {
            self.take_chunk()
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use actix_http::ws::{Codec, Frame as WireFrame};
    use tokio_util::codec::Decoder;
    use weir_policy::ids::{FrameSequence, SessionId, SystemVersion};
    use weir_protocol::stream::frame::{FrameBody, Heartbeat};
    use weir_protocol::stream::published_frames::PublishedFrames;
    use weir_protocol::values::timestamp::Timestamp;
    use weir_stream::frame_channel::{ClientSocket, frame_channel};

    use super::*;
    use crate::websocket::subscriptions::Subscriptions;

    thread_local! {
        /// The session whose frames panic during encoding. Injected, because no real frame is known
        /// to do so.
        static BROKEN: Cell<Option<SessionId>> = const { Cell::new(None) };
    }

    pub(crate) fn panic_if_broken(session: SessionId) {
        assert!(BROKEN.get() != Some(session), "injected encoding panic");
    }

    #[actix_rt::test]
    async fn encoding_panic_ends_only_that_subscription() {
        let [broken, other] = [1, 2].map(SessionId::from_random_bits);
        BROKEN.set(Some(broken));
        let (outgoing, receiver) = mpsc::channel(8);
        let reader = actix_web::rt::spawn(std::future::pending());
        let mut encoder = MessageEncoder::new(receiver, reader, Rc::default(), None, None);
        let subscriptions = Subscriptions::default();
        let socket = ClientSocket::default();

        let mut senders = vec![];
        for session in [broken, other] {
            let (sender, frames) = frame_channel(&socket);
            let frame = Frame {
                name: None,
                session_id: session,
                sequence: FrameSequence(7),
                timestamp: Timestamp::default(),
                system_version: SystemVersion(0),
                body: FrameBody::Heartbeat(Heartbeat {
                    iteration: 3,
                    uptime_ms: 1,
                    outdated_ms: None,
                }),
            };
            sender.send(&Arc::new(PublishedFrames::new(vec![Arc::new(frame)])));
            senders.push(sender);
            outgoing
                .send(Outgoing::Subscription(subscriptions.add(session, frames, None, None)))
                .await
                .unwrap();
        }

        let mut bytes = BytesMut::new();
        let mut texts = vec![];
        while texts.len() < 2 {
            let chunk = poll_fn(|context| encoder.poll_chunk(context)).await.unwrap().unwrap();
            bytes.extend_from_slice(&chunk);
            while let Some(WireFrame::Text(text)) =
                Codec::new().client_mode().decode(&mut bytes).unwrap()
            {
                texts.push(String::from_utf8(text.to_vec()).unwrap());
            }
        }

        texts.sort_by_key(|text| text.contains("heartbeat"));
        assert!(texts[0].contains("panic") && texts[0].contains(&broken.to_string()), "{texts:?}");
        assert!(texts[1].contains(&other.to_string()), "{texts:?}");
        assert!(!subscriptions.contains(broken));
        assert!(subscriptions.contains(other));
    }
}
