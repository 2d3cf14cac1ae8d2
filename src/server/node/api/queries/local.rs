//! Execution of queries on this node's own sessions. Evicted sessions are restored on demand.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::sync::oneshot;
use weir_layout::picture::{self, Picture};
use weir_policy::access::{Permission, Tenant};
use weir_policy::ids::SessionId;
use weir_policy::request_memory::Purpose;
use weir_protocol::queries::system::SystemSnapshot;
use weir_protocol::status::{ListPosition, SessionNode, SessionStatus};
use weir_protocol::verification::certification::{CertificateRequest, Certification, Freshness};
use weir_runtime::traced_message::{Label, Role};
use weir_session::error::NodeError;
use weir_session::handle::SessionHandle;
use weir_session::labels::Labeled;
use weir_session::messages::{GetResiduals, RequestCertificate, UpdateVerdicts, Verify};
use weir_session::query::{
    GetRecord, GetStatus, GetSystem, Query, QueryReply, QueryResult, SessionPicture, TypedQuery,
};
use weir_session::solve::SourcedUpdate;
use weir_swarm::message::{Reply, Response, SessionRequest};

use crate::Node;
use crate::messages::{GetEvictedStatus, ListSessions};

/// Timeout for obtaining a copy of a session's system. A node makes few copies at a time, so this
/// limits how long one session can block the requests for others.
const COPY_TIMEOUT: Duration = Duration::from_secs(5);

/// Memory per entry of the copy of a matrix: a value and an index.
const COPY_BYTES_PER_ENTRY: u64 = 12;

impl Node {
    /// Executes a request for one of this node's sessions. It is never relayed.
    pub(crate) async fn request_local(&self, session: SessionId, request: SessionRequest) -> Reply {
        self.require(request.required_permission())?;
        let _slot = self.link_slot(session, &request)?;
        self.await_creation(session).await;
        if self.at_least.is_some() && request.is_immediate_read() {
            self.find_at_version(session).await?;
        }

        Ok(match request {
            SessionRequest::Query(query) => {
                Response::Query(self.query_local(session, query).await?)
            }
            SessionRequest::CatchUp => {
                let status = Box::pin(self.catch_up_local(session)).await?;
                Response::Query(QueryResult::Status(Box::new(self.with_node_status(status))))
            }
            SessionRequest::PersistCursor { feed, through } => Response::Cursor(
                Box::pin(self.persist_cursor_local(session, &feed, through)).await?,
            ),
            SessionRequest::Residuals => {
                let handle = self.find_consistent(Permission::Read, session).await?;
                Response::Residuals(handle.residuals.send(GetResiduals(session)).await?)
            }
            SessionRequest::Update(updates) => {
                Response::Verdicts(self.update_local(session, updates).await?)
            }
            SessionRequest::Verify(challenge) => {
                let recorder = &self.inner.environment.recorder;
                recorder
                    .trace(session, || Some((Role::Node, Role::Verifier, Label::new("Verify"))));

                let send = |handle: Arc<SessionHandle>| {
                    let session = handle.address.clone().recipient();
                    let verify = Verify { session, challenge: challenge.clone() };
                    async { self.inner.verifier.send(verify).await? }
                };
                let result = self.call_session(session, send).await;

                recorder.trace(session, || Some((Role::Verifier, Role::Node, result.label())));
                Response::Verification(Box::new(result?))
            }
            SessionRequest::Certificate(request) => {
                let certification = Box::pin(self.certify_local(session, request)).await?;
                Response::Certification(Box::new(certification))
            }
            SessionRequest::Picture => {
                let picture = Box::pin(self.picture_local(session)).await?;
                Response::Picture(Box::new(picture))
            }
            SessionRequest::Export => {
                Response::Export(Box::pin(self.export_local(session)).await?.into())
            }
            SessionRequest::Delete => {
                self.delete_local(session).await?;
                Response::Deleted
            }
            SessionRequest::DescribeToAgent => {
                let joined = Box::pin(self.describe_to_agent(session)).await?;
                Response::Joined(Box::new(joined))
            }
            SessionRequest::ConfirmName(name) => {
                Box::pin(self.status_local(session)).await?;
                Response::Binding(self.confirm_local(session, name))
            }
        })
    }

    async fn update_local(
        &self,
        session: SessionId,
        mut updates: Vec<SourcedUpdate>,
    ) -> Result<UpdateVerdicts, NodeError> {
        if updates.iter().any(|update| update.content.as_report().is_some()) {
            updates = Box::pin(self.authenticate_reports(session, updates)).await?;
        }

        let handle =
            self.find_consistent(SourcedUpdate::required_permission(&updates), session).await?;
        if handle.is_persisted
            && !updates.is_empty()
            && let Err(rejection) = self.check_writable(Some(session))
        {
            // A rejection says that the update is in no later state. That is not true of the retry of
            // one that is applied, such as the update whose write found the store full.
            let sources = Vec::from_iter(updates.into_iter().filter_map(|update| update.source));
            let is_retry = !sources.is_empty() && Box::pin(handle.query(sources)).await?;
            return Err(if is_retry { NodeError::InDoubt } else { rejection });
        }

        if let Some(key_name) = self.caller.key_name() {
            for update in &mut updates {
                update.key_name = Some(Arc::clone(key_name));
            }
        }
        let span =
            self.origin.as_ref().and_then(|origin| origin.span).filter(|_| !updates.is_empty());
        handle.apply_updates(updates, span).await
    }

    async fn query_local(&self, session: SessionId, query: Query) -> QueryReply {
        let mut result = match query {
            Query::Status(_) => {
                return Ok(QueryResult::Status(Box::new(self.status_local(session).await?)));
            }
            Query::Agents(_) if self.caller.session_scope.is_some() => {
                return Ok(QueryResult::Agents(Box::default()));
            }
            // These wait for a version or an alarm, or have a time budget.
            Query::Solution(_) | Query::Entries(_) | Query::Alarms(_) => {
                self.ask(session, query).await?
            }
            query => Box::pin(self.within_copy_timeout(self.ask(session, query))).await?,
        };
        match &mut result {
            QueryResult::Solution(read) => self.add_node_status(&mut read.status),
            // The holder of a signed link must not learn the names of agents and senders.
            QueryResult::Alarms(list) if self.caller.session_scope.is_some() => {
                for alarm in &mut list.alarms {
                    Arc::make_mut(alarm).source = None;
                }
            }
            _ => {}
        }
        Ok(result)
    }

    async fn ask<Q: TypedQuery + Clone>(
        &self,
        session: SessionId,
        query: Q,
    ) -> Result<Q::Result, NodeError> {
        let send = |handle: Arc<SessionHandle>| {
            let query = query.clone();
            async move { handle.query(query).await }
        };
        self.call_session(session, send).await
    }

    /// Sends a read request to a session, retrying if the session is evicted in the meantime.
    async fn call_session<T, F: Future<Output = Result<T, NodeError>>>(
        &self,
        session: SessionId,
        send: impl Fn(Arc<SessionHandle>) -> F,
    ) -> Result<T, NodeError> {
        loop {
            let handle = self.find_consistent(Permission::Read, session).await?;
            match send(Arc::clone(&handle)).await {
                Err(NodeError::Evicted) => {}
                response => return self.check_lease(&handle).and(response),
            }
        }
    }

    /// Waits for `copy` for at most [`COPY_TIMEOUT`], and then presumes that a setup blocks it.
    async fn within_copy_timeout<T>(
        &self,
        copy: impl Future<Output = Result<T, NodeError>>,
    ) -> Result<T, NodeError> {
        self.inner.environment.clock.timeout(COPY_TIMEOUT, copy).await.ok_or(NodeError::InSetup)?
    }

    fn with_node_status(&self, mut status: SessionStatus) -> SessionStatus {
        self.add_node_status(&mut status);
        status
    }

    /// Adds what only the node knows to a session's status: `outdated_ms` and the addresses.
    fn add_node_status(&self, status: &mut SessionStatus) {
        status.outdated_ms = self.outdated_ms();
        // The holder of a signed link may be outside the operator's organization.
        if self.caller.session_scope.is_some() {
            status.membership = None;
            status.takeover = None;
            return;
        }

        let owner = self.inner.store.as_ref().and_then(|store| store.health.own_peer());
        status.owner = owner.as_ref().map(|owner| owner.address.to_string());
        for node in &mut status.swarm_nodes {
            match node {
                SessionNode::Owner { name, address } => {
                    *name = owner.as_ref().map(|owner| owner.name.clone());
                    address.clone_from(&status.owner);
                }
                SessionNode::Validator { name, address, .. } => {
                    *address = self.validator_address(name)
                }
            }
        }
    }

    pub(crate) async fn status_local(
        &self,
        session: SessionId,
    ) -> Result<SessionStatus, NodeError> {
        if let Some(status) = self.inner.directory.send(GetEvictedStatus(session)).await? {
            self.check_visible(session, status.session_id, &status.tenant)?;
            return Ok(self.with_node_status(*status));
        }
        let handle = self.find(Permission::Read, session).await?;
        let status = handle.query(GetStatus).await?;
        let trend = handle.residuals.send(GetResiduals(session)).await?.trend();
        Ok(SessionStatus { residual_trend: trend.map(Into::into), ..self.with_node_status(status) })
    }

    /// Returns the ended sessions that this node retains, of all tenants.
    pub(crate) async fn ended_sessions(&self) -> Result<BTreeSet<SessionId>, NodeError> {
        let (handles, _) = self.inner.directory.send(ListSessions).await?;
        let positions = handles.iter().map(|handle| handle.position());
        Ok(positions.filter(|position| position.has_ended).map(|ended| ended.session).collect())
    }

    /// Returns the statuses of the first `limit` sessions after the position `after` that are visible
    /// to the caller.
    pub(crate) async fn list_local(
        &self,
        after: Option<ListPosition>,
        limit: usize,
    ) -> Result<Vec<SessionStatus>, NodeError> {
        self.require(Permission::Read)?;
        let (handles, mut statuses) = self.inner.directory.send(ListSessions).await?;
        let is_listed = |position: ListPosition, tenant: &Tenant| {
            Some(position) > after
                && self.caller.can_access(position.session, position.name, tenant)
        };
        statuses.retain(|evicted| is_listed(evicted.position(), &evicted.tenant));

        let mut handles = Vec::from_iter(handles.iter().map(|handle| (handle.position(), handle)));
        handles.retain(|(position, handle)| is_listed(*position, &handle.tenant));
        handles.sort_by_key(|(position, _)| *position);

        // A session that stops or ends before it replies leaves its place to the next one.
        let mut remaining = handles.into_iter();
        let mut missing = limit;
        while missing > 0 && remaining.len() > 0 {
            let requests = remaining.by_ref().take(missing).map(async |(position, handle)| {
                Some((position, handle.query(GetStatus).await.ok()?))
            });
            for (position, status) in join_all(requests).await.into_iter().flatten() {
                if status.position() == position {
                    missing -= 1;
                }
                statuses.push(status);
            }
        }

        statuses.sort_by_key(SessionStatus::position);
        statuses.truncate(limit);
        Ok(statuses.into_iter().map(|status| self.with_node_status(status)).collect())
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
                .ok_or(NodeError::NotCertifiedYet)??;
        }

        let send = |handle: Arc<SessionHandle>| {
            let (reply, response) = oneshot::channel();
            // The request is resent if the session is evicted, so pass only the remaining time.
            let timeout = deadline.since(clock.now());
            let request = CertificateRequest { timeout, ..request.clone() };
            let (cancel_guard, cancelled) = oneshot::channel();
            handle.address.do_send(RequestCertificate { request, reply_to: reply, cancelled });
            async {
                let _cancel_guard = cancel_guard;
                response.await.unwrap_or(Err(NodeError::Stopped))
            }
        };
        self.call_session(session, send).await
    }

    async fn export_local(&self, session: SessionId) -> Result<Vec<u8>, NodeError> {
        if let Some((export, _memory)) = self.export_stored(session).await? {
            return Ok(export);
        }
        let clock = &self.inner.environment.clock;
        let caught_up =
            clock.timeout(COPY_TIMEOUT, self.catch_up_local(session)).await.transpose()?;
        let mut record = self.within_copy_timeout(self.ask(session, GetRecord)).await?;
        // The session may have no memory for the next update of a feed.
        if caught_up.is_none() {
            record = Box::pin(self.catch_up_record(record)).await?;
        }
        let (export, _memory) = self.encode_export(record).await?;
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
        let bytes =
            (picture::BYTES_PER_ENTRY + COPY_BYTES_PER_ENTRY) * (nonzeros + unknowns) as u64;
        let memory = self.reserve(Purpose::Response, bytes)?;
        let SystemSnapshot { system_version, matrix, .. } =
            self.within_copy_timeout(self.ask(session, GetSystem)).await?;
        let unknowns = matrix.rows();

        let draw = move || {
            let _memory = memory;
            Picture::from_matrix(&matrix)
        };
        let picture = environment.spawn_blocking(draw).await.map_err(|_| NodeError::Stopped)?;
        Ok(SessionPicture { system_version, unknowns, picture })
    }
}
