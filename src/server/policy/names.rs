//! Session names. Within a tenant, a name is an alias for the internal ID of at most one session.
//!
//! A new session gets a name only while it is free, and a name is released only for the session that
//! it is bound to. A late or repeated change therefore cannot affect a later session of the same name.
//!
//! After the store has lost writes, two sessions can claim one name. The later binding wins, by the
//! store's clock. The other session is renamed, and keeps its history.
//!
//! A node that takes a session over may find its name free. It cannot tell whether the creation was
//! interrupted or the binding was lost, so it binds the name without a token, which loses every
//! conflict. The binding gets a token before a creation is acknowledged with that session.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::access::Tenant;
use crate::ids::{SessionId, SessionName};

/// The [`Binding::token`] of a binding whose time is unknown, or that no shared store has made.
pub const NO_TOKEN: u64 = 0;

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
    /// Time at which the name was first bound to the session, in microseconds on the store's clock, or
    /// [`NO_TOKEN`].
    pub token: u64,
}

/// An idempotent change to one name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NameChange {
    /// Binds the name with a new token, unless it is bound already. A binding of this session that has
    /// no token gets one.
    Bind { binding: Binding },
    /// Binds the name of an existing session again, unless it has a binding with at least this token.
    Rebind(Binding),
    /// Frees the name if it is bound to this session.
    Release(SessionId),
}

/// Returns the name that a session gets if a later one has its own.
pub fn displaced_name(session: SessionId) -> SessionName {
    SessionName::new(&format!("displaced-{session}")).expect("the name has 46 valid characters")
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
    /// Applies `change`, if any, and returns the name's binding afterward. A new binding gets `token`.
    /// O(log names).
    pub fn apply(
        &mut self,
        key: &NameKey,
        change: Option<NameChange>,
        token: u64,
    ) -> Option<Binding> {
        match (change, self.0.get(key)) {
            (Some(NameChange::Bind { binding }), bound)
                if bound.is_none_or(|bound| {
                    bound.session == binding.session && bound.token == NO_TOKEN
                }) =>
            {
                self.0.insert(key.clone(), Binding { token, ..binding });
            }
            (Some(NameChange::Rebind(binding)), bound)
                if bound.is_none_or(|bound| bound.token < binding.token) =>
            {
                self.0.insert(key.clone(), binding);
            }
            (Some(NameChange::Release(session)), Some(bound)) if bound.session == session => {
                self.0.remove(key);
            }
            _ => {}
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
