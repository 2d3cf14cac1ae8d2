//! The node's API for querying and updating sessions. Each query is routed to the session's owner
//! (`relay`) and executed there (`local`). Besides the errors listed, any method can fail with
//! [`NodeError::Unreachable`].

mod local;

use std::time::Duration;

use weir_solver::{Id, OutputSelection};

use crate::ids::{SessionId, SystemVersion};
use crate::node::Node;
use crate::policy::names::Binding;
use crate::policy::residuals::ResidualHistory;
use crate::protocol::certification::{CertificateRequest, Certification};
use crate::protocol::status::SessionStatus;
use crate::protocol::system::SystemSnapshot;
use crate::session::messages::{
    Challenge, QueryError, ReadResult, SessionError, SolutionError, SolutionState, Unknowns,
    UpdateVerdicts, Verification,
};
use crate::session::query::{EntriesQuery, EntriesResult, OutputsResult, SessionPicture};
use crate::session::solve::SourcedUpdate;
use crate::swarm::message::{Query, Response};
use crate::swarm::node_error::NodeError;

/// Runs a query and extracts the payload of the expected `Response` variant. Returns from the
/// enclosing function on an error.
macro_rules! response {
    ($node:expr, $session:expr, $query:expr => $kind:ident) => {
        match $node.query($session, $query).await? {
            Response::$kind(answer) => answer,
            _ => return Err(NodeError::RelayFailed.into()),
        }
    };
}

impl Node {
    /// Returns a session's status. For an evicted session, returns the status as of its eviction
    /// without restoring it.
    ///
    /// # Errors
    /// [`NodeError::UnknownSession`].
    pub async fn status(&self, session: SessionId) -> Result<SessionStatus, NodeError> {
        Ok(*response!(self, session, Query::Status => Status))
    }

    /// Waits until a session has processed every update currently in its feeds, and returns its
    /// status. Reads the store once per feed.
    ///
    /// # Errors
    /// [`NodeError::UnknownSession`], [`NodeError::Feed`].
    pub async fn catch_up(&self, session: SessionId) -> Result<SessionStatus, NodeError> {
        Ok(*response!(self, session, Query::CatchUp => Status))
    }

    /// Returns up to 1,000 of the residual norms that a session published most recently, oldest
    /// first.
    ///
    /// # Errors
    /// [`NodeError::UnknownSession`].
    pub async fn residuals(&self, session: SessionId) -> Result<ResidualHistory, NodeError> {
        Ok(response!(self, session, Query::Residuals => Residuals))
    }

    /// Returns a session's current `x` with its measured residual.
    ///
    /// # Errors
    /// [`NodeError::UnknownSession`], [`NodeError::SolutionUnavailable`].
    pub async fn solution(&self, session: SessionId) -> Result<SolutionState, NodeError> {
        let result = self.read(session, None, Unknowns::ALL).await?;
        Ok(result.state.ok_or(SolutionError::NoState)?)
    }

    /// Returns a session's status and solution, waiting until `min_version` is solved if it is
    /// given.
    ///
    /// # Errors
    /// [`NodeError::UnknownSession`], or [`NodeError::SolutionUnavailable`] if too many readers are
    /// waiting.
    pub async fn read(
        &self,
        session: SessionId,
        min_version: Option<SystemVersion>,
        unknowns: &Unknowns,
    ) -> Result<ReadResult, NodeError> {
        Ok(
            *response!(self, session, Query::Read { min_version, unknowns: unknowns.clone() } => ReadResult),
        )
    }

    /// Waits until a session has solved `version` and returns its status and solution. Returns the
    /// current state if `timeout` expires first.
    ///
    /// # Errors
    /// Any error of [`read`](Self::read), or a
    /// [`VersionError`](crate::policy::epochs::VersionError) if the version was lost.
    pub async fn read_solved(
        &self,
        session: SessionId,
        version: SystemVersion,
        timeout: Duration,
        unknowns: &Unknowns,
    ) -> Result<ReadResult, NodeError> {
        let node = self.at_least(self.at_least.or(Some(version)));
        let solved = node.read(session, Some(version), unknowns);
        match self.inner.environment.clock.timeout(timeout, solved).await {
            Some(read) => read,
            None => node.read(session, None, unknowns).await,
        }
    }

    /// Applies updates to a live session in order, each one atomically. Resolves with one verdict
    /// per update when all have been processed.
    ///
    /// # Errors
    /// Fails without applying any update if the session does not accept updates or has too many
    /// pending.
    pub async fn apply_updates(
        &self,
        session: SessionId,
        updates: Vec<SourcedUpdate>,
    ) -> Result<UpdateVerdicts, SessionError> {
        Ok(response!(self, session, Query::Update(updates) => Verdicts))
    }

    /// Computes selected entries of a live session's solution, to the requested accuracy or the
    /// best that the session's current `x`, error bound and factorization allow.
    ///
    /// # Errors
    /// Fails if the session is not live or an index is out of range.
    pub async fn entries(
        &self,
        session: SessionId,
        query: EntriesQuery,
    ) -> Result<EntriesResult, QueryError> {
        Ok(response!(self, session, Query::Entries(query) => Entries))
    }

    /// Verifies a live session's current solution by recomputing the residual in the rows selected
    /// by `challenge`.
    ///
    /// # Errors
    /// Fails if the session is not live or a row is out of range.
    pub async fn verify(
        &self,
        session: SessionId,
        challenge: Challenge,
    ) -> Result<Verification, QueryError> {
        Ok(*response!(self, session, Query::Verify(challenge) => Verification))
    }

    /// Returns the validators' votes on a session's solution. The result has no certificate if a
    /// quorum did not sign in time.
    ///
    /// # Errors
    /// Fails if certification is not enabled for the session, or if the system was not solved in
    /// time.
    pub async fn certify(
        &self,
        session: SessionId,
        request: CertificateRequest,
    ) -> Result<Certification, NodeError> {
        Ok(*response!(self, session, Query::Certificate(request) => Certification))
    }

    /// Computes a layout for drawing a session's `x`, based on its current matrix. A node computes
    /// one picture at a time, so that it holds at most one matrix copy for this purpose.
    ///
    /// # Errors
    /// Fails if the session does not exist, no longer has its matrix, or is in a long setup.
    pub async fn picture(&self, session: SessionId) -> Result<SessionPicture, QueryError> {
        Ok(*response!(self, session, Query::Picture => Picture))
    }

    /// Returns a copy of a session's `A` and `b` that includes all updates accepted so far.
    ///
    /// # Errors
    /// Fails if the session does not exist, no longer has its system, or is in a long setup.
    pub async fn system(&self, session: SessionId) -> Result<SystemSnapshot, NodeError> {
        Ok(*response!(self, session, Query::System => System))
    }

    /// Returns the values of a session's outputs for its current `x`, after all updates accepted so
    /// far.
    ///
    /// # Errors
    /// Fails if the session does not exist or no longer has its system, or if a name is unknown.
    pub async fn outputs(
        &self,
        session: SessionId,
        selection: OutputSelection,
    ) -> Result<OutputsResult, NodeError> {
        Ok(response!(self, session, Query::Outputs(selection) => Outputs))
    }

    /// Returns the indices of unknowns. Asks the session only if `ids` has a label.
    ///
    /// # Errors
    /// Fails if the session does not exist or a label is unknown.
    pub async fn indices(&self, session: SessionId, ids: &[Id]) -> Result<Vec<u32>, NodeError> {
        let index = |id: &Id| if let Id::Index(index) = id { Some(*index as u32) } else { None };
        match ids.iter().map(index).collect() {
            Some(indices) => Ok(indices),
            None => {
                Box::pin(async {
                    Ok(response!(self, session, Query::Labels(ids.to_vec()) => Labels))
                })
                .await
            }
        }
    }

    /// Sends a query about a session's name to its owner.
    pub(super) async fn query_binding(
        &self,
        session: SessionId,
        query: Query,
    ) -> Result<Option<Binding>, NodeError> {
        Ok(response!(self, session, query => Binding))
    }

    /// Stops a session if it is running, and deletes it.
    ///
    /// # Errors
    /// [`NodeError::UnknownSession`], or [`NodeError::DeleteFailed`] until the deletion from the
    /// store succeeds.
    pub async fn delete(&self, session: SessionId) -> Result<(), NodeError> {
        self.query(session, Query::Delete).await.map(drop)
    }
}
