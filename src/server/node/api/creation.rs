//! Idempotent creation of named and persistent sessions.
//!
//! A node opens the session, binds its name, and only then stores it (see `policy::names`). If two nodes
//! race, the one that fails to bind the name deletes its session, which no client has seen, and its request
//! joins the other one. Requests that find a session while it is being created wait for the outcome.

use tokio::sync::Mutex;
use weir_policy::access::{Permission, ScopeError};
use weir_policy::ids::{SessionId, SessionName};
use weir_policy::names::{NameChange, NameError, NameKey};
use weir_protocol::storage::record::request_digest;
use weir_protocol::stream::frame::EndReason;
use weir_session::error::NodeError;
use weir_session::messages::ImportedState;
use weir_store::StorageError;

use crate::restore::POLL_INTERVAL;
use crate::{NewSession, Node, OpenedSession};

/// Number of named sessions that a node can create concurrently.
const LOCKS: usize = 32;

/// Whether a request created a session, or repeated the request that did.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Creation {
    New,
    Existing,
}

/// Serializes the creations of one name on a node, so that a retry waits for the first attempt.
#[derive(Debug, Default)]
pub(crate) struct CreationLocks([Mutex<()>; LOCKS]);

impl CreationLocks {
    fn for_key(&self, NameKey { tenant, name }: &NameKey) -> &Mutex<()> {
        let hash = blake3::hash(format!("{name} {}", tenant.as_str()).as_bytes());
        &self.0[usize::from(hash.as_bytes()[0]) % LOCKS]
    }
}

impl Node {
    /// Opens a session, on another node if this one is full. If an equal request has already
    /// created a session of that name, returns that session. Returns its frame stream too if the
    /// request has a subscriber.
    ///
    /// # Errors
    /// [`NodeError::Overloaded`] if this node is draining or no node has capacity; a [`NameError`];
    /// [`NodeError::Feed`], [`NodeError::Store`]. Only after [`NodeError::CreationInDoubt`] can the
    /// session exist nevertheless.
    pub async fn create(
        &self,
        request: NewSession,
    ) -> Result<(OpenedSession, Creation), NodeError> {
        self.create_with(request, None).await
    }

    pub(crate) async fn create_with(
        &self,
        request: NewSession,
        imported: Option<Box<ImportedState>>,
    ) -> Result<(OpenedSession, Creation), NodeError> {
        self.require(Permission::Solve)?;
        if !self.caller.can_create(request.stream.name) {
            return Err(ScopeError::Creation.into());
        }
        if !request.stream.feeds.is_empty() {
            self.require_whole_tenant(ScopeError::Feeds)?;
        }

        if request.stream.name.is_none() && !request.stream.is_persistent() {
            return Ok((self.open_new(request, imported).await?, Creation::New));
        }
        // As a task, it also completes if the caller disconnects, and leaves no unbound session.
        let node = self.clone();
        let task = actix_rt::spawn(async move { node.create_bound(request, imported).await });
        task.await.map_err(|_| NodeError::CreationInDoubt)?
    }

    /// Opens a session like [`create`](Self::create), without telling whether it is new.
    ///
    /// # Errors
    /// Any error of [`create`](Self::create).
    pub async fn open(&self, request: NewSession) -> Result<OpenedSession, NodeError> {
        let (opened, _) = self.create(request).await?;
        Ok(opened)
    }

    /// Creates a named or persistent session, or joins the one that an equal request has created.
    async fn create_bound(
        &self,
        mut request: NewSession,
        imported: Option<Box<ImportedState>>,
    ) -> Result<(OpenedSession, Creation), NodeError> {
        // An import keeps its digest, so that the original request can still be repeated.
        let is_import = imported.is_some();
        let digested = self.inner.environment.spawn_blocking(move || {
            if !is_import {
                request.stream.request_digest = request_digest(&request.solver, &request.stream);
            }
            request
        });
        let request = digested.await.map_err(|_| NodeError::Stopped)?;

        let stream = request.stream.clone();
        let socket = request.subscriber.clone();
        let request_digest = stream.request_digest;
        let key = stream
            .name
            .map(|name: SessionName| NameKey { tenant: self.caller.tenant.clone(), name });
        let join = async |session| -> Result<_, NodeError> {
            let frames = match &socket {
                Some(socket) => Some(self.subscribe(session, stream.follow(), None, socket).await?),
                None => None,
            };
            Ok((OpenedSession { session, frames }, Creation::Existing))
        };

        let Some(key) = key else {
            return Ok((self.open_new(request, imported).await?, Creation::New));
        };
        let _guard = self.inner.creation_locks.for_key(&key).lock().await;
        if let Some(session) = self.reuse_or_release(&key, request_digest).await? {
            match Box::pin(join(session)).await {
                // An evicted session has a status even if it can no longer be restored.
                Err(error) if error.is_gone() => {}
                joined => return joined,
            }
        }

        match self.open_new(request, imported).await {
            Err(NodeError::Name(NameError::Taken(_))) => {}
            opened => return Ok((opened?, Creation::New)),
        }

        // The request is used up, so the client must repeat it if the other session is gone too.
        let ended = || StorageError::new("another session of that name has just ended").into();
        let session = self.reuse_or_release(&key, request_digest).await?.ok_or_else(ended)?;
        Box::pin(join(session)).await.map_err(|error| if error.is_gone() { ended() } else { error })
    }

    /// Binds the name of a new session of this node, if it needs one.
    ///
    /// # Errors
    /// [`NameError::Taken`] if another session has it, or [`NodeError::Store`].
    pub(crate) async fn bind_new(&self, session: SessionId) -> Result<(), NodeError> {
        let names = &self.inner.names;
        let Some(name) = names.owned(session) else { return Ok(()) };
        match names.apply(&name.key, Some(NameChange::Bind(name.binding))).await? {
            Some(bound) if bound.session != session => Err(NameError::Taken(name.key.name).into()),
            // Without a binding, the session has already been removed.
            Some(_) | None => Ok(()),
        }
    }

    /// Waits while this node is creating `session`. Its name is visible before it is stored.
    pub(crate) async fn await_creation(&self, session: SessionId) {
        while self.inner.names.is_new(session) {
            self.inner.environment.clock.sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns the session that has a name if it was created by a request with `request_digest`.
    /// Frees the name instead if that session is gone, or has ended without converging.
    async fn reuse_or_release(
        &self,
        key: &NameKey,
        request_digest: u128,
    ) -> Result<Option<SessionId>, NodeError> {
        let Some(bound) = self.find_binding(key).await? else { return Ok(None) };
        let removed = match self.status(bound.session).await.map(|status| status.end_reason) {
            Ok(None | Some(EndReason::Converged)) if bound.request_digest == request_digest => {
                return Ok(Some(bound.session));
            }
            Ok(None | Some(EndReason::Converged)) => return Err(NameError::Taken(key.name).into()),
            Ok(Some(EndReason::Draining)) => return Err(NodeError::Draining),
            Ok(Some(_)) => self.delete(bound.session).await,
            Err(error) => Err(error),
        };
        if let Err(error) = removed
            && !error.is_gone()
        {
            return Err(error);
        }
        self.inner.names.apply(key, Some(NameChange::Release(bound.session))).await?;
        Ok(None)
    }
}
