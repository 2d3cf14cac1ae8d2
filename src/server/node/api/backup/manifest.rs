//! The list of all that a complete backup contains.

use std::collections::{BTreeMap, BTreeSet};

use weir_policy::access::{Permission, Tenant};
use weir_policy::ids::{SessionId, SessionName};
use weir_protocol::status::{SessionState, SessionStatus};
use weir_protocol::storage::backup::{
    BACKUP_VERSION, BackupManifest, BackupRoster, ManifestEntry, ManifestFeed, qualified_name,
};
use weir_session::error::NodeError;

use crate::messages::ListAllStored;
use crate::{Node, SessionList};

impl Node {
    /// Lists the live sessions, the feeds and the registered keys of all tenants, whether they are in
    /// the store, in memory, or both.
    ///
    /// Earlier versions stored only a digest of some tenants' names. `known` has the tenants to compare
    /// that with, besides the default one and those that have a session or a feed.
    ///
    /// # Errors
    /// [`NodeError::Forbidden`], [`NodeError::Store`], [`NodeError::Feed`]; [`NodeError::Unreachable`]
    /// if a node does not respond, because it may have sessions that the store lacks.
    pub async fn backup_manifest(
        &self,
        mut known: BTreeSet<Tenant>,
    ) -> Result<BackupManifest, NodeError> {
        self.require(Permission::Admin)?;
        let mut names = BTreeMap::new();
        if let Some(store) = &self.inner.store {
            let stored = store.address.send(ListAllStored).await??;
            names.extend(stored.into_iter().map(|session| (session, None)));
        }
        known.insert(Tenant::default());
        for (session, (tenant, name)) in self.list_live().await? {
            names.insert(session, Some(qualified_name(&tenant, name)));
            known.insert(tenant);
        }

        let tenants = known.clone();
        let feeds = self.inner.feeds.call(move |log| log.list_all(&tenants)).await?;
        known.extend(feeds.by_tenant.keys().cloned());
        let rosters = self.all_rosters(known).await?;

        let sessions =
            names.into_iter().map(|(internal_id, name)| ManifestEntry { internal_id, name });
        let feed_names = feeds.by_tenant.into_iter().flat_map(|(tenant, summaries)| {
            let names = summaries.into_iter().map(|summary| summary.feed);
            names.map(move |name| ManifestFeed { tenant: tenant.as_str().to_owned(), name })
        });
        let agent_keys =
            rosters.by_tenant.iter().map(|(tenant, roster)| BackupRoster::new(tenant, roster));
        Ok(BackupManifest {
            sessions: sessions.collect(),
            format_version: BACKUP_VERSION,
            feeds: feed_names.collect(),
            agent_keys: agent_keys.collect(),
            unreadable: [feeds.unreadable, rosters.unreadable].concat(),
        })
    }

    /// Returns the tenants and names of the live sessions that any node knows.
    async fn list_live(&self) -> Result<BTreeMap<SessionId, (Tenant, SessionName)>, NodeError> {
        const PAGE_SIZE: usize = 1_000;
        let mut names = BTreeMap::new();
        let mut after = None;
        loop {
            let SessionList { sessions, unreachable_nodes } =
                self.list_after(after, PAGE_SIZE).await?;
            if let Some(&owner) = unreachable_nodes.first() {
                return Err(NodeError::Unreachable { owner });
            }
            for status in &sessions {
                if status.live && status.state != SessionState::Ended {
                    names.insert(status.internal_id, (status.tenant.clone(), status.session_id));
                }
            }
            after = sessions.get(PAGE_SIZE - 1).map(SessionStatus::position);
            if after.is_none() {
                return Ok(names);
            }
        }
    }
}
