//! The registered keys of a session's agents in a backup. Keys belong to the tenant, but a session
//! that was restored without them would accept unsigned reports under names that had to sign.

use serde::{Deserialize, Serialize};
use weir_policy::ids::PublicKey;
use weir_policy::reports::membership::Membership;
use weir_policy::roster::Roster;

use super::error::BackupError;
use crate::values::keys::{Hex, VerifyingKey};

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct BackupAgentKey {
    name: String,
    public_key: Hex<32>,
}

/// Returns the keys that `roster` has for `members`, which include all agents with values.
pub(crate) fn encode_agent_keys(roster: &Roster, members: &Membership) -> Vec<BackupAgentKey> {
    let of_members = roster.0.iter().filter(|(name, _)| members.state(name).is_some());
    let keys =
        of_members.map(|(name, key)| BackupAgentKey { name: name.clone(), public_key: Hex(key.0) });
    keys.collect()
}

/// Checks that each key is valid, and belongs to a different one of `members`.
pub(crate) fn decode_agent_keys(
    keys: Vec<BackupAgentKey>,
    members: &Membership,
) -> Result<Roster, BackupError> {
    let invalid = |reason: &str| BackupError::invalid(format!("`agent_keys`: {reason}"));
    let mut roster = Roster::default();
    for BackupAgentKey { name, public_key } in keys {
        if members.state(&name).is_none() || roster.0.contains_key(&name) {
            return Err(invalid("expected each name once, and only those of the session's agents"));
        }
        VerifyingKey::try_from(public_key).map_err(|error| invalid(&error.to_string()))?;
        let key = PublicKey(public_key.0);
        roster.admit(&name, key).map_err(|error| invalid(&error.to_string()))?;
        roster.0.insert(name, key);
    }
    Ok(roster)
}
