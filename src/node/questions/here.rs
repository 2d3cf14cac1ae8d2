//! Answers from the sessions of this node. A session that is in the store alone comes back for them.

use std::sync::Arc;
use std::time::Duration;

use actix::MailboxError;
use futures_util::future::join_all;
use tokio::sync::oneshot;

use crate::ids::{SessionId, SystemVersion};
use crate::layout::picture::{self, Picture};
use crate::node::Node;
use crate::node::messages::{DeleteSession, Deletion, GetParkedStatus, ListSessions, SettleStore};
use crate::policy::access::Right;
use crate::protocol::certification::{CertificateRequest, Certification, Wanted};
use crate::protocol::status::SessionStatus;
use crate::runtime::mistake::Mistake;
use crate::runtime::storage::StorageFault;
use crate::session::messages::{
    ApplyCosts, AskCertificate, AskEntries, AskMatrix, CostsUnavailable, ForgetKept, GetResiduals,
    GetSessionStatus, OpenRefused, QuestionUnavailable, ReadSolution, Reading, SessionHandle,
    SolutionUnavailable, Verify,
};
use crate::session::question::{MatrixState, SessionPicture};
use crate::swarm::message::{Answer, Question, Reply};
use crate::swarm::node_error::NodeError;

/// How long a session may keep others waiting that want a picture.
const MATRIX_PATIENCE: Duration = Duration::from_secs(5);

impl Node {
    pub(in crate::node) async fn answer_here(
        &self,
        session: SessionId,
        question: Question,
    ) -> Reply {
        self.require(question.right())?;
        if self.at_least.is_some() && question.is_immediate_read() {
            self.find_reached(session).await?;
        }
        Ok(match question {
            Question::Status => Answer::Status(Box::new(self.status_here(session).await?)),
            Question::CatchUp => {
                let status = Box::pin(self.catch_up_here(session)).await?;
                Answer::Status(Box::new(self.completed(status)))
            }
            Question::Residuals => {
                let handle = self.find_consistent(Right::Read, session).await?;
                Answer::Residuals(handle.residuals.send(GetResiduals(session)).await?)
            }
            Question::Read { solves, indices } => {
                Answer::Reading(Box::new(self.read_here(session, solves, indices).await?))
            }
            Question::Costs(mut updates) => {
                if updates.iter().any(|update| update.report.is_some()) {
                    updates = Box::pin(self.with_authors(session, updates)).await?;
                }
                let handle = self.find_consistent(Right::Change, session).await?;
                Answer::Verdicts(ApplyCosts::send(updates, &handle.costs).await?)
            }
            Question::Entries(asked) => {
                let ask = |handle: &SessionHandle| handle.entries.send(AskEntries(asked.clone()));
                Answer::Entries(self.ask_here(session, ask).await?)
            }
            Question::Verify(asked) => {
                let ask = |handle: &SessionHandle| {
                    let (probes, unknowns) = (handle.probes.clone(), handle.unknowns);
                    self.parts.verifier.send(Verify { probes, unknowns, asked: asked.clone() })
                };
                Answer::Verification(Box::new(self.ask_here(session, ask).await?))
            }
            Question::Certificate(request) => Answer::Certification(Box::new(
                Box::pin(self.certify_here(session, request)).await?,
            )),
            Question::Picture => {
                Answer::Picture(Box::new(Box::pin(self.picture_here(session)).await?))
            }
            Question::Delete => self.delete_here(session).await.map(|()| Answer::Deleted)?,
        })
    }

    /// Asks a session, and again if it was on its way to the store.
    async fn ask_here<T, F>(
        &self,
        session: SessionId,
        ask: impl Fn(&SessionHandle) -> F,
    ) -> Result<T, NodeError>
    where
        F: Future<Output = Result<Result<T, QuestionUnavailable>, MailboxError>>,
    {
        loop {
            let handle = self.find_consistent(Right::Read, session).await?;
            match ask(&handle).await? {
                Err(QuestionUnavailable::Session(CostsUnavailable::Parked)) => {}
                answered => return self.check_lease(&handle).and(answered.map_err(Into::into)),
            }
        }
    }

    /// A status with what only the node knows.
    fn completed(&self, status: SessionStatus) -> SessionStatus {
        let owner = self.parts.store.as_ref().and_then(|store| store.health.own_address());
        SessionStatus {
            owner: owner.map(|it| it.to_string()),
            outdated_ms: self.outdated_ms(),
            ..status
        }
    }

    pub(in crate::node) async fn status_here(
        &self,
        session: SessionId,
    ) -> Result<SessionStatus, NodeError> {
        if let Some(status) = self.parts.directory.send(GetParkedStatus(session)).await? {
            self.look_at(session, &status.tenant)?;
            return Ok(self.completed(*status));
        }
        let handle = self.find(Right::Read, session).await?;
        let status = handle.status.send(GetSessionStatus).await?;
        let trend = handle.residuals.send(GetResiduals(session)).await?.trend();
        Ok(SessionStatus { residual_trend: trend.map(Into::into), ..self.completed(status) })
    }

    /// All sessions, oldest first, then those that are in the store alone; at most `limit`.
    pub(in crate::node) async fn list_here(
        &self,
        limit: usize,
    ) -> Result<Vec<SessionStatus>, NodeError> {
        self.require(Right::Read)?;
        let (handles, parked) = self.parts.directory.send(ListSessions).await?;
        let handles = handles.iter().filter(|it| self.caller.sees(it.session, &it.tenant));
        let parked = parked.into_iter().filter(|it| self.caller.sees(it.session_id, &it.tenant));
        let asked = handles.take(limit).map(|handle| handle.status.send(GetSessionStatus));
        // A session that stopped while it was asked is no longer one.
        let mut statuses: Vec<_> = join_all(asked).await.into_iter().flatten().collect();
        statuses.extend(parked.take(limit.saturating_sub(statuses.len())));
        Ok(statuses.into_iter().map(|status| self.completed(status)).collect())
    }

    async fn read_here(
        &self,
        session: SessionId,
        solves: Option<SystemVersion>,
        indices: Option<Vec<u32>>,
    ) -> Result<Reading, NodeError> {
        let Reading { status, mut state } = loop {
            let handle = self.find_consistent(Right::Read, session).await?;
            match handle.solution.send(ReadSolution { solves }).await? {
                Err(SolutionUnavailable::Parked) => {}
                read => break self.check_lease(&handle).and(read.map_err(Into::into))?,
            }
        };
        if let Some((state, indices)) = state.as_mut().zip(indices) {
            let chosen = indices.into_iter().filter_map(|index| state.x.get(index as usize));
            state.x = Arc::new(chosen.copied().collect());
        }
        Ok(Reading { status: self.completed(status), state })
    }

    async fn certify_here(
        &self,
        session: SessionId,
        request: CertificateRequest,
    ) -> Result<Certification, NodeError> {
        let clock = &self.parts.environment.clock;
        let deadline = clock.now().after(request.patience);
        // The present version has all that feeds have acknowledged.
        if !matches!(request.wanted, Wanted::AtLeast(Some(_)))
            && self.find(Right::Read, session).await?.feeds.is_some()
        {
            clock
                .within(request.patience, self.catch_up_here(session))
                .await
                .ok_or(QuestionUnavailable::NotCertifiedYet)??;
        }
        let ask = |handle: &SessionHandle| {
            let (answer, answered) = oneshot::channel();
            // The session may be asked in several lives.
            let patience = deadline.since(clock.now());
            let request = CertificateRequest { patience, ..request.clone() };
            let (waiting, cancelled) = oneshot::channel();
            handle.certificate.do_send(AskCertificate { request, answer, cancelled });
            async {
                let _waiting = waiting;
                answered.await.map_err(|_| MailboxError::Closed)
            }
        };
        self.ask_here(session, ask).await
    }

    async fn picture_here(&self, session: SessionId) -> Result<SessionPicture, NodeError> {
        let SessionStatus { system_version, unknowns, nonzeros, .. } =
            self.status_here(session).await?;
        if nonzeros > picture::ENTRIES_MAX {
            return Ok(SessionPicture { system_version, unknowns, picture: None });
        }
        let environment = &self.parts.environment;
        let _place = self.parts.pictures.acquire().await.map_err(|_| NodeError::Stopped)?;
        let asked = self.ask_here(session, |handle| handle.matrix.send(AskMatrix));
        let asked = environment.clock.within(MATRIX_PATIENCE, asked).await;
        let MatrixState { system_version, matrix } =
            asked.ok_or(QuestionUnavailable::InSetUp)??;
        let picture = environment.aside(move || Picture::of(&matrix)).await;
        Ok(SessionPicture {
            system_version,
            unknowns,
            picture: picture.map_err(|_| NodeError::Stopped)?,
        })
    }

    async fn delete_here(&self, session: SessionId) -> Result<(), NodeError> {
        if !self.caller.sees_all() {
            self.find_to_delete(session).await?;
        }
        loop {
            match self.parts.directory.send(DeleteSession(session)).await? {
                Deletion::Done => {
                    if let Some(store) = self.parts.store.as_ref().filter(|store| store.settles())
                        && !self.parts.environment.makes(Mistake::LeavesRecords)
                    {
                        // The session may take a while until it says so itself.
                        store.address.do_send(ForgetKept(session));
                    }
                    // Another node may have taken it up meanwhile, and is to be asked.
                    if self.settle_deletion(session).await? {
                        return Ok(());
                    }
                }
                // Another node may have it, or have had it.
                Deletion::Nowhere
                    if self.parts.store.as_ref().is_some_and(|store| store.is_shared) =>
                {
                    self.settle_deletion(session).await?;
                    self.find_to_delete(session).await?;
                }
                Deletion::Nowhere => {
                    self.settle_deletion(session).await?;
                    return Err(NodeError::UnknownSession(session));
                }
                // Whatever came of it.
                Deletion::OnItsWay(arrival) => drop(arrival.await),
            }
        }
    }

    /// Makes sure that a session is the caller's and this node's. It needs no room here.
    async fn find_to_delete(&self, session: SessionId) -> Result<(), NodeError> {
        match self.find(Right::Solve, session).await {
            Ok(_) | Err(NodeError::Refused(OpenRefused::Overloaded(_))) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Waits until the store has forgotten what has ended. False where another node has the session.
    async fn settle_deletion(&self, session: SessionId) -> Result<bool, NodeError> {
        let Some(store) = self.parts.store.as_ref().filter(|store| store.settles()) else {
            return Ok(true);
        };
        match store.address.send(SettleStore(session)).await? {
            Ok(()) => Ok(true),
            Err(StorageFault::Replaced) => Ok(false),
            Err(fault) => Err(NodeError::NotForgotten { session, fault }),
        }
    }
}
