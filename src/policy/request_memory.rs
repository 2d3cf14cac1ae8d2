//! The one budget for the memory that requests use outside sessions: decoded bodies and files,
//! copies of systems, results, responses and the frames of watches.
//!
//! A request reserves memory before it allocates it, and holds the [`Reservation`] as long as the
//! data. A reservation never waits, so requests that grow in steps cannot deadlock.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use serde::{Deserialize, Serialize};
use weir_solver::advanced::ByteSize;

use crate::policy::access::{Caller, Tenant};
use crate::policy::tenant_quota::SharedQuotas;

/// A reservation of at most this size is not charged, so that small requests always succeed. Like
/// socket buffers, they are bounded by the number of connections.
pub const UNCHARGED_BYTES: u64 = 64 << 10;

/// A node's budget, and the charges against it.
#[derive(Debug)]
pub struct RequestMemory {
    limit_bytes: u64,
    quotas: SharedQuotas,
    used: Mutex<Usage>,
}

type Usage = BTreeMap<Account, u64>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// The decoded form of a body, a message or a file.
    Input,
    /// A response and the work for it. Slow readers can hold it for long, so it leaves a quarter of
    /// the budget for input.
    Response,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Account {
    Node,
    NodeResponses,
    Tenant(Tenant),
    TenantResponses(Tenant),
    Links(Tenant),
}

/// Memory that returns to the budget when this is dropped.
#[derive(Debug)]
pub struct Reservation {
    budget: Arc<RequestMemory>,
    caller: Arc<Caller>,
    purpose: Purpose,
    bytes: u64,
}

/// A request needs more memory than is free.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error(
    "the request needs {}, but only {} of the caller's {} for requests are free",
    ByteSize(*needed_bytes), ByteSize(*free_bytes), ByteSize(*limit_bytes)
)]
pub struct MemoryError {
    pub needed_bytes: u64,
    pub free_bytes: u64,
    pub limit_bytes: u64,
}

impl MemoryError {
    /// Returns whether the request exceeds the limit by itself, so that a retry cannot succeed.
    pub fn is_permanent(self) -> bool {
        self.needed_bytes > self.limit_bytes
    }
}

impl RequestMemory {
    pub fn new(limit_bytes: u64, quotas: SharedQuotas) -> Arc<Self> {
        Arc::new(Self { limit_bytes, quotas, used: Mutex::default() })
    }

    /// Returns an empty reservation.
    pub fn reservation(self: &Arc<Self>, caller: Arc<Caller>, purpose: Purpose) -> Reservation {
        Reservation { budget: Arc::clone(self), caller, purpose, bytes: 0 }
    }

    fn used(&self) -> MutexGuard<'_, Usage> {
        // Poisoning is harmless: no panic can leave the map partly modified.
        self.used.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Reservation {
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns the size that this could reach if there were no other reservation.
    pub fn limit_bytes(&self) -> u64 {
        self.accounts().iter().fold(u64::MAX, |least, (_, limit)| least.min(*limit))
    }

    /// Sets the size to `bytes`.
    ///
    /// # Errors
    /// Fails, and changes nothing, if the growth exceeds a limit.
    pub fn resize(&mut self, bytes: u64) -> Result<(), MemoryError> {
        let (old, new) = (charge(self.bytes), charge(bytes));
        if old != new {
            let mut used = self.budget.used();
            let free_bytes = self.free_bytes(&used).saturating_add(old);
            if new > free_bytes {
                return Err(MemoryError {
                    needed_bytes: new,
                    free_bytes,
                    limit_bytes: self.limit_bytes(),
                });
            }
            for (account, _) in self.accounts() {
                let total = used.remove(&account).unwrap_or(0) - old + new;
                used.extend((total > 0).then_some((account, total)));
            }
        }
        self.bytes = bytes;
        Ok(())
    }

    /// Adds `bytes`.
    ///
    /// # Errors
    /// Fails like [`resize`](Self::resize).
    pub fn grow(&mut self, bytes: u64) -> Result<(), MemoryError> {
        self.resize(self.bytes.saturating_add(bytes))
    }

    /// Adds up to `bytes`, but at most half of what is free, for a solver that adapts to its limit.
    /// Returns the amount added.
    ///
    /// # Errors
    /// Fails if almost nothing is free.
    pub fn grow_up_to(&mut self, bytes: u64) -> Result<u64, MemoryError> {
        let free_bytes = self.free_bytes(&self.budget.used());
        let granted = bytes.min(free_bytes.max(UNCHARGED_BYTES) / 2);
        self.grow(granted).map(|()| granted)
    }

    /// Returns all but `bytes` to the budget.
    pub fn shrink_to(&mut self, bytes: u64) {
        self.resize(bytes.min(self.bytes)).expect("only growth can fail");
    }

    fn free_bytes(&self, used: &Usage) -> u64 {
        self.accounts().iter().fold(u64::MAX, |least, (account, limit)| {
            least.min(limit.saturating_sub(*used.get(account).unwrap_or(&0)))
        })
    }

    /// Returns the accounts that this is charged to, with their limits.
    fn accounts(&self) -> Vec<(Account, u64)> {
        let (node, tenant) = (self.budget.limit_bytes, &self.caller.tenant);
        // Without authentication, every caller is an administrator.
        let share = if self.caller.can_access_all() { node } else { node / 2 };
        let quota = self.budget.quotas.get(tenant).memory_bytes.unwrap_or(u64::MAX);
        let responses = quota.min(share / 4 * 3);
        let mut accounts = vec![(Account::Node, node), (Account::Tenant(tenant.clone()), share)];
        if self.purpose == Purpose::Response {
            accounts.push((Account::NodeResponses, node / 4 * 3));
            accounts.push((Account::TenantResponses(tenant.clone()), responses));
        }
        if self.caller.session_scope.is_some() {
            accounts.push((Account::Links(tenant.clone()), responses / 2));
        }
        accounts
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.shrink_to(0);
    }
}

fn charge(bytes: u64) -> u64 {
    if bytes > UNCHARGED_BYTES { bytes } else { 0 }
}
