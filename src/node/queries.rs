//! What a client may ask of a session. Each question goes to the node that has the session (`relay`), and is answered
//! there by `here`. Beside the errors that are named, each may meet [`NodeError::Unreachable`].

mod local;

use std::time::Duration;

use crate::ids::{SessionId, SystemVersion};
use crate::node::Node;
use crate::policy::residuals::ResidualHistory;
use crate::protocol::certification::{CertificateRequest, Certification};
use crate::protocol::status::SessionStatus;
use crate::session::messages::{
    Challenge, QueryError, ReadResult, SessionError, SolutionError, SolutionState, UpdateVerdicts,
    Verification,
};
use crate::session::query::{EntriesQuery, EntriesResult, SessionPicture};
use crate::session::solve::SourcedUpdate;
use crate::swarm::message::{Query, Response};
use crate::swarm::node_error::NodeError;

/// What the answer of this kind holds. Returns from the function with any error.
macro_rules! response {
    ($node:expr, $session:expr, $query:expr => $kind:ident) => {
        match $node.query($session, $query).await? {
            Response::$kind(answer) => answer,
            _ => return Err(NodeError::RelayFailed.into()),
        }
    };
}

impl Node {
    /// One that is in the store alone is told as it was when it left, and stays there.
    ///
    /// # Errors
    /// [`NodeError::UnknownSession`].
    pub async fn status(&self, session: SessionId) -> Result<SessionStatus, NodeError> {
        Ok(*response!(self, session, Query::Status => Status))
    }

    /// The status of a session when it has decided on every update that its feeds hold now. One read of the store for
    /// each feed.
    ///
    /// # Errors
    /// [`NodeError::UnknownSession`], [`NodeError::Feed`].
    pub async fn catch_up(&self, session: SessionId) -> Result<SessionStatus, NodeError> {
        Ok(*response!(self, session, Query::CatchUp => Status))
    }

    /// The norms of the states that a session has announced last, oldest first, at most 1,000.
    ///
    /// # Errors
    /// [`NodeError::UnknownSession`].
    pub async fn residuals(&self, session: SessionId) -> Result<ResidualHistory, NodeError> {
        Ok(response!(self, session, Query::Residuals => Residuals))
    }

    /// The present `x` of a session, with the residual measured for it.
    ///
    /// # Errors
    /// [`NodeError::UnknownSession`], [`NodeError::SolutionError`].
    pub async fn solution(&self, session: SessionId) -> Result<SolutionState, NodeError> {
        let result = self.read(session, None, None).await?;
        Ok(result.state.ok_or(SolutionError::NoState)?)
    }

    /// What a session has come to: now, or when it `solves` a version. With `indices`, its `x` has the entries
    /// at those of them that there are.
    ///
    /// # Errors
    /// [`NodeError::UnknownSession`], and [`NodeError::SolutionError`] where too many wait for it.
    pub async fn read(
        &self,
        session: SessionId,
        min_version: Option<SystemVersion>,
        indices: Option<&[u32]>,
    ) -> Result<ReadResult, NodeError> {
        let indices = indices.map(<[u32]>::to_vec);
        Ok(*response!(self, session, Query::Read { min_version, indices } => ReadResult))
    }

    /// What a session has come to when it solves this version, or when the `patience` is over.
    ///
    /// # Errors
    /// As [`read`](Self::read), and a [`VersionError`](crate::policy::epochs::VersionError) if the version was lost.
    pub async fn read_solved(
        &self,
        session: SessionId,
        version: SystemVersion,
        timeout: Duration,
        indices: Option<&[u32]>,
    ) -> Result<ReadResult, NodeError> {
        let node = self.at_least(self.at_least.or(Some(version)));
        let solved = node.read(session, Some(version), indices);
        match self.inner.environment.clock.timeout(timeout, solved).await {
            Some(read) => read,
            None => node.read(session, None, indices).await,
        }
    }

    /// Works changes into a live session, in order, each as a whole or not at all; one verdict for each.
    /// Resolves when all have been applied.
    ///
    /// # Errors
    /// The session takes no changes, or not that many at a time; none was applied then.
    pub async fn apply_updates(
        &self,
        session: SessionId,
        updates: Vec<SourcedUpdate>,
    ) -> Result<UpdateVerdicts, SessionError> {
        Ok(response!(self, session, Query::Update(updates) => Verdicts))
    }

    /// Some entries of the solution of a live session, each as close as is asked or as the session's x,
    /// proof and factor allow.
    ///
    /// # Errors
    /// The session is not live, or has no such entries.
    pub async fn entries(
        &self,
        session: SessionId,
        query: EntriesQuery,
    ) -> Result<EntriesResult, QueryError> {
        Ok(response!(self, session, Query::Entries(query) => Entries))
    }

    /// Checks the present state of a live session by rows of it.
    ///
    /// # Errors
    /// The session is not live, or has no such rows.
    pub async fn verify(
        &self,
        session: SessionId,
        challenge: Challenge,
    ) -> Result<Verification, QueryError> {
        Ok(*response!(self, session, Query::Verify(challenge) => Verification))
    }

    /// What the validators have made of a solved state. Where too few have signed in time, it has no certificate.
    ///
    /// # Errors
    /// Nobody certifies the session, or it was not solved in time.
    pub async fn certify(
        &self,
        session: SessionId,
        request: CertificateRequest,
    ) -> Result<Certification, NodeError> {
        Ok(*response!(self, session, Query::Certificate(request) => Certification))
    }

    /// How `x` of a session may be drawn, by the matrix as it is now. One is made at a time, so that at most one copy of
    /// a matrix is held for it.
    ///
    /// # Errors
    /// There is no such session, it has kept no matrix, or it is in a long set-up.
    pub async fn picture(&self, session: SessionId) -> Result<SessionPicture, QueryError> {
        Ok(*response!(self, session, Query::Picture => Picture))
    }

    /// Stops a session if it runs, and forgets it.
    ///
    /// # Errors
    /// [`NodeError::UnknownSession`], or [`NodeError::DeleteFailed`] until the store has forgotten it too.
    pub async fn delete(&self, session: SessionId) -> Result<(), NodeError> {
        self.query(session, Query::Delete).await.map(drop)
    }
}
