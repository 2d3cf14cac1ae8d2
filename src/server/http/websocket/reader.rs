//! The reader task of a WebSocket, which dispatches the client's messages in order and replies to
//! them. Reading pauses while a request is handled, which applies backpressure. Solves and
//! verifications run concurrently, up to a limit. So do consecutive updates, as in an NDJSON stream.
//!
//! The reader is a separate task from the response body. `WebsocketContext` in actix-web-actors
//! combines the two, so a client that stops reading would freeze its timers and all its sessions.
//!
//! Solves and verifications are separate tasks too. As futures polled by the reader, they could
//! deadlock it by holding permits that it was waiting for.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::panic::AssertUnwindSafe;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;

use actix_http::ws::{CloseCode, CloseReason};
use actix_web::error::PayloadError;
use actix_web::web::{Bytes, Data, Payload};
use futures_util::future::{Either, LocalBoxFuture, select};
use futures_util::{FutureExt, StreamExt};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use weir_node::OpenedSession;
use weir_policy::access::Permission;
use weir_policy::ids::{SessionId, SessionName};
use weir_policy::request_memory::{Purpose, Reservation};
use weir_protocol::costs::CostOutcome;
use weir_protocol::costs::{read_message, write_acknowledgement};
use weir_protocol::json::to_reserved_vec;
use weir_protocol::problem::warning::Warning;
use weir_protocol::problem::{Problem, ProblemKind};
use weir_protocol::socket::{
    MessageKind, PartialJson, Reply, RequestEnvelope, SubscribeRequest, append_envelope,
    drop_envelope_warnings, read_session, read_token, subscription_problem,
};
use weir_protocol::verification::VerifyRequest;
use weir_runtime::clock::Sleep;
use weir_runtime::moment::Moment;
use weir_stream::frame_channel::{ClientSocket, FrameReceiver};

use crate::access::{Access, StreamPermit};
use crate::api::costs::{CompletedUpdate, PendingUpdates, count_outcomes, deliver};
use crate::api::solve_stream;
use crate::api::verify;
use crate::error::HttpProblem;
use crate::request::body::BodyPermit;
use crate::request::decoder::MAX_INLINE_DECODE_BYTES;
use crate::request::raw::estimate_update_bytes;
use crate::state::AppState;
use crate::transport::connection::Connection;
use crate::websocket::inbound::{Incoming, MessageDecoder, TextMessage};
use crate::websocket::outbound::{ControlFrames, Outgoing};
use crate::websocket::subscriptions::Subscriptions;

/// Maximum number of concurrent solves and verifications per socket.
const MAX_CONCURRENT_TASKS: usize = 8;
/// Approximate number of bytes to read before the buffered messages are handled.
const READ_BATCH_BYTES: usize = 32 << 10;
/// Maximum time to wait for the client to read replies before it is disconnected.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);
/// How long updates wait for capacity in their session's queue.
const BACKPRESSURE_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum time to wait for a new subscription's first frames before it is confirmed.
const FIRST_FRAMES_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum time between the messages of a JSON text that is split over several messages.
const PARTIAL_JSON_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum size of a JSON text that is split over several messages.
const MAX_PARTIAL_JSON_BYTES: usize = MAX_INLINE_DECODE_BYTES;
/// How long to wait for the client's close frame.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// The close code for a client that has lost access (IANA WebSocket Close Code Number Registry).
const UNAUTHORIZED: u16 = 3000;

/// What all requests on one WebSocket share: the caller's access, the active subscriptions and the
/// queue of outgoing messages.
pub(crate) struct SocketContext {
    pub state: Data<AppState>,
    /// The caller's permissions and node handle under the credential most recently presented on
    /// this WebSocket. An `authorize` message replaces them.
    pub access: RefCell<Access>,
    pub socket: ClientSocket,
    pub control_frames: Rc<ControlFrames>,
    pub subscriptions: Subscriptions,
    pub outgoing: mpsc::Sender<Outgoing>,
    pub connection: Option<Connection>,
}

/// The error that ends a WebSocket whose client has disconnected or stopped reading its replies.
struct Disconnected;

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
    costs: PendingUpdates,
    /// Covers `costs` until their replies are queued.
    cost_memory: Reservation,
    /// The WebSocket message fields, such as the request ID, that are needed to reply to each
    /// update queued in `costs`, in the same order.
    cost_envelopes: VecDeque<RequestEnvelope>,
    partial_json: PartialJson,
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
            costs: PendingUpdates::default(),
            cost_memory: ctx.access().node.reservation(Purpose::Input),
            cost_envelopes: VecDeque::new(),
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
        let exit = self.finish_costs().await.map_or_else(Exit::from, |()| exit);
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
                Event::Draining => Err(Exit::ServerClosed(
                    (
                        CloseCode::Away,
                        "the server is shutting down; reconnect later or to another node",
                    )
                        .into(),
                )),
                Event::AccessRevoked(problem) => Err(self.revoke(*problem).await),
                Event::PartialJsonTimeout => self.reject_partial_json().await,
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
        select(pin!(self.finish_costs()), pin!(timeout)).await;
        let code = CloseCode::Other(UNAUTHORIZED);
        Exit::ServerClosed(CloseReason { code, description: Some(problem.detail) })
    }

    async fn next_event(&mut self) -> Event {
        let Self { payload, tasks, draining, ping, partial_json_timer, access_revoked, .. } = self;
        let mut completed = pin!(self.costs.wait_for_batch());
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
            let timeout = partial_json_timer.as_mut().map(|timeout| timeout.as_mut().poll(context));
            if timeout.is_some_and(|timeout| timeout.is_ready()) {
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
        Ok(self.flush_costs().await?)
    }

    async fn handle_text(
        &mut self,
        TextMessage { text, memory_permit }: TextMessage,
    ) -> Result<(), Disconnected> {
        let (parsed, text) = match self.ctx.parse_envelope(text).await {
            Ok(parsed) => parsed,
            Err(problem) => return self.reject(&RequestEnvelope::default(), problem).await,
        };

        let error = match parsed {
            Ok((kind, envelope)) => {
                if !self.partial_json.is_empty() {
                    self.reject_partial_json().await?;
                }
                return self.dispatch(kind, envelope, text, memory_permit).await;
            }
            Err(error) => error,
        };

        let is_partial =
            error.1.kind == ProblemKind::MalformedBody || !self.partial_json.is_empty();
        if !is_partial || self.partial_json.len() + text.len() > MAX_PARTIAL_JSON_BYTES {
            let (envelope, problem) = error;
            return self.reject(&envelope, *problem).await;
        }

        if self.partial_json.push(&text) {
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
        self.finish_costs().await?;
        self.ctx.reject(envelope, problem).await
    }

    /// Rejects the buffered, incomplete JSON text with its parse error.
    async fn reject_partial_json<E: From<Disconnected>>(&mut self) -> Result<(), E> {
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
            return self.queue_update(envelope, text, memory_permit).await;
        }

        // Apply queued updates first, to preserve the order of requests.
        self.finish_costs().await?;
        let ctx = Rc::clone(&self.ctx);
        match kind {
            MessageKind::SolveRequest => {
                let envelope_copy = envelope.clone();
                self.spawn_task(envelope_copy, async move {
                    ctx.solve(envelope, text, memory_permit).await
                })
                .await?;
            }
            MessageKind::Verify => {
                let envelope_copy = envelope.clone();
                self.spawn_task(envelope_copy, async move { ctx.verify(envelope, text).await })
                    .await?;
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

    async fn queue_update(
        &mut self,
        envelope: RequestEnvelope,
        text: String,
        memory_permit: Option<BodyPermit>,
    ) -> Result<(), Disconnected> {
        let parsed = if text.len() <= MAX_INLINE_DECODE_BYTES {
            read_message(text.as_bytes())
        } else {
            let decode = move |text: &[u8]| {
                let _permit = memory_permit;
                read_message(text)
            };
            let decoder = self.ctx.access().decoder;
            match decoder.decode_message(text.into_bytes(), estimate_update_bytes, decode).await {
                Ok(parsed) => parsed,
                Err(problem) => return self.reject(&envelope, problem).await,
            }
        };
        // All pending updates share one `at_least` precondition.
        if self.cost_envelopes.back().is_some_and(|last| last.at_least != envelope.at_least) {
            self.finish_costs().await?;
        }
        self.costs.push(None, parsed);
        self.cost_envelopes.push_back(envelope);

        while !self.costs.reserve(&mut self.cost_memory) && !self.costs.is_empty() {
            self.send_costs();
            self.costs.wait_for_outcome().await;
            self.flush_costs().await?;
        }
        Ok(())
    }

    /// Returns the access with which the pending updates are applied.
    fn cost_access(&self) -> Access {
        self.ctx.access().at_least(self.cost_envelopes.front().and_then(|first| first.at_least))
    }

    /// Sends the queued updates of each session or feed that has replied to its last batch.
    fn send_costs(&mut self) {
        let access = self.cost_access();
        self.costs
            .send(|target, updates| deliver(access.clone(), target, updates, BACKPRESSURE_TIMEOUT));
    }

    /// Sends the queued updates, and replies to those that are complete. Waits for no session.
    async fn flush_costs(&mut self) -> Result<(), Disconnected> {
        while !self.costs.is_empty() {
            self.send_costs();
            let completed = self.costs.take_completed();
            if completed.is_empty() {
                break;
            }
            count_outcomes(&self.ctx.access(), completed.iter().map(|(_, _, outcome)| outcome));
            self.reply_to_costs(completed).await?;
        }
        Ok(())
    }

    /// Applies all pending updates, and replies to them.
    async fn finish_costs(&mut self) -> Result<(), Disconnected> {
        if self.costs.is_empty() {
            return Ok(());
        }
        let access = self.cost_access();
        let costs = std::mem::take(&mut self.costs);
        self.reply_to_costs(costs.apply_all(&access, BACKPRESSURE_TIMEOUT).await).await
    }

    /// Replies to the oldest pending updates, which have the outcomes in `completed`.
    async fn reply_to_costs(
        &mut self,
        completed: Vec<CompletedUpdate>,
    ) -> Result<(), Disconnected> {
        let access = self.ctx.access();
        let envelopes = self.cost_envelopes.drain(..completed.len());
        for (envelope, (_, receipt, outcome)) in envelopes.zip(completed) {
            if let CostOutcome::Rejected(problem) = &outcome {
                access.record_denial(problem.kind);
            }
            let mut text = Vec::with_capacity(160);
            write_acknowledgement(&mut text, None, &receipt, &outcome);
            append_envelope(&mut text, &envelope);
            self.costs.poll_during(self.ctx.send(Outgoing::Message(text))).await?;
        }
        self.costs.reserve(&mut self.cost_memory);
        Ok(())
    }
}

type ParsedEnvelope = Result<(MessageKind, RequestEnvelope), (RequestEnvelope, Box<Problem>)>;

impl SocketContext {
    pub(crate) fn access(&self) -> Access {
        self.access.borrow().clone()
    }

    /// Parses the type of a WebSocket message and the fields common to all requests, such as the
    /// request ID. Large messages are parsed on the blocking pool.
    async fn parse_envelope(&self, text: String) -> Result<(ParsedEnvelope, String), Problem> {
        if text.len() <= MAX_INLINE_DECODE_BYTES {
            return Ok((RequestEnvelope::read(&text), text));
        }
        self.access()
            .decoder
            .decode_in_background(move || (RequestEnvelope::read(&text), text))
            .await
    }

    async fn solve(
        &self,
        envelope: RequestEnvelope,
        text: String,
        memory_permit: Option<BodyPermit>,
    ) -> Result<(), Disconnected> {
        if let Err(problem) = self.check_subscription_limit() {
            return self.reject(&envelope, problem).await;
        }

        let access = self.access();
        let admitted = access.node.require(Permission::Solve).map_err(Problem::from);
        if let Err(error) = admitted.and_then(|()| access.check_rate_limit()) {
            return self.reject(&envelope, error).await;
        }

        let mut prepared = match access.decoder.prepare_from_json(text, memory_permit).await {
            Ok(prepared) => prepared,
            Err(problem) => return self.reject(&envelope, problem).await,
        };

        let mut warnings = vec![];
        if prepared.stream.flush_interval.is_some() {
            warnings.push(Warning {
                pointer: "/options/flush_interval_ms".to_owned(),
                detail:
                    "ignored on a WebSocket, whose sessions share one flush interval; set it in \
                     the socket's URL"
                        .to_owned(),
            });
        }
        prepared.warnings = drop_envelope_warnings(prepared.warnings);

        let name = prepared.stream.name;
        let subscriber = Some(self.socket.clone());
        match solve_stream::open_session(&access, prepared, subscriber).await {
            Ok((OpenedSession { session, frames: Some(frames) }, _)) => {
                let name = name.unwrap_or_else(|| session.into());
                self.start_subscription(&envelope, (name, session), frames, &warnings).await
            }
            Ok((OpenedSession { frames: None, .. }, _)) => Ok(()),
            Err(HttpProblem(problem)) => self.reject(&envelope, *problem).await,
        }
    }

    async fn verify(&self, envelope: RequestEnvelope, text: String) -> Result<(), Disconnected> {
        let is_small = text.len() <= MAX_INLINE_DECODE_BYTES;
        let decode = move || VerifyRequest::from_json(text.as_bytes());
        let result = async {
            self.access().check_rate_limit()?;
            let mut request = if is_small {
                decode()?
            } else {
                self.access().decoder.decode_in_background(decode).await??
            };
            request.warnings = drop_envelope_warnings(request.warnings);
            let access = self.access().at_least(envelope.at_least);
            let response = verify::run_verification(&access, request).await?;
            let mut memory = access.node.reservation(Purpose::Response);
            Ok((to_reserved_vec(&response, &mut memory)?, memory))
        };
        match result.await {
            Ok((mut document, memory)) => {
                append_envelope(&mut document, &envelope);
                self.send(Outgoing::LargeMessage(document.into(), memory)).await
            }
            Err(problem) => self.reject(&envelope, problem).await,
        }
    }

    async fn subscribe(&self, envelope: RequestEnvelope, text: &str) -> Result<(), Disconnected> {
        let access = self.access().at_least(envelope.at_least);
        let subscribed = async {
            self.check_subscription_limit()?;
            let SubscribeRequest { session: name, from_sequence, follow, watch, warnings } =
                SubscribeRequest::read(text)?;
            let subscribe = async {
                let node = &access.node;
                let socket = &self.socket;
                let session = node.resolve(Permission::Read, name).await?;
                let frames =
                    node.subscribe_with_watch(session, follow, watch, from_sequence, socket);
                let frames = frames.await?;
                Ok(((name, session), frames, warnings))
            };
            access.charge_if_unknown(name, subscribe).await
        };
        match subscribed.await {
            Ok((ids, frames, warnings)) => {
                self.start_subscription(&envelope, ids, frames, &warnings).await
            }
            Err(HttpProblem(problem)) => self.reject(&envelope, *problem).await,
        }
    }

    /// Confirms a subscription and starts forwarding its frames. Waits up to `FIRST_FRAMES_TIMEOUT`
    /// for the first frames, so that they precede the replies to later requests.
    async fn start_subscription(
        &self,
        envelope: &RequestEnvelope,
        (name, session): (SessionName, SessionId),
        mut frames: FrameReceiver,
        warnings: &[Warning],
    ) -> Result<(), Disconnected> {
        let timeout = pin!(self.state.clock.sleep(FIRST_FRAMES_TIMEOUT));
        let first = match select(pin!(frames.next()), timeout).await {
            Either::Left((first, _)) => first,
            Either::Right(_) => None,
        };

        if self.subscriptions.contains(session) {
            let problem =
                subscription_problem("a session that this socket is not subscribed to", name);
            return self
                .reject(
                    envelope,
                    problem.with_hint("to restart the subscription, unsubscribe first"),
                )
                .await;
        }

        // The first subscription uses the socket's own stream permit.
        let permit = match self.subscriptions.len() {
            0 => None,
            _ => match self.access().acquire_stream_permit() {
                Ok(permit) => permit,
                Err(problem) => return self.reject(envelope, problem).await,
            },
        };

        self.reply(envelope, &Reply::Subscribed { session_id: name }, warnings).await?;
        let stream = self.subscriptions.add(session, frames, first, permit);
        self.send(Outgoing::Subscription(stream)).await
    }

    fn check_subscription_limit(&self) -> Result<(), Problem> {
        let max_subscriptions = self.state.max_subscriptions;
        if self.subscriptions.len() < max_subscriptions {
            return Ok(());
        }
        let detail = format!(
            "this socket has reached its subscription limit ({max_subscriptions}); unsubscribe \
             from a session, or open another socket"
        );
        Err(Problem::new(ProblemKind::TooManySubscriptions, detail))
    }

    async fn unsubscribe(&self, envelope: RequestEnvelope, text: &str) -> Result<(), Disconnected> {
        let (session, warnings) = match read_session(text) {
            Ok(request) => request,
            Err(problem) => return self.reject(&envelope, problem).await,
        };
        let access = self.access();
        let resolve = async { Ok(access.node.resolve(Permission::Read, session).await?) };
        let internal_id = access.charge_if_unknown(session, resolve).await;
        if internal_id.is_ok_and(|internal_id| self.subscriptions.remove(internal_id)) {
            self.reply(&envelope, &Reply::Unsubscribed { session_id: session }, &warnings).await
        } else {
            let problem =
                subscription_problem("a session that this socket is subscribed to", session);
            self.reject(&envelope, problem).await
        }
    }

    async fn cancel(&self, envelope: RequestEnvelope, text: &str) -> Result<(), Disconnected> {
        let (session, warnings) = match read_session(text) {
            Ok(request) => request,
            Err(problem) => return self.reject(&envelope, problem).await,
        };
        let access = self.access();
        let delete = async { Ok(access.node.delete_named(session).await?) };
        match access.charge_if_unknown(session, delete).await {
            Ok(()) => {
                self.reply(&envelope, &Reply::Cancelled { session_id: session }, &warnings).await
            }
            Err(HttpProblem(problem)) => self.reject(&envelope, *problem).await,
        }
    }

    async fn reject(
        &self,
        envelope: &RequestEnvelope,
        problem: Problem,
    ) -> Result<(), Disconnected> {
        self.access().record_denial(problem.kind);
        self.reply(envelope, &Reply::Error { problem: Box::new(problem) }, &[]).await
    }

    async fn reply(
        &self,
        envelope: &RequestEnvelope,
        reply: &Reply,
        warnings: &[Warning],
    ) -> Result<(), Disconnected> {
        self.send(Outgoing::Message(reply.to_json(envelope, warnings))).await
    }

    /// Queues `outgoing`, and disconnects the client if the queue stays full for `STALL_TIMEOUT`.
    async fn send(&self, outgoing: Outgoing) -> Result<(), Disconnected> {
        let stalled = pin!(self.state.clock.sleep(STALL_TIMEOUT));
        let sending = pin!(self.outgoing.send(outgoing));
        match select(sending, stalled).await {
            Either::Left((sent, _)) => sent.map_err(|_| Disconnected),
            Either::Right(_) => {
                if let Some(connection) = &self.connection {
                    connection.shut_down();
                }
                Err(Disconnected)
            }
        }
    }
}
