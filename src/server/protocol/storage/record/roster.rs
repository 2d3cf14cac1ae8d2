//! The record that holds a tenant's registered agents.

use serde::{Deserialize, Serialize};
use serde_bytes::ByteArray;
use weir_policy::access::Tenant;
use weir_policy::ids::PublicKey;
use weir_policy::roster::Roster;

use super::envelope::{Header, KIND_ROSTER, decode_record, encode_record, has_earlier_format};
use super::{RecordError, earlier};

#[derive(Serialize, Deserialize)]
struct StoredRoster<'a> {
    #[serde(borrow)]
    agents: Vec<RegisteredAgent<'a>>,
    tenant: Option<&'a str>,
}

#[derive(Serialize, Deserialize)]
struct RegisteredAgent<'a> {
    name: &'a str,
    public_key: ByteArray<32>,
}

/// Encodes a tenant's roster of agents, for stores that hold it as a single record. O(agents).
pub fn roster_to_bytes(tenant: &Tenant, roster: &Roster) -> Vec<u8> {
    let agents =
        roster.0.iter().map(|(name, key)| RegisteredAgent { name, public_key: key.0.into() });
    let stored = StoredRoster { agents: agents.collect(), tenant: Some(tenant.as_str()) };
    let size_hint = 80 * roster.0.len();
    encode_record(KIND_ROSTER, &Header::default(), &stored, size_hint)
}

/// Decodes a record written by [`roster_to_bytes`]. Earlier versions did not store the tenant.
/// O(agents).
///
/// # Errors
/// See [`RecordError`].
pub fn roster_from_bytes(bytes: &[u8]) -> Result<(Option<Tenant>, Roster), RecordError> {
    if has_earlier_format(bytes) {
        return Ok((None, earlier::decode_roster(bytes)?));
    }
    let (_, StoredRoster { agents, tenant }) = decode_record(KIND_ROSTER, None, bytes)?;
    let keys = agents
        .into_iter()
        .map(|agent| (agent.name.to_owned(), PublicKey(agent.public_key.into_array())));
    Ok((tenant.map(Tenant::new), Roster(keys.collect())))
}
