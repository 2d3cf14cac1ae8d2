//! The one budget for the memory that requests use outside sessions: decoded bodies and files,
//! copies of systems, results, responses and the frames of watches.
//!
//! A request reserves memory before it allocates it, and holds the [`Reservation`] as long as the
//! data. A reservation never waits, so requests that grow in steps cannot deadlock.
//!
//! The unused part of the budget caches factorizations. A reservation displaces them, so the cache
//! never makes a request fail.

use std::any::Any;
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use serde::{Deserialize, Serialize};
use weir_solver::advanced::ByteSize;

use crate::access::{Caller, Tenant};
use crate::ids::SessionId;
use crate::tenant_quota::SharedQuotas;

/// A reservation of at most this size is not charged, so that small requests always succeed. Like
/// socket buffers, they are bounded by the number of connections.
pub const UNCHARGED_BYTES: u64 = 64 << 10;

/// Returns the memory that backups may use on a node whose budget is `limit_bytes`.
///
/// The text of a session is much larger than the session. Under the default limits, the excess over
/// the budget fits into the memory that no limit assigns.
pub fn backup_limit(limit_bytes: u64) -> u64 {
    (limit_bytes / 2).saturating_mul(5)
}

/// A node's budget, and the charges against it.
#[derive(Debug)]
pub struct RequestMemory {
    limit_bytes: u64,
    quotas: SharedQuotas,
    used: Mutex<Usage>,
    /// Most recently used first.
    cache: Mutex<VecDeque<Cached>>,
}

/// Bounds the time of a lookup in the cache.
const MAX_CACHED: usize = 64;

#[derive(Debug)]
struct Cached {
    session: SessionId,
    value: Arc<dyn Any + Send + Sync>,
    bytes: u64,
}

type Usage = BTreeMap<Account, u64>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// The decoded form of a body, a message or a file.
    Input,
    /// A response and the work for it. Slow readers can hold it for long, so it leaves a quarter of
    /// the budget for input.
    Response,
    /// An administrator's export or import, which may exceed the budget up to [`backup_limit`].
    Backup,
}

/// A group of reservations that share a limit. A reservation is charged to all that apply to it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Account {
    /// All reservations. The limit is the budget.
    Node,
    /// All responses: three quarters of the budget.
    NodeResponses,
    /// The reservations of a tenant: half of the budget, or all of it for an administrator.
    Tenant(Tenant),
    /// The responses of a tenant: three quarters of its limit, and at most its `memory` quota.
    TenantResponses(Tenant),
    /// The reservations of the holders of a tenant's signed links: half of its limit for responses.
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
        Arc::new(Self { limit_bytes, quotas, used: Mutex::default(), cache: Mutex::default() })
    }

    /// Returns an empty reservation.
    pub fn reservation(self: &Arc<Self>, caller: Arc<Caller>, purpose: Purpose) -> Reservation {
        Reservation { budget: Arc::clone(self), caller, purpose, bytes: 0 }
    }

    fn cache(&self) -> MutexGuard<'_, VecDeque<Cached>> {
        self.cache.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Drops the cached values that no longer fit, and frees them outside the locks.
    fn trim_cache(&self) {
        let used = self.used().get(&Account::Node).copied().unwrap_or(0);
        let mut free = self.limit_bytes.saturating_sub(used);
        let mut cache = self.cache();
        let mut fitting = 0;
        for cached in cache.iter().take(MAX_CACHED) {
            if cached.bytes > free {
                break;
            }
            free -= cached.bytes;
            fitting += 1;
        }
        let _displaced = cache.split_off(fitting);
        drop(cache);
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

    /// Returns whether at least half of the caller's limit is unreserved.
    pub fn is_half_free(&self) -> bool {
        let free_bytes = self.free_bytes(&self.budget.used());
        free_bytes >= self.limit_bytes() / 2
    }

    /// Sets the size to `bytes`.
    ///
    /// # Errors
    /// Fails, and changes nothing, if the growth exceeds a limit.
    pub fn resize(&mut self, bytes: u64) -> Result<(), MemoryError> {
        let old = charge(self.bytes);
        let new = charge(bytes);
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
                if total > 0 {
                    used.insert(account, total);
                }
            }
        }
        if new > old {
            self.budget.trim_cache();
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

    /// Returns the value of this type that an earlier request for `session` has cached.
    pub fn cached<T: Any + Send + Sync>(&self, session: SessionId) -> Option<Arc<T>> {
        let cache = self.budget.cache();
        let mut of_session = cache.iter().filter(|cached| cached.session == session);
        of_session.find_map(|cached| Arc::clone(&cached.value).downcast().ok())
    }

    /// Caches `value`, which takes `bytes`, in place of the one of its type for `session`.
    pub fn cache<T: Any + Send + Sync>(&self, session: SessionId, value: Arc<T>, bytes: u64) {
        let mut cache = self.budget.cache();
        cache.retain(|cached| cached.session != session || !cached.value.is::<T>());
        cache.push_front(Cached { session, value, bytes });
        drop(cache);
        self.budget.trim_cache();
    }

    fn free_bytes(&self, used: &Usage) -> u64 {
        self.accounts().iter().fold(u64::MAX, |least, (account, limit)| {
            least.min(limit.saturating_sub(*used.get(account).unwrap_or(&0)))
        })
    }

    /// Returns the accounts that this is charged to, with their limits.
    fn accounts(&self) -> Vec<(Account, u64)> {
        let node = match self.purpose {
            Purpose::Input | Purpose::Response => self.budget.limit_bytes,
            Purpose::Backup => backup_limit(self.budget.limit_bytes),
        };
        let tenant = &self.caller.tenant;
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

/// Returns what a reservation of `bytes` adds to its accounts.
fn charge(bytes: u64) -> u64 {
    if bytes > UNCHARGED_BYTES { bytes } else { 0 }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reservations_displace_the_oldest_cached_values() {
        const MIB: u64 = 1 << 20;
        let budget = RequestMemory::new(4 * MIB, SharedQuotas::default());
        let mut memory = budget.reservation(Caller::anonymous(), Purpose::Input);
        let sessions = [1, 2].map(SessionId::from_bits);
        for (session, value) in [(0, 1_u8), (1, 2), (0, 3)] {
            memory.cache(sessions[session], Arc::new(value), MIB);
        }
        assert_eq!(memory.cached::<u16>(sessions[0]), None);
        for (size, expected) in [(2, [Some(3), Some(2)]), (3, [Some(3), None]), (4, [None; 2])] {
            memory.resize(size * MIB).unwrap();
            assert_eq!(
                sessions.map(|session| memory.cached::<u8>(session).as_deref().copied()),
                expected
            );
        }
    }
}
