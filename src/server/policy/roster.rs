//! The roster of agents that may report costs: their names and public keys, and the rules for
//! registering.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::ids::PublicKey;

/// Maximum number of agents per tenant, or in an `--agents` file.
pub const MAX_ROSTER_SIZE: usize = 1_024;

/// The public keys of agents, by name.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Roster(pub BTreeMap<String, PublicKey>);

/// An idempotent addition to or removal from the list of agents that may report entries of `b`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RosterChange {
    /// Adds an agent, unless the name is already registered.
    Add(String, PublicKey),
    Remove(String),
}

/// Why an agent cannot be registered or removed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum RosterError {
    #[error("the agent name is registered with a different public key")]
    NameTaken,
    #[error("the public key is already registered to agent `{0}`")]
    KeyTaken(String),
    #[error("the limit of {MAX_ROSTER_SIZE} agents is reached")]
    Full,
    #[error("the agent list is read-only because the server was started with `--agents`")]
    ReadOnly,
}

impl Roster {
    /// Checks that the agent is already registered or can be. O(agents).
    ///
    /// # Errors
    /// Fails if another agent has the same name or key, or if the roster is full.
    pub fn admit(&self, name: &str, key: PublicKey) -> Result<(), RosterError> {
        match (self.0.get(name), self.0.iter().find(|(_, existing)| **existing == key)) {
            (Some(existing), _) if *existing == key => Ok(()),
            (Some(_), _) => Err(RosterError::NameTaken),
            (None, Some((other, _))) => Err(RosterError::KeyTaken(other.clone())),
            (None, None) if self.0.len() >= MAX_ROSTER_SIZE => Err(RosterError::Full),
            (None, None) => Ok(()),
        }
    }

    pub fn apply(&mut self, change: RosterChange) {
        match change {
            RosterChange::Add(name, key) => drop(self.0.entry(name).or_insert(key)),
            RosterChange::Remove(name) => drop(self.0.remove(&name)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_roster_admits_only_members_until_one_leaves() {
        let key = |name: &str| PublicKey(blake3::hash(name.as_bytes()).into());
        let mut roster = Roster(
            (0..MAX_ROSTER_SIZE)
                .map(|index| (index.to_string(), key(&index.to_string())))
                .collect(),
        );
        assert_eq!(roster.admit("7", key("7")), Ok(()));
        assert_eq!(roster.admit("new", key("new")), Err(RosterError::Full));
        roster.apply(RosterChange::Remove("7".into()));
        assert_eq!(roster.admit("new", key("new")), Ok(()));
    }
}
