//! Answers other nodes, from the sessions of this one alone.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use crate::ids::{PublicKey, SessionId};
use crate::node::messages::{GetParkedStatus, GetRoom, RefreshPeers};
use crate::node::relay::Relay;
use crate::node::relay::streams::Source;
use crate::node::{Node, Opened};
use crate::policy::access::Right;
use crate::runtime::event::Event;
use crate::runtime::links::ByteStream;
use crate::runtime::mistake::Mistake;
use crate::runtime::storage::Contact;
use crate::runtime::tasks::first_of;
use crate::session::messages::OpenRefused;
use crate::stream::frame_channel::{ClientSocket, FrameReceiver};
use crate::swarm::answering::{Asker, Gone, answer_calls};
use crate::swarm::connection::LinkFault;
use crate::swarm::message::{Answer, Question, Reply, Request, Task};
use crate::swarm::node_error::NodeError;

/// A peer whose key is not known waits so long before the leases are read for it. One reading then serves all who have
/// come meanwhile, so strangers cannot keep the store busy.
const STRANGERS_WAIT: Duration = Duration::from_millis(10);

impl Relay {
    /// Has the leases read again, for a node that is not among them.
    pub(super) async fn look_for_newcomers(&self) {
        let since = self.clock().now();
        self.clock().sleep(STRANGERS_WAIT).await;
        self.clock()
            .within(self.endpoint.lease, self.store.address.send(RefreshPeers { since }))
            .await;
    }

    /// The node whose lease shows this key.
    async fn holder_of(&self, key: PublicKey) -> Option<Contact> {
        let find = || self.store.health.find_peer(|peer| peer.key == Some(key));
        if find().is_none() {
            self.look_for_newcomers().await;
        }
        find()
    }
}

impl Node {
    /// Answers what comes over a connection from whoever has proven to hold `key`, until the connection ends. It ends
    /// before anything is read if no lease shows that key.
    pub async fn serve_link(&self, stream: Box<dyn ByteStream>, key: PublicKey) {
        let Some(relay) = self.parts.relay.as_ref().filter(|it| !it.leaving.has_begun()) else {
            return;
        };
        let _until_it_ends = relay.leaving.hold();
        let Some(peer) = relay.holder_of(key).await else {
            return relay.endpoint.note_end(None, &LinkFault::UnknownKey);
        };
        let answer = |Request { caller, hops, at_least, task }, asker| {
            let (node, relay) =
                (Self { caller, hops, at_least, ..self.clone() }, Arc::clone(relay));
            actix_rt::spawn(async move { node.serve_call(&relay, task, asker).await });
        };
        let fault = answer_calls(&relay.endpoint, stream, relay.leaving.begun(), answer).await;
        relay.endpoint.note_end(Some(peer.address.socket), &fault);
    }

    async fn serve_call(&self, relay: &Relay, task: Task, asker: Asker) {
        let mut followed = None;
        let served = async {
            asker.reply(self.carry_out(relay, task, &mut followed).await).await;
            send_frames(followed.as_mut()?, &asker).await;
            pending().await
        };
        let gone = first_of(async { Some(asker.gone().await) }, served).await;
        if let (Some(Gone::CutOff), Some(frames)) = (gone, followed) {
            frames.leave_for_now();
        }
    }

    /// Gives the first reply to a task, and puts into `followed` the frames that are to come after it.
    async fn carry_out(
        &self,
        relay: &Relay,
        task: Task,
        followed: &mut Option<FrameReceiver>,
    ) -> Reply {
        if relay.is_draining() {
            return Err(OpenRefused::Draining.into());
        }
        match task {
            Task::Answer(session, question) => self.answer_peer(relay, session, question).await,
            Task::Follow(subscription) => {
                let handle = self.find_reached(subscription.session).await?;
                let (listener, frames) = self.channel(&ClientSocket::at_another_node())?;
                self.attach(Source::Here(handle), subscription, listener).await?;
                *followed = Some(frames);
                Ok(Answer::Session(subscription.session))
            }
            Task::Open { record, warnings } => {
                let Opened { session, frames } =
                    Box::pin(self.open_for_peer(record, warnings)).await?;
                *followed = frames;
                Ok(Answer::Session(session))
            }
            Task::Adopt(session) => self.fetched(session).await.map(|_| Answer::Session(session)),
            Task::Find(session) => {
                let is_parked =
                    self.parts.directory.send(GetParkedStatus(session)).await?.is_some();
                let is_here = is_parked || self.parts.index.get(session).is_some();
                if is_here {
                    Ok(Answer::Session(session))
                } else {
                    Err(NodeError::UnknownSession(session))
                }
            }
            Task::List(limit) => self.list_here(limit).await.map(Answer::Sessions),
            Task::Introduce => Ok(Answer::Introduction(relay.introduce())),
            Task::Witness(session, duty) => relay
                .summon(session, duty)
                .await
                .map(Answer::Testimony)
                .ok_or(NodeError::NotRelayed),
            Task::TellRoom => Ok(Answer::Room(self.parts.directory.send(GetRoom).await?)),
        }
    }

    async fn answer_peer(&self, relay: &Relay, session: SessionId, question: Question) -> Reply {
        let environment = &self.parts.environment;
        environment.recorder.record(Event::Relayed { session, hops: self.hops });
        if environment.makes(Mistake::RelaysInCircles) {
            return Box::pin(self.answer(session, question)).await;
        }
        let only_reads = question.right() == Right::Read;
        let reply = self.answer_here(session, question).await;
        // The session may have said that it has ended, but it goes on elsewhere.
        if only_reads && relay.is_draining() { Err(OpenRefused::Draining.into()) } else { reply }
    }
}

/// Sends a batch whenever the asker has room for one.
async fn send_frames(frames: &mut FrameReceiver, asker: &Asker) {
    let mut next = frames.opening().await;
    while let Some(batch) = next {
        asker.reply(Ok(Answer::Frames(batch.frames().cloned().collect()))).await;
        drop(batch);
        asker.wants_more().await;
        next = frames.next().await;
    }
    asker.reply(Err(NodeError::Stopped)).await;
}
