//! Session names. Within a tenant, a name is an alias for the internal ID of at most one session.
//!
//! Two rules keep a name and its session together, wherever a node fails:
//!
//! 1. A name is bound before the first checkpoint of its session is written. An interrupted creation
//!    therefore leaves no stored session that could claim the name later, after a client has used it again.
//! 2. A name is freed only after its session is marked as deleted. A creator that was only frozen
//!    therefore cannot store its session any more.
//!
//! What an interruption can leave is a name without a session. Reads treat it as unknown, and the next
//! creation frees it.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::access::Tenant;
use crate::ids::{SessionId, SessionName};

/// A session name and the tenant within which it is unique.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct NameKey {
    pub tenant: Tenant,
    pub name: SessionName,
}

/// The session that a name stands for. A persistent session without a name is bound to its internal
/// ID, so that every node can list it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Binding {
    pub session: SessionId,
    /// Digest of the request that created the session.
    pub request_digest: u128,
    pub is_persistent: bool,
}

/// An idempotent change to one name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NameChange {
    /// Binds the name, unless it is bound to another session.
    Bind(Binding),
    /// Postpones the expiry of the name, if it is still bound to this session. Only the name of a session
    /// that is not persistent expires, so that a failed node does not leave it behind.
    Renew(Binding),
    /// Frees the name if it is bound to this session.
    Release(SessionId),
}

/// Why a name could not be resolved, or a named session could not be created.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum NameError {
    #[error("session `{0}` not found; check the name, or list the sessions")]
    Unknown(SessionName),
    #[error("session `{0}` exists, and was created with a different system or different options")]
    Taken(SessionName),
}

/// The bindings of names, for all tenants.
#[derive(Debug, Clone, Default)]
pub struct NameTable(pub BTreeMap<NameKey, Binding>);

impl NameTable {
    /// Applies `change`, if any, and returns the name's binding afterward. O(log names).
    pub fn apply(&mut self, key: &NameKey, change: Option<NameChange>) -> Option<Binding> {
        let holder = self.0.get(key).map(|bound| bound.session);
        match change {
            Some(NameChange::Bind(binding))
                if holder.is_none_or(|holder| holder == binding.session) =>
            {
                self.0.insert(key.clone(), binding);
            }
            Some(NameChange::Release(session)) if holder == Some(session) => {
                self.0.remove(key);
            }
            Some(NameChange::Bind(_) | NameChange::Renew(_) | NameChange::Release(_)) | None => {}
        }
        self.0.get(key).copied()
    }

    /// Returns the names and bindings of a tenant's persistent sessions. O(names).
    pub fn persistent(&self, tenant: &Tenant) -> Vec<(SessionName, Binding)> {
        let found =
            self.0.iter().filter(|(key, binding)| key.tenant == *tenant && binding.is_persistent);
        found.map(|(key, binding)| (key.name, *binding)).collect()
    }
}
