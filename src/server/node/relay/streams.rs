//! Delivery of a session's frames to this node's subscribers, across link failures and changes of
//! owner.
//!
//! A stream consists of segments, each from one owner over one connection. When a segment is
//! interrupted, the subscriber first consumes its buffered frames. The next segment is then
//! requested, starting at the first frame that the subscriber has not received.
//!
//! A new batch is requested only after the subscriber has consumed the previous one. This node
//! therefore buffers at most two batches per stream, and the owner conflates frames for a slow
//! remote subscriber just as for a local one.

use std::future::pending;
use std::sync::Arc;

use weir_policy::access::Permission;
use weir_policy::ids::{FrameSequence, SessionId, SubscriptionId};
use weir_protocol::status::SessionStatus;
use weir_protocol::stream::follow::Follow;
use weir_protocol::stream::frame::EndReason;
use weir_protocol::stream::published_frames::PublishedFrames;
use weir_runtime::event::{Event, LeaveReason};
use weir_runtime::seeded_bug::SeededBug;
use weir_runtime::tasks::race;
use weir_session::error::NodeError;
use weir_session::handle::SessionHandle;
use weir_session::messages::Subscribe;
use weir_session::watchdog::wait_for_disconnect;
use weir_stream::frame_channel::{ClientSocket, FrameReceiver, FrameSender};
use weir_stream::outbound_queue::FrameBatch;
use weir_stream::position::StreamPosition;
use weir_stream::publisher::Audience;
use weir_swarm::connection::LinkError;
use weir_swarm::message::{Operation, Response, Subscription};
use weir_swarm::peers::Call;

use crate::Node;
use crate::relay::owner_lookup::{Owner, OwnerLookup};
use crate::relay::{Relay, RelayError};

/// The source of a stream's frames until the session moves or the link fails: a local session or a
/// call to its owner.
pub(super) enum FrameSource {
    Local(Arc<SessionHandle>),
    Peer(Call),
}

impl Node {
    /// Subscribes to a session on behalf of the client at `socket`. The stream starts with the
    /// retained frames, or with the missed frames if `from` is given, and continues with live
    /// frames.
    ///
    /// # Errors
    /// [`NodeError::UnknownSession`], [`NodeError::Unreachable`], [`NodeError::Memory`], or
    /// [`NodeError::OutOfRange`] if a new stream follows an entry that does not exist.
    pub async fn subscribe(
        &self,
        session: SessionId,
        follow: Follow,
        from: Option<FrameSequence>,
        socket: &ClientSocket,
    ) -> Result<FrameReceiver, NodeError> {
        self.require(Permission::Read)?;
        let follow_memory = self.reserve_for_follow(&follow)?;
        // A stream that resumes may follow entries that a replacement of the system has removed.
        if let Some(index) = follow.last_index().filter(|_| from.is_none())
            && let SessionStatus { unknowns, .. } = self.status(session).await?
            && index >= unknowns
        {
            return Err(NodeError::OutOfRange { unknowns });
        }
        if from.is_none() {
            self.indices(session, &follow.labels()).await?;
        }
        let subscription = Subscription { session, follow, from };
        let source = self.find_source(&subscription).await.map_err(|error| self.redact(error))?;
        let (subscriber, frames) = self.subscriber_channel(socket, follow_memory)?;
        self.attach(source, subscription.clone(), subscriber).await?;
        Ok(self.with_resumption(frames, subscription))
    }

    /// Makes a stream resume automatically when its session moves or a link fails.
    pub(crate) fn with_resumption(
        &self,
        frames: FrameReceiver,
        subscription: Subscription,
    ) -> FrameReceiver {
        let Some(relay) = self.inner.relay.clone() else { return frames };
        // Within a stream, the `restored` frame reports lost updates.
        let node = self.at_least(None);
        let drain_guard = relay.draining.guard();
        let position = StreamPosition::starting_at(subscription.from);
        let resume = move |position, subscriber| {
            let _drain_guard = &drain_guard;
            let node = node.clone();
            let task_relay = Arc::clone(&relay);
            let subscription = subscription.clone();
            relay.spawner.spawn(move || async move {
                node.resume(&task_relay, subscription, position, subscriber).await
            });
        };
        frames.with_resume(position, resume)
    }

    async fn find_source(&self, subscription: &Subscription) -> Result<FrameSource, NodeError> {
        let session = subscription.session;
        let local = async || self.find_at_version(session).await.map(FrameSource::Local);
        let Some(relay) = &self.inner.relay else { return local().await };
        let mut lookup = OwnerLookup::new(self, relay, session);
        loop {
            let found = match lookup.owner().await {
                Ok(Owner::ThisNode) => local().await.map_err(RelayError::Local),
                Ok(Owner::Peer(peer)) => {
                    let request =
                        self.call(relay, peer, Operation::Subscribe(subscription.clone()));
                    relay.unless_draining(request).await.map(|(_, call)| FrameSource::Peer(call))
                }
                Err(failure) => Err(failure),
            };
            match found {
                Ok(source) => return Ok(source),
                Err(failure) => lookup.retry_after(failure).await?,
            }
        }
    }

    /// Connects `subscriber` to `source`, which then sends it frames until the session ends or
    /// moves, or the link fails.
    pub(super) async fn attach(
        &self,
        source: FrameSource,
        subscription: Subscription,
        subscriber: FrameSender,
    ) -> Result<(), NodeError> {
        let Subscription { session, follow, from } = subscription;
        match source {
            FrameSource::Local(handle) => {
                let audience = match self.caller.session_scope {
                    Some(_) => Audience::LinkHolder,
                    None => Audience::Tenant,
                };
                handle.address.send(Subscribe { subscriber, audience, follow, from }).await?
            }
            FrameSource::Peer(call) => {
                let relay = self.inner.relay.as_ref().expect("a call to a peer implies a relay");
                let task_relay = Arc::clone(relay);
                relay.spawner.spawn(move || async move {
                    task_relay.serve_segment(session, call, subscriber).await
                });
            }
        }
        Ok(())
    }

    /// Resumes an interrupted stream at `position` as soon as the session has an owner, or ends the
    /// stream if it cannot be resumed.
    async fn resume(
        &self,
        relay: &Relay,
        original: Subscription,
        position: StreamPosition,
        subscriber: FrameSender,
    ) {
        let environment = &self.inner.environment;
        let is_late = environment.has_seeded_bug(SeededBug::RelaysOneTooLate);
        let from = position.next.map(|next| if is_late { next.next() } else { next });
        let session = original.session;
        let watch = subscriber.monitor();
        let subscription = Subscription { from, ..original };

        let is_known = |owner| relay.other_nodes().iter().any(|peer| peer.address == owner);
        let resumed = async {
            let reason = loop {
                match self.find_source(&subscription).await {
                    // If attaching fails, the sender is dropped, which triggers another resume.
                    Ok(source) => {
                        let _ = self.attach(source, subscription, subscriber).await;
                        return;
                    }
                    Err(NodeError::UnknownSession(_) | NodeError::RestoreFailed { .. }) => {
                        break EndReason::Lost;
                    }
                    // An owner whose lease this node has not read yet can still be reached later.
                    Err(NodeError::OwnedElsewhere { owner, .. }) if is_known(owner) => {
                        break EndReason::Moved;
                    }
                    Err(NodeError::Overloaded(overload)) if overload.is_permanent() => {
                        break EndReason::MemoryBudget;
                    }
                    Err(_) if relay.is_draining() => break EndReason::Draining,
                    Err(_) => relay.clock().sleep(relay.link_context.lease / 10).await,
                }
            };
            let end = position.end_frame(session, reason, environment.clock.wall());
            subscriber.end_with(end);
        };
        race(resumed, async { _ = watch.closed().await }).await;
    }
}

impl Relay {
    /// Forwards the frames that arrive on `call` from the node that owns a session to a local
    /// subscriber, and disconnects the subscriber if it stalls. The owner cannot detect a stall
    /// because it does not see the socket.
    async fn serve_segment(&self, session: SessionId, mut call: Call, subscriber: FrameSender) {
        let environment = &self.link_context.environment;
        let watch = subscriber.monitor();
        let forwarding = async {
            let segment = async {
                self.forward_frames(session, &mut call, subscriber).await;
                Ok(())
            };
            // On a drain, the subscriber learns of the shutdown when it requests the next segment.
            let _ = self.unless_draining(segment).await;
            call.detach();
            pending().await
        };
        let drain = self.draining.started();
        let disconnect =
            wait_for_disconnect(&watch, environment, self.config.stall_timeout, drain, |_| {});
        let cause = race(forwarding, disconnect).await;
        if cause == LeaveReason::Stalled {
            let subscription = SubscriptionId::RELAYED;
            environment.recorder.record(Event::SubscriberLeft { session, subscription, cause });
        }
    }

    async fn forward_frames(&self, session: SessionId, call: &mut Call, subscriber: FrameSender) {
        let environment = &self.link_context.environment;
        loop {
            let mut batch = match call.reply().await {
                Ok(Ok(Response::Frames(frames))) => {
                    FrameBatch(PublishedFrames::batches(&frames).collect())
                }
                // Back off, because the next segment would fail at the same frame.
                Ok(_) | Err(LinkError::Malformed(_)) => {
                    self.clock().sleep(self.link_context.lease).await;
                    return;
                }
                Err(_) => {
                    self.invalidate_route(session);
                    return;
                }
            };
            // An active stream keeps its route from expiring.
            self.use_route(session);
            let is_last = batch.is_last();
            if !environment.has_seeded_bug(SeededBug::PropagatesDrain) {
                batch.drop_end(EndReason::Draining);
            }
            subscriber.replay(batch.0);
            if is_last {
                return;
            }
            subscriber.drained().await;
            call.request_more();
        }
    }
}
