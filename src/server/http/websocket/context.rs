//! What the requests of one WebSocket share, and the handlers of those that need nothing else: solves,
//! verifications, subscriptions and cancellations.
//!
//! A handler reports the failure of its request to the client. It fails only if the client is gone.

use std::cell::RefCell;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use actix_web::web::Data;
use futures_util::future::{Either, select};
use tokio::sync::mpsc;
use weir_node::OpenedSession;
use weir_policy::access::Permission;
use weir_policy::ids::{SessionId, SessionName};
use weir_policy::request_memory::Purpose;
use weir_protocol::json::to_reserved_vec;
use weir_protocol::problem::warning::Warning;
use weir_protocol::problem::{Problem, ProblemKind};
use weir_protocol::socket::{
    MessageKind, Reply, RequestEnvelope, SubscribeRequest, append_envelope, read_session,
    read_verify, subscription_problem,
};
use weir_stream::frame_channel::{ClientSocket, FrameReceiver};

use crate::access::Access;
use crate::api::{solve_stream, verify};
use crate::error::HttpProblem;
use crate::request::body::BodyPermit;
use crate::request::decoder::MAX_INLINE_DECODE_BYTES;
use crate::state::AppState;
use crate::transport::connection::Connection;
use crate::websocket::outbound::{ControlFrames, Outgoing};
use crate::websocket::subscriptions::Subscriptions;

/// Maximum time to wait for the client to read replies before it is disconnected.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum time to wait for a new subscription's first frames before it is confirmed.
const FIRST_FRAMES_TIMEOUT: Duration = Duration::from_secs(1);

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
pub(super) struct Disconnected;

/// A subscription that the node has opened, but that the client does not know of yet.
struct NewSubscription {
    /// The name by which the client addressed the session.
    name: SessionName,
    session: SessionId,
    frames: FrameReceiver,
    warnings: Vec<Warning>,
}

/// The type and common fields of a message, or the fields that could be read and the error.
pub(super) type ParsedEnvelope =
    Result<(MessageKind, RequestEnvelope), (RequestEnvelope, Box<Problem>)>;

impl SocketContext {
    pub(crate) fn access(&self) -> Access {
        self.access.borrow().clone()
    }

    /// Parses the type of a WebSocket message and the fields common to all requests, such as the
    /// request ID. Large messages are parsed on the blocking pool.
    pub(super) async fn parse_envelope(
        &self,
        text: String,
    ) -> Result<(ParsedEnvelope, String), Problem> {
        if text.len() <= MAX_INLINE_DECODE_BYTES {
            return Ok((RequestEnvelope::read(&text), text));
        }
        self.access()
            .decoder
            .decode_in_background(move || (RequestEnvelope::read(&text), text))
            .await
    }

    pub(super) async fn solve(
        &self,
        envelope: RequestEnvelope,
        text: String,
        memory_permit: Option<BodyPermit>,
    ) -> Result<(), Disconnected> {
        if let Err(problem) = self.check_subscription_limit() {
            return self.reject(&envelope, problem).await;
        }

        let access = self.access();
        if let Err(error) = access.node.require(Permission::Solve) {
            return self.reject(&envelope, Problem::from(error)).await;
        }
        if let Err(problem) = access.check_rate_limit() {
            return self.reject(&envelope, problem).await;
        }

        let prepared = match access.decoder.prepare_from_json(text, memory_permit).await {
            Ok(prepared) => prepared,
            Err(problem) => return self.reject(&envelope, problem).await,
        };

        let mut warnings = vec![];
        if prepared.stream.flush_interval.is_some() {
            let pointer = "/options/flush_interval_ms".to_owned();
            let detail = "ignored on a WebSocket, whose sessions share one flush interval; set it \
                          in the socket's URL";
            warnings.push(Warning { pointer, detail: detail.to_owned() });
        }

        let name = prepared.stream.name;
        let subscriber = Some(self.socket.clone());
        match solve_stream::open_session(&access, prepared, subscriber).await {
            Ok((OpenedSession { session, frames: Some(frames) }, _)) => {
                let name = name.unwrap_or_else(|| session.into());
                let subscription = NewSubscription { name, session, frames, warnings };
                self.start_subscription(&envelope, subscription).await
            }
            Ok((OpenedSession { frames: None, .. }, _)) => Ok(()),
            Err(HttpProblem(problem)) => self.reject(&envelope, *problem).await,
        }
    }

    pub(super) async fn verify(
        &self,
        envelope: RequestEnvelope,
        text: String,
    ) -> Result<(), Disconnected> {
        let is_small = text.len() <= MAX_INLINE_DECODE_BYTES;
        let decode = move || read_verify(&text);

        let result = async {
            self.access().check_rate_limit()?;
            let request = if is_small {
                decode()?
            } else {
                self.access().decoder.decode_in_background(decode).await??
            };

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

    pub(super) async fn subscribe(
        &self,
        envelope: RequestEnvelope,
        text: &str,
    ) -> Result<(), Disconnected> {
        let access = self.access().at_least(envelope.at_least);
        let subscribed = async {
            self.check_subscription_limit()?;
            let SubscribeRequest {
                session: name,
                from_sequence,
                follow,
                watch,
                alarms_after,
                warnings,
            } = SubscribeRequest::read(text)?;
            let subscribe = async {
                let node = &access.node;
                let session = node.resolve(Permission::Read, name).await?;
                let frames = node
                    .subscribe_with_watch(session, follow, watch, from_sequence, &self.socket)
                    .await?;
                let frames = node
                    .add_alarms(frames, session, alarms_after, from_sequence, &self.socket)
                    .await?;
                Ok(NewSubscription { name, session, frames, warnings })
            };
            access.charge_if_unknown(name, subscribe).await
        };

        match subscribed.await {
            Ok(subscription) => self.start_subscription(&envelope, subscription).await,
            Err(HttpProblem(problem)) => self.reject(&envelope, *problem).await,
        }
    }

    /// Confirms a subscription and starts forwarding its frames. Waits up to `FIRST_FRAMES_TIMEOUT`
    /// for the first frames, so that they precede the replies to later requests.
    async fn start_subscription(
        &self,
        envelope: &RequestEnvelope,
        subscription: NewSubscription,
    ) -> Result<(), Disconnected> {
        let NewSubscription { name, session, mut frames, warnings } = subscription;
        let timeout = pin!(self.state.clock.sleep(FIRST_FRAMES_TIMEOUT));
        let first_frames = match select(pin!(frames.next()), timeout).await {
            Either::Left((batch, _)) => batch,
            Either::Right(_) => None,
        };

        if self.subscriptions.contains(session) {
            let problem =
                subscription_problem("a session that this socket is not subscribed to", name)
                    .with_hint("to restart the subscription, unsubscribe first");
            return self.reject(envelope, problem).await;
        }

        // The first subscription uses the socket's own stream permit.
        let permit = match self.subscriptions.len() {
            0 => None,
            _ => match self.access().acquire_stream_permit() {
                Ok(permit) => permit,
                Err(problem) => return self.reject(envelope, problem).await,
            },
        };

        self.reply(envelope, &Reply::Subscribed { session_id: name }, &warnings).await?;
        let stream = self.subscriptions.add(session, frames, first_frames, permit);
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

    pub(super) async fn unsubscribe(
        &self,
        envelope: RequestEnvelope,
        text: &str,
    ) -> Result<(), Disconnected> {
        let name = match read_session(text) {
            Ok(name) => name,
            Err(problem) => return self.reject(&envelope, problem).await,
        };

        let access = self.access();
        let resolve = async { Ok(access.node.resolve(Permission::Read, name).await?) };
        let was_subscribed = match access.charge_if_unknown(name, resolve).await {
            Ok(session) => self.subscriptions.remove(session),
            Err(_) => false,
        };

        if was_subscribed {
            self.reply(&envelope, &Reply::Unsubscribed { session_id: name }, &[]).await
        } else {
            let problem = subscription_problem("a session that this socket is subscribed to", name);
            self.reject(&envelope, problem).await
        }
    }

    pub(super) async fn cancel(
        &self,
        envelope: RequestEnvelope,
        text: &str,
    ) -> Result<(), Disconnected> {
        let session = match read_session(text) {
            Ok(session) => session,
            Err(problem) => return self.reject(&envelope, problem).await,
        };

        let access = self.access();
        let delete = async { Ok(access.node.delete_named(session).await?) };
        match access.charge_if_unknown(session, delete).await {
            Ok(()) => self.reply(&envelope, &Reply::Cancelled { session_id: session }, &[]).await,
            Err(HttpProblem(problem)) => self.reject(&envelope, *problem).await,
        }
    }

    pub(super) async fn reject(
        &self,
        envelope: &RequestEnvelope,
        problem: Problem,
    ) -> Result<(), Disconnected> {
        self.access().record_denial(problem.kind);
        self.reply(envelope, &Reply::Error { problem: Box::new(problem) }, &[]).await
    }

    pub(super) async fn reply(
        &self,
        envelope: &RequestEnvelope,
        reply: &Reply,
        warnings: &[Warning],
    ) -> Result<(), Disconnected> {
        self.send(Outgoing::Message(reply.to_json(envelope, warnings))).await
    }

    /// Queues `outgoing`, and disconnects the client if the queue stays full for `STALL_TIMEOUT`.
    pub(super) async fn send(&self, outgoing: Outgoing) -> Result<(), Disconnected> {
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
