//! The registered keys of agents in a backup: all those of a tenant, and those of a session's agents.
//!
//! Keys belong to the tenant, but a session that was restored by itself would without them accept
//! unsigned reports under names that had to sign.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use weir_policy::access::Tenant;
use weir_policy::ids::PublicKey;
use weir_policy::reports::membership::Membership;
use weir_policy::roster::Roster;

use super::error::BackupError;
use super::file::ItemKind;
use crate::costs::MAX_NAME_BYTES;
use crate::values::keys::{Hex, VerifyingKey};

/// The registered keys of one tenant, as a line of a backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(inline)]
pub struct BackupRoster {
    #[schemars(with = "String", extend("const" = "agent_keys"))]
    r#type: ItemKind,
    pub tenant: String,
    keys: Vec<BackupAgentKey>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(inline)]
pub(crate) struct BackupAgentKey {
    name: String,
    public_key: Hex<32>,
}

impl BackupRoster {
    pub fn new(tenant: &Tenant, roster: &Roster) -> Self {
        let keys = roster.0.iter().map(BackupAgentKey::new).collect();
        Self { r#type: ItemKind::AgentKeys, tenant: tenant.as_str().to_owned(), keys }
    }

    /// Encodes the keys as one line of JSON.
    pub fn to_line(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("a roster has only string keys")
    }
}

impl BackupAgentKey {
    fn new((name, key): (&String, &PublicKey)) -> Self {
        Self { name: name.clone(), public_key: Hex(key.0) }
    }
}

/// Decodes and validates the keys of a tenant. O(keys²).
///
/// # Errors
/// [`BackupError::InvalidItem`].
pub fn decode_roster(line: &[u8]) -> Result<(Tenant, Roster), BackupError> {
    let invalid = |reason: String| BackupError::invalid_item("list of keys", reason);
    let BackupRoster { r#type, tenant, keys } =
        serde_json::from_slice(line).map_err(|error| invalid(error.to_string()))?;
    if r#type != ItemKind::AgentKeys {
        return Err(invalid("expected the `type` `agent_keys`".to_owned()));
    }
    Ok((Tenant::new(&tenant), to_roster(keys).map_err(invalid)?))
}

/// Returns the keys that `roster` has for `members`, which include all agents with values.
pub(crate) fn encode_agent_keys(roster: &Roster, members: &Membership) -> Vec<BackupAgentKey> {
    let of_members = roster.0.iter().filter(|(name, _)| members.state(name).is_some());
    of_members.map(BackupAgentKey::new).collect()
}

/// Checks that each key is valid, and belongs to a different one of `members`.
pub(crate) fn decode_agent_keys(
    keys: Vec<BackupAgentKey>,
    members: &Membership,
) -> Result<Roster, BackupError> {
    let invalid = |reason: &str| BackupError::invalid(format!("`agent_keys`: {reason}"));
    if keys.iter().any(|key| members.state(&key.name).is_none()) {
        return Err(invalid("expected only the names of the session's agents"));
    }
    to_roster(keys).map_err(|reason| invalid(&reason))
}

fn to_roster(keys: Vec<BackupAgentKey>) -> Result<Roster, String> {
    let mut roster = Roster::default();
    for BackupAgentKey { name, public_key } in keys {
        if !(1..=MAX_NAME_BYTES).contains(&name.len()) || roster.0.contains_key(&name) {
            return Err(format!("expected distinct names of 1 to {MAX_NAME_BYTES} bytes"));
        }
        VerifyingKey::try_from(public_key).map_err(|error| error.to_string())?;
        let key = PublicKey(public_key.0);
        roster.admit(&name, key).map_err(|error| error.to_string())?;
        roster.0.insert(name, key);
    }
    Ok(roster)
}
