//! [`Inventory`]: the rosters or the feeds of all tenants, for a backup.

use std::collections::BTreeMap;

use weir_policy::access::Tenant;

/// All that a store has of one kind.
///
/// A store files rosters and feeds under a digest of the tenant's name, and earlier versions did not
/// store the name itself. So the caller passes the tenants that it knows, and the store compares digests.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Inventory<T> {
    /// What each tenant has. No value is empty.
    pub by_tenant: BTreeMap<Tenant, T>,
    /// Describes each item that is damaged, or whose tenant is unknown.
    pub unreadable: Vec<String>,
}

impl<T> Inventory<T> {
    /// Records that no known tenant has the digest under which `item` is stored.
    pub(crate) fn add_without_tenant(&mut self, item: &str) {
        self.unreadable.push(format!(
            "{item} does not name its tenant; add that tenant under `quotas` in the access file"
        ));
    }
}
