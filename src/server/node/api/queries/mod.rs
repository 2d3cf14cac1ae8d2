//! The node's API for querying and updating sessions. Each query is routed to the session's owner
//! (`relay`) and executed there (`local`). Besides the errors listed, any method can fail with
//! [`NodeError::Unreachable`].

mod deletion;
mod local;

use std::sync::Arc;
use std::time::Duration;

use weir_policy::ids::{SessionId, SessionName, SystemVersion};
use weir_policy::names::Binding;
use weir_policy::residuals::ResidualHistory;
use weir_protocol::agents::JoinedSession;
use weir_protocol::status::{AgentStatus, SessionState, SessionStatus};
use weir_protocol::verification::certification::{CertificateRequest, Certification};
use weir_session::error::NodeError;
use weir_session::messages::{Challenge, UpdateVerdicts, Verification};
use weir_session::query::{
    GetAgents, GetStatus, ReadResult, ReadSolution, SessionPicture, SolutionState, TypedQuery,
    Unknowns,
};
use weir_session::solve::SourcedUpdate;
use weir_solver::Id;
use weir_swarm::message::{Response, SessionRequest};

use crate::Node;

/// How long a status waits for the list of agents, which needs the session's solve.
const AGENT_LIST_TIMEOUT: Duration = Duration::from_secs(2);

/// Sends a request and extracts the payload of the expected `Response` variant. Returns from the
/// enclosing function on an error.
macro_rules! response {
    ($node:expr, $session:expr, $request:expr => $kind:ident) => {
        match $node.request($session, $request).await? {
            Response::$kind(answer) => answer,
            _ => return Err(NodeError::RelayFailed),
        }
    };
}

impl Node {
    /// Reads a session. [`Query`](weir_session::query::Query) lists the types of `query`.
    ///
    /// # Errors
    /// [`NodeError::UnknownSession`], or the session's reason for not answering, such as
    /// [`NodeError::Ended`] or [`NodeError::InSetup`].
    pub async fn query<Q: TypedQuery>(
        &self,
        session: SessionId,
        query: Q,
    ) -> Result<Q::Result, NodeError> {
        Q::extract(response!(self, session, SessionRequest::Query(query.into()) => Query))
    }

    /// Returns a session's status. For an evicted session, returns the status as of its eviction
    /// without restoring it.
    ///
    /// # Errors
    /// [`NodeError::UnknownSession`].
    pub async fn status(&self, session: SessionId) -> Result<SessionStatus, NodeError> {
        self.query(session, GetStatus).await
    }

    /// Returns a session's status with the list of its agents. An evicted session that has agents
    /// is restored for that. O(reported values).
    ///
    /// # Errors
    /// [`NodeError::UnknownSession`]. If only the list cannot be read, the status says so.
    pub async fn status_with_agents(&self, session: SessionId) -> Result<SessionStatus, NodeError> {
        let mut status = self.status(session).await?;
        if status.membership.is_none() || status.state == SessionState::Ended {
            return Ok(status);
        }

        let list = self.query(session, GetAgents);
        match self.inner.environment.clock.timeout(AGENT_LIST_TIMEOUT, list).await {
            Some(Ok(agents)) => {
                status.agents = agents.into_iter().map(AgentStatus::for_response).collect()
            }
            Some(Err(_)) | None => status.agents_unavailable = true,
        }
        Ok(status)
    }

    /// Returns what an agent that has joined a session needs to know.
    ///
    /// # Errors
    /// [`NodeError::UnknownSession`].
    pub async fn joined_session(&self, session: SessionId) -> Result<JoinedSession, NodeError> {
        Ok(*response!(self, session, SessionRequest::DescribeToAgent => Joined))
    }

    /// Waits until a session has processed every update currently in its feeds, and returns its
    /// status. Reads the store once per feed.
    ///
    /// # Errors
    /// [`NodeError::UnknownSession`], [`NodeError::Feed`].
    pub async fn catch_up(&self, session: SessionId) -> Result<SessionStatus, NodeError> {
        GetStatus::extract(response!(self, session, SessionRequest::CatchUp => Query))
    }

    /// Returns up to 1,000 of the residual norms that a session published most recently, oldest
    /// first.
    ///
    /// # Errors
    /// [`NodeError::UnknownSession`].
    pub async fn residuals(&self, session: SessionId) -> Result<ResidualHistory, NodeError> {
        Ok(response!(self, session, SessionRequest::Residuals => Residuals))
    }

    /// Returns a session's current `x` with its measured residual.
    ///
    /// # Errors
    /// [`NodeError::UnknownSession`], [`NodeError::NoSolution`].
    pub async fn solution(&self, session: SessionId) -> Result<SolutionState, NodeError> {
        let result = self.read(session, None, Unknowns::ALL).await?;
        result.state.ok_or(NodeError::NoSolution)
    }

    /// Returns a session's status and solution, waiting until `min_version` is solved if it is
    /// given.
    ///
    /// # Errors
    /// [`NodeError::UnknownSession`], or [`NodeError::TooManyReaders`] if too many readers are
    /// waiting.
    pub async fn read(
        &self,
        session: SessionId,
        min_version: Option<SystemVersion>,
        unknowns: &Unknowns,
    ) -> Result<ReadResult, NodeError> {
        self.query(session, ReadSolution { min_version, unknowns: unknowns.clone() }).await
    }

    /// Waits until a session has solved `version` and returns its status and solution. Returns the
    /// current state if `timeout` expires first.
    ///
    /// # Errors
    /// Any error of [`read`](Self::read), or a
    /// [`VersionError`](weir_policy::epochs::VersionError) if the version was lost.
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
        mut updates: Vec<SourcedUpdate>,
    ) -> Result<UpdateVerdicts, NodeError> {
        if let Some(sender) = &self.sender {
            let has_no_name = |update: &&mut SourcedUpdate| update.sender_name().is_none();
            updates
                .iter_mut()
                .filter(has_no_name)
                .for_each(|update| update.sender = Some(Arc::clone(sender)));
        }
        self.use_features_in_session(session, &updates)
            .await
            .map_err(|error| self.redact(error))?;
        Ok(response!(self, session, SessionRequest::Update(updates) => Verdicts))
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
    ) -> Result<Verification, NodeError> {
        Ok(*response!(self, session, SessionRequest::Verify(challenge) => Verification))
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
        Ok(*response!(self, session, SessionRequest::Certificate(request) => Certification))
    }

    /// Computes a layout for drawing a session's `x`, based on its current matrix. A node computes
    /// one picture at a time, so that it holds at most one matrix copy for this purpose.
    ///
    /// # Errors
    /// Fails if the session does not exist, no longer has its matrix, or is in a long setup.
    pub async fn picture(&self, session: SessionId) -> Result<SessionPicture, NodeError> {
        Ok(*response!(self, session, SessionRequest::Picture => Picture))
    }

    /// Returns the indices of unknowns. Asks the session only if `ids` has a label.
    ///
    /// # Errors
    /// Fails if the session does not exist or a label is unknown.
    pub async fn indices(&self, session: SessionId, ids: &[Id]) -> Result<Vec<u32>, NodeError> {
        let index = |id: &Id| if let Id::Index(index) = id { Some(*index as u32) } else { None };
        match ids.iter().map(index).collect() {
            Some(indices) => Ok(indices),
            None => Box::pin(self.query(session, ids.to_vec())).await,
        }
    }

    /// Asks a session's owner whether it has `name`, and returns the binding if so.
    pub(crate) async fn confirm_name(
        &self,
        session: SessionId,
        name: SessionName,
    ) -> Result<Option<Binding>, NodeError> {
        Ok(response!(self, session, SessionRequest::ConfirmName(name) => Binding))
    }

    /// Stops a session if it is running, and deletes it.
    ///
    /// # Errors
    /// [`NodeError::UnknownSession`], or [`NodeError::DeleteFailed`] until the deletion from the
    /// store succeeds.
    pub async fn delete(&self, session: SessionId) -> Result<(), NodeError> {
        self.request(session, SessionRequest::Delete).await.map(drop)
    }
}
