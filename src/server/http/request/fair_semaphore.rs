//! A semaphore of which no single tenant can take all permits.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError, Weak};

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use weir_policy::tenant_quota::Share;

/// A node-wide pool of permits. A tenant may hold a part of them, and its signed links half of that
/// part. A request that exceeds its share waits there, so it does not delay other tenants.
#[derive(Debug)]
pub struct FairSemaphore {
    node: Arc<Semaphore>,
    per_tenant: usize,
    /// The shares that are in use. Permits and waiting requests keep them alive.
    shares: Mutex<BTreeMap<Share, Weak<Semaphore>>>,
}

/// Permits of a [`FairSemaphore`], which return to it when this is dropped.
#[derive(Debug)]
pub struct FairPermit(Vec<OwnedSemaphorePermit>);

impl FairSemaphore {
    pub fn new(permits: usize, per_tenant: usize) -> Self {
        Self { node: Arc::new(Semaphore::new(permits)), per_tenant, shares: Mutex::default() }
    }

    /// Creates a semaphore that allows each tenant `per_tenant` permits, and has one to spare for
    /// the others.
    pub(crate) fn with_spare(per_tenant: usize) -> Self {
        Self::new(per_tenant + 1, per_tenant)
    }

    /// Takes `count` permits, unless the node or `share` has fewer left.
    pub(crate) fn try_acquire(&self, share: &Share, count: usize) -> Option<FairPermit> {
        let count = u32::try_from(count).ok()?;
        let levels = self.levels(share).into_iter();
        let permits = levels.map(|level| level.try_acquire_many_owned(count).ok());
        permits.collect::<Option<_>>().map(FairPermit)
    }

    /// Waits for `count` permits. A request for more than all of `share` gets all of it.
    pub async fn acquire(&self, share: &Share, count: usize) -> FairPermit {
        let count = u32::try_from(count.min(self.size_of(share))).unwrap_or(u32::MAX);
        let mut permits = vec![];
        for level in self.levels(share) {
            let permit = level.acquire_many_owned(count).await;
            permits.push(permit.expect("this semaphore is never closed"));
        }
        FairPermit(permits)
    }

    /// Returns the number of permits that `share` may hold.
    pub(crate) fn size_of(&self, share: &Share) -> usize {
        if share.is_link { self.per_tenant.div_ceil(2) } else { self.per_tenant }
    }

    /// Returns the semaphores that `share` takes its permits from, smallest first.
    fn levels(&self, share: &Share) -> Vec<Arc<Semaphore>> {
        // Poisoning is harmless: no panic can leave the map partly modified.
        let mut shares = self.shares.lock().unwrap_or_else(PoisonError::into_inner);
        let mut semaphore_of = |share: Share| {
            shares.get(&share).and_then(Weak::upgrade).unwrap_or_else(|| {
                shares.retain(|_, semaphore| semaphore.strong_count() > 0);
                let semaphore = Arc::new(Semaphore::new(self.size_of(&share)));
                shares.insert(share, Arc::downgrade(&semaphore));
                semaphore
            })
        };
        let links = share.is_link.then(|| semaphore_of(share.clone()));
        let tenant = semaphore_of(Share { is_link: false, ..share.clone() });
        links.into_iter().chain([tenant, Arc::clone(&self.node)]).collect()
    }
}

impl FairPermit {
    pub fn count(&self) -> usize {
        self.0.first().map_or(0, OwnedSemaphorePermit::num_permits)
    }

    /// Adds the permits of `other`, which must belong to the same semaphore and share.
    pub fn merge(&mut self, other: Self) {
        for (permit, other) in self.0.iter_mut().zip(other.0) {
            permit.merge(other);
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use weir_policy::access::Tenant;

    use super::*;

    fn share(tenant: &str, is_link: bool) -> Share {
        Share { tenant: Tenant::new(tenant), is_link }
    }

    #[test]
    fn links_leave_permits_for_their_tenant_and_tenants_for_each_other() {
        let semaphore = FairSemaphore::new(8, 4);
        let take_all =
            |share: Share| Vec::from_iter(std::iter::from_fn(|| semaphore.try_acquire(&share, 1)));
        let shares = [share("a", true), share("a", false), share("b", false), share("c", false)];
        let permits = shares.map(take_all);
        assert_eq!(permits.each_ref().map(Vec::len), [2, 2, 4, 0]);
        drop(permits);
        assert_eq!(take_all(share("c", false)).len(), 4);
        assert_eq!(semaphore.shares.lock().unwrap().len(), 1, "unused shares must be dropped");
    }

    #[test]
    fn oversized_request_takes_its_whole_share_and_delays_only_its_tenant() {
        let semaphore = FairSemaphore::new(8, 4);
        let a = share("a", false);
        let oversized = semaphore.acquire(&a, usize::MAX).now_or_never().unwrap();
        let mut waiting = Box::pin(semaphore.acquire(&a, 3));
        assert!(waiting.as_mut().now_or_never().is_none());
        assert!(semaphore.acquire(&share("b", false), 4).now_or_never().is_some());
        drop(oversized);
        assert_eq!(waiting.now_or_never().map(|permit| permit.count()), Some(3));
    }
}
