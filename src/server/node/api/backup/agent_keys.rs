//! The registered keys of a tenant, or of the agents of a session, in an export or an import.
//!
//! The import of a session first checks that the keys can be registered, then creates the session, and registers
//! them last. An import that is rejected, as for a name that is taken, therefore registers nothing.

use std::sync::Arc;

use weir_policy::access::{Permission, ScopeError, Tenant};
use weir_policy::roster::{Roster, RosterError};
use weir_protocol::storage::backup::ImportedKeys;
use weir_protocol::storage::record::SessionRecord;
use weir_session::error::NodeError;

use crate::{AgentError, Node};

impl Node {
    /// Registers the keys of `tenant` from a backup, except for names that have one. Idempotent.
    ///
    /// # Errors
    /// [`NodeError::Forbidden`], [`NodeError::Store`]; [`NodeError::AgentKey`] if the tenant's roster
    /// would reject a key, in which case none is registered.
    pub async fn import_keys(
        &self,
        tenant: Tenant,
        keys: Roster,
    ) -> Result<ImportedKeys, NodeError> {
        let node = self.for_tenant(tenant)?;
        node.register_keys(node.keys_to_register(keys.clone()).await?).await?;

        let registered = node.agents().await?;
        let skipped = keys.0.into_iter().filter(|(name, key)| registered.0.get(name) != Some(key));
        Ok(ImportedKeys { skipped_agents: skipped.map(|(name, _)| name).collect() })
    }

    /// Returns the roster of a session's tenant. For a session without agents, it is not read.
    pub(super) async fn roster_for_export(
        &self,
        record: &SessionRecord,
    ) -> Result<Arc<Roster>, NodeError> {
        if record.checkpoint.reports.members.iter().next().is_none() {
            return Ok(Arc::default());
        }
        self.read_roster(&record.tenant).await
    }

    /// Returns those of the `imported` keys that have to be registered: none with a static roster,
    /// and none for a name that has a key already.
    ///
    /// # Errors
    /// Fails if the caller may not register them, or the tenant's roster would reject one.
    pub(super) async fn keys_to_register(&self, mut imported: Roster) -> Result<Roster, NodeError> {
        if imported.0.is_empty() || self.has_static_roster() {
            return Ok(Roster::default());
        }

        let mut roster = Arc::unwrap_or_clone(self.read_roster(&self.caller.tenant).await?);
        imported.0.retain(|agent, _| !roster.0.contains_key(agent));
        for (agent, &key) in &imported.0 {
            self.require(Permission::Change)?;
            self.require_whole_tenant(ScopeError::AgentKeys)?;
            let rejected = |error| NodeError::AgentKey { agent: agent.clone(), error };
            roster.admit(agent, key).map_err(rejected)?;
            roster.0.insert(agent.clone(), key);
        }
        Ok(imported)
    }

    /// Registers the result of [`keys_to_register`](Self::keys_to_register). A name that has got
    /// another key since then keeps it.
    pub(super) async fn register_keys(&self, keys: Roster) -> Result<(), NodeError> {
        for (agent, key) in keys.0 {
            match self.register_agent(&agent, key).await {
                Ok(()) | Err(AgentError::Rejected(RosterError::NameTaken)) => {}
                Err(AgentError::Rejected(error)) => {
                    return Err(NodeError::AgentKey { agent, error });
                }
                Err(AgentError::Node(error)) => return Err(error),
            }
        }
        Ok(())
    }
}
