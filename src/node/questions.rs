//! What a client may ask of a session. Each question goes to the node that has the session (`relay`), and is answered
//! there by `here`. Beside the errors that are named, each may meet [`NodeError::Unreachable`].

mod here;

use std::time::Duration;

use crate::ids::{SessionId, SystemVersion};
use crate::node::Node;
use crate::policy::residuals::ResidualHistory;
use crate::protocol::certification::{CertificateRequest, Certification};
use crate::protocol::status::SessionStatus;
use crate::session::messages::{
    Challenge, CostVerdicts, CostsUnavailable, QuestionUnavailable, Reading, SolutionState,
    SolutionUnavailable, Verification,
};
use crate::session::question::{EntriesQuestion, EntriesState, SessionPicture};
use crate::session::solve::SourcedDelta;
use crate::swarm::message::{Answer, Question};
use crate::swarm::node_error::NodeError;

/// What the answer of this kind holds. Returns from the function with any error.
macro_rules! answer {
    ($node:expr, $session:expr, $question:expr => $kind:ident) => {
        match $node.answer($session, $question).await? {
            Answer::$kind(answer) => answer,
            _ => return Err(NodeError::NotRelayed.into()),
        }
    };
}

impl Node {
    /// One that is in the store alone is told as it was when it left, and stays there.
    ///
    /// # Errors
    /// [`NodeError::UnknownSession`].
    pub async fn status(&self, session: SessionId) -> Result<SessionStatus, NodeError> {
        Ok(*answer!(self, session, Question::Status => Status))
    }

    /// The status of a session when it has decided on every update that its feeds hold now. One read of the store for
    /// each feed.
    ///
    /// # Errors
    /// [`NodeError::UnknownSession`], [`NodeError::Feed`].
    pub async fn catch_up(&self, session: SessionId) -> Result<SessionStatus, NodeError> {
        Ok(*answer!(self, session, Question::CatchUp => Status))
    }

    /// The norms of the states that a session has announced last, oldest first, at most 1,000.
    ///
    /// # Errors
    /// [`NodeError::UnknownSession`].
    pub async fn residuals(&self, session: SessionId) -> Result<ResidualHistory, NodeError> {
        Ok(answer!(self, session, Question::Residuals => Residuals))
    }

    /// The present `x` of a session, with the residual measured for it.
    ///
    /// # Errors
    /// [`NodeError::UnknownSession`], [`NodeError::SolutionUnavailable`].
    pub async fn solution(&self, session: SessionId) -> Result<SolutionState, NodeError> {
        let reading = self.read(session, None, None).await?;
        Ok(reading.state.ok_or(SolutionUnavailable::NoState)?)
    }

    /// What a session has come to: now, or when it `solves` a version. With `indices`, its `x` has the entries
    /// at those of them that there are.
    ///
    /// # Errors
    /// [`NodeError::UnknownSession`], and [`NodeError::SolutionUnavailable`] where too many wait for it.
    pub async fn read(
        &self,
        session: SessionId,
        solves: Option<SystemVersion>,
        indices: Option<&[u32]>,
    ) -> Result<Reading, NodeError> {
        let indices = indices.map(<[u32]>::to_vec);
        Ok(*answer!(self, session, Question::Read { solves, indices } => Reading))
    }

    /// What a session has come to when it solves this version, or when the `patience` is over.
    ///
    /// # Errors
    /// As [`read`](Self::read), and a [`VersionError`](crate::policy::epochs::VersionError) if the version was lost.
    pub async fn read_solved(
        &self,
        session: SessionId,
        version: SystemVersion,
        patience: Duration,
        indices: Option<&[u32]>,
    ) -> Result<Reading, NodeError> {
        let node = self.at_least(self.at_least.or(Some(version)));
        let solved = node.read(session, Some(version), indices);
        match self.parts.environment.clock.within(patience, solved).await {
            Some(read) => read,
            None => node.read(session, None, indices).await,
        }
    }

    /// Works changes into a live session, in order, each as a whole or not at all; one verdict for each.
    /// Resolves when all have been applied.
    ///
    /// # Errors
    /// The session takes no changes, or not that many at a time; none was applied then.
    pub async fn apply_costs(
        &self,
        session: SessionId,
        updates: Vec<SourcedDelta>,
    ) -> Result<CostVerdicts, CostsUnavailable> {
        Ok(answer!(self, session, Question::Costs(updates) => Verdicts))
    }

    /// Some entries of the solution of a live session, each as close as is asked or as the session's x,
    /// proof and factor allow.
    ///
    /// # Errors
    /// The session is not live, or has no such entries.
    pub async fn ask_entries(
        &self,
        session: SessionId,
        question: EntriesQuestion,
    ) -> Result<EntriesState, QuestionUnavailable> {
        Ok(answer!(self, session, Question::Entries(question) => Entries))
    }

    /// Checks the present state of a live session by rows of it.
    ///
    /// # Errors
    /// The session is not live, or has no such rows.
    pub async fn verify(
        &self,
        session: SessionId,
        asked: Challenge,
    ) -> Result<Verification, QuestionUnavailable> {
        Ok(*answer!(self, session, Question::Verify(asked) => Verification))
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
        Ok(*answer!(self, session, Question::Certificate(request) => Certification))
    }

    /// How `x` of a session may be drawn, by the matrix as it is now. One is made at a time, so that at most one copy of
    /// a matrix is held for it.
    ///
    /// # Errors
    /// There is no such session, it has kept no matrix, or it is in a long set-up.
    pub async fn picture(&self, session: SessionId) -> Result<SessionPicture, QuestionUnavailable> {
        Ok(*answer!(self, session, Question::Picture => Picture))
    }

    /// Stops a session if it runs, and forgets it.
    ///
    /// # Errors
    /// [`NodeError::UnknownSession`], or [`NodeError::NotForgotten`] until the store has forgotten it too.
    pub async fn delete(&self, session: SessionId) -> Result<(), NodeError> {
        self.answer(session, Question::Delete).await.map(drop)
    }
}
