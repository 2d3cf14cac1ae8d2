//! Opening a new session on this node, or on a peer if this node is full.

use weir_policy::access::Permission;
use weir_policy::ids::SessionId;
use weir_policy::request_memory::{Purpose, Reservation};
use weir_protocol::problem::warning::Warning;
use weir_protocol::storage::record::Checkpoint;
use weir_protocol::stream::options::StreamOptions;
use weir_runtime::measurement::Measurement;
use weir_session::error::NodeError;
use weir_session::messages::ImportedState;
use weir_solver::Solver;
use weir_store::feed_log::FollowerId;
use weir_stream::frame_channel::{ClientSocket, FrameReceiver, FrameSender, frame_channel};
use weir_swarm::message::Subscription;

use crate::Node;
use crate::messages::{ConfirmStored, Demand, OpenSession};
use crate::name_registry::NameState;
use crate::store_handle::StoreHandle;

/// A request to open a session: the solver with its system `A x = b`, the stream options, warnings
/// for the client and an optional first subscriber.
pub struct NewSession {
    pub solver: Box<Solver>,
    pub stream: StreamOptions,
    pub warnings: Vec<Warning>,
    /// The socket of the client that opens the session, if that client is to receive the session's
    /// stream from the first frame.
    pub subscriber: Option<ClientSocket>,
}

/// The ID of a newly opened session, with its frame stream if the caller subscribed.
#[derive(Debug)]
pub struct OpenedSession {
    pub session: SessionId,
    pub frames: Option<FrameReceiver>,
}

impl Node {
    /// Opens a session. Fails with `NameError::Taken` if any other one has its name.
    pub(crate) async fn open_new(
        &self,
        request: NewSession,
        imported: Option<Box<ImportedState>>,
    ) -> Result<OpenedSession, NodeError> {
        let follow = request.stream.follow();
        let OpenedSession { session, frames } = self.admit(request, imported).await?;
        let subscription = Subscription { session, follow, from: None };
        Ok(OpenedSession {
            session,
            frames: frames.map(|frames| self.with_resumption(frames, subscription)),
        })
    }

    pub(crate) async fn admit(
        &self,
        request: NewSession,
        imported: Option<Box<ImportedState>>,
    ) -> Result<OpenedSession, NodeError> {
        self.require(Permission::Solve)?;
        let NewSession { solver, mut stream, warnings, subscriber } = request;
        if stream.live || stream.name.is_some() {
            self.check_writable(None)?;
        }
        self.use_features_of_session(&solver, &stream).await?;

        let connect =
            |socket| self.subscriber_channel(&socket, self.reserve_for_follow(&stream.follow())?);
        let (subscriber, frames) = subscriber.map(connect).transpose()?.unzip();

        let (solver, imported, checkpoint) = if self.inner.store.is_some() && stream.live {
            // The checkpoint copies the whole system, so build it on the blocking pool.
            let mut solver = solver;
            let copied = self.inner.environment.spawn_blocking(move || {
                let checkpoint = initial_checkpoint(&mut solver, imported.clone());
                (solver, imported, Some(checkpoint))
            });
            copied.await.map_err(|_| NodeError::Stopped)?
        } else {
            (solver, imported, None)
        };

        self.init_cursors(&mut stream.feeds).await?;
        let cursors = stream.feeds.clone();
        let name = stream.name;
        let open = OpenSession {
            tenant: self.caller.tenant.clone(),
            origin: self.origin.clone(),
            solver,
            stream,
            warnings,
            subscriber,
            restored: None,
            demand: Demand::Requested,
            checkpoint,
            imported,
        };
        let store = self.inner.store.as_ref().filter(|_| open.checkpoint.is_some());

        let session = match self.inner.directory.send(open).await? {
            Ok(session) => session,
            Err(failure) => {
                let opened = Box::pin(self.open_on_peer(failure)).await;
                if let Err(error) = &opened {
                    self.measure_rejection(error);
                }
                return Ok(OpenedSession { session: opened?, frames });
            }
        };

        let follower = FollowerId { session, name: name.unwrap_or_else(|| session.into()) };
        let persisted = async {
            self.hold_feeds(follower, &cursors).await?;
            self.bind_new(session).await?;
            self.persist_new(store, session).await
        };
        if let Err(error) = Box::pin(persisted).await {
            let error = Box::pin(self.undo_creation(store, session, error)).await;
            self.inner.names.finish_creation(session, NameState::Unconfirmed);
            return Err(error);
        }
        self.inner.names.finish_creation(session, NameState::Bound);
        Ok(OpenedSession { session, frames })
    }

    /// Counts a rejected session, on the node that its client is connected to.
    fn measure_rejection(&self, error: &NodeError) {
        if let Some(reason) = error.rejection_reason()
            && self.hops == 0
        {
            self.inner.environment.recorder.measure(Measurement::SessionRejected { reason });
        }
    }

    /// Waits until the first checkpoint of a new session is in its `store`, if it has one.
    async fn persist_new(
        &self,
        store: Option<&StoreHandle>,
        session: SessionId,
    ) -> Result<(), NodeError> {
        let Some(store) = store else { return Ok(()) };
        // Once the session replies, it has sent its first checkpoint to the store.
        let _ = self.status_local(session).await;

        match store.address.send(ConfirmStored(session)).await? {
            // Another node has taken the session over, or has freed its name before it was stored.
            Err(error) if error.ends_ownership() => Err(NodeError::CreationInDoubt),
            stored => Ok(stored?),
        }
    }

    /// Creates a frame channel for a subscriber, subject to the stream limit. A subscriber counts
    /// against the node that it is connected to, so that its stream can resume at any owner.
    pub(crate) fn subscriber_channel(
        &self,
        socket: &ClientSocket,
        follow_memory: Reservation,
    ) -> Result<(FrameSender, FrameReceiver), NodeError> {
        let (sender, receiver) = frame_channel(socket);
        let receiver = receiver.with_follow_memory(follow_memory);
        sender.charge_to(self.reservation(Purpose::Response));
        if socket.is_remote() {
            return Ok((sender, receiver));
        }
        let permit = self.inner.stream_limit.try_acquire()?;
        Ok((sender, receiver.with_permit(permit)))
    }
}

/// Copies the system of a new session, with the idempotency keys and reports of an import.
fn initial_checkpoint(
    solver: &mut Solver,
    imported: Option<Box<ImportedState>>,
) -> Box<Checkpoint> {
    let checkpoint = Checkpoint::from_solver(solver);
    Box::new(match imported.map(|imported| *imported) {
        Some(ImportedState { accepted, reports, alarms: _ }) => {
            Checkpoint { accepted, reports, ..checkpoint }
        }
        None => checkpoint,
    })
}
