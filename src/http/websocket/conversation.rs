//! The reading side of a WebSocket: takes a client's messages one after the other, has them done, and sees
//! that they are answered. While a request is being done nothing more is read than the socket's buffers
//! hold, which the sender feels; solves and checks are done beside each other, a few at a time.
//!
//! Reading is a task of its own, apart from the response body. actix-web-actors' `WebsocketContext` is both in one,
//! so a client that takes no data would freeze its timers and all its sessions.
//!
//! Solves and checks are tasks, too. As futures that the reader polled, they held permits that the reader itself
//! waited for.

use std::cell::RefCell;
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
use tokio::sync::{OwnedSemaphorePermit, mpsc, watch};
use tokio::task::JoinSet;

use crate::http::access::{Access, StreamPlace};
use crate::http::api::costs::PendingUpdates;
use crate::http::api::solve_stream;
use crate::http::api::verify;
use crate::http::error::HttpProblem;
use crate::http::request::intake::DECODED_IN_PLACE_BYTES;
use crate::http::shared::Shared;
use crate::http::transport::connection::Connection;
use crate::http::websocket::inbound::{Inbound, Incoming, Text};
use crate::http::websocket::outbound::{Outgoing, Urgent};
use crate::http::websocket::subscriptions::Subscriptions;
use crate::ids::SessionId;
use crate::node::Opened;
use crate::policy::access::Right;
use crate::protocol::costs::{read_line, write_answer};
use crate::protocol::problem::{Problem, ProblemKind};
use crate::protocol::socket::{
    Asked, MessageKind, Reply, SessionRequest, Unfinished, join_request, read_token,
    without_envelope, wrong_session,
};
use crate::protocol::verification::VerifyRequest;
use crate::protocol::warning::Warning;
use crate::runtime::clock::Sleep;
use crate::runtime::moment::Moment;
use crate::stream::frame_channel::{ClientSocket, FrameReceiver};

/// Solves and checks that one socket may have under way.
const ERRANDS_MAX: usize = 8;
/// What has arrived is read up to about this much before others get their turn.
const READ_AT_ONCE_BYTES: usize = 32 << 10;
/// A client that takes no answer for this long is cut off.
const STALL_LIMIT: Duration = Duration::from_secs(30);
/// How long changes wait for room in their session.
const PATIENCE: Duration = Duration::from_secs(30);
/// How long the first frames of a session are waited for.
const FIRST_FRAMES_LIMIT: Duration = Duration::from_secs(1);
/// A text that comes in several messages may take this long between two of them,
const UNFINISHED_LIMIT: Duration = Duration::from_secs(1);
/// and may have this many bytes.
const UNFINISHED_BYTES_MAX: usize = DECODED_IN_PLACE_BYTES;
/// How long a client that is told to close may take to do so.
const LINGER: Duration = Duration::from_secs(1);

/// The client may not go on (IANA, WebSocket Close Code Numbers).
const UNAUTHORIZED: u16 = 3000;

/// What the requests of one socket share.
pub struct Line {
    pub shared: Data<Shared>,
    /// What the client may do, by the key or token that it has shown last.
    pub access: RefCell<Access>,
    pub socket: ClientSocket,
    pub urgent: Rc<Urgent>,
    pub subscriptions: Subscriptions,
    pub outgoing: mpsc::Sender<Outgoing>,
    pub connection: Option<Connection>,
}

/// The client is gone, or takes nothing.
struct Gone;

/// Why a conversation ends.
enum End {
    /// The client closed, with this reason.
    Closed(Option<CloseReason>),
    /// We close, and say why.
    Close(CloseReason),
    Gone,
}

impl From<Gone> for End {
    fn from(_: Gone) -> Self {
        Self::Gone
    }
}

/// What a conversation waits for.
enum Event {
    Arrived(Option<Result<Bytes, PayloadError>>),
    /// A solve or a check was answered.
    Done(Result<(), Gone>),
    PingDue,
    Draining,
    /// The client may no longer do what it could do.
    AccessEnded(Box<Problem>),
    /// No more came of a text that had begun.
    LeftUnfinished,
}

/// One socket's requests, in order.
pub struct Conversation {
    line: Rc<Line>,
    payload: Payload,
    inbound: Inbound,
    costs: PendingUpdates,
    /// Of each update in `costs`, in order.
    costs_asked: Vec<Asked>,
    unfinished: Unfinished,
    unfinished_limit: Option<Pin<Box<Sleep>>>,
    /// Tasks of their own: one that holds what the next message needs goes on while that is waited for.
    errands: JoinSet<Result<(), Gone>>,
    draining: watch::Receiver<bool>,
    ping: Pin<Box<Sleep>>,
    last_heard: Moment,
    access_ended: LocalBoxFuture<'static, Problem>,
    _place: Option<StreamPlace>,
}

impl Conversation {
    pub fn new(line: Rc<Line>, payload: Payload, place: Option<StreamPlace>) -> Self {
        let Shared { intake, clock, draining, ping_interval, .. } = &**line.shared;
        Self {
            inbound: Inbound::new(intake.clone()),
            costs: PendingUpdates::default(),
            costs_asked: vec![],
            unfinished: Unfinished::default(),
            unfinished_limit: None,
            errands: JoinSet::new(),
            draining: draining.clone(),
            ping: Box::pin(clock.sleep(*ping_interval)),
            last_heard: clock.now(),
            access_ended: line.access().ended().boxed_local(),
            _place: place,
            payload,
            line,
        }
    }

    /// Converses until one side closes; the socket is closed when the last handle to its line is gone.
    pub async fn hold(mut self) {
        match self.converse().await {
            End::Gone => {}
            End::Closed(reason) => {
                // Whatever was asked before is answered.
                while let Some(Ok(Ok(()))) = self.errands.join_next().await {}
                // A code that must not be sent is not sent back (RFC 6455 §7.4.1).
                let reason = reason.filter(|reason| reason.code != CloseCode::Abnormal);
                let _ = self.line.send(Outgoing::Close(reason)).await;
            }
            End::Close(reason) => {
                self.errands.abort_all();
                if self.line.send(Outgoing::Close(Some(reason))).await.is_ok() {
                    self.await_close().await;
                }
            }
        }
    }

    /// Waits for the client's close frame, so that it can read ours, and drops what comes before it.
    async fn await_close(&mut self) {
        let limit = self.line.shared.clock.sleep(LINGER);
        let mut inbound = Inbound::new(self.line.shared.intake.clone());
        let payload = &mut self.payload;
        let closed = async move {
            while let Some(Ok(piece)) = payload.next().await {
                inbound.feed(&piece);
                loop {
                    match inbound.next() {
                        Ok(None) => break,
                        Ok(Some(Incoming::Close(_))) => return,
                        // After a breach nothing can be told from anything else.
                        Err(_) => return,
                        Ok(Some(_)) => {}
                    }
                }
            }
        };
        select(pin!(closed), pin!(limit)).await;
    }

    async fn converse(&mut self) -> End {
        loop {
            if let Err(end) = self.handle_arrived().await {
                return end;
            }
            let begun = self.line.shared.clock.now();
            let event = self.next_event().await;
            self.inbound.note_waited(self.line.shared.clock.now().since(begun));
            let handled = match event {
                Event::Arrived(piece) => self.take(piece),
                Event::Done(done) => done.map_err(End::from),
                Event::PingDue => self.look_for_life(),
                Event::Draining => {
                    Err(End::Close((CloseCode::Away, "the server is shutting down").into()))
                }
                Event::AccessEnded(problem) => Err(End::Close(CloseReason {
                    code: CloseCode::Other(UNAUTHORIZED),
                    description: Some(problem.detail),
                })),
                Event::LeftUnfinished => self.give_up_unfinished().await,
            };
            if let Err(end) = handled {
                return end;
            }
        }
    }

    async fn next_event(&mut self) -> Event {
        let Self { payload, errands, draining, ping, unfinished_limit, access_ended, .. } = self;
        let mut drained = pin!(draining.wait_for(|draining| *draining));
        poll_fn(|context| {
            // Before all else: a client that never pauses would not be ended otherwise.
            if let Poll::Ready(problem) = access_ended.poll_unpin(context) {
                return Poll::Ready(Event::AccessEnded(Box::new(problem)));
            }
            if let Poll::Ready(piece) = payload.poll_next_unpin(context) {
                return Poll::Ready(Event::Arrived(piece));
            }
            if let Poll::Ready(Some(done)) = errands.poll_join_next(context) {
                // What panics or is aborted has not been answered.
                return Poll::Ready(Event::Done(done.unwrap_or(Err(Gone))));
            }
            if drained.as_mut().poll(context).is_ready() {
                return Poll::Ready(Event::Draining);
            }
            let limit = unfinished_limit.as_mut().map(|limit| limit.as_mut().poll(context));
            if limit.is_some_and(|limit| limit.is_ready()) {
                return Poll::Ready(Event::LeftUnfinished);
            }
            ping.as_mut().poll(context).map(|()| Event::PingDue)
        })
        .await
    }

    /// Takes a piece of what is sent, and what has arrived behind it.
    fn take(&mut self, piece: Option<Result<Bytes, PayloadError>>) -> Result<(), End> {
        let (mut next, mut taken) = (Some(piece), 0);
        while let Some(piece) = next {
            let Some(Ok(piece)) = piece else { return Err(End::Gone) };
            taken += piece.len();
            self.inbound.feed(&piece);
            if taken >= READ_AT_ONCE_BYTES {
                break;
            }
            next = self.payload.next().now_or_never();
        }
        self.last_heard = self.line.shared.clock.now();
        Ok(())
    }

    /// Asks a silent client for a sign of life, and gives one up that has sent none for too long.
    fn look_for_life(&mut self) -> Result<(), End> {
        let Shared { clock, ping_interval, silence_limit, .. } = &**self.line.shared;
        if clock.now().since(self.last_heard) >= *silence_limit {
            if let Some(connection) = &self.line.connection {
                connection.shut_down();
            }
            return Err(End::Gone);
        }
        self.line.urgent.ping();
        self.ping = Box::pin(clock.sleep(*ping_interval));
        Ok(())
    }

    /// Has everything done that has arrived in full.
    async fn handle_arrived(&mut self) -> Result<(), End> {
        loop {
            match self.inbound.next().map_err(End::Close)? {
                None => break,
                Some(Incoming::Text(text)) => self.take_text(text).await?,
                Some(Incoming::Ping(payload)) => self.line.urgent.pong(payload),
                Some(Incoming::Pong) => {}
                Some(Incoming::Close(reason)) => {
                    self.apply_costs().await?;
                    return Err(End::Closed(reason));
                }
            }
        }
        Ok(self.apply_costs().await?)
    }

    async fn take_text(&mut self, Text { text, room }: Text) -> Result<(), Gone> {
        let (read, text) = match self.line.read_asked(text).await {
            Ok(read) => read,
            Err(busy) => return self.line.refuse(&Asked::default(), busy).await,
        };
        let refused = match read {
            Ok((kind, asked)) => {
                if !self.unfinished.is_empty() {
                    self.give_up_unfinished().await?;
                }
                return self.begin(kind, asked, text, room).await;
            }
            Err(refused) => refused,
        };
        let is_cut = refused.1.kind == ProblemKind::MalformedBody || !self.unfinished.is_empty();
        if !is_cut || self.unfinished.len() + text.len() > UNFINISHED_BYTES_MAX {
            let (asked, problem) = refused;
            return self.line.refuse(&asked, *problem).await;
        }
        if self.unfinished.add(&text) {
            let limit = self.line.shared.clock.sleep(UNFINISHED_LIMIT);
            self.unfinished_limit = Some(Box::pin(limit));
            return Ok(());
        }
        self.unfinished_limit = None;
        let whole = self.unfinished.take();
        match Asked::read(&whole) {
            Ok((kind, asked)) => self.begin(kind, asked, whole, None).await,
            Err((asked, problem)) => self.line.refuse(&asked, *problem).await,
        }
    }

    /// Says what is wrong with a text whose end has not come.
    async fn give_up_unfinished<E: From<Gone>>(&mut self) -> Result<(), E> {
        self.unfinished_limit = None;
        let text = self.unfinished.take();
        if let Err((asked, problem)) = Asked::read(&text) {
            self.line.refuse(&asked, *problem).await?;
        }
        Ok(())
    }

    /// Does what is asked, or begins to.
    async fn begin(
        &mut self,
        kind: MessageKind,
        asked: Asked,
        text: String,
        room: Option<OwnedSemaphorePermit>,
    ) -> Result<(), Gone> {
        if matches!(kind, MessageKind::CostUpdate | MessageKind::CostReport) {
            return self.gather_costs(asked, text, room).await;
        }
        // What was sent before it counts before it.
        self.apply_costs().await?;
        let line = Rc::clone(&self.line);
        match kind {
            MessageKind::SolveRequest => {
                let named = asked.clone();
                self.send_out(named, async move { line.solve(asked, text, room).await }).await?;
            }
            MessageKind::Verify => {
                let named = asked.clone();
                self.send_out(named, async move { line.verify(asked, text).await }).await?;
            }
            MessageKind::Subscribe => line.subscribe(asked, &text).await?,
            MessageKind::Unsubscribe => line.unsubscribe(asked, &text).await?,
            MessageKind::Cancel => {
                // What was asked of the session before is answered before it ends.
                while let Some(done) = self.errands.join_next().await {
                    done.unwrap_or(Err(Gone))?;
                }
                line.cancel(asked, &text).await?;
            }
            MessageKind::Authorize => self.authorize(asked, &text).await?,
            MessageKind::Ping => line.reply(&asked, &Reply::Pong, &[]).await?,
            MessageKind::CostUpdate | MessageKind::CostReport => {}
        }
        Ok(())
    }

    /// Goes on with the next token of the client.
    async fn authorize(&mut self, asked: Asked, text: &str) -> Result<(), Gone> {
        let renewed = async { self.line.access().renewed(read_token(text)?).await };
        match renewed.await {
            Ok(access) => {
                self.access_ended = access.clone().ended().boxed_local();
                self.line.access.replace(access);
                self.line.reply(&asked, &Reply::Authorized, &[]).await
            }
            Err(problem) => self.line.refuse(&asked, problem).await,
        }
    }

    /// Begins an input, as soon as there are not too many of them. One that panics costs its own answer alone.
    async fn send_out(
        &mut self,
        asked: Asked,
        input: impl Future<Output = Result<(), Gone>> + 'static,
    ) -> Result<(), Gone> {
        while self.errands.len() >= ERRANDS_MAX
            && let Some(done) = self.errands.join_next().await
        {
            done.unwrap_or(Err(Gone))?;
        }
        let line = Rc::clone(&self.line);
        self.errands.spawn_local(async move {
            let Ok(done) = AssertUnwindSafe(input).catch_unwind().await else {
                let problem = Problem::new(ProblemKind::Internal, "this request made weir panic");
                return line.refuse(&asked, problem).await;
            };
            done
        });
        Ok(())
    }

    async fn gather_costs(
        &mut self,
        asked: Asked,
        text: String,
        room: Option<OwnedSemaphorePermit>,
    ) -> Result<(), Gone> {
        let read = match text.len() <= DECODED_IN_PLACE_BYTES {
            true => read_line(text.as_bytes(), None),
            false => {
                let decode = move || {
                    let _held = room;
                    read_line(text.as_bytes(), None)
                };
                match self.line.shared.intake.decode_piece(decode).await {
                    Ok(read) => read,
                    Err(busy) => return self.line.refuse(&asked, busy).await,
                }
            }
        };
        // A batch has one precondition.
        if self.costs_asked.last().is_some_and(|last| last.at_least != asked.at_least) {
            self.apply_costs().await?;
        }
        self.costs.push(None, read);
        self.costs_asked.push(asked);
        match self.costs.has_room() {
            true => Ok(()),
            false => self.apply_costs().await,
        }
    }

    /// Has the changes worked in that were gathered, and acknowledges them.
    async fn apply_costs(&mut self) -> Result<(), Gone> {
        if self.costs.is_empty() {
            return Ok(());
        }
        let (costs, asked) =
            (std::mem::take(&mut self.costs), std::mem::take(&mut self.costs_asked));
        let access = self.line.access().at_least(asked.first().and_then(|first| first.at_least));
        let answered = costs.work_in(&access, PATIENCE).await;
        for (asked, (_, mut receipt, answer)) in asked.into_iter().zip(answered) {
            receipt.warnings = without_envelope(receipt.warnings);
            let mut text = Vec::with_capacity(160);
            write_answer(&mut text, None, &receipt, &answer);
            join_request(&mut text, &asked);
            self.line.send(Outgoing::Message(text)).await?;
        }
        Ok(())
    }
}

type ReadAsked = Result<(MessageKind, Asked), (Asked, Box<Problem>)>;

impl Line {
    pub fn access(&self) -> Access {
        self.access.borrow().clone()
    }

    /// Reads what a text asks for; a large one where nobody waits for it.
    async fn read_asked(&self, text: String) -> Result<(ReadAsked, String), Problem> {
        if text.len() <= DECODED_IN_PLACE_BYTES {
            return Ok((Asked::read(&text), text));
        }
        self.shared.intake.decode_piece(move || (Asked::read(&text), text)).await
    }

    async fn solve(
        &self,
        asked: Asked,
        text: String,
        room: Option<OwnedSemaphorePermit>,
    ) -> Result<(), Gone> {
        if let Err(full) = self.room_for_subscription() {
            return self.refuse(&asked, full).await;
        }
        let access = self.access();
        let admitted =
            access.node.require(Right::Solve).map_err(|error| *HttpProblem::from(error).0);
        if let Err(refused) = admitted.and_then(|()| access.count()) {
            return self.refuse(&asked, refused).await;
        }
        let mut prepared = match self.shared.intake.prepare_text(text, room).await {
            Ok(prepared) => prepared,
            Err(problem) => return self.refuse(&asked, problem).await,
        };
        let mut warnings = vec![];
        if prepared.stream.flush_interval.is_some() {
            warnings.push(Warning {
                pointer: "/options/flush_interval_ms".to_owned(),
                detail: "ignored: a socket's sessions share one, in its address".to_owned(),
            });
        }
        prepared.warnings = without_envelope(prepared.warnings);
        let listener = Some(self.socket.clone());
        match solve_stream::open(&access, prepared, listener).await {
            Ok(Opened { session, frames: Some(frames) }) => {
                self.follow(&asked, session, frames, &warnings).await
            }
            Ok(Opened { frames: None, .. }) => Ok(()),
            Err(HttpProblem(problem)) => self.refuse(&asked, *problem).await,
        }
    }

    async fn verify(&self, asked: Asked, text: String) -> Result<(), Gone> {
        let decode = move || VerifyRequest::from_json(text.as_bytes());
        let checked = async {
            self.access().count()?;
            let mut request = self.shared.intake.decode_piece(decode).await??;
            request.warnings = without_envelope(request.warnings);
            verify::check(&self.access().at_least(asked.at_least), request).await
        };
        match checked.await {
            Ok(mut document) => {
                join_request(&mut document, &asked);
                self.send(Outgoing::Message(document)).await
            }
            Err(problem) => self.refuse(&asked, problem).await,
        }
    }

    async fn subscribe(&self, asked: Asked, text: &str) -> Result<(), Gone> {
        let request = self.room_for_subscription().and_then(|()| {
            let request = SessionRequest::read(MessageKind::Subscribe, text)?;
            match self.subscriptions.follows(request.session) {
                true => Err(wrong_session(
                    "a session that this socket does not follow",
                    request.session,
                )
                .with_way_out("unsubscribe first, to begin anew")),
                false => Ok(request),
            }
        });
        let SessionRequest { session, from_sequence, include_solution, warnings } = match request {
            Ok(request) => request,
            Err(problem) => return self.refuse(&asked, problem).await,
        };
        let node = self.access().node.at_least(asked.at_least);
        match node.subscribe(session, include_solution, from_sequence, &self.socket).await {
            Ok(frames) => self.follow(&asked, session, frames, &warnings).await,
            Err(error) => self.refuse(&asked, *HttpProblem::from(error).0).await,
        }
    }

    /// Sends a session's frames from now on. The first of them are waited for, so that they precede
    /// whatever is asked next.
    async fn follow(
        &self,
        asked: &Asked,
        session: SessionId,
        mut frames: FrameReceiver,
        warnings: &[Warning],
    ) -> Result<(), Gone> {
        let limit = pin!(self.shared.clock.sleep(FIRST_FRAMES_LIMIT));
        let first = match select(pin!(frames.next()), limit).await {
            Either::Left((first, _)) => first,
            Either::Right(_) => None,
        };
        // The first session has the place of the socket.
        let place = match self.subscriptions.len() {
            0 => None,
            _ => match self.access().enter() {
                Ok(place) => place,
                Err(problem) => return self.refuse(asked, problem).await,
            },
        };
        self.reply(asked, &Reply::Subscribed { session_id: session }, warnings).await?;
        let feed = self.subscriptions.add(session, frames, first, place);
        self.send(Outgoing::Feed(feed)).await
    }

    fn room_for_subscription(&self) -> Result<(), Problem> {
        let subscriptions_max = self.shared.subscriptions_max;
        if self.subscriptions.len() < subscriptions_max {
            return Ok(());
        }
        let detail = format!("a socket follows at most {subscriptions_max} sessions");
        Err(Problem::new(ProblemKind::TooManySubscriptions, detail))
    }

    async fn unsubscribe(&self, asked: Asked, text: &str) -> Result<(), Gone> {
        let request = SessionRequest::read(MessageKind::Unsubscribe, text);
        let (session, warnings) = match request {
            Ok(SessionRequest { session, warnings, .. }) => (session, warnings),
            Err(problem) => return self.refuse(&asked, problem).await,
        };
        match self.subscriptions.remove(session) {
            true => {
                self.reply(&asked, &Reply::Unsubscribed { session_id: session }, &warnings).await
            }
            false => {
                let problem = wrong_session("a session that this socket follows", session);
                self.refuse(&asked, problem).await
            }
        }
    }

    async fn cancel(&self, asked: Asked, text: &str) -> Result<(), Gone> {
        let request = SessionRequest::read(MessageKind::Cancel, text);
        let (session, warnings) = match request {
            Ok(SessionRequest { session, warnings, .. }) => (session, warnings),
            Err(problem) => return self.refuse(&asked, problem).await,
        };
        match self.access().node.delete(session).await {
            Ok(()) => {
                self.reply(&asked, &Reply::Cancelled { session_id: session }, &warnings).await
            }
            Err(error) => self.refuse(&asked, *HttpProblem::from(error).0).await,
        }
    }

    async fn refuse(&self, asked: &Asked, problem: Problem) -> Result<(), Gone> {
        self.reply(asked, &Reply::Error { problem: Box::new(problem) }, &[]).await
    }

    async fn reply(&self, asked: &Asked, reply: &Reply, warnings: &[Warning]) -> Result<(), Gone> {
        self.send(Outgoing::Message(reply.to_json(asked, warnings))).await
    }

    /// Waits until the client takes what came before, but not for longer than it may stall.
    async fn send(&self, outgoing: Outgoing) -> Result<(), Gone> {
        let stalled = pin!(self.shared.clock.sleep(STALL_LIMIT));
        let sending = pin!(self.outgoing.send(outgoing));
        match select(sending, stalled).await {
            Either::Left((sent, _)) => sent.map_err(|_| Gone),
            Either::Right(_) => {
                if let Some(connection) = &self.connection {
                    connection.shut_down();
                }
                Err(Gone)
            }
        }
    }
}
