//! NDJSON update streams. Lines are applied as they arrive and acknowledged in order. Reading
//! pauses while too many updates are pending, which applies backpressure to the sender.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::task::Poll;
use std::time::Duration;

use actix_web::dev::Payload;
use actix_web::error::PayloadError;
use actix_web::web::{self, Bytes};
use actix_web::{HttpRequest, HttpResponse};
use futures_util::future::{Either, LocalBoxFuture, select};
use futures_util::{FutureExt, Stream, StreamExt, stream};
use tokio::sync::mpsc;
use weir_policy::request_memory::{Purpose, Reservation};
use weir_protocol::costs::{
    CostOutcome, InvalidUpdate, Line, LineBuffer, MAX_LINE_BYTES, OutcomeCounts, ParsedUpdate,
    Receipt, write_acknowledgement, write_stream_end,
};
use weir_protocol::problem::{Problem, ProblemKind};
use weir_runtime::clock::Sleep;
use weir_runtime::moment::Moment;
use weir_runtime::seeded_bug::SeededBug;

use crate::access::{Access, StreamPermit};
use crate::api::costs::delivery::{check_permission, count_outcomes, deliver};
use crate::api::costs::params::{AckMode, CostParams};
use crate::api::costs::pending_updates::{CompletedUpdate, PendingUpdates};
use crate::api::costs::proxy_stall::{PauseLimit, proxy_stalled};
use crate::middleware::unread_body::{LINGER, discard_body};
use crate::request::body::BodyMeter;
use crate::request::decoder::MAX_INLINE_DECODE_BYTES;
use crate::transport::abortable_body::AbortOnDrop;
use crate::transport::chunk_source::CHUNK_BYTES;
use crate::transport::connection::{Connection, StreamGuard};

/// Approximate number of bytes of an NDJSON update stream to read before yielding to other tasks.
const READ_BATCH_BYTES: usize = 32 << 10;
/// Time without input after which a stream is closed.
const IDLE_TIMEOUT: Duration = Duration::from_secs(600);
/// Maximum time to wait for the client to read acknowledgements before it is disconnected.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);
/// How long an update waits for capacity in its session's queue.
const BACKPRESSURE_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum number of distinct warnings per stream. Each is sent only once.
const MAX_WARNINGS: usize = 64;
/// Initial capacity for the text of each acknowledgement.
const ACKNOWLEDGEMENT_CAPACITY: usize = 96;

/// Spawns a task that applies the request's lines, and returns the response that streams their
/// acknowledgements.
pub(crate) fn handle_ndjson(
    request: &HttpRequest,
    payload: web::Payload,
    access: Access,
    params: CostParams,
    permit: Option<StreamPermit>,
) -> HttpResponse {
    let connection = request.conn_data::<Connection>().cloned();
    let pause_limit = PauseLimit::for_request(request, access.decoder.idle_timeout());
    let body = start(payload.into_inner(), access, params, permit, connection, pause_limit);
    HttpResponse::Ok()
        .content_type("application/x-ndjson")
        .insert_header(("cache-control", "no-store, no-transform"))
        .insert_header(("x-accel-buffering", "no"))
        // The connection is not reused, whichever side ends the stream.
        .force_close()
        .streaming(body.map(Ok::<Bytes, Infallible>))
}

/// Serves a stream of updates to any sessions without a socket, and returns its acknowledgements.
pub(crate) fn serve_in_memory(
    lines: impl Stream<Item = Bytes> + 'static,
    access: Access,
) -> impl Stream<Item = Bytes> {
    let payload = Payload::Stream { payload: Box::pin(lines.map(Ok::<_, PayloadError>)) as _ };
    start(payload, access, CostParams::default(), None, None, None)
}

/// Spawns the task of a stream, which runs until the returned response is dropped.
fn start(
    payload: Payload,
    access: Access,
    params: CostParams,
    permit: Option<StreamPermit>,
    connection: Option<Connection>,
    pause_limit: Option<PauseLimit>,
) -> impl Stream<Item = Bytes> {
    let (acknowledgements, receiver) = mpsc::channel(1);
    let cost_stream = CostStream {
        access_revoked: access.clone().revoked().boxed_local(),
        _permit: permit,
        memory: access.node.reservation(Purpose::Input),
        unread: Bytes::new(),
        idle: Box::pin(access.clock.sleep(IDLE_TIMEOUT)),
        pause_limit,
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
    stream::unfold((receiver, task), |(mut receiver, task)| async move {
        receiver.recv().await.map(|chunk| (chunk, (receiver, task)))
    })
}

/// Serves one streaming request of NDJSON updates to `A` or `b`: parses its lines, sends them to
/// their sessions or feeds, and writes the acknowledgements in order.
struct CostStream {
    access: Access,
    access_revoked: LocalBoxFuture<'static, Problem>,
    _permit: Option<StreamPermit>,
    params: CostParams,
    payload: Payload,
    /// The rest of a chunk, for whose lines there was no capacity.
    unread: Bytes,
    is_body_finished: bool,
    buffer: LineBuffer,
    /// Enforces the memory budget and minimum data rate while a line longer than `READ_BATCH_BYTES`
    /// is buffered.
    meter: Option<BodyMeter>,
    /// Time spent waiting for input since the last data rate check.
    waited: Duration,
    /// Expires no later than the idle timeout. It is extended only then, not for each update.
    idle: Pin<Box<Sleep>>,
    pause_limit: Option<PauseLimit>,
    pending: PendingUpdates,
    /// Covers the pending updates until their acknowledgements are sent.
    memory: Reservation,
    /// JSON pointers of the warnings that were already sent.
    warned: BTreeSet<String>,
    counts: OutcomeCounts,
    acknowledgements: mpsc::Sender<Bytes>,
    stream_guard: Option<StreamGuard>,
    connection: Option<Connection>,
}

/// The error that ends an NDJSON update stream whose client has disconnected or stopped reading its
/// acknowledgements.
struct Disconnected;

/// What wakes the task that serves an NDJSON update stream: a reply to a batch of updates, more
/// request body, the idle timeout, or the caller's loss of access.
enum Event {
    /// At least one batch of updates has completed.
    BatchCompleted,
    /// A chunk of the request body, or `None` at its end.
    Chunk(Option<Result<Bytes, PayloadError>>),
    /// The client has sent nothing on its update stream for `IDLE_TIMEOUT`, so the stream is
    /// closed.
    Idle,
    /// The client has sent nothing for this time, which is its [`PauseLimit`], so the stream is
    /// closed.
    ProxyStalled(Duration),
    /// The credential of the update stream's caller has expired, was revoked or has different
    /// permissions, so the stream must end.
    AccessRevoked(Problem),
}

/// One complete line of an NDJSON update stream: either parsed already, or raw bytes that are too
/// large to parse on the HTTP thread.
#[expect(
    clippy::large_enum_variant,
    reason = "almost every line is `Parsed`, so boxing would not save memory"
)]
enum SplitLine {
    Parsed(ParsedUpdate),
    /// A line that is too large to parse on the HTTP thread.
    Large(Vec<u8>),
}

impl CostStream {
    async fn serve(mut self) {
        if let Ok(problem) = self.run().await {
            let mut end = vec![];
            write_stream_end(&mut end, self.counts, problem.as_ref());
            // A failed send means that the client has already disconnected.
            if self.send(end).await.is_ok() && !self.is_body_finished {
                self.close_after_linger();
                discard_body(self.payload, &self.access.clock);
            }
        }
    }

    /// Closes the connection after [`LINGER`], unless another stream uses it. The delay gives a
    /// client that is still sending time to read the final line.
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

    /// Reads, applies and acknowledges a request's NDJSON updates until the stream ends. Returns
    /// the problem that ended it, or `None` if the client finished normally.
    async fn run(&mut self) -> Result<Option<Problem>, Disconnected> {
        loop {
            let fatal_error = self.flush_pending().await?;
            if fatal_error.is_some() && self.params.session().is_some() {
                return Ok(fatal_error);
            }
            if self.is_body_finished && self.pending.is_empty() {
                return Ok(None);
            }

            let started = self.access.clock.now();
            let can_read = self.reserve_next_line();
            let event = self.next_event(started, can_read).await;
            if can_read {
                self.waited += self.access.clock.now().since(started);
            }

            match event {
                Event::BatchCompleted => {
                    if self.access.node.has_seeded_bug(SeededBug::ForgetsQueuedUpdates) {
                        self.pending.forget_ready();
                    }
                }
                Event::Chunk(chunk) => {
                    if let Err(problem) = self.read_chunks(chunk).await {
                        return self.drain_and_fail(problem).await;
                    }
                }
                Event::AccessRevoked(problem) => return self.drain_and_fail(problem).await,
                Event::ProxyStalled(timeout) => return Ok(Some(proxy_stalled(timeout))),
                Event::Idle => {
                    let detail = format!(
                        "no data received for {} s; open a new stream to send more updates",
                        IDLE_TIMEOUT.as_secs()
                    );
                    return Ok(Some(Problem::new(ProblemKind::BodyTimeout, detail)));
                }
            }
        }
    }

    /// Applies and acknowledges the updates received so far, then returns `problem`.
    async fn drain_and_fail(&mut self, problem: Problem) -> Result<Option<Problem>, Disconnected> {
        loop {
            self.flush_pending().await?;
            if self.pending.is_empty() {
                return Ok(Some(problem));
            }
            self.pending.wait_for_batch().await;
        }
    }

    /// Acknowledges completed updates and sends queued batches. Returns the error of a session that
    /// permanently rejects updates, if any.
    async fn flush_pending(&mut self) -> Result<Option<Problem>, Disconnected> {
        let completed = self.pending.take_completed();
        count_outcomes(&self.access, completed.iter().map(|update| &update.outcome));
        self.acknowledge(completed).await?;
        let access = &self.access;
        self.pending
            .send(|target, updates| deliver(access.clone(), target, updates, BACKPRESSURE_TIMEOUT));
        Ok(self.pending.take_fatal_error())
    }

    /// Resizes the reservation to the pending updates, and returns whether another line may be read.
    fn reserve_next_line(&mut self) -> bool {
        let has_room = self.pending.reserve(&mut self.memory)
            || self.access.node.has_seeded_bug(SeededBug::IgnoresWindow);
        has_room && !self.is_body_finished
    }

    /// Waits until a batch of updates completes, more of the request body arrives, the stream times
    /// out or the caller loses access. Reads from the body only if more updates can be queued.
    async fn next_event(&mut self, started: Moment, can_read: bool) -> Event {
        let is_idle = self.pending.is_empty();
        let clock = &self.access.clock;
        let idle = &mut self.idle;

        let buffered = self.buffer.buffered_bytes();
        let pause_limit = self.pause_limit.as_ref().filter(|_| is_idle && can_read);
        let stall_timeout = pause_limit.and_then(|limit| limit.timeout(buffered));
        if let Some(timeout) = stall_timeout {
            idle.set(clock.sleep(timeout));
        }
        let timeout = stall_timeout.unwrap_or(IDLE_TIMEOUT);

        let mut completed = pin!(self.pending.wait_for_batch());
        let unread = &mut self.unread;
        let payload = &mut self.payload;
        let access_revoked = &mut self.access_revoked;

        poll_fn(|context| {
            if let Poll::Ready(problem) = access_revoked.poll_unpin(context) {
                return Poll::Ready(Event::AccessRevoked(problem));
            }
            if completed.as_mut().poll(context).is_ready() {
                return Poll::Ready(Event::BatchCompleted);
            }
            if can_read && !unread.is_empty() {
                return Poll::Ready(Event::Chunk(Some(Ok(std::mem::take(unread)))));
            }
            if can_read && let Poll::Ready(chunk) = payload.poll_next_unpin(context) {
                return Poll::Ready(Event::Chunk(chunk));
            }
            while is_idle && idle.as_mut().poll(context).is_ready() {
                match timeout.saturating_sub(clock.now().since(started)) {
                    Duration::ZERO => {
                        return Poll::Ready(stall_timeout.map_or(Event::Idle, Event::ProxyStalled));
                    }
                    remaining => idle.set(clock.sleep(remaining)),
                }
            }
            Poll::Pending
        })
        .await
    }

    /// Parses and queues the NDJSON updates in `chunk` and in any further body chunks that have
    /// already arrived, up to about `READ_BATCH_BYTES`.
    async fn read_chunks(
        &mut self,
        chunk: Option<Result<Bytes, PayloadError>>,
    ) -> Result<(), Problem> {
        let mut next = Some(chunk);
        let mut bytes_read = 0;
        while let Some(chunk) = next {
            let Some(chunk) = chunk else {
                self.is_body_finished = true;
                return self.read_line_part(None).await;
            };
            let mut chunk = chunk.map_err(|error| {
                let detail = format!(
                    "the request body was interrupted: {error}; resend the unacknowledged updates"
                );
                Problem::new(ProblemKind::MalformedBody, detail)
            })?;
            bytes_read += chunk.len();

            // One line at a time, because the error for a line can be 500 times as large.
            while !chunk.is_empty() && self.reserve_next_line() {
                let end = memchr::memchr(b'\n', &chunk).map_or(chunk.len(), |newline| newline + 1);
                self.read_line_part(Some(&chunk.split_to(end))).await?;
                tokio::task::coop::consume_budget().await;
            }
            self.unread = chunk;

            if bytes_read >= READ_BATCH_BYTES
                || !self.unread.is_empty()
                || !self.reserve_next_line()
            {
                tokio::task::yield_now().await;
                break;
            }
            next = self.payload.next().now_or_never();
        }
        Ok(())
    }

    /// Parses and queues the line that `chunk` completes, if any. `chunk` has at most one newline.
    /// `None` flushes the last, unterminated line.
    async fn read_line_part(&mut self, chunk: Option<&[u8]>) -> Result<(), Problem> {
        let syntax = self.params.syntax;
        let mut completed = None;
        let on_line = |line: Line<'_>| {
            let parsed = match line.text {
                Some(text) if text.len() > MAX_INLINE_DECODE_BYTES => {
                    SplitLine::Large(text.to_vec())
                }
                Some(text) => SplitLine::Parsed(syntax.read_line(text)),
                None => SplitLine::Parsed(Err(InvalidUpdate::boxed(
                    Receipt::default(),
                    line_too_long(),
                ))),
            };
            completed = Some((line.number, parsed));
        };
        match chunk {
            Some(chunk) => self.buffer.feed(chunk, on_line),
            None => self.buffer.finish(on_line),
        }

        if let Some((number, parsed)) = completed {
            let parsed = match parsed {
                SplitLine::Parsed(parsed) => parsed,
                SplitLine::Large(text) => {
                    self.access
                        .decoder
                        .decode_message(text, syntax.estimator(), move |text| {
                            syntax.read_line(text)
                        })
                        .await?
                }
            };
            self.pending.push(Some(number), check_permission(&self.access, parsed));
        }

        let bytes_received = chunk.map_or(0, <[u8]>::len);
        if let Some(limit) = &mut self.pause_limit {
            limit.record(bytes_received, self.waited);
        }
        self.meter_incomplete_line(bytes_received)
    }

    /// Enforces the memory budget and the minimum data rate if the incomplete line is long.
    fn meter_incomplete_line(&mut self, bytes_received: usize) -> Result<(), Problem> {
        let buffered = self.buffer.buffered_bytes();
        let waited = std::mem::take(&mut self.waited);
        if buffered <= READ_BATCH_BYTES {
            self.meter = None;
        } else {
            // Waiting time from before the long line started does not count against its data rate.
            if let Some(meter) = &mut self.meter {
                meter.record_progress(bytes_received, waited)?;
            }
            let meter = self.meter.get_or_insert_with(|| self.access.decoder.new_meter());
            meter.reserve(buffered)?;
        }
        Ok(())
    }

    async fn acknowledge(&mut self, completed: Vec<CompletedUpdate>) -> Result<(), Disconnected> {
        let mut text =
            Vec::with_capacity(CHUNK_BYTES.min(ACKNOWLEDGEMENT_CAPACITY * completed.len()));
        for CompletedUpdate { line, mut receipt, outcome } in completed {
            self.counts.record(&receipt, &outcome);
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
            // actix buffers all that it is given, beyond the lifetime of the reservation.
            if text.len() >= CHUNK_BYTES {
                self.send(std::mem::take(&mut text)).await?;
            }
        }
        self.send(text).await
    }

    /// Sends `text` to the client, and disconnects the client if that takes longer than
    /// `STALL_TIMEOUT`.
    async fn send(&mut self, text: Vec<u8>) -> Result<(), Disconnected> {
        if text.is_empty() {
            return Ok(());
        }
        let Self { acknowledgements, pending, access, .. } = self;
        let stalled = pin!(access.clock.sleep(STALL_TIMEOUT));
        let sending = pin!(acknowledgements.send(Bytes::from(text)));
        let sent = match pending.poll_during(select(sending, stalled)).await {
            Either::Left((sent, _)) => Some(sent),
            Either::Right(_) => None,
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
    let detail = format!("the line exceeds the limit of {} MiB", MAX_LINE_BYTES >> 20);
    Problem::new(ProblemKind::BodyTooLarge, detail)
        .with_hint("send this update in a separate request, as `application/json`")
}
