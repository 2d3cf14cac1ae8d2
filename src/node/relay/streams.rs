//! Brings the frames of a session to a listener of this node, wherever the session is and wherever it goes.
//!
//! A stream is made of stretches, each from one owner over one connection. When a stretch breaks off, the listener takes
//! what is left of it. Then the next one is asked for, from the first frame that the listener has not had.
//!
//! The next batch is asked for when the listener has taken the last one. So this node holds two batches of a stream at
//! most, and the owner conflates for a slow reader as for its own.

use std::future::pending;
use std::sync::Arc;

use crate::ids::{FrameSequence, SessionId, SubscriptionId};
use crate::node::Node;
use crate::node::relay::search::{Owner, Search};
use crate::node::relay::{Failure, Relay};
use crate::policy::access::Right;
use crate::protocol::announcement::Announcement;
use crate::protocol::frame::EndReason;
use crate::runtime::event::{Event, SubscriberLeft};
use crate::runtime::mistake::Mistake;
use crate::runtime::tasks::first_of;
use crate::session::messages::{OpenRefused, SessionHandle, Subscribe};
use crate::session::watching::until_it_has_gone;
use crate::stream::frame_channel::{ClientSocket, FrameReceiver, FrameSender};
use crate::stream::outbound_queue::FrameBatch;
use crate::stream::position::Position;
use crate::swarm::connection::LinkFault;
use crate::swarm::message::{Answer, Subscription, Task};
use crate::swarm::node_error::NodeError;
use crate::swarm::peers::Call;

/// Where the frames of a stretch come from.
pub(super) enum Source {
    Here(Arc<SessionHandle>),
    Peer(Call),
}

impl Node {
    /// One more listener for a session, over `socket`: the facts so far or, where it has had frames before
    /// `from`, those that it has missed; then what follows.
    ///
    /// # Errors
    /// [`NodeError::UnknownSession`], [`NodeError::Unreachable`].
    pub async fn subscribe(
        &self,
        session: SessionId,
        include_solution: bool,
        from: Option<FrameSequence>,
        socket: &ClientSocket,
    ) -> Result<FrameReceiver, NodeError> {
        self.require(Right::Read)?;
        let subscription = Subscription { session, include_solution, from };
        let source = self.find_source(subscription).await?;
        let (listener, frames) = self.channel(socket)?;
        self.attach(source, subscription, listener).await?;
        Ok(self.with_resumption(frames, subscription))
    }

    /// Has a stream go on when its session moves, or a link breaks.
    pub(in crate::node) fn with_resumption(
        &self,
        frames: FrameReceiver,
        subscription: Subscription,
    ) -> FrameReceiver {
        let Some(relay) = self.parts.relay.clone() else { return frames };
        // Within a stream, the `restored` frame reports lost updates.
        let (node, waited_for) = (self.at_least(None), relay.draining.hold());
        let resume = move |position, listener| {
            let _as_long_as_the_stream = &waited_for;
            let (node, own) = (node.clone(), Arc::clone(&relay));
            relay.spawner.spawn(move || async move {
                node.resume(&own, subscription, position, listener).await
            });
        };
        frames.resumed_by(Position::before(subscription.from), resume)
    }

    async fn find_source(&self, subscription: Subscription) -> Result<Source, NodeError> {
        let session = subscription.session;
        let here = async || self.find_reached(session).await.map(Source::Here);
        let Some(relay) = &self.parts.relay else { return here().await };
        let mut search = Search::new(self, relay, session);
        loop {
            let found = match search.owner().await {
                Ok(Owner::ThisNode) => here().await.map_err(Failure::Here),
                Ok(Owner::Peer(peer)) => {
                    let called = self.call(relay, peer, Task::Follow(subscription));
                    relay.unless_draining(called).await.map(|(_, call)| Source::Peer(call))
                }
                Err(failure) => Err(failure),
            };
            match found {
                Ok(source) => return Ok(source),
                Err(failure) => search.go_on_after(failure).await?,
            }
        }
    }

    /// Begins a stretch.
    pub(super) async fn attach(
        &self,
        source: Source,
        subscription: Subscription,
        listener: FrameSender,
    ) -> Result<(), NodeError> {
        let Subscription { session, include_solution, from } = subscription;
        match source {
            Source::Here(handle) => {
                handle.subscribe.send(Subscribe { listener, include_solution, from }).await?
            }
            Source::Peer(call) => {
                let relay = self.parts.relay.as_ref().expect("only a relay makes calls");
                let own = Arc::clone(relay);
                relay
                    .spawner
                    .spawn(move || async move { own.serve_stretch(session, call, listener).await });
            }
        }
        Ok(())
    }

    /// Begins the next stretch as soon as there is an owner, or ends the stream if there will be none.
    async fn resume(
        &self,
        relay: &Relay,
        first: Subscription,
        position: Position,
        listener: FrameSender,
    ) {
        let environment = &self.parts.environment;
        let is_late = environment.makes(Mistake::RelaysOneTooLate);
        let from = position.next.map(|next| if is_late { next.next() } else { next });
        let (subscription, watch) = (Subscription { from, ..first }, listener.watch());
        let resumed = async {
            let reason = loop {
                match self.find_source(subscription).await {
                    // If that fails, the listener is dropped, and asks again.
                    Ok(source) => return drop(self.attach(source, subscription, listener).await),
                    Err(NodeError::UnknownSession(_) | NodeError::NotRestored { .. }) => {
                        break EndReason::Lost;
                    }
                    Err(NodeError::Elsewhere { .. }) => break EndReason::Moved,
                    Err(NodeError::Refused(OpenRefused::Overloaded(it))) if it.is_lasting() => {
                        break EndReason::MemoryBudget;
                    }
                    Err(_) if relay.is_draining() => break EndReason::Draining,
                    Err(_) => relay.clock().sleep(relay.endpoint.lease / 10).await,
                }
            };
            let end = position.end(first.session, reason, environment.clock.wall());
            listener.end_with(end, environment.node);
        };
        first_of(resumed, async { _ = watch.has_left().await }).await;
    }
}

impl Relay {
    /// Passes frames on, and gives up a listener that takes nothing for too long. The owner cannot see its socket.
    async fn serve_stretch(&self, session: SessionId, mut call: Call, listener: FrameSender) {
        let (environment, watch) = (&self.endpoint.environment, listener.watch());
        let passed_on = async {
            let passed_on = async {
                self.pass_on(session, &mut call, listener).await;
                Ok(())
            };
            // The listener asks for the next stretch, and learns then that this node drains.
            let _ = self.unless_draining(passed_on).await;
            call.detach();
            pending().await
        };
        let cause =
            first_of(passed_on, until_it_has_gone(&watch, environment, self.config.stall_timeout))
                .await;
        if cause == SubscriberLeft::Stalled {
            let subscription = SubscriptionId::RELAYED;
            environment.recorder.record(Event::SubscriberLeft { session, subscription, cause });
        }
    }

    async fn pass_on(&self, session: SessionId, call: &mut Call, listener: FrameSender) {
        let environment = &self.endpoint.environment;
        loop {
            let mut batch = match call.reply().await {
                Ok(Ok(Answer::Frames(frames))) => {
                    FrameBatch(Announcement::each_of(&frames).collect())
                }
                // The next stretch would break off at the same frame, so there is no hurry.
                Ok(_) | Err(LinkFault::Broken(_)) => {
                    return self.clock().sleep(self.endpoint.lease).await;
                }
                Err(_) => return self.forget_owner(session),
            };
            let is_last = batch.is_last();
            if !environment.makes(Mistake::PassesDrainingOn) {
                batch.drop_end(EndReason::Draining);
            }
            listener.begin_with(batch.0, environment.node);
            if is_last {
                return;
            }
            listener.taken().await;
            call.ask_for_more();
        }
    }
}
