//! The agents that may report costs: which name has which key, and who may join them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::ids::PublicKey;

/// Most agents of a tenant, or of a list.
pub const MAX_ROSTER_SIZE: usize = 1_024;

/// Keys by the names of their agents.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Roster(pub BTreeMap<String, PublicKey>);

/// To make a change twice is the same as to make it once.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RosterChange {
    /// Does nothing if the name has a key already.
    Add(String, PublicKey),
    Remove(String),
}

/// Why an agent cannot join or leave.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RosterError {
    #[error("another key has this name")]
    NameTaken,
    #[error("this key has the name `{0}`")]
    KeyTaken(String),
    #[error("there are {MAX_ROSTER_SIZE} agents already")]
    Full,
    #[error("the agents of this server are those of its list")]
    ReadOnly,
}

impl Roster {
    /// Whether this agent is a member, or may become one. O(agents).
    ///
    /// # Errors
    /// Another agent has its name or its key, or there is no room.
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
