//! The public keys of a tenant's agents, in the hash `weir:agents:TENANT`.

use std::collections::BTreeMap;

use ::redis::cmd;
use weir_policy::access::Tenant;
use weir_policy::ids::PublicKey;
use weir_policy::roster::{Roster, RosterChange};

use super::connection::{RedisConnection, parse_reply};
use super::scan::scan_keys;
use crate::{Inventory, StorageError};

const KEY_PREFIX: &str = "weir:agents:";

/// Adds or removes an agent. Adding a name that is already there changes nothing.
pub(super) fn change_roster(
    connection: &mut RedisConnection,
    tenant: &Tenant,
    change: RosterChange,
) -> Result<(), StorageError> {
    let agents = agents_key(tenant);
    match change {
        RosterChange::Add(name, key) => {
            connection.write(cmd("HSETNX").arg(&agents).arg(name).arg(&key.0[..]))?;
        }
        RosterChange::Remove(name) => {
            connection.write(cmd("HDEL").arg(&agents).arg(name))?;
        }
    }
    Ok(())
}

pub(super) fn read_roster(
    connection: &mut RedisConnection,
    tenant: &Tenant,
) -> Result<Roster, StorageError> {
    let agents = agents_key(tenant);
    let stored: BTreeMap<String, Vec<u8>> =
        parse_reply(connection.query(cmd("HGETALL").arg(&agents))?)?;

    let keys = stored.into_iter().map(|(name, key)| Some((name, PublicKey(key.try_into().ok()?))));
    let roster = keys.collect::<Option<_>>().map(Roster);
    roster.ok_or_else(|| {
        StorageError::new(format!(
            "Redis key `{agents}` contains an invalid public key; delete it and register the \
             agents again"
        ))
    })
}

pub(super) fn read_all_rosters(
    connection: &mut RedisConnection,
) -> Result<Inventory<Roster>, StorageError> {
    let mut inventory = Inventory::default();
    for key in scan_keys(connection, &format!("{KEY_PREFIX}*"))? {
        let tenant = Tenant::new(&key[KEY_PREFIX.len()..]);
        let roster = read_roster(connection, &tenant)?;
        if !roster.0.is_empty() {
            inventory.by_tenant.insert(tenant, roster);
        }
    }
    Ok(inventory)
}

fn agents_key(tenant: &Tenant) -> String {
    format!("{KEY_PREFIX}{}", tenant.as_str())
}
