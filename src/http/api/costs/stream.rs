//! A request that stays open: its lines are worked in as they arrive and acknowledged in their order. When too many
//! have no answer nothing more is read, which the sender feels.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use actix_web::error::PayloadError;
use actix_web::web::{Bytes, Payload};
use actix_web::{HttpRequest, HttpResponse};
use futures_util::future::{Either, LocalBoxFuture, select};
use futures_util::{FutureExt, StreamExt, stream};
use tokio::sync::mpsc;

use crate::http::access::{Access, StreamPlace};
use crate::http::api::costs::addressed::{Acknowledge, Addressed};
use crate::http::api::costs::pending_updates::{Answered, PendingUpdates, deliver};
use crate::http::middleware::unread_body::{LINGER, throw_away};
use crate::http::request::body::BodyMeter;
use crate::http::request::intake::DECODED_IN_PLACE_BYTES;
use crate::http::transport::abortable_body::AbortOnDrop;
use crate::http::transport::connection::{Connection, ConnectionShare};
use crate::protocol::costs::{
    CostAnswer, LINE_BYTES_MAX, Line, LineBuffer, ReadUpdate, Receipt, Tally, Unreadable,
    read_line, write_answer, write_end,
};
use crate::protocol::problem::{Problem, ProblemKind};

/// What has arrived is read up to about this much before others get their turn.
const READ_AT_ONCE_BYTES: usize = 32 << 10;
/// A stream on which nothing arrives for this long is ended.
const IDLE_LIMIT: Duration = Duration::from_secs(600);
/// A client that takes no acknowledgement for this long is cut off.
const STALL_LIMIT: Duration = Duration::from_secs(30);
/// How long an update waits for room in its session.
const PATIENCE: Duration = Duration::from_secs(30);
/// Things of which a stream is warned once each; of more it is not warned.
const WARNINGS_MAX: usize = 64;

/// The response that works the lines of a request in and acknowledges them.
pub fn answer_lines(
    request: &HttpRequest,
    payload: Payload,
    access: Access,
    addressed: Addressed,
    place: Option<StreamPlace>,
) -> HttpResponse {
    let connection = request.conn_data::<Connection>().cloned();
    let (acknowledgements, taken) = mpsc::channel(1);
    let lines = CostLines {
        access_ended: access.clone().ended().boxed_local(),
        _place: place,
        access,
        addressed,
        payload,
        has_ended: false,
        buffer: LineBuffer::new(LINE_BYTES_MAX),
        room: None,
        waited: Duration::ZERO,
        deliveries: PendingUpdates::default(),
        warned: BTreeSet::new(),
        tally: Tally::default(),
        acknowledgements,
        share: connection.as_ref().map(Connection::share),
        connection,
    };
    let serving = AbortOnDrop(actix_web::rt::spawn(lines.serve()));
    let body = stream::unfold((taken, serving), |(mut taken, serving)| async move {
        taken.recv().await.map(|chunk| (Ok::<Bytes, Infallible>(chunk), (taken, serving)))
    });
    HttpResponse::Ok()
        .content_type("application/x-ndjson")
        .insert_header(("cache-control", "no-store, no-transform"))
        .insert_header(("x-accel-buffering", "no"))
        // Nothing follows a stream, whoever ends it.
        .force_close()
        .streaming(body)
}

/// The lines of one request on their way in, and their acknowledgements on their way out.
struct CostLines {
    access: Access,
    access_ended: LocalBoxFuture<'static, Problem>,
    _place: Option<StreamPlace>,
    addressed: Addressed,
    payload: Payload,
    has_ended: bool,
    buffer: LineBuffer,
    /// For a line that is longer than what is read at once.
    room: Option<BodyMeter>,
    /// For how long more of it was waited for since that was last looked at.
    waited: Duration,
    deliveries: PendingUpdates,
    /// Pointers of the warnings that were given.
    warned: BTreeSet<String>,
    tally: Tally,
    acknowledgements: mpsc::Sender<Bytes>,
    share: Option<ConnectionShare>,
    connection: Option<Connection>,
}

/// The client is gone, or takes nothing.
struct Gone;

/// What a stream waits for.
enum Event {
    /// Sessions have answered.
    Answered,
    /// A piece of the body, or its end.
    Arrived(Option<Result<Bytes, PayloadError>>),
    /// Nothing for a long time.
    Idle,
    /// The sender may send no more.
    AccessEnded(Problem),
}

/// A line that was cut from the stream.
#[expect(clippy::large_enum_variant, reason = "nearly every line is of the large kind")]
enum Cut {
    Read(ReadUpdate),
    /// Too large to be read where it arrived.
    Large(Vec<u8>),
}

impl CostLines {
    async fn serve(mut self) {
        if let Ok(problem) = self.work().await {
            let mut end = vec![];
            write_end(&mut end, self.tally, problem.as_ref());
            // A client that left before the end needs none.
            if self.send(end).await.is_ok() && !self.has_ended {
                self.stop_sender();
                throw_away(self.payload, &self.access.clock);
            }
        }
    }

    /// Shuts the connection of a sender that goes on after the end, when it has had time to read why.
    fn stop_sender(&mut self) {
        drop(self.share.take());
        if let Some(connection) = self.connection.take() {
            let linger = self.access.clock.sleep(LINGER);
            actix_web::rt::spawn(async move {
                linger.await;
                connection.shut_down_if_unused();
            });
        }
    }

    /// Works until the stream ends; the answer is why, if not because the sender ended it.
    async fn work(&mut self) -> Result<Option<Problem>, Gone> {
        loop {
            let closed = self.go_on().await?;
            if closed.is_some() && self.addressed.session.is_some() {
                return Ok(closed);
            }
            if self.has_ended && self.deliveries.is_empty() {
                return Ok(None);
            }
            let (begun, may_read) = (self.access.clock.now(), self.may_read());
            let event = self.next_event().await;
            if may_read {
                self.waited += self.access.clock.now().since(begun);
            }
            match event {
                Event::Answered => {}
                Event::Arrived(piece) => {
                    if let Err(problem) = self.take(piece).await {
                        return self.end_with(problem).await;
                    }
                }
                Event::AccessEnded(problem) => return self.end_with(problem).await,
                Event::Idle => {
                    let detail = format!("nothing arrived for {} s", IDLE_LIMIT.as_secs());
                    return Ok(Some(Problem::new(ProblemKind::BodyTimeout, detail)));
                }
            }
        }
    }

    /// What was taken before the problem counts, and is answered.
    async fn end_with(&mut self, problem: Problem) -> Result<Option<Problem>, Gone> {
        loop {
            self.go_on().await?;
            if self.deliveries.is_empty() {
                return Ok(Some(problem));
            }
            self.deliveries.answered(&self.access.clock).await;
        }
    }

    /// Acknowledges what has its answer and sends sessions what waits for them; tells why one of them takes no
    /// changes any more, if that is so.
    async fn go_on(&mut self) -> Result<Option<Problem>, Gone> {
        let answered = self.deliveries.take_answered();
        self.acknowledge(answered).await?;
        let access = &self.access;
        self.deliveries.send(|target, updates| deliver(access.clone(), target, updates, PATIENCE));
        Ok(self.deliveries.take_closed())
    }

    fn may_read(&self) -> bool {
        !self.has_ended && self.deliveries.has_room()
    }

    /// Waits for answers, and for the next piece where there is room for it.
    async fn next_event(&mut self) -> Event {
        let may_read = self.may_read();
        let is_idle = self.deliveries.is_empty();
        let mut idle = pin!(self.access.clock.sleep(IDLE_LIMIT));
        let mut answered = pin!(self.deliveries.answered(&self.access.clock));
        let (payload, access_ended) = (&mut self.payload, &mut self.access_ended);
        poll_fn(|context| {
            if let Poll::Ready(problem) = access_ended.poll_unpin(context) {
                return Poll::Ready(Event::AccessEnded(problem));
            }
            if answered.as_mut().poll(context).is_ready() {
                return Poll::Ready(Event::Answered);
            }
            if may_read && let Poll::Ready(piece) = payload.poll_next_unpin(context) {
                return Poll::Ready(Event::Arrived(piece));
            }
            if is_idle && idle.as_mut().poll(context).is_ready() {
                return Poll::Ready(Event::Idle);
            }
            Poll::Pending
        })
        .await
    }

    /// Takes a piece of the body, and what has arrived behind it.
    async fn take(&mut self, piece: Option<Result<Bytes, PayloadError>>) -> Result<(), Problem> {
        let (mut next, mut taken) = (Some(piece), 0);
        while let Some(piece) = next {
            let Some(piece) = piece else {
                self.has_ended = true;
                return self.cut(None).await;
            };
            let piece = piece.map_err(|error| {
                Problem::new(ProblemKind::MalformedBody, format!("the body broke off: {error}"))
            })?;
            taken += piece.len();
            self.cut(Some(&piece)).await?;
            if taken >= READ_AT_ONCE_BYTES || !self.deliveries.has_room() {
                tokio::task::yield_now().await;
                break;
            }
            next = self.payload.next().now_or_never();
        }
        Ok(())
    }

    /// Cuts a piece into lines, or the last line from what is left, and gathers them.
    async fn cut(&mut self, piece: Option<&[u8]>) -> Result<(), Problem> {
        let session = self.addressed.session;
        let mut cut = vec![];
        let keep = |line: Line<'_>| {
            let read = match line.text {
                Some(text) if text.len() > DECODED_IN_PLACE_BYTES => Cut::Large(text.to_vec()),
                Some(text) => Cut::Read(read_line(text, session)),
                None => Cut::Read(Err(Unreadable::boxed(Receipt::default(), too_long()))),
            };
            cut.push((line.number, read));
        };
        match piece {
            Some(piece) => self.buffer.feed(piece, keep),
            None => self.buffer.finish(keep),
        }
        for (number, read) in cut {
            let read = match read {
                Cut::Read(read) => read,
                Cut::Large(text) => {
                    self.access.intake.decode_piece(move || read_line(&text, session)).await?
                }
            };
            self.deliveries.push(Some(number), read);
        }
        let (held, waited) = (self.buffer.bytes_held(), std::mem::take(&mut self.waited));
        if held <= READ_AT_ONCE_BYTES {
            self.room = None;
        } else {
            // What was waited for before such a line began does not count.
            if let Some(room) = &mut self.room {
                room.note_arrived(piece.map_or(0, <[u8]>::len), waited)?;
            }
            let room = self.room.get_or_insert_with(|| self.access.intake.meter());
            room.hold(held)?;
        }
        Ok(())
    }

    async fn acknowledge(&mut self, answered: Vec<Answered>) -> Result<(), Gone> {
        let mut text = Vec::with_capacity(96 * answered.len());
        for (line, mut receipt, answer) in answered {
            self.tally.count(&answer);
            let is_refused = matches!(answer, CostAnswer::Rejected(_));
            if self.addressed.acknowledge == Acknowledge::Refused && !is_refused {
                continue;
            }
            if !receipt.warnings.is_empty() {
                receipt.warnings.retain(|warning| {
                    self.warned.len() < WARNINGS_MAX && self.warned.insert(warning.pointer.clone())
                });
            }
            write_answer(&mut text, line, &receipt, &answer);
            text.push(b'\n');
        }
        self.send(text).await
    }

    /// Waits until the client takes `text`, but not for longer than it may stall.
    async fn send(&mut self, text: Vec<u8>) -> Result<(), Gone> {
        if text.is_empty() {
            return Ok(());
        }
        let Self { acknowledgements, deliveries, access, .. } = self;
        let stalled = pin!(access.clock.sleep(STALL_LIMIT));
        let sending = pin!(acknowledgements.send(Bytes::from(text)));
        let mut sending = select(sending, stalled);
        let sent = loop {
            // What is out goes on: others may wait for a session that is being fetched for this one.
            match select(&mut sending, pin!(deliveries.answered(&access.clock))).await {
                Either::Left((Either::Left((sent, _)), _)) => break Some(sent),
                Either::Left((Either::Right(_), _)) => break None,
                Either::Right(_) => {}
            }
        };
        match sent {
            Some(sent) => sent.map_err(|_| Gone),
            None => {
                drop(self.share.take());
                if let Some(connection) = &self.connection {
                    connection.shut_down_if_unused();
                }
                Err(Gone)
            }
        }
    }
}

fn too_long() -> Problem {
    let detail = format!("a line may have {LINE_BYTES_MAX} bytes, this one has more");
    Problem::new(ProblemKind::BodyTooLarge, detail)
        .with_way_out("send the update as the body of a request of its own (application/json)")
}
