//! The load of a node and of each tenant, and the enforcement of their memory limits.
//!
//! Under memory pressure, the directory first waits for ended and evicted sessions to release the memory held
//! by their in-flight work. It then purges ended sessions, oldest first, and evicts idle ones,
//! largest first. As a last resort it stops the session that grew most recently: a persisted
//! session waits in the store for a node with capacity, and any other ends with the reason
//! `memory_budget`. While waiting, the node may exceed its limit by the amount that is about to be
//! released. The same rules keep each tenant within its quotas.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use actix::{Handler, MessageResult};
use weir_policy::access::Tenant;
use weir_policy::admission::{self, FreeCapacity, GrowthDecision, Load, MemoryAllowance, Overload};
use weir_policy::ids::SessionId;
use weir_protocol::stream::frame::EndReason;
use weir_runtime::event::RemovalReason;
use weir_runtime::seeded_bug::SeededBug;
use weir_session::messages::{DepartedWorkDone, OverQuota, StopSession};

use super::SessionDirectory;
use super::entry::{DepartedWork, Entry};
use crate::messages::{GetCapacity, GetMemoryAllowance};

/// A set of sessions that share a capacity. Tenants sort first, so that a tenant's own sessions
/// make room before those of others.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Pool {
    Tenant(Tenant),
    Node,
}

impl SessionDirectory {
    pub(super) fn entries_in(&self, pool: &Pool) -> impl Iterator<Item = &Entry> {
        self.sessions.values().filter(|entry| pool.contains(&entry.handle.tenant))
    }

    /// Returns the sessions and memory of `pool`. O(sessions).
    pub(super) fn load(&self, pool: &Pool) -> Load {
        let mut load = Load::default();
        for entry in self.entries_in(pool) {
            // A tenant can reuse the slot of a session as soon as it has deleted it.
            let is_vacated = *pool != Pool::Node && entry.is_deleted;
            load.running_sessions += usize::from(entry.ended_at.is_none() && !is_vacated);
            load.memory_bytes += entry.memory_bytes;
            if entry.is_purgeable() {
                load.ended_sessions += 1;
                load.purgeable_bytes += entry.memory_bytes;
            } else if entry.is_releasing() {
                load.releasing_bytes += entry.memory_bytes;
            } else if entry.eviction_waiters.is_some() {
                load.evicting_sessions += 1;
                load.evicting_bytes += entry.memory_bytes;
            } else if entry.is_evictable() {
                load.idle_sessions += 1;
                load.idle_bytes += entry.memory_bytes;
            }
        }

        for work in self.departed_work.iter().filter(|work| pool.contains(&work.tenant)) {
            load.memory_bytes += work.memory_bytes;
            load.releasing_bytes += work.memory_bytes;
        }
        load
    }

    /// Moves the memory of a session that is about to lose its entry to the work that still holds it.
    pub(super) fn charge_departed_work(&mut self, session: SessionId) {
        let Some(entry) = self.sessions.get_mut(&session) else { return };
        let tenant = entry.handle.tenant.clone();
        let memory_bytes = std::mem::take(&mut entry.memory_bytes);
        self.departed_work.push(DepartedWork { session, tenant, memory_bytes });
    }

    pub(super) fn free_capacity(&self) -> FreeCapacity {
        let load = self.load(&Pool::Node);
        let active =
            self.running_sessions.saturating_sub(load.idle_sessions + load.evicting_sessions);
        let used_bytes = load.unreclaimable_bytes();
        FreeCapacity {
            sessions: self.capacity.max_running_sessions.saturating_sub(active) as u64,
            bytes: self.capacity.max_memory_bytes.saturating_sub(used_bytes),
        }
    }

    /// Returns the limit of `pool` that keeps out a session of `needed_bytes`.
    pub(super) fn overload(&self, pool: &Pool, needed_bytes: u64) -> Overload {
        let capacity = self.capacity_of(pool);
        let limit_bytes = capacity.max_memory_bytes;
        let free_bytes = limit_bytes.saturating_sub(self.load(pool).memory_bytes);
        pool.error(if needed_bytes <= free_bytes {
            Overload::Sessions { limit: capacity.max_running_sessions }
        } else {
            Overload::Memory { needed_bytes, free_bytes, limit_bytes }
        })
    }

    /// Makes `session` the first to be stopped if its node or its tenant is over the memory limit.
    pub(super) fn record_growth(&mut self, session: SessionId) {
        let tenant =
            self.sessions.get(&session).and_then(|entry| self.tenant_pool(&entry.handle.tenant));
        for pool in tenant.into_iter().chain([Pool::Node]) {
            let grown = self.grown_by_pool.entry(pool).or_default();
            grown.retain(|&other| other != session);
            grown.push(session);
        }
    }

    /// Enforces the memory limit of each pool in which a session has grown.
    pub(super) fn enforce_memory_limit(&mut self) {
        for (pool, mut grown) in std::mem::take(&mut self.grown_by_pool) {
            self.reduce_memory(&pool, &mut grown);
            if !grown.is_empty() {
                self.grown_by_pool.insert(pool, grown);
            }
        }
    }

    /// Reduces the memory usage of `pool` toward its limit by purging ended sessions, evicting idle
    /// ones and, as a last resort, stopping the last of the `grown` sessions. Returns early while
    /// memory is about to be released, and is called again once it has been.
    fn reduce_memory(&mut self, pool: &Pool, grown: &mut Vec<SessionId>) {
        let capacity = self.capacity_of(pool);
        while let Some(&session) = grown.last() {
            if self.memory_bytes <= capacity.max_memory_bytes
                || self.environment.has_seeded_bug(SeededBug::IgnoresMemoryLimit)
            {
                // Fast path for the common case, because `load` scans all sessions.
                grown.clear();
                return;
            }
            match admission::decide_after_growth(self.load(pool), capacity) {
                GrowthDecision::Fits => grown.clear(),
                GrowthDecision::AwaitRelease => return,
                GrowthDecision::PurgeOldestEnded => self.purge_oldest_ended(pool),
                GrowthDecision::EvictLargestIdle => self.evict_largest_idle(pool),
                GrowthDecision::EndSession => {
                    grown.pop();
                    self.stop_for_memory(session, pool);
                }
            }
        }
    }

    fn stop_for_memory(&mut self, session: SessionId, pool: &Pool) {
        let limit_bytes = self.capacity_of(pool).max_memory_bytes;
        let Some(entry) = self.sessions.get_mut(&session) else { return };
        let needed_bytes = entry.memory_bytes;
        let is_first_stop = entry.stopped_at_bytes.replace(needed_bytes).is_none();
        let overload = pool.error(Overload::Memory { needed_bytes, free_bytes: 0, limit_bytes });
        let handle = Arc::clone(&entry.handle);
        if is_first_stop && let Overload::Quota(error) = overload {
            handle.address.do_send(OverQuota(error));
            self.count_exceeded_quota(overload);
        }
        handle.address.do_send(StopSession(EndReason::MemoryBudget));
    }

    /// Purges the oldest ended session of the tenant that has the most, so that one tenant's solves
    /// do not displace another's results.
    pub(super) fn purge_oldest_ended(&mut self, pool: &Pool) {
        let purgeable = || self.entries_in(pool).filter(|entry| entry.is_purgeable());
        let mut counts: BTreeMap<&Tenant, usize> = BTreeMap::new();
        for entry in purgeable() {
            *counts.entry(&entry.handle.tenant).or_default() += 1;
        }

        let rank = |entry: &Entry| {
            let largest_count_first = Reverse(counts[&entry.handle.tenant]);
            (largest_count_first, entry.ended_at, entry.open_order, entry.handle.session)
        };
        let oldest = purgeable().map(rank).min();
        if let Some((.., session)) = oldest {
            self.remove(session, RemovalReason::Purged);
        }
    }
}

impl Handler<DepartedWorkDone> for SessionDirectory {
    type Result = ();

    fn handle(&mut self, DepartedWorkDone(session): DepartedWorkDone, _: &mut Self::Context) {
        let position = self.departed_work.iter().position(|work| work.session == session);
        let Some(position) = position else { return };
        self.memory_bytes -= self.departed_work.remove(position).memory_bytes;

        self.enforce_memory_limit();
        self.admit_queued();
    }
}

impl Handler<GetCapacity> for SessionDirectory {
    type Result = MessageResult<GetCapacity>;

    fn handle(&mut self, _: GetCapacity, _: &mut Self::Context) -> Self::Result {
        MessageResult(self.free_capacity())
    }
}

impl Handler<GetMemoryAllowance> for SessionDirectory {
    type Result = MessageResult<GetMemoryAllowance>;

    fn handle(&mut self, message: GetMemoryAllowance, _: &mut Self::Context) -> Self::Result {
        let GetMemoryAllowance(session) = message;
        // The memory of an idle or ending session already counts as reclaimable.
        let is_active = |entry: &&Entry| {
            !entry.is_idle && !entry.is_terminating() && entry.eviction_waiters.is_none()
        };
        let entry = self.sessions.get(&session);
        let own_bytes = entry.filter(is_active).map_or(0, |entry| entry.memory_bytes);
        let allowance_in = |pool: Pool| {
            let other_bytes = self.load(&pool).unreclaimable_bytes().saturating_sub(own_bytes);
            let limit_bytes = self.capacity_of(&pool).max_memory_bytes;
            let free_bytes = limit_bytes.saturating_sub(other_bytes);
            MemoryAllowance { free_bytes, limit_bytes, is_quota: pool != Pool::Node }
        };

        let node = allowance_in(Pool::Node);
        let tenant =
            entry.and_then(|entry| self.tenant_pool(&entry.handle.tenant)).map(allowance_in);
        match tenant {
            Some(tenant) if tenant.free_bytes < node.free_bytes => MessageResult(tenant),
            Some(_) | None => MessageResult(node),
        }
    }
}
