//! The load of a node and of each tenant, and the enforcement of their memory limits.
//!
//! Sessions reserve what they can predict beforehand (`demands`), and leave a margin for the rest. If
//! the limit is exceeded nevertheless, as after a quota has been lowered, the directory first waits for
//! ended and evicted sessions to release their memory. It then purges ended sessions, oldest first, and
//! evicts idle ones, largest first. As a last resort it stops the session that grew most recently: a
//! persisted session waits in the store for a node with capacity, and any other ends with the reason
//! `memory_budget`.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use actix::{Handler, MessageResult};
use weir_policy::access::Tenant;
use weir_policy::admission::{self, FreeCapacity, GrowthDecision, Load, Overload};
use weir_policy::ids::SessionId;
use weir_protocol::stream::frame::EndReason;
use weir_runtime::event::RemovalReason;
use weir_runtime::seeded_bug::SeededBug;
use weir_session::messages::{DepartedWorkDone, OverQuota, StopSession};

use super::SessionDirectory;
use super::entry::{DepartedWork, Entry};
use crate::messages::GetCapacity;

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
            let bytes = entry.memory.bytes();
            load.memory_bytes += bytes;
            if entry.is_purgeable() {
                load.ended_sessions += 1;
                load.purgeable_bytes += bytes;
            } else if entry.is_releasing() {
                load.releasing_bytes += bytes;
            } else if entry.eviction_waiters.is_some() {
                load.evicting_sessions += 1;
                load.evicting_bytes += bytes;
            } else if entry.is_evictable() {
                load.idle_sessions += 1;
                load.idle_bytes += bytes;
            }
        }

        for work in self.departed_work.iter().filter(|work| pool.contains(&work.tenant)) {
            let bytes = work.memory.bytes();
            load.memory_bytes += bytes;
            load.releasing_bytes += bytes;
        }
        load
    }

    /// Moves the memory of a session that is about to lose its entry to the work that still holds it.
    pub(super) fn charge_departed_work(&mut self, session: SessionId) {
        let Some(entry) = self.sessions.get(&session) else { return };
        let tenant = entry.handle.tenant.clone();
        let memory = Arc::clone(&entry.memory);
        self.departed_work.push(DepartedWork { session, tenant, memory });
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

    /// Enforces the memory limit of each pool in which a session has grown, and passes on any memory
    /// that has become free.
    pub(super) fn enforce_memory_limit(&mut self) {
        for (pool, mut grown) in std::mem::take(&mut self.grown_by_pool) {
            self.reduce_memory(&pool, &mut grown);
            if !grown.is_empty() {
                self.grown_by_pool.insert(pool, grown);
            }
        }
        self.serve_demands();
    }

    /// Reduces the memory usage of `pool` toward its limit by purging ended sessions, evicting idle
    /// ones and, as a last resort, stopping the last of the `grown` sessions. Returns early while
    /// memory is about to be released, and is called again once it has been.
    fn reduce_memory(&mut self, pool: &Pool, grown: &mut Vec<SessionId>) {
        let capacity = self.capacity_of(pool);
        while let Some(&session) = grown.last() {
            if self.memory.bytes() <= capacity.max_memory_bytes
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
                    self.stop_for_memory(session, pool, 0);
                }
            }
        }
    }

    /// Stops a session that `pool` cannot hold with `wanted_bytes` more than it has.
    pub(super) fn stop_for_memory(&mut self, session: SessionId, pool: &Pool, wanted_bytes: u64) {
        let limit_bytes = self.capacity_of(pool).max_memory_bytes;
        let Some(entry) = self.sessions.get_mut(&session) else { return };
        let needed_bytes = entry.memory.bytes() + wanted_bytes;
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
        self.departed_work.remove(position);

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
