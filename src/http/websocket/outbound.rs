//! What a client is sent over a WebSocket: answers to its requests, and the frames of the sessions that it
//! follows, each as one text message, a long one in fragments as fast as the socket takes them.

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

use crate::http::transport::abortable_body::AbortOnDrop;
use crate::http::transport::connection::ConnectionShare;
use crate::http::transport::flush::FlushTimer;
use crate::http::transport::pump::{
    BYTES_IN_A_ROW, CHUNK_BYTES, Pump, SHARED_RATIO, WHOLE_BYTES_MIN,
};
use crate::http::websocket::subscriptions::{Batch, Feed, Feeds};
use crate::protocol::frame::Frame;
use crate::protocol::frame_text::FrameText;
use crate::protocol::problem::{Problem, ProblemKind};
use crate::protocol::socket::{Asked, Reply};
use crate::protocol::stream_format::StreamFormat;

/// Batches that are still sent of each session when the socket is to be closed: as many as hold a full queue and
/// what a history of the usual length had for who came back.
const LAST_BATCHES: usize = 8;

/// Longest reason in a close frame (RFC 6455 §5.5).
const REASON_BYTES_MAX: usize = 123;

/// Something to be sent, in its turn.
#[derive(Debug)]
pub enum Outgoing {
    Message(Vec<u8>),
    Feed(Feed),
    /// The last thing that is sent.
    Close(Option<CloseReason>),
}

/// What goes out between the fragments of a long message: control frames that do not wait.
#[derive(Debug, Default)]
pub struct Urgent {
    pong: RefCell<Option<Bytes>>,
    ping: Cell<bool>,
    waker: AtomicWaker,
}

impl Urgent {
    /// Answers a ping; of several only the last is answered (RFC 6455 §5.5.3).
    pub fn pong(&self, payload: Bytes) {
        *self.pong.borrow_mut() = Some(payload);
        self.waker.wake();
    }

    /// Asks the client for a sign of life.
    pub fn ping(&self) {
        self.ping.set(true);
        self.waker.wake();
    }
}

/// Frames and answers on their way into a socket.
pub struct Outbound {
    urgent: Rc<Urgent>,
    flush: Option<FlushTimer>,
    share: Option<ConnectionShare>,
    /// Ends with the body.
    _reader: AbortOnDrop<()>,
    control: mpsc::Receiver<Outgoing>,
    feeds: Feeds,
    batch: Option<Batch>,
    rendering: Option<FrameText>,
    is_fragmented: bool,
    text: Vec<u8>,
    gathered: BytesMut,
    /// A chunk that is shared with other listeners; nothing is gathered then.
    whole: Option<Bytes>,
    in_a_row: usize,
    closing: Closing,
}

/// How far the end of a socket has come.
enum Closing {
    Open,
    /// What is on its way goes out, in at most so many batches; then the close frame.
    Emptying {
        batches_left: usize,
        reason: Option<CloseReason>,
    },
    /// Nothing follows.
    Closed,
}

impl Outbound {
    pub fn new(
        control: mpsc::Receiver<Outgoing>,
        reader: JoinHandle<()>,
        urgent: Rc<Urgent>,
        flush: Option<FlushTimer>,
        share: Option<ConnectionShare>,
    ) -> Self {
        Self {
            urgent,
            flush,
            share,
            _reader: AbortOnDrop(reader),
            control,
            feeds: Feeds::default(),
            batch: None,
            rendering: None,
            is_fragmented: false,
            text: Vec::new(),
            gathered: BytesMut::new(),
            whole: None,
            in_a_row: 0,
            closing: Closing::Open,
        }
    }

    /// Writes what is there until there is enough for a chunk; tells whether anything more will come.
    fn gather(&mut self, context: &mut Context<'_>) -> Poll<()> {
        self.urgent.waker.register(context.waker());
        while self.gathered.len() < CHUNK_BYTES && self.whole.is_none() {
            self.write_urgent();
            let written = catch_unwind(AssertUnwindSafe(|| self.write_frame()));
            if written.unwrap_or_else(|_| self.give_session_up()) {
                continue;
            }
            match self.control.poll_recv(context) {
                Poll::Ready(Some(outgoing)) => {
                    self.take(outgoing);
                    continue;
                }
                // The reader has let go; it does when the client has closed, too.
                Poll::Ready(None) => match self.closing {
                    Closing::Closed => return Poll::Ready(()),
                    Closing::Emptying { .. } => {}
                    Closing::Open => {
                        self.close(Some((CloseCode::Error, "the server failed").into()));
                    }
                },
                Poll::Pending => {
                    if let Closing::Closed = self.closing {
                        return Poll::Pending;
                    }
                }
            }
            let may_take = match &mut self.closing {
                Closing::Emptying { batches_left, .. } => {
                    let left = *batches_left;
                    *batches_left = left.saturating_sub(1);
                    left > 0
                }
                Closing::Open | Closing::Closed => true,
            };
            match self.feeds.poll_next(context) {
                Poll::Ready(Some(batch)) if may_take => self.batch = Some(batch),
                Poll::Ready(Some(_) | None) | Poll::Pending => {
                    if !self.write_close() {
                        return Poll::Pending;
                    }
                }
            }
        }
        Poll::Pending
    }

    fn take(&mut self, outgoing: Outgoing) {
        match outgoing {
            // Nothing follows a close frame.
            _ if matches!(self.closing, Closing::Closed) => {}
            Outgoing::Message(text) => {
                Parser::write_message(&mut self.gathered, text, OpCode::Text, true, false);
            }
            Outgoing::Feed(feed) => self.feeds.push(feed),
            Outgoing::Close(reason) => self.close(reason),
        }
    }

    fn close(&mut self, reason: Option<CloseReason>) {
        if let Closing::Open = self.closing {
            let batches_left = LAST_BATCHES * self.feeds.len();
            self.closing = Closing::Emptying { batches_left, reason };
        }
    }

    /// Writes the close frame, if it is due.
    fn write_close(&mut self) -> bool {
        let Closing::Emptying { reason, .. } = &mut self.closing else { return false };
        let reason = reason.take().map(|CloseReason { code, description }| CloseReason {
            code,
            description: description.map(short),
        });
        Parser::write_close(&mut self.gathered, reason, false);
        self.feeds.clear();
        self.closing = Closing::Closed;
        true
    }

    fn write_urgent(&mut self) {
        if let Closing::Closed = self.closing {
            return;
        }
        if let Some(payload) = self.urgent.pong.take() {
            Parser::write_message(&mut self.gathered, payload, OpCode::Pong, true, false);
        }
        if self.urgent.ping.take() {
            Parser::write_message(&mut self.gathered, b"", OpCode::Ping, true, false);
        }
    }

    /// Writes the next announcement of the batch, or the next fragment of a long frame; tells whether there was
    /// one.
    fn write_frame(&mut self) -> bool {
        if self.rendering.is_none() {
            let Some(batch) = &mut self.batch else { return false };
            // What was unsubscribed does not go on, and answers go between frames.
            if batch.of.borrow().is_none() {
                self.batch = None;
                return false;
            }
            #[cfg(test)]
            tests::break_at(batch.session);
            if batch.long.is_empty() {
                let Some(next) = batch.announcements.pop_front() else {
                    self.batch = None;
                    return false;
                };
                if let Some(messages) = next.text(StreamFormat::Messages, messages) {
                    match self.flush.is_none()
                        && self.gathered.is_empty()
                        && messages.len() >= WHOLE_BYTES_MIN
                    {
                        true => self.whole = Some(messages.clone()),
                        false => self.gathered.extend_from_slice(messages),
                    }
                    return true;
                }
                batch.long.extend(next.frames().iter().cloned());
            }
            let next = batch.long.pop_front();
            self.rendering = next.map(|next| FrameText::new(next, StreamFormat::Messages));
        }
        let Some(rendering) = &mut self.rendering else { return false };
        self.text.clear();
        let is_last = rendering.append(&mut self.text, CHUNK_BYTES);
        let opcode = if self.is_fragmented { OpCode::Continue } else { OpCode::Text };
        Parser::write_message(&mut self.gathered, &self.text, opcode, is_last, false);
        self.is_fragmented = !is_last;
        if is_last {
            self.rendering = None;
        }
        true
    }

    /// A frame that makes weir panic costs its session's place here, and no other's. Whoever panics has written nothing.
    fn give_session_up(&mut self) -> bool {
        self.rendering = None;
        if std::mem::take(&mut self.is_fragmented) {
            Parser::write_message(&mut self.gathered, b"", OpCode::Continue, true, false);
        }
        let Some(batch) = self.batch.take() else { return false };
        drop(batch.of.take());
        let detail = format!("a frame of session {} made weir panic", batch.session);
        let problem = Problem::new(ProblemKind::Internal, detail)
            .with_way_out("subscribe to the session again, or read its solution");
        let text = Reply::Error { problem: Box::new(problem) }.to_json(&Asked::default(), &[]);
        Parser::write_message(&mut self.gathered, text, OpCode::Text, true, false);
        true
    }

    fn chunk(&mut self) -> Poll<Option<io::Result<Bytes>>> {
        if let Some(flush) = &mut self.flush {
            flush.restart();
        }
        Poll::Ready(Some(Ok(self.gathered.split().freeze())))
    }
}

/// A text message each.
fn messages(frames: &[Arc<Frame>]) -> Bytes {
    let (mut messages, mut text) = (BytesMut::new(), vec![]);
    for frame in frames {
        text.clear();
        let mut rendering = FrameText::new(Arc::clone(frame), StreamFormat::Messages);
        rendering.append(&mut text, usize::MAX);
        Parser::write_message(&mut messages, &text, OpCode::Text, true, false);
    }
    messages.freeze()
}

/// What fits a close frame.
fn short(mut text: String) -> String {
    let mut end = text.len().min(REASON_BYTES_MAX);
    while !text.is_char_boundary(end) {
        end -= 1;
    }
    text.truncate(end);
    text
}

impl Pump for Outbound {
    fn poll_chunk(&mut self, context: &mut Context<'_>) -> Poll<Option<io::Result<Bytes>>> {
        if self.in_a_row >= BYTES_IN_A_ROW {
            self.in_a_row = 0;
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        let gathered = self.gather(context);
        if let Some(whole) = self.whole.take() {
            self.in_a_row += whole.len() / SHARED_RATIO;
            return Poll::Ready(Some(Ok(whole)));
        }
        if self.gathered.len() >= CHUNK_BYTES {
            self.in_a_row += self.gathered.len();
            return self.chunk();
        }
        self.in_a_row = 0;
        if self.gathered.is_empty() {
            if gathered.is_ready()
                && let Some(share) = &self.share
            {
                // Both have closed. The server would wait for what the client still sends.
                share.stop_reading();
            }
            return gathered.map(|()| None);
        }
        let is_open = matches!(self.closing, Closing::Open);
        match self.flush.as_mut().is_some_and(|flush| is_open && flush.holds_back(context)) {
            true => Poll::Pending,
            false => self.chunk(),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use actix_http::ws::{Codec, Frame as WireFrame};
    use tokio_util::codec::Decoder;

    use super::*;
    use crate::http::websocket::subscriptions::Subscriptions;
    use crate::ids::{FrameSequence, NodeId, SessionId, SystemVersion};
    use crate::protocol::announcement::Announcement;
    use crate::protocol::frame::{FrameBody, Heartbeat};
    use crate::protocol::timestamp::Timestamp;
    use crate::stream::frame_channel::{ClientSocket, frame_channel};

    thread_local! {
        /// Whose frames cannot be written. None is known to be so.
        static BROKEN: Cell<Option<SessionId>> = const { Cell::new(None) };
    }

    pub fn break_at(session: SessionId) {
        assert!(BROKEN.get() != Some(session), "a frame that cannot be written");
    }

    #[actix_web::test]
    async fn a_frame_that_panics_costs_its_session_and_no_other() {
        let [broken, other] = [1, 2].map(SessionId::from_random_bits);
        BROKEN.set(Some(broken));
        let (control, taken) = mpsc::channel(8);
        let reader = actix_web::rt::spawn(std::future::pending());
        let mut outbound = Outbound::new(taken, reader, Rc::default(), None, None);
        let (subscriptions, socket) = (Subscriptions::default(), ClientSocket::default());
        let mut senders = vec![];
        for session in [broken, other] {
            let (sender, frames) = frame_channel(&socket);
            let frame = Frame {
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
            let node = NodeId(1);
            sender.send(&Arc::new(Announcement::new(vec![Arc::new(frame)])), node);
            senders.push(sender);
            control
                .send(Outgoing::Feed(subscriptions.add(session, frames, None, None)))
                .await
                .unwrap();
        }
        let (mut bytes, mut texts) = (BytesMut::new(), vec![]);
        while texts.len() < 2 {
            let chunk = poll_fn(|context| outbound.poll_chunk(context)).await.unwrap().unwrap();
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
        assert!(!subscriptions.follows(broken) && subscriptions.follows(other));
    }
}
