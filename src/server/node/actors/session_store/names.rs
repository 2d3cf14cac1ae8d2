//! Reads and changes of the names in a shared store. The store actor updates the node's registry
//! itself, so that the registry sees the changes in the store's order.

use actix::Handler;
use weir_policy::names::{Binding, NameChange, NameKey};
use weir_runtime::seeded_bug::SeededBug;
use weir_store::{StorageError, WriteFailures};

use super::SessionStore;
use crate::actors::lease::Lease;
use crate::messages::{NameLookup, SyncName};
use crate::name_registry::MaintainNames;

impl SessionStore {
    /// Repeats this node's recent releases, and binds the names of its sessions again. That
    /// excludes those that `changed` reports as taken over, because their new owner may have deleted them.
    pub(super) fn rebind_names(&mut self, changed: &WriteFailures) -> Result<(), StorageError> {
        let Some(names) = self.names.upgrade() else { return Ok(()) };
        let resets = self.health.resets();

        let is_taken_over = |session| {
            changed.get(&session) == Some(&StorageError::Fenced) || self.fenced.contains(session)
        };
        let mut changes = names.to_changes();
        changes.retain(|(_, change)| {
            !matches!(change, Some(NameChange::Rebind(binding)) if is_taken_over(binding.session))
        });

        let bindings = self.apply_names(changes.clone())?;
        for ((key, change), binding) in changes.iter().zip(bindings) {
            names.observe(key, *change, NameLookup { binding, is_final: false });
        }
        names.record_verification(resets);
        Ok(())
    }

    /// Returns whether a peer may have just deleted a session that its owner still serves by name.
    fn has_quarantined_peer(&self) -> bool {
        let peers = self.health.membership().map_or_else(Vec::new, |membership| membership.others);
        peers.iter().filter_map(|peer| peer.repair).any(|repair| repair.is_quarantined)
    }

    fn apply_names(
        &mut self,
        mut changes: Vec<(NameKey, Option<NameChange>)>,
    ) -> Result<Vec<Option<Binding>>, StorageError> {
        if self.environment.has_seeded_bug(SeededBug::EarlierBindingWins) {
            for (_, change) in &mut changes {
                if let Some(NameChange::Rebind(binding)) = change {
                    binding.token = 0;
                }
            }
        }
        self.store_activity.begin(self.now());
        let bindings = self.storage.names(&changes);
        self.store_activity.end();
        bindings
    }

    fn apply_name(
        &mut self,
        key: &NameKey,
        change: Option<NameChange>,
    ) -> Result<Option<Binding>, StorageError> {
        Ok(self.apply_names(vec![(key.clone(), change)])?.pop().flatten())
    }
}

impl Handler<SyncName> for SessionStore {
    type Result = Result<NameLookup, StorageError>;

    fn handle(&mut self, message: SyncName, ctx: &mut Self::Context) -> Self::Result {
        let SyncName { key, change } = message;
        let names =
            self.names.upgrade().ok_or_else(|| StorageError::new("the node has stopped"))?;

        // A session that another node has taken over survives its deletion here, and keeps its name.
        let change = match change {
            Some(NameChange::Release(session)) if !self.settle_deletion(session, ctx) => None,
            other => other,
        };

        // No other session can have an internal ID as its name.
        let is_unique = key.name.as_internal_id().is_some();
        let is_new_name = !is_unique && matches!(change, Some(NameChange::Bind { .. }));
        let awaits_peer = |store: &Self| is_new_name && store.has_quarantined_peer();
        let period_before = self.complete_period().filter(|_| !awaits_peer(self));

        // A node that has handed its sessions over would undo the binding of their new owner.
        let has_lease =
            || period_before.is_some() && !self.lease.as_ref().is_some_and(Lease::is_released);
        let mut change = change.filter(|change| match change {
            // The name of a session that has left must not be bound after its release.
            NameChange::Bind { binding } => {
                names.is_owned(binding.session) && (is_unique || has_lease())
            }
            NameChange::Rebind(binding) => names.is_owned(binding.session),
            NameChange::Release(_) => true,
        });
        let mut binding = self.apply_name(&key, change)?;

        // A binding that was found or repeated needs no renewal: an erasure would have removed it, and a
        // failover changes the connection. A former primary that is cut off makes the renewals fail.
        let is_found = binding.is_some() && !matches!(change, Some(NameChange::Bind { .. }));
        let is_renewing = self.health.renewal_error().is_none();
        let is_final = if is_unique {
            true
        } else if is_found && is_renewing && !self.poll_new_connection() {
            period_before.is_some() && self.complete_period() == period_before
        } else {
            self.confirm_complete_since(period_before, ctx) && !awaits_peer(self)
        };

        // The name may have been free only because the store has just lost it. A session that only
        // lacked a token had the name before.
        if !is_final
            && let Some(NameChange::Bind { binding: requested }) = change
            && names.confirmed(requested.session, key.name).is_none()
        {
            change = Some(NameChange::Release(requested.session));
            binding = self.apply_name(&key, change)?;
        }

        let lookup = NameLookup { binding, is_final };
        names.observe(&key, change, lookup);
        Ok(lookup)
    }
}

impl Handler<MaintainNames> for SessionStore {
    type Result = ();

    fn handle(&mut self, message: MaintainNames, _: &mut Self::Context) {
        self.names = message.names;
        self.verification.interval = message.interval;
    }
}
