//! The reader task of a WebSocket, which dispatches the client's messages in order and replies to
//! them. Reading pauses while a request is handled, which applies backpressure. Solves and
//! verifications run concurrently, up to a limit. So do consecutive updates, as in an NDJSON stream.
//!
//! The reader is a separate task from the response body. `WebsocketContext` in actix-web-actors
//! combines the two, so a client that stops reading would freeze its timers and all its sessions.
//!
//! Solves and verifications are separate tasks too. As futures polled by the reader, they could
//! deadlock it by holding permits that it was waiting for.

use std::future::poll_fn;
use std::panic::AssertUnwindSafe;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;

use actix_http::ws::{CloseCode, CloseReason};
use actix_web::error::PayloadError;
use actix_web::web::{Bytes, Payload};
use futures_util::future::{LocalBoxFuture, select};
use futures_util::{FutureExt, StreamExt};
use tokio::sync::watch;
use tokio::task::JoinSet;
use weir_protocol::problem::{Problem, ProblemKind};
use weir_protocol::socket::{MessageKind, PartialJson, Reply, RequestEnvelope, read_token};
use weir_runtime::clock::Sleep;
use weir_runtime::moment::Moment;

use crate::access::StreamPermit;
use crate::request::body::BodyPermit;
use crate::request::decoder::MAX_INLINE_DECODE_BYTES;
use crate::state::AppState;
use crate::websocket::context::{Disconnected, SocketContext};
use crate::websocket::inbound::{Incoming, MessageDecoder, TextMessage};
use crate::websocket::outbound::Outgoing;
use crate::websocket::updates::SocketUpdates;

/// Maximum number of concurrent solves and verifications per socket.
const MAX_CONCURRENT_TASKS: usize = 8;
/// Approximate number of bytes to read before the buffered messages are handled.
const READ_BATCH_BYTES: usize = 32 << 10;
/// Maximum time between the messages of a JSON text that is split over several messages.
const PARTIAL_JSON_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum size of a JSON text that is split over several messages.
const MAX_PARTIAL_JSON_BYTES: usize = MAX_INLINE_DECODE_BYTES;
/// How long to wait for the client's close frame.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// The close code for a client that has lost access (IANA WebSocket Close Code Number Registry).
const UNAUTHORIZED: u16 = 3000;

/// Why the server stopped reading a WebSocket: the client sent a close frame, the server is closing
/// it, or the client disconnected.
enum Exit {
    /// The client sent a close frame with this reason.
    ClientClosed(Option<CloseReason>),
    /// The server closes the socket with this reason.
    ServerClosed(CloseReason),
    Disconnected,
}

impl From<Disconnected> for Exit {
    fn from(_: Disconnected) -> Self {
        Self::Disconnected
    }
}

/// What wakes the task that reads a WebSocket: incoming bytes, the outcomes of updates, a finished
/// solve or verification, a due ping, server shutdown, loss of access, or a timeout on incomplete JSON.
enum Event {
    Chunk(Option<Result<Bytes, PayloadError>>),
    /// A session or feed has replied to a batch of updates.
    BatchCompleted,
    /// A solve or verification task has finished.
    TaskDone(Result<(), Disconnected>),
    PingDue,
    Draining,
    /// The WebSocket client's credential has expired, was revoked or has different permissions, so
    /// the socket must close.
    AccessRevoked(Box<Problem>),
    /// The rest of a partial JSON text did not arrive in time.
    PartialJsonTimeout,
}

/// Reads and dispatches the requests of one socket, in order.
pub(crate) struct SocketReader {
    ctx: Rc<SocketContext>,
    payload: Payload,
    inbound: MessageDecoder,
    updates: SocketUpdates,
    /// The start of a JSON text that is split over several messages.
    partial_json: PartialJson,
    /// Runs while `partial_json` waits for its next part.
    partial_json_timer: Option<Pin<Box<Sleep>>>,
    /// Running solves and verifications. As tasks, they make progress while the reader waits for a
    /// permit that they hold.
    tasks: JoinSet<Result<(), Disconnected>>,
    draining: watch::Receiver<bool>,
    ping: Pin<Box<Sleep>>,
    last_received: Moment,
    access_revoked: LocalBoxFuture<'static, Problem>,
    _permit: Option<StreamPermit>,
}

impl SocketReader {
    pub(crate) fn new(
        ctx: Rc<SocketContext>,
        payload: Payload,
        permit: Option<StreamPermit>,
    ) -> Self {
        let AppState { clock, draining, ping_interval, .. } = &**ctx.state;
        Self {
            inbound: MessageDecoder::new(ctx.access().decoder),
            updates: SocketUpdates::new(&ctx.access()),
            partial_json: PartialJson::default(),
            partial_json_timer: None,
            tasks: JoinSet::new(),
            draining: draining.clone(),
            ping: Box::pin(clock.sleep(*ping_interval)),
            last_received: clock.now(),
            access_revoked: ctx.access().revoked().boxed_local(),
            _permit: permit,
            payload,
            ctx,
        }
    }

    /// Handles messages until either side closes. The socket closes when the last sender of its
    /// output queue is dropped.
    pub(crate) async fn run(mut self) {
        let exit = self.read_loop().await;

        // The updates that were read are applied, even if their sender is gone.
        if self.updates.finish(&self.ctx).await.is_err() {
            return;
        }

        match exit {
            Exit::Disconnected => {}
            Exit::ClientClosed(reason) => {
                // Finish replying to earlier requests first.
                while let Some(Ok(Ok(()))) = self.tasks.join_next().await {}
                // Do not echo a close code that must never be sent (RFC 6455 §7.4.1).
                let reason = reason.filter(|reason| reason.code != CloseCode::Abnormal);
                let _ = self.ctx.send(Outgoing::Close(reason)).await;
            }
            Exit::ServerClosed(reason) => {
                self.tasks.abort_all();
                if self.ctx.send(Outgoing::Close(Some(reason))).await.is_ok() {
                    self.await_close().await;
                }
            }
        }
    }

    /// Discards input until the client's close frame or a timeout, so that the client can read the
    /// server's close frame.
    async fn await_close(&mut self) {
        let timeout = self.ctx.state.clock.sleep(CLOSE_TIMEOUT);
        let mut inbound = MessageDecoder::new(self.ctx.access().decoder);
        let payload = &mut self.payload;
        let closed = async move {
            while let Some(Ok(chunk)) = payload.next().await {
                inbound.feed(&chunk);
                loop {
                    match inbound.next_message() {
                        Ok(None) => break,
                        Ok(Some(Incoming::Close(_))) => return,
                        // Frame boundaries are lost after a protocol error.
                        Err(_) => return,
                        Ok(Some(_)) => {}
                    }
                }
            }
        };
        select(pin!(closed), pin!(timeout)).await;
    }

    async fn read_loop(&mut self) -> Exit {
        loop {
            if let Err(exit) = self.handle_messages().await {
                return exit;
            }

            let started = self.ctx.state.clock.now();
            let event = self.next_event().await;
            self.inbound.record_wait(self.ctx.state.clock.now().since(started));

            let handled = match event {
                Event::Chunk(chunk) => self.read_chunks(chunk),
                Event::BatchCompleted => Ok(()),
                Event::TaskDone(result) => result.map_err(Exit::from),
                Event::PingDue => self.check_keepalive(),
                Event::Draining => {
                    let detail = "the server is shutting down; reconnect later or to another node";
                    Err(Exit::ServerClosed((CloseCode::Away, detail).into()))
                }
                Event::AccessRevoked(problem) => Err(self.revoke(*problem).await),
                Event::PartialJsonTimeout => self.reject_partial_json().await.map_err(Exit::from),
            };
            if let Err(exit) = handled {
                return exit;
            }
        }
    }

    /// Returns the exit for a client that has lost access. Its subscriptions continue until then, so it
    /// gets only a short time to read the replies to its updates.
    async fn revoke(&mut self, problem: Problem) -> Exit {
        let timeout = self.ctx.state.clock.sleep(CLOSE_TIMEOUT);
        select(pin!(self.updates.finish(&self.ctx)), pin!(timeout)).await;
        let code = CloseCode::Other(UNAUTHORIZED);
        Exit::ServerClosed(CloseReason { code, description: Some(problem.detail) })
    }

    async fn next_event(&mut self) -> Event {
        let Self { payload, tasks, draining, ping, partial_json_timer, access_revoked, .. } = self;
        let mut completed = pin!(self.updates.wait_for_batch());
        let mut drained = pin!(draining.wait_for(|draining| *draining));

        poll_fn(|context| {
            // Check revocation first, or a client that never pauses would starve it.
            if let Poll::Ready(problem) = access_revoked.poll_unpin(context) {
                return Poll::Ready(Event::AccessRevoked(Box::new(problem)));
            }
            if completed.as_mut().poll(context).is_ready() {
                return Poll::Ready(Event::BatchCompleted);
            }
            if let Poll::Ready(chunk) = payload.poll_next_unpin(context) {
                return Poll::Ready(Event::Chunk(chunk));
            }
            if let Poll::Ready(Some(result)) = tasks.poll_join_next(context) {
                // A task that panicked or was aborted has sent no reply, so disconnect.
                return Poll::Ready(Event::TaskDone(result.unwrap_or(Err(Disconnected))));
            }
            if drained.as_mut().poll(context).is_ready() {
                return Poll::Ready(Event::Draining);
            }
            if let Some(timer) = partial_json_timer.as_mut()
                && timer.as_mut().poll(context).is_ready()
            {
                return Poll::Ready(Event::PartialJsonTimeout);
            }
            ping.as_mut().poll(context).map(|()| Event::PingDue)
        })
        .await
    }

    /// Buffers `chunk` and any chunks that have already arrived, up to about `READ_BATCH_BYTES`.
    fn read_chunks(&mut self, chunk: Option<Result<Bytes, PayloadError>>) -> Result<(), Exit> {
        let mut next = Some(chunk);
        let mut bytes_read = 0;
        while let Some(chunk) = next {
            let Some(Ok(chunk)) = chunk else { return Err(Exit::Disconnected) };
            bytes_read += chunk.len();
            self.inbound.feed(&chunk);
            if bytes_read >= READ_BATCH_BYTES {
                break;
            }
            next = self.payload.next().now_or_never();
        }
        self.last_received = self.ctx.state.clock.now();
        Ok(())
    }

    /// Pings the client, or disconnects it if it has been silent for the idle timeout.
    fn check_keepalive(&mut self) -> Result<(), Exit> {
        let AppState { clock, ping_interval, idle_timeout, .. } = &**self.ctx.state;
        if clock.now().since(self.last_received) >= *idle_timeout {
            if let Some(connection) = &self.ctx.connection {
                connection.shut_down();
            }
            return Err(Exit::Disconnected);
        }
        self.ctx.control_frames.ping();
        self.ping = Box::pin(clock.sleep(*ping_interval));
        Ok(())
    }

    /// Handles all complete messages in the input buffer.
    async fn handle_messages(&mut self) -> Result<(), Exit> {
        loop {
            tokio::task::coop::consume_budget().await;
            match self.inbound.next_message().map_err(Exit::ServerClosed)? {
                None => break,
                Some(Incoming::Text(text)) => self.handle_text(text).await?,
                Some(Incoming::Ping(payload)) => self.ctx.control_frames.pong(payload),
                Some(Incoming::Pong) => {}
                Some(Incoming::Close(reason)) => return Err(Exit::ClientClosed(reason)),
            }
        }
        Ok(self.updates.flush(&self.ctx).await?)
    }

    /// Dispatches a text message, or rejects it, or buffers it as a part of a longer JSON text.
    async fn handle_text(&mut self, message: TextMessage) -> Result<(), Disconnected> {
        let TextMessage { text, memory_permit } = message;
        let (parsed, text) = match self.ctx.parse_envelope(text).await {
            Ok(parsed) => parsed,
            Err(problem) => return self.reject(&RequestEnvelope::default(), problem).await,
        };

        match parsed {
            Ok((kind, envelope)) => {
                if !self.partial_json.is_empty() {
                    self.reject_partial_json().await?;
                }
                self.dispatch(kind, envelope, text, memory_permit).await
            }
            Err((envelope, problem)) => {
                let may_be_part =
                    problem.kind == ProblemKind::MalformedBody || !self.partial_json.is_empty();
                if may_be_part && self.partial_json.len() + text.len() <= MAX_PARTIAL_JSON_BYTES {
                    self.append_partial_json(&text).await
                } else {
                    self.reject(&envelope, *problem).await
                }
            }
        }
    }

    /// Adds `part` to the buffered JSON text, and handles that as a request once it is complete.
    async fn append_partial_json(&mut self, part: &str) -> Result<(), Disconnected> {
        let is_incomplete = self.partial_json.push(part);
        if is_incomplete {
            let timeout = self.ctx.state.clock.sleep(PARTIAL_JSON_TIMEOUT);
            self.partial_json_timer = Some(Box::pin(timeout));
            return Ok(());
        }

        self.partial_json_timer = None;
        let complete = self.partial_json.take();
        match RequestEnvelope::read(&complete) {
            Ok((kind, envelope)) => self.dispatch(kind, envelope, complete, None).await,
            Err((envelope, problem)) => self.reject(&envelope, *problem).await,
        }
    }

    /// Rejects a message, after the replies to the updates before it.
    async fn reject(
        &mut self,
        envelope: &RequestEnvelope,
        problem: Problem,
    ) -> Result<(), Disconnected> {
        self.updates.finish(&self.ctx).await?;
        self.ctx.reject(envelope, problem).await
    }

    /// Rejects the buffered, incomplete JSON text with its parse error.
    async fn reject_partial_json(&mut self) -> Result<(), Disconnected> {
        self.partial_json_timer = None;
        let text = self.partial_json.take();
        if let Err((envelope, problem)) = RequestEnvelope::read(&text) {
            self.reject(&envelope, *problem).await?;
        }
        Ok(())
    }

    /// Handles one WebSocket request according to its message type. A solve or verification is
    /// started as a separate task.
    async fn dispatch(
        &mut self,
        kind: MessageKind,
        envelope: RequestEnvelope,
        text: String,
        memory_permit: Option<BodyPermit>,
    ) -> Result<(), Disconnected> {
        if matches!(kind, MessageKind::CostUpdate | MessageKind::CostReport) {
            return self.updates.queue(&self.ctx, envelope, text, memory_permit).await;
        }

        // Apply queued updates first, to preserve the order of requests.
        self.updates.finish(&self.ctx).await?;
        let ctx = Rc::clone(&self.ctx);
        match kind {
            MessageKind::SolveRequest => {
                let envelope_copy = envelope.clone();
                let solve = async move { ctx.solve(envelope, text, memory_permit).await };
                self.spawn_task(envelope_copy, solve).await?;
            }
            MessageKind::Verify => {
                let envelope_copy = envelope.clone();
                let verify = async move { ctx.verify(envelope, text).await };
                self.spawn_task(envelope_copy, verify).await?;
            }
            MessageKind::Subscribe => ctx.subscribe(envelope, &text).await?,
            MessageKind::Unsubscribe => ctx.unsubscribe(envelope, &text).await?,
            MessageKind::Cancel => {
                // Reply to earlier requests before the session ends.
                while let Some(result) = self.tasks.join_next().await {
                    result.unwrap_or(Err(Disconnected))?;
                }
                ctx.cancel(envelope, &text).await?;
            }
            MessageKind::Authorize => self.authorize(envelope, &text).await?,
            MessageKind::Ping => ctx.reply(&envelope, &Reply::Pong, &[]).await?,
            // Queued above.
            MessageKind::CostUpdate | MessageKind::CostReport => {}
        }
        Ok(())
    }

    /// Replaces the socket's credential with the token in an `authorize` message.
    async fn authorize(
        &mut self,
        envelope: RequestEnvelope,
        text: &str,
    ) -> Result<(), Disconnected> {
        let reauthenticated = async { self.ctx.access().reauthenticate(read_token(text)?).await };
        match reauthenticated.await {
            Ok(access) => {
                self.access_revoked = access.clone().revoked().boxed_local();
                self.ctx.access.replace(access);
                self.ctx.reply(&envelope, &Reply::Authorized, &[]).await
            }
            Err(problem) => self.ctx.reject(&envelope, problem).await,
        }
    }

    /// Spawns `task` once fewer than `MAX_CONCURRENT_TASKS` are running. A panic fails only that
    /// request.
    async fn spawn_task(
        &mut self,
        envelope: RequestEnvelope,
        task: impl Future<Output = Result<(), Disconnected>> + 'static,
    ) -> Result<(), Disconnected> {
        while self.tasks.len() >= MAX_CONCURRENT_TASKS
            && let Some(result) = self.tasks.join_next().await
        {
            result.unwrap_or(Err(Disconnected))?;
        }

        let ctx = Rc::clone(&self.ctx);
        self.tasks.spawn_local(async move {
            let Ok(result) = AssertUnwindSafe(task).catch_unwind().await else {
                let problem = Problem::new(
                    ProblemKind::Internal,
                    "the server panicked while handling this request; please report this bug",
                );
                return ctx.reject(&envelope, problem).await;
            };
            result
        });
        Ok(())
    }
}
