//! The public keys of agents, in one file per tenant.

use std::collections::BTreeSet;
use std::io::ErrorKind;

use weir_policy::access::Tenant;
use weir_policy::roster::Roster;
use weir_protocol::storage::record::{RecordError, roster_from_bytes, roster_to_bytes};

use super::disk::{Disk, storage_error};
use crate::{Inventory, StorageError};

pub(super) const PREFIX: &str = "agents-";

pub(super) fn read(disk: &Disk, tenant: &Tenant) -> Result<Roster, StorageError> {
    let name = file_name(tenant);
    let record = match std::fs::read(disk.path(&name)) {
        Ok(record) => record,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Roster::default()),
        Err(error) => return Err(StorageError::new(error)),
    };
    let (_, roster) =
        roster_from_bytes(&record).map_err(|error| StorageError::new(describe(&name, &error)))?;
    Ok(roster)
}

pub(super) fn write(disk: &Disk, tenant: &Tenant, roster: &Roster) -> Result<(), StorageError> {
    disk.replace(&file_name(tenant), &roster_to_bytes(tenant, roster)).map_err(storage_error)
}

pub(super) fn read_all(
    disk: &Disk,
    known: &BTreeSet<Tenant>,
) -> Result<Inventory<Roster>, StorageError> {
    let names = disk.names().map_err(StorageError::new)?;
    let mut inventory = Inventory::default();
    for name in names.iter().filter(|name| is_file_name(name)) {
        let record = std::fs::read(disk.path(name)).map_err(StorageError::new)?;
        match roster_from_bytes(&record) {
            Ok((_, roster)) if roster.0.is_empty() => {}
            Ok((stated, roster)) => {
                match stated.iter().chain(known).find(|tenant| file_name(tenant) == *name) {
                    Some(tenant) => drop(inventory.by_tenant.insert(tenant.clone(), roster)),
                    None => inventory.add_without_tenant(&format!("the agent list `{name}`")),
                }
            }
            Err(error) => inventory.unreadable.push(describe(name, &error)),
        }
    }
    Ok(inventory)
}

/// Hashes the tenant's name, which may not be a valid file name.
fn file_name(tenant: &Tenant) -> String {
    format!("{PREFIX}{}", blake3::hash(tenant.as_str().as_bytes()))
}

/// Returns whether `name` is that of a roster, and not of its staged copy.
fn is_file_name(name: &str) -> bool {
    name.strip_prefix(PREFIX).is_some_and(|digest| blake3::Hash::from_hex(digest).is_ok())
}

fn describe(name: &str, error: &RecordError) -> String {
    if error.is_unsupported() {
        return format!("agent list `{name}`: {error}");
    }
    format!(
        "the agent list `{name}` in the store folder is corrupt; delete it and register the agents \
         again"
    )
}
