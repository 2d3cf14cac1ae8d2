//! Reads and changes of the names in a shared store. The store actor updates the node's registry
//! itself, so that the registry sees the changes in the store's order. `policy::names` has the rules.

use actix::{Context, Handler};
use weir_policy::ids::SessionId;
use weir_policy::names::{Binding, NameChange, NameKey};
use weir_runtime::seeded_bug::SeededBug;
use weir_store::{Cluster, StorageError};

use super::SessionStore;
use crate::messages::SyncName;
use crate::name_registry::MaintainNames;

impl SessionStore {
    /// Postpones the expiry of this node's names, and notices those that its sessions no longer have. A
    /// session that is not stored loses its name if another node frees that while this one has no lease.
    pub(super) fn renew_names(&mut self) -> Result<(), StorageError> {
        let Some(names) = self.names.upgrade() else { return Ok(()) };
        let renewals = names.renewals();
        let bindings = self.call_cluster(|cluster| cluster.names(&renewals))?;
        for ((key, change), binding) in renewals.iter().zip(bindings) {
            names.observe(key, *change, binding);
        }
        Ok(())
    }

    /// Returns whether `session` is marked as deleted in the store, so that its name may be freed.
    fn ensure_deleted(
        &mut self,
        session: SessionId,
        ctx: &mut Context<Self>,
    ) -> Result<bool, StorageError> {
        if self.pending.has_deletion(session)
            && let Some(error) = self.commit(ctx).remove(&session)
        {
            return if error.ends_ownership() { Ok(false) } else { Err(error) };
        }
        self.call_cluster(|cluster| cluster.delete_if_missing(session))
    }

    fn apply_name(
        &mut self,
        key: &NameKey,
        change: Option<NameChange>,
    ) -> Result<Option<Binding>, StorageError> {
        let bindings = self.call_cluster(|cluster| cluster.names(&[(key.clone(), change)]))?;
        Ok(bindings.into_iter().flatten().next())
    }

    fn call_cluster<T>(
        &mut self,
        call: impl FnOnce(&mut dyn Cluster) -> Result<T, StorageError>,
    ) -> Result<T, StorageError> {
        self.store_activity.begin(self.now());
        let result = self.cluster().and_then(call);
        self.store_activity.end();
        result
    }
}

impl Handler<SyncName> for SessionStore {
    type Result = Result<Option<Binding>, StorageError>;

    fn handle(&mut self, message: SyncName, ctx: &mut Self::Context) -> Self::Result {
        let SyncName { key, change } = message;
        let names =
            self.names.upgrade().ok_or_else(|| StorageError::new("the node has stopped"))?;

        let is_permitted = match change {
            Some(NameChange::Release(session)) => {
                self.environment.has_seeded_bug(SeededBug::FreesNameWithoutMarker)
                    || self.ensure_deleted(session, ctx)?
            }
            // The name of a session that has left must not be bound after its release.
            Some(NameChange::Bind(binding)) => names.is_owned(binding.session),
            Some(NameChange::Renew(_)) | None => true,
        };
        let change = change.filter(|_| is_permitted);

        let binding = self.apply_name(&key, change)?;
        names.observe(&key, change, binding);
        Ok(binding)
    }
}

impl Handler<MaintainNames> for SessionStore {
    type Result = ();

    fn handle(&mut self, message: MaintainNames, _: &mut Self::Context) {
        self.names = message.names;
        self.verification.interval = message.interval;
    }
}
