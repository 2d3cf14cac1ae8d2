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

use crate::http::access::{Access, StreamPermit};
use crate::http::api::costs::params::{AckMode, CostParams};
use crate::http::api::costs::pending_updates::{CompletedUpdate, PendingUpdates, deliver};
use crate::http::middleware::unread_body::{LINGER, discard_body};
use crate::http::request::body::BodyMeter;
use crate::http::request::decoder::MAX_INLINE_DECODE_BYTES;
use crate::http::transport::abortable_body::AbortOnDrop;
use crate::http::transport::connection::{Connection, StreamGuard};
use crate::protocol::costs::{
    CostOutcome, InvalidUpdate, Line, LineBuffer, MAX_LINE_BYTES, OutcomeCounts, ParsedUpdate,
    Receipt, read_line, write_acknowledgement, write_stream_end,
};
use crate::protocol::problem::{Problem, ProblemKind};

/// What has arrived is read up to about this much before others get their turn.
const READ_BATCH_BYTES: usize = 32 << 10;
/// A stream on which nothing arrives for this long is ended.
const IDLE_TIMEOUT: Duration = Duration::from_secs(600);
/// A client that takes no acknowledgement for this long is cut off.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);
/// How long an update waits for room in its session.
const BACKPRESSURE_TIMEOUT: Duration = Duration::from_secs(30);
/// Things of which a stream is warned once each; of more it is not warned.
const MAX_WARNINGS: usize = 64;

/// The response that works the lines of a request in and acknowledges them.
pub fn handle_ndjson(
    request: &HttpRequest,
    payload: Payload,
    access: Access,
    params: CostParams,
    permit: Option<StreamPermit>,
) -> HttpResponse {
    let connection = request.conn_data::<Connection>().cloned();
    let (acknowledgements, receiver) = mpsc::channel(1);
    let cost_stream = CostStream {
        access_revoked: access.clone().revoked().boxed_local(),
        _permit: permit,
        access,
        params,
        payload,
        is_body_finished: false,
        buffer: LineBuffer::new(MAX_LINE_BYTES),
        meter: None,
        waited: Duration::ZERO,
        pending: PendingUpdates::default(),
        warned: BTreeSet::new(),
        counts: OutcomeCounts::default(),
        acknowledgements,
        stream_guard: connection.as_ref().map(Connection::track_stream),
        connection,
    };
    let task = AbortOnDrop(actix_web::rt::spawn(cost_stream.serve()));
    let body = stream::unfold((receiver, task), |(mut receiver, task)| async move {
        receiver.recv().await.map(|chunk| (Ok::<Bytes, Infallible>(chunk), (receiver, task)))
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
struct CostStream {
    access: Access,
    access_revoked: LocalBoxFuture<'static, Problem>,
    _permit: Option<StreamPermit>,
    params: CostParams,
    payload: Payload,
    is_body_finished: bool,
    buffer: LineBuffer,
    /// For a line that is longer than what is read at once.
    meter: Option<BodyMeter>,
    /// For how long more of it was waited for since that was last looked at.
    waited: Duration,
    pending: PendingUpdates,
    /// Pointers of the warnings that were given.
    warned: BTreeSet<String>,
    counts: OutcomeCounts,
    acknowledgements: mpsc::Sender<Bytes>,
    stream_guard: Option<StreamGuard>,
    connection: Option<Connection>,
}

/// The client is gone, or takes nothing.
struct Disconnected;

/// What a stream waits for.
enum Event {
    /// Sessions have answered.
    BatchCompleted,
    /// A piece of the body, or its end.
    Chunk(Option<Result<Bytes, PayloadError>>),
    /// Nothing for a long time.
    Idle,
    /// The sender may send no more.
    AccessRevoked(Problem),
}

/// A line that was cut from the stream.
#[expect(clippy::large_enum_variant, reason = "nearly every line is of the large kind")]
enum SplitLine {
    Parsed(ParsedUpdate),
    /// Too large to be read where it arrived.
    Large(Vec<u8>),
}

impl CostStream {
    async fn serve(mut self) {
        if let Ok(problem) = self.run().await {
            let mut end = vec![];
            write_stream_end(&mut end, self.counts, problem.as_ref());
            // A client that left before the end needs none.
            if self.send(end).await.is_ok() && !self.is_body_finished {
                self.close_after_linger();
                discard_body(self.payload, &self.access.clock);
            }
        }
    }

    /// Shuts the connection of a sender that goes on after the end, when it has had time to read why.
    fn close_after_linger(&mut self) {
        drop(self.stream_guard.take());
        if let Some(connection) = self.connection.take() {
            let linger = self.access.clock.sleep(LINGER);
            actix_web::rt::spawn(async move {
                linger.await;
                connection.shut_down_if_unused();
            });
        }
    }

    /// Works until the stream ends; the answer is why, if not because the sender ended it.
    async fn run(&mut self) -> Result<Option<Problem>, Disconnected> {
        loop {
            let fatal_error = self.flush_pending().await?;
            if fatal_error.is_some() && self.params.session.is_some() {
                return Ok(fatal_error);
            }
            if self.is_body_finished && self.pending.is_empty() {
                return Ok(None);
            }
            let (started, can_read) = (self.access.clock.now(), self.can_read());
            let event = self.next_event().await;
            if can_read {
                self.waited += self.access.clock.now().since(started);
            }
            match event {
                Event::BatchCompleted => {}
                Event::Chunk(chunk) => {
                    if let Err(problem) = self.read_chunks(chunk).await {
                        return self.drain_and_fail(problem).await;
                    }
                }
                Event::AccessRevoked(problem) => return self.drain_and_fail(problem).await,
                Event::Idle => {
                    let detail = format!("nothing arrived for {} s", IDLE_TIMEOUT.as_secs());
                    return Ok(Some(Problem::new(ProblemKind::BodyTimeout, detail)));
                }
            }
        }
    }

    /// What was taken before the problem counts, and is answered.
    async fn drain_and_fail(&mut self, problem: Problem) -> Result<Option<Problem>, Disconnected> {
        loop {
            self.flush_pending().await?;
            if self.pending.is_empty() {
                return Ok(Some(problem));
            }
            self.pending.wait_for_batch(&self.access.clock).await;
        }
    }

    /// Acknowledges what has its answer and sends sessions what waits for them; tells why one of them takes no
    /// changes any more, if that is so.
    async fn flush_pending(&mut self) -> Result<Option<Problem>, Disconnected> {
        let completed = self.pending.take_completed();
        self.acknowledge(completed).await?;
        let access = &self.access;
        self.pending
            .send(|target, updates| deliver(access.clone(), target, updates, BACKPRESSURE_TIMEOUT));
        Ok(self.pending.take_fatal_error())
    }

    fn can_read(&self) -> bool {
        !self.is_body_finished && self.pending.has_capacity()
    }

    /// Waits for answers, and for the next piece where there is room for it.
    async fn next_event(&mut self) -> Event {
        let can_read = self.can_read();
        let is_idle = self.pending.is_empty();
        let mut idle = pin!(self.access.clock.sleep(IDLE_TIMEOUT));
        let mut completed = pin!(self.pending.wait_for_batch(&self.access.clock));
        let (payload, access_revoked) = (&mut self.payload, &mut self.access_revoked);
        poll_fn(|context| {
            if let Poll::Ready(problem) = access_revoked.poll_unpin(context) {
                return Poll::Ready(Event::AccessRevoked(problem));
            }
            if completed.as_mut().poll(context).is_ready() {
                return Poll::Ready(Event::BatchCompleted);
            }
            if can_read && let Poll::Ready(chunk) = payload.poll_next_unpin(context) {
                return Poll::Ready(Event::Chunk(chunk));
            }
            if is_idle && idle.as_mut().poll(context).is_ready() {
                return Poll::Ready(Event::Idle);
            }
            Poll::Pending
        })
        .await
    }

    /// Takes a piece of the body, and what has arrived behind it.
    async fn read_chunks(
        &mut self,
        chunk: Option<Result<Bytes, PayloadError>>,
    ) -> Result<(), Problem> {
        let (mut next, mut bytes_read) = (Some(chunk), 0);
        while let Some(chunk) = next {
            let Some(chunk) = chunk else {
                self.is_body_finished = true;
                return self.split_lines(None).await;
            };
            let chunk = chunk.map_err(|error| {
                Problem::new(ProblemKind::MalformedBody, format!("the body broke off: {error}"))
            })?;
            bytes_read += chunk.len();
            self.split_lines(Some(&chunk)).await?;
            if bytes_read >= READ_BATCH_BYTES || !self.pending.has_capacity() {
                tokio::task::yield_now().await;
                break;
            }
            next = self.payload.next().now_or_never();
        }
        Ok(())
    }

    /// Cuts a piece into lines, or the last line from what is left, and gathers them.
    async fn split_lines(&mut self, chunk: Option<&[u8]>) -> Result<(), Problem> {
        let session = self.params.session;
        let mut split_lines = vec![];
        let on_line = |line: Line<'_>| {
            let parsed = match line.text {
                Some(text) if text.len() > MAX_INLINE_DECODE_BYTES => {
                    SplitLine::Large(text.to_vec())
                }
                Some(text) => SplitLine::Parsed(read_line(text, session)),
                None => SplitLine::Parsed(Err(InvalidUpdate::boxed(
                    Receipt::default(),
                    line_too_long(),
                ))),
            };
            split_lines.push((line.number, parsed));
        };
        match chunk {
            Some(chunk) => self.buffer.feed(chunk, on_line),
            None => self.buffer.finish(on_line),
        }
        for (number, parsed) in split_lines {
            let parsed = match parsed {
                SplitLine::Parsed(parsed) => parsed,
                SplitLine::Large(text) => {
                    self.access
                        .decoder
                        .decode_in_background(move || read_line(&text, session))
                        .await?
                }
            };
            self.pending.push(Some(number), parsed);
        }
        let (buffered, waited) = (self.buffer.buffered_bytes(), std::mem::take(&mut self.waited));
        if buffered <= READ_BATCH_BYTES {
            self.meter = None;
        } else {
            // What was waited for before such a line began does not count.
            if let Some(meter) = &mut self.meter {
                meter.record_progress(chunk.map_or(0, <[u8]>::len), waited)?;
            }
            let meter = self.meter.get_or_insert_with(|| self.access.decoder.new_meter());
            meter.reserve(buffered)?;
        }
        Ok(())
    }

    async fn acknowledge(&mut self, completed: Vec<CompletedUpdate>) -> Result<(), Disconnected> {
        let mut text = Vec::with_capacity(96 * completed.len());
        for (line, mut receipt, outcome) in completed {
            self.counts.record(&outcome);
            let is_rejected = matches!(outcome, CostOutcome::Rejected(_));
            if self.params.acknowledge == AckMode::Rejected && !is_rejected {
                continue;
            }
            if !receipt.warnings.is_empty() {
                receipt.warnings.retain(|warning| {
                    self.warned.len() < MAX_WARNINGS && self.warned.insert(warning.pointer.clone())
                });
            }
            write_acknowledgement(&mut text, line, &receipt, &outcome);
            text.push(b'\n');
        }
        self.send(text).await
    }

    /// Waits until the client takes `text`, but not for longer than it may stall.
    async fn send(&mut self, text: Vec<u8>) -> Result<(), Disconnected> {
        if text.is_empty() {
            return Ok(());
        }
        let Self { acknowledgements, pending, access, .. } = self;
        let stalled = pin!(access.clock.sleep(STALL_TIMEOUT));
        let sending = pin!(acknowledgements.send(Bytes::from(text)));
        let mut sending = select(sending, stalled);
        let sent = loop {
            // What is out goes on: others may wait for a session that is being fetched for this one.
            match select(&mut sending, pin!(pending.wait_for_batch(&access.clock))).await {
                Either::Left((Either::Left((sent, _)), _)) => break Some(sent),
                Either::Left((Either::Right(_), _)) => break None,
                Either::Right(_) => {}
            }
        };
        match sent {
            Some(sent) => sent.map_err(|_| Disconnected),
            None => {
                drop(self.stream_guard.take());
                if let Some(connection) = &self.connection {
                    connection.shut_down_if_unused();
                }
                Err(Disconnected)
            }
        }
    }
}

fn line_too_long() -> Problem {
    let detail = format!("a line may have {MAX_LINE_BYTES} bytes, this one has more");
    Problem::new(ProblemKind::BodyTooLarge, detail)
        .with_hint("send the update as the body of a request of its own (application/json)")
}
