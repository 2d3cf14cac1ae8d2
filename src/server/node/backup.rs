//! Listing the sessions for a backup, and importing a session.

use std::collections::BTreeSet;

use crate::ids::SessionId;
use crate::node::messages::ListAllStored;
use crate::node::{Creation, NewSession, Node, NodeError};
use crate::policy::access::{Permission, Tenant};
use crate::policy::names::NameError;
use crate::protocol::status::{BackupManifest, SessionState};
use crate::session::messages::ImportedState;
use crate::session::prepared::PreparedSession;

impl Node {
    /// Lists the live sessions of all tenants, whether they are in the store, in memory, or both.
    ///
    /// # Errors
    /// [`NodeError::Forbidden`], [`NodeError::Store`].
    pub async fn backup_manifest(&self) -> Result<BackupManifest, NodeError> {
        const PAGE_SIZE: usize = 1_000;
        self.require(Permission::Admin)?;
        self.await_complete_store().await?;
        let (mut sessions, mut after) = (BTreeSet::new(), None);
        if let Some(store) = &self.inner.store {
            sessions.extend(store.address.send(ListAllStored).await??);
        }
        loop {
            let page = self.list_after(after, PAGE_SIZE).await?.sessions;
            let live = page.iter().filter(|it| it.live && it.state != SessionState::Ended);
            sessions.extend(live.map(|status| status.internal_id));
            match page.get(PAGE_SIZE - 1) {
                Some(last) => after = Some(last.position()),
                None => return Ok(BackupManifest { sessions }),
            }
        }
    }

    /// Creates a session of `tenant` from an exported one.
    ///
    /// # Errors
    /// Any error of [`create`](Self::create); [`NameError::Taken`] if any session has its name;
    /// [`NodeError::Forbidden`] for another tenant, unless the caller is an administrator.
    pub async fn import(
        &self,
        tenant: Tenant,
        prepared: PreparedSession,
        imported: Box<ImportedState>,
    ) -> Result<SessionId, NodeError> {
        let node =
            if tenant == self.caller.tenant { self.clone() } else { self.for_tenant(tenant)? };
        let PreparedSession { solver, stream, warnings } = prepared;
        let name = stream.name;
        let request = NewSession { solver, stream, warnings, subscriber: None };
        let (opened, creation) = node.create_with(request, Some(imported)).await?;
        match creation {
            Creation::New => Ok(opened.session),
            // The same request created both sessions, but their updates may differ.
            Creation::Existing => {
                Err(NameError::Taken(name.unwrap_or(opened.session.into())).into())
            }
        }
    }
}
