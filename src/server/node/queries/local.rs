//! Execution of queries on this node's own sessions. Evicted sessions are restored on demand.

use std::time::Duration;

use actix::MailboxError;
use futures_util::future::join_all;
use tokio::sync::oneshot;

use crate::ids::{SessionId, SystemVersion};
use crate::layout::picture::{self, Picture};
use crate::node::messages::{
    AcquireSession, DeleteLost, DeleteOutcome, DeleteSession, FlushStore, GetEvictedStatus,
    GetMemoryAllowance, ListSessions,
};
use crate::node::{Node, StoreHandle};
use crate::policy::access::{Permission, Tenant};
use crate::policy::names::NameChange;
use crate::policy::request_memory::Purpose;
use crate::protocol::certification::{CertificateRequest, Certification, Freshness};
use crate::protocol::record::SessionRecord;
use crate::protocol::status::{ListPosition, SessionNode, SessionStatus};
use crate::protocol::system::SystemSnapshot;
use crate::runtime::seeded_bug::SeededBug;
use crate::runtime::storage::{AcquireOutcome, StorageError};
use crate::runtime::traced_message::{Label, Role};
use crate::session::labels::Labeled;
use crate::session::messages::{
    ApplyUpdates, Export, GetLabels, GetResiduals, GetSessionStatus, OpenError, QueryEntries,
    QueryError, QueryOutputs, QuerySystem, ReadResult, ReadSolution, RequestCertificate,
    SessionError, SessionHandle, SolutionError, Unknowns, Verify,
};
use crate::session::query::{NetworkQueryError, SessionPicture};
use crate::session::solve::SourcedUpdate;
use crate::swarm::message::{Query, Reply, Response};
use crate::swarm::node_error::NodeError;

/// Timeout for obtaining a copy of a session's system. A node makes few copies at a time, so this
/// limits how long one session can block the requests for others.
const COPY_TIMEOUT: Duration = Duration::from_secs(5);

impl Node {
    pub(in crate::node) async fn query_local(&self, session: SessionId, query: Query) -> Reply {
        self.require(query.required_permission())?;
        let _slot = self.link_slot(session, &query)?;
        if self.at_least.is_some() && query.is_immediate_read() {
            self.find_at_version(session).await?;
        }
        Ok(match query {
            Query::Status => Response::Status(Box::new(self.status_local(session).await?)),
            Query::CatchUp => {
                let status = Box::pin(self.catch_up_local(session)).await?;
                Response::Status(Box::new(self.with_node_status(status)))
            }
            Query::Residuals => {
                let handle = self.find_consistent(Permission::Read, session).await?;
                Response::Residuals(handle.residuals.send(GetResiduals(session)).await?)
            }
            Query::Read { min_version, unknowns } => Response::ReadResult(Box::new(
                self.read_local(session, min_version, unknowns).await?,
            )),
            Query::Update(mut updates) => {
                if updates.iter().any(|update| update.report.is_some()) {
                    updates = Box::pin(self.authenticate_reports(session, updates)).await?;
                }
                let handle = self.find_consistent(Permission::Change, session).await?;
                if handle.is_persisted && !updates.is_empty() {
                    self.check_writable(Some(session))?;
                }
                if updates.iter().any(SourcedUpdate::needs_allowance) {
                    let allowance = self.inner.directory.send(GetMemoryAllowance(session)).await?;
                    updates.iter_mut().for_each(|update| update.allowance = allowance);
                }
                let span =
                    self.origin.as_ref().and_then(|it| it.span).filter(|_| !updates.is_empty());
                Response::Verdicts(ApplyUpdates::send(updates, span, &handle.updates).await?)
            }
            Query::Entries(request) => {
                let send =
                    |handle: &SessionHandle| handle.entries.send(QueryEntries(request.clone()));
                Response::Entries(self.call_session(session, send).await?)
            }
            Query::Verify(request) => {
                let recorder = &self.inner.environment.recorder;
                recorder
                    .trace(session, || Some((Role::Node, Role::Verifier, Label::new("Verify"))));
                let send = |handle: &SessionHandle| {
                    let probes = handle.probes.clone();
                    self.inner.verifier.send(Verify { probes, challenge: request.clone() })
                };
                let result = self.call_session(session, send).await;
                recorder.trace(session, || Some((Role::Verifier, Role::Node, result.label())));
                Response::Verification(Box::new(result?))
            }
            Query::Certificate(request) => Response::Certification(Box::new(
                Box::pin(self.certify_local(session, request)).await?,
            )),
            Query::Picture => {
                Response::Picture(Box::new(Box::pin(self.picture_local(session)).await?))
            }
            Query::System => {
                Response::System(Box::new(Box::pin(self.system_local(session)).await?))
            }
            Query::Export => Response::Export(Box::pin(self.export_local(session)).await?.into()),
            Query::Outputs(selection) => {
                let send = |it: &SessionHandle| it.outputs.send(QueryOutputs(selection.clone()));
                let outputs = Box::pin(self.call_session(session, send));
                let outputs = self.inner.environment.clock.timeout(COPY_TIMEOUT, outputs).await;
                Response::Outputs(outputs.ok_or(QueryError::InSetup)???)
            }
            Query::Labels(ids) => {
                let labels = self.call_session(session, |it| it.labels.send(GetLabels)).await?;
                let resolved = labels.positions(&ids);
                Response::Labels(resolved.map_err(|it| NetworkQueryError::Selection(it.into()))?)
            }
            Query::Delete => self.delete_local(session).await.map(|()| Response::Deleted)?,
            Query::BindName => {
                Box::pin(self.status_local(session)).await?;
                Response::Binding(Box::pin(self.bind_local(session)).await?)
            }
            Query::ConfirmName(name) => {
                Box::pin(self.status_local(session)).await?;
                Response::Binding(self.confirm_local(session, name))
            }
        })
    }

    /// Sends a read request to a session, retrying if the session is evicted in the meantime.
    async fn call_session<T, F>(
        &self,
        session: SessionId,
        send: impl Fn(&SessionHandle) -> F,
    ) -> Result<T, NodeError>
    where
        F: Future<Output = Result<Result<T, QueryError>, MailboxError>>,
    {
        loop {
            let handle = self.find_consistent(Permission::Read, session).await?;
            match send(&handle).await? {
                Err(QueryError::Session(SessionError::Evicted)) => {}
                response => return self.check_lease(&handle).and(response.map_err(Into::into)),
            }
        }
    }

    /// Adds what only the node knows to a session's status: `outdated_ms` and the addresses.
    fn with_node_status(&self, mut status: SessionStatus) -> SessionStatus {
        status.outdated_ms = self.outdated_ms();
        // The holder of a signed link may be outside the operator's organization.
        if self.caller.session_scope.is_some() {
            return status;
        }
        let owner = self.inner.store.as_ref().and_then(|store| store.health.own_address());
        status.owner = owner.map(|address| address.to_string());
        for node in &mut status.swarm_nodes {
            match node {
                SessionNode::Owner { address } => address.clone_from(&status.owner),
                SessionNode::Validator { name, address, .. } => {
                    *address = self.validator_address(name)
                }
            }
        }
        status
    }

    pub(in crate::node) async fn status_local(
        &self,
        session: SessionId,
    ) -> Result<SessionStatus, NodeError> {
        if let Some(status) = self.inner.directory.send(GetEvictedStatus(session)).await? {
            self.check_visible(session, &status.tenant)?;
            return Ok(self.with_node_status(*status));
        }
        let handle = self.find(Permission::Read, session).await?;
        let status = handle.status.send(GetSessionStatus).await?;
        let trend = handle.residuals.send(GetResiduals(session)).await?.trend();
        Ok(SessionStatus { residual_trend: trend.map(Into::into), ..self.with_node_status(status) })
    }

    /// Returns the statuses of the first `limit` sessions after the position `after` that are visible
    /// to the caller.
    pub(in crate::node) async fn list_local(
        &self,
        after: Option<ListPosition>,
        limit: usize,
    ) -> Result<Vec<SessionStatus>, NodeError> {
        self.require(Permission::Read)?;
        let (mut handles, mut evicted) = self.inner.directory.send(ListSessions).await?;
        let is_listed = |position: ListPosition, tenant: &Tenant| {
            Some(position) > after && self.caller.can_access(position.1, tenant)
        };
        handles.retain(|it| is_listed((it.name, it.session), &it.tenant));
        evicted.retain(|it| is_listed(it.position(), &it.tenant));
        handles.sort_by_key(|handle| (handle.name, handle.session));
        let requests =
            handles.iter().take(limit).map(|handle| handle.status.send(GetSessionStatus));
        // Omit sessions that stopped before replying.
        let mut statuses: Vec<_> = join_all(requests).await.into_iter().flatten().collect();
        statuses.extend(evicted);
        statuses.sort_by_key(SessionStatus::position);
        statuses.truncate(limit);
        Ok(statuses.into_iter().map(|status| self.with_node_status(status)).collect())
    }

    async fn read_local(
        &self,
        session: SessionId,
        min_version: Option<SystemVersion>,
        unknowns: Unknowns,
    ) -> Result<ReadResult, NodeError> {
        let request = ReadSolution { min_version, unknowns };
        let result: ReadResult = loop {
            let handle = self.find_consistent(Permission::Read, session).await?;
            match handle.solution.send(request.clone()).await? {
                Err(SolutionError::Evicted) => {}
                result => break self.check_lease(&handle).and(result.map_err(Into::into))?,
            }
        };
        match result.unknown_label {
            Some(error) => Err(NetworkQueryError::Selection(error).into()),
            None => Ok(ReadResult { status: self.with_node_status(result.status), ..result }),
        }
    }

    async fn certify_local(
        &self,
        session: SessionId,
        request: CertificateRequest,
    ) -> Result<Certification, NodeError> {
        let clock = &self.inner.environment.clock;
        let deadline = clock.now().after(request.timeout);
        // The current version must include every update that the session's feeds have acknowledged.
        if !matches!(request.freshness, Freshness::AtLeast(Some(_)))
            && self.find(Permission::Read, session).await?.feeds.is_some()
        {
            clock
                .timeout(request.timeout, self.catch_up_local(session))
                .await
                .ok_or(QueryError::NotCertifiedYet)??;
        }
        let send = |handle: &SessionHandle| {
            let (reply, response) = oneshot::channel();
            // The request is resent if the session is evicted, so pass only the remaining time.
            let timeout = deadline.since(clock.now());
            let request = CertificateRequest { timeout, ..request.clone() };
            let (cancel_guard, cancelled) = oneshot::channel();
            handle.certificate.do_send(RequestCertificate { request, reply_to: reply, cancelled });
            async {
                let _cancel_guard = cancel_guard;
                response.await.map_err(|_| MailboxError::Closed)
            }
        };
        self.call_session(session, send).await
    }

    async fn system_local(&self, session: SessionId) -> Result<SystemSnapshot, NodeError> {
        let response = self.call_session(session, |handle| handle.system.send(QuerySystem));
        let response = self.inner.environment.clock.timeout(COPY_TIMEOUT, response).await;
        response.ok_or(QueryError::InSetup)?
    }

    async fn export_local(&self, session: SessionId) -> Result<Vec<u8>, NodeError> {
        if let Some((export, _memory)) = self.export_stored(session).await? {
            return Ok(export);
        }
        let environment = &self.inner.environment;
        let copy = async {
            self.catch_up_local(session).await?;
            self.call_session(session, |handle| handle.export.send(Export)).await
        };
        let record =
            environment.clock.timeout(COPY_TIMEOUT, copy).await.ok_or(QueryError::InSetup)??;
        let (export, _memory) = self.encode_export(*record).await?;
        Ok(export)
    }

    async fn picture_local(&self, session: SessionId) -> Result<SessionPicture, NodeError> {
        let SessionStatus { system_version, unknowns, nonzeros, .. } =
            self.status_local(session).await?;
        if nonzeros > picture::MAX_ENTRIES {
            return Ok(SessionPicture { system_version, unknowns, picture: None });
        }
        let environment = &self.inner.environment;
        let _permit = self.inner.picture_permit.acquire().await.map_err(|_| NodeError::Stopped)?;
        let bytes = (picture::BYTES_PER_ENTRY + 12) * (nonzeros + unknowns) as u64;
        let memory = self.reserve(Purpose::Response, bytes)?;
        let SystemSnapshot { system_version, matrix, .. } = self.system_local(session).await?;
        let unknowns = matrix.rows();
        let draw = move || {
            let _memory = memory;
            Picture::from_matrix(&matrix)
        };
        let picture = environment.spawn_blocking(draw).await;
        Ok(SessionPicture {
            system_version,
            unknowns,
            picture: picture.map_err(|_| NodeError::Stopped)?,
        })
    }

    async fn delete_local(&self, session: SessionId) -> Result<(), NodeError> {
        if !self.caller.can_access_all() {
            self.find_to_delete(session).await?;
        }
        // Another node may own the session, and an acknowledged deletion must be final. No client
        // knows a session that is still being created.
        let is_persisted = self.inner.index.get(session).is_none_or(|handle| handle.is_persisted);
        let needs_lease = is_persisted && !self.inner.names.is_new(session);
        let check_lease = || match needs_lease && self.outdated_ms().is_some() {
            true => Err(NodeError::from(SessionError::LeaseExpired)),
            false => Ok(()),
        };
        check_lease()?;
        // A restart must not revive a session that has a name or is persistent.
        let is_named = self.inner.names.is_owned(session);
        let store = self.inner.store.as_ref().filter(|store| is_named || store.flushes_deletes());
        loop {
            let is_unreadable = |store: &&StoreHandle| store.unreadable().contains(&session);
            let unreadable = self.inner.store.as_ref().filter(is_unreadable);
            match self.inner.directory.send(DeleteSession(session)).await? {
                // Its tenant is unknown, so only an administrator may delete it.
                DeleteOutcome::NotFound
                    if let Some(store) = unreadable.filter(|_| self.caller.can_access_all()) =>
                {
                    if Box::pin(self.delete_unreadable(store, session)).await? {
                        return Ok(());
                    }
                }
                DeleteOutcome::Deleted => {
                    // Delete the records now, because the session may take a while to do so itself.
                    let deletes = !self.inner.environment.has_seeded_bug(SeededBug::LeaksRecords);
                    // If another node has taken over the session in the meantime, loop to find the
                    // new owner.
                    if self.flush_deletion(store, FlushStore { session, deletes }).await? {
                        // The lease may have expired while the deletion waited for the store.
                        return check_lease();
                    }
                }
                // With a shared store, the session may be owned by another node or orphaned.
                DeleteOutcome::NotFound
                    if self.inner.store.as_ref().is_some_and(|store| store.is_shared) =>
                {
                    self.flush_deletion(store, FlushStore { session, deletes: false }).await?;
                    match self.find_to_delete(session).await {
                        Err(NodeError::UnknownSession(_)) if self.delete_lost(session).await? => {
                            return Ok(());
                        }
                        found => found?,
                    }
                }
                DeleteOutcome::NotFound => {
                    self.flush_deletion(store, FlushStore { session, deletes: false }).await?;
                    return Err(NodeError::UnknownSession(session));
                }
                // Retry regardless of how the eviction or restore ends.
                DeleteOutcome::InTransit(done) => drop(done.await),
            }
        }
    }

    /// Checks that the caller can access the session and that this node owns it. Succeeds even if
    /// there is no capacity to restore it, and for an administrator also if it is unreadable.
    async fn find_to_delete(&self, session: SessionId) -> Result<(), NodeError> {
        match self.find(Permission::Solve, session).await {
            Ok(_) | Err(NodeError::Rejected(OpenError::Overloaded(_))) => Ok(()),
            Err(NodeError::RestoreFailed { .. }) if self.caller.can_access_all() => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Deletes a session whose log the store has lost, so that backups succeed again. Returns
    /// `false` for any other session, and unless the caller is an administrator.
    async fn delete_lost(&self, session: SessionId) -> Result<bool, NodeError> {
        match self.inner.store.as_ref().filter(|_| self.caller.can_access_all()) {
            Some(store) => Ok(store.address.send(DeleteLost(session)).await??),
            None => Ok(false),
        }
    }

    /// Deletes the records of a session that this node has failed to restore. Returns `false` if
    /// another node has acquired it in the meantime.
    async fn delete_unreadable(
        &self,
        store: &StoreHandle,
        session: SessionId,
    ) -> Result<bool, NodeError> {
        let key = match store.address.send(AcquireSession(session)).await?? {
            AcquireOutcome::Acquired(stored) => {
                SessionRecord::peek_name(session, &stored.checkpoint)
            }
            AcquireOutcome::Missing => {
                store.unreadable().remove(&session);
                return Err(NodeError::UnknownSession(session));
            }
            AcquireOutcome::OwnedBy(owner) => {
                return Err(NodeError::OwnedElsewhere { session, owner });
            }
            AcquireOutcome::RetryLater => {
                return Err(StorageError::new("the session cannot be taken over yet").into());
            }
        };
        if !self.flush_deletion(Some(store), FlushStore { session, deletes: true }).await? {
            return Ok(false);
        }
        store.unreadable().remove(&session);
        if let Some(key) = key {
            // If this fails, the next client that creates or deletes the name frees it.
            let _ = self.inner.names.apply(&key, Some(NameChange::Release(session))).await;
        }
        Ok(true)
    }

    /// Makes `store`, if any, commit a session's deletion now, and then frees its name. Returns
    /// `false` if another node owns the session.
    async fn flush_deletion(
        &self,
        store: Option<&StoreHandle>,
        flush: FlushStore,
    ) -> Result<bool, NodeError> {
        let session = flush.session;
        let flushed = match store {
            Some(store) => store.address.send(flush).await?,
            None => Ok(()),
        };
        match &flushed {
            Ok(()) => self.inner.names.release(session),
            Err(StorageError::Fenced) => self.inner.names.disown(session),
            Err(error) => return Err(NodeError::DeleteFailed { session, error: error.clone() }),
        }
        Ok(flushed.is_ok())
    }
}
