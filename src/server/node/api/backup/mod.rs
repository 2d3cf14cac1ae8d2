//! Exporting and importing a session, and the other parts of a backup.

mod agent_keys;
mod feeds;
mod manifest;
mod salvage;
mod stored;

pub use feeds::OnDamage;
use weir_policy::access::Permission;
use weir_policy::ids::SessionId;
use weir_policy::names::NameError;
use weir_policy::request_memory::{MemoryError, Reservation};
use weir_policy::roster::Roster;
use weir_protocol::storage::backup::{BackupHeader, encode_session, to_export};
use weir_protocol::storage::record::SessionRecord;
use weir_session::error::NodeError;
use weir_session::import::ImportedSession;
use weir_session::messages::ImportedState;
use weir_session::prepared::PreparedSession;
use weir_swarm::message::{Response, SessionRequest};

use crate::{Creation, NewSession, Node};

impl Node {
    /// Returns a backup of one live session, with all updates that it or its feeds have accepted,
    /// and the reservation for it. A session that no node has in memory is read from the store.
    ///
    /// # Errors
    /// Fails if the session does not exist, is not live, has ended, is unreadable or is in a long
    /// setup, or if the result does not fit into the request memory.
    pub async fn export(&self, session: SessionId) -> Result<(Vec<u8>, Reservation), NodeError> {
        self.require(Permission::Solve)?;
        if let Some(export) = self.export_stored(session).await? {
            return Ok(export);
        }
        let mut memory = self.reserve_export_of(self.status(session).await)?;
        let Response::Export(export) = self.request(session, SessionRequest::Export).await? else {
            return Err(NodeError::RelayFailed);
        };
        memory.resize(export.len() as u64)?;
        Ok((export.into_vec(), memory))
    }

    /// Encodes a session on the blocking pool, and returns it with its reservation.
    pub(crate) async fn encode_export(
        &self,
        record: SessionRecord,
    ) -> Result<(Vec<u8>, Reservation), NodeError> {
        let roster = Box::pin(self.roster_for_export(&record)).await?;
        let environment = &self.inner.environment;
        let header = BackupHeader::new(environment.clock.wall());
        let mut memory = self.reserve_for_export(record.encoding_bytes())?;
        let encode = move || -> Result<_, MemoryError> {
            let line = encode_session(record, &roster, &mut memory)?;
            memory.resize(2 * line.len() as u64)?;
            let export = to_export(&header, &line);
            memory.resize(export.len() as u64)?;
            Ok((export, memory))
        };
        Ok(environment.spawn_blocking(encode).await.map_err(|_| NodeError::Stopped)??)
    }

    /// Creates a session from an exported one, and registers the keys of its agents. If the node has
    /// a store, resolves only once both are durable.
    ///
    /// # Errors
    /// Any error of [`create`](Self::create); [`NameError::Taken`] if any session has its name;
    /// [`NodeError::Forbidden`] for another tenant, unless the caller is an administrator, and for
    /// new keys without the `change` permission; [`NodeError::AgentKey`].
    pub async fn import(&self, imported: ImportedSession) -> Result<SessionId, NodeError> {
        let ImportedSession { tenant, prepared, state, agent_keys } = imported;
        let node =
            if tenant == self.caller.tenant { self.clone() } else { self.for_tenant(tenant)? };
        let keys = node.keys_to_register(agent_keys).await?;
        if keys.0.is_empty() {
            return node.create_imported(prepared, state).await;
        }

        // As a task, it also completes if the caller disconnects, and leaves no session without keys.
        let task = actix_rt::spawn(async move {
            match node.create_imported(prepared, state).await {
                Ok(session) => node.register_keys_or_delete(session, keys).await,
                Err(error @ NodeError::CreationInDoubt) => {
                    // The session may exist, and a retry would then be rejected.
                    node.register_keys(keys).await.and(Err(error))
                }
                Err(error) => Err(error),
            }
        });
        task.await.map_err(|_| NodeError::CreationInDoubt)?
    }

    async fn register_keys_or_delete(
        &self,
        session: SessionId,
        keys: Roster,
    ) -> Result<SessionId, NodeError> {
        let registered = self.register_keys(keys).await;
        if registered.is_err() {
            // If the store is unavailable, its actor retries the deletion.
            let _ = self.request(session, SessionRequest::Delete).await;
        }
        registered.map(|()| session)
    }

    async fn create_imported(
        &self,
        prepared: PreparedSession,
        state: Box<ImportedState>,
    ) -> Result<SessionId, NodeError> {
        let PreparedSession { solver, stream, warnings } = prepared;
        let name = stream.name;
        let request = NewSession { solver, stream, warnings, subscriber: None };
        let (opened, creation) = self.create_with(request, Some(state)).await?;
        match creation {
            Creation::New => Ok(opened.session),
            // The same request created both sessions, but their updates may differ.
            Creation::Existing => {
                Err(NameError::Taken(name.unwrap_or(opened.session.into())).into())
            }
        }
    }
}
