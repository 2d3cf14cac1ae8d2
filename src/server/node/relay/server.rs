//! Handling of requests from other nodes. They are served from local sessions only and never
//! relayed again.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use weir_policy::access::Permission;
use weir_policy::ids::{PublicKey, SessionId};
use weir_policy::request_memory::Reservation;
use weir_runtime::event::Event;
use weir_runtime::links::ByteStream;
use weir_runtime::measurement::Measurement;
use weir_runtime::origin::Origin;
use weir_runtime::seeded_bug::SeededBug;
use weir_runtime::tasks::race;
use weir_session::error::NodeError;
use weir_store::Contact;
use weir_stream::frame_channel::{ClientSocket, FrameReceiver};
use weir_swarm::connection::LinkError;
use weir_swarm::message::{Operation, Reply, Request, Response, SessionRequest};
use weir_swarm::responder::{CloseReason, Responder, serve_calls};

use crate::messages::{GetCapacity, GetEvictedStatus, RefreshPeers};
use crate::relay::Relay;
use crate::relay::streams::FrameSource;
use crate::{Node, OpenedSession};

/// Delay before the leases are reread for an unknown peer. One read serves all peers that connect
/// in this window, so unauthenticated connections cannot overload the store.
const UNKNOWN_PEER_DELAY: Duration = Duration::from_millis(10);

impl Relay {
    /// Rereads the cluster's node list from the store after a short delay, to look for a node that
    /// may have just joined.
    pub(super) async fn refresh_for_unknown_peer(&self) {
        let since = self.clock().now();
        self.clock().sleep(UNKNOWN_PEER_DELAY).await;
        self.clock()
            .timeout(self.link_context.lease, self.renewer.send(RefreshPeers { since }))
            .await;
    }

    /// Returns the peer whose lease lists `key`, rereading the leases if necessary.
    async fn peer_with_key(&self, key: PublicKey) -> Option<Contact> {
        let find = || self.store.health.find_peer(|peer| peer.key == key);
        if find().is_none() {
            self.refresh_for_unknown_peer().await;
        }
        find()
    }
}

impl Node {
    /// Serves requests from a peer that has proven possession of `key`, until the connection
    /// closes. If no lease lists `key`, the connection is closed before anything is read.
    pub async fn serve_link(&self, stream: Box<dyn ByteStream>, key: PublicKey) {
        let Some(relay) = self.inner.relay.as_ref().filter(|relay| !relay.closing.has_started())
        else {
            return;
        };
        let _guard = relay.closing.guard();
        let Some(peer) = relay.peer_with_key(key).await else {
            return relay.link_context.record_disconnect(None, &LinkError::UnknownKey);
        };
        let handler = |Request { caller, hops, at_least, origin, operation }, responder| {
            let origin = origin.map(|origin| self.relayed_origin(origin));
            let node = Self { caller, hops, at_least, origin, ..self.clone() };
            let relay = Arc::clone(relay);
            actix_rt::spawn(async move { node.serve_call(&relay, operation, responder).await });
        };
        let error =
            serve_calls(&relay.link_context, stream, relay.closing.started(), handler).await;
        relay.link_context.record_disconnect(Some(peer.address.socket), &error);
    }

    /// Returns the origin of a relayed request on this node, where it has a span of its own.
    fn relayed_origin(&self, origin: Arc<Origin>) -> Arc<Origin> {
        match origin.span.zip(self.telemetry()) {
            Some((parent, telemetry)) => {
                Arc::new(Origin { span: telemetry.child_span(parent), ..(*origin).clone() })
            }
            None => origin,
        }
    }

    async fn serve_call(&self, relay: &Relay, operation: Operation, responder: Responder) {
        let mut stream = None;
        // Resolves only if no frames follow the reply. A stream stays open until the peer closes it.
        let serve = async {
            let name = operation.client_request_name();
            let started = relay.clock().now();
            let mut memory = None;
            let reply = self.execute(relay, operation, &mut stream, &mut memory).await;
            if let Some(operation) = name {
                let elapsed = relay.clock().now().since(started);
                self.record(
                    &self.scope(),
                    Event::Measured(Measurement::RelayedRequest { operation, elapsed }),
                );
            }
            responder.reply(reply).await;

            let frames = stream.as_mut()?;
            send_frames(frames, &responder).await;
            pending().await
        };

        let reason = race(async { Some(responder.closed().await) }, serve).await;
        if let (Some(CloseReason::Disconnected), Some(frames)) = (reason, stream) {
            frames.interrupt();
        }
    }

    /// Carries out another node's request, such as querying, subscribing to or opening a session,
    /// and returns the first reply. If frames follow, stores their receiver in `stream`. Hold
    /// `memory` as long as the reply.
    async fn execute(
        &self,
        relay: &Relay,
        operation: Operation,
        stream: &mut Option<FrameReceiver>,
        memory: &mut Option<Reservation>,
    ) -> Reply {
        if relay.is_draining() {
            return Err(NodeError::Draining);
        }

        match operation {
            Operation::Session(session, request) => {
                self.serve_request(relay, session, request, memory).await
            }
            Operation::Subscribe(subscription) => {
                let session = subscription.session;
                let follow_memory = self.reserve_for_follow(&subscription.follow)?;
                let handle = self.find_at_version(session).await?;
                let (subscriber, frames) =
                    self.subscriber_channel(&ClientSocket::remote(), follow_memory)?;
                self.attach(FrameSource::Local(handle), subscription, subscriber).await?;
                *stream = Some(frames);
                Ok(Response::Session(session))
            }
            Operation::Open { record, warnings, is_import } => {
                let OpenedSession { session, frames } =
                    Box::pin(self.open_for_peer(record, warnings, is_import)).await?;
                *stream = frames;
                Ok(Response::Session(session))
            }
            Operation::TakeOver(session) => {
                self.find_or_restore(session).await.map(|_| Response::Session(session))
            }
            Operation::Find(session) => {
                let is_evicted =
                    self.inner.directory.send(GetEvictedStatus(session)).await?.is_some();
                let is_local = is_evicted || self.inner.index.get(session).is_some();
                if is_local {
                    Ok(Response::Session(session))
                } else {
                    Err(NodeError::UnknownSession(session))
                }
            }
            Operation::List { after, limit } => {
                self.list_local(after, limit).await.map(Response::Sessions)
            }
            Operation::Report => Ok(Response::Report(Box::new(self.report().await?))),
            Operation::Identify => Ok(Response::Identity(relay.sign_identity())),
            Operation::Validator(session, request) => relay
                .call_local_validator(session, request)
                .await
                .map(Response::Validator)
                .ok_or(NodeError::RelayFailed),
            Operation::GetCapacity => {
                Ok(Response::FreeCapacity(self.inner.directory.send(GetCapacity).await?))
            }
        }
    }

    async fn serve_request(
        &self,
        relay: &Relay,
        session: SessionId,
        request: SessionRequest,
        memory: &mut Option<Reservation>,
    ) -> Reply {
        let environment = &self.inner.environment;
        environment.recorder.record(Event::Relayed { session, hops: self.hops });
        if environment.has_seeded_bug(SeededBug::RelaysTwice) {
            return Box::pin(self.request(session, request)).await;
        }
        let is_read_only = request.required_permission() == Permission::Read;
        let reply = async {
            let memory = memory.insert(self.reserve_for_peer(session, &request).await?);
            let response = self.request_local(session, request).await?;
            if let Response::Export(export) = &response {
                memory.resize(export.len() as u64)?;
            }
            Ok(response)
        };
        let reply: Reply = reply.await;
        // During a drain the session may report that it has ended, although it continues on another
        // node.
        if is_read_only && relay.is_draining() { Err(NodeError::Draining) } else { reply }
    }
}

/// Streams frames to the requesting node. After each batch, waits until that node asks for more.
async fn send_frames(frames: &mut FrameReceiver, responder: &Responder) {
    let mut next = frames.initial_batch().await;
    while let Some(batch) = next {
        responder.reply(Ok(Response::Frames(batch.frames().cloned().collect()))).await;
        drop(batch);
        responder.wait_for_credit().await;
        next = frames.next().await;
    }
    responder.reply(Err(NodeError::Stopped)).await;
}
