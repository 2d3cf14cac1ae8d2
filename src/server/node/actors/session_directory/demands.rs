//! The memory that running sessions ask for before they grow.
//!
//! The directory makes room as it does for a new session, and the session waits meanwhile. A demand
//! that no eviction can satisfy is denied. The session is stopped only if its solver cannot do
//! without that memory.

use std::sync::Arc;

use actix::Handler;
use weir_policy::admission::{self, Admission, Capacity, Overload};
use weir_policy::ids::SessionId;
use weir_policy::session_memory::{MemoryDemand, MemoryDenial};
use weir_session::handle::SessionHandle;
use weir_session::messages::{MakeRoom, RoomMade};

use super::{Pool, SessionDirectory};

/// A demand that waits for sessions that are ending or being evicted. A session has at most one.
pub(super) struct WaitingDemand {
    handle: Arc<SessionHandle>,
    demand: MemoryDemand,
}

enum Room {
    Free,
    Pending,
    Lacking(Pool),
}

impl SessionDirectory {
    /// Replies to the waiting demands that can be decided now, oldest first.
    pub(super) fn serve_demands(&mut self) {
        for waiting in std::mem::take(&mut self.demands) {
            let WaitingDemand { handle, demand } = &waiting;
            let result = match self.make_room(handle, *demand) {
                Room::Free => Ok(()),
                Room::Lacking(pool) => Err(self.deny(handle.session, &pool, *demand)),
                Room::Pending => {
                    self.demands.push(waiting);
                    continue;
                }
            };
            handle.address.do_send(RoomMade(result));
        }
    }

    /// Purges and evicts sessions until `demand` fits into its tenant's quota and the node's limit.
    fn make_room(&mut self, handle: &Arc<SessionHandle>, demand: MemoryDemand) -> Room {
        // A session that is leaving must get its reply at once, because its solve waits for that.
        let entry = self.sessions.get(&handle.session);
        if !entry.is_some_and(|entry| Arc::ptr_eq(&entry.handle, handle) && entry.is_staying()) {
            return Room::Lacking(Pool::Node);
        }

        for pool in self.tenant_pool(&handle.tenant).into_iter().chain([Pool::Node]) {
            let capacity = self.capacity_for(&pool, demand);
            loop {
                match admission::admit(self.load(&pool), capacity, demand.bytes) {
                    Admission::Admit => break,
                    Admission::PurgeOldestEnded => self.purge_oldest_ended(&pool),
                    Admission::EvictLargestIdle => self.evict_largest_idle(&pool),
                    Admission::AwaitRelease => return Room::Pending,
                    Admission::Reject(_) => return Room::Lacking(pool),
                }
            }
        }
        Room::Free
    }

    /// Returns the part of the capacity of `pool` that `demand` may fill.
    fn capacity_for(&self, pool: &Pool, demand: MemoryDemand) -> Capacity {
        let limit_bytes = self.capacity_of(pool).max_memory_bytes;
        Capacity {
            max_running_sessions: usize::MAX,
            max_ended_sessions: usize::MAX,
            max_memory_bytes: limit_bytes - demand.claim.margin(limit_bytes),
        }
    }

    /// Denies a demand, and stops its session if that cannot continue with what is available.
    fn deny(&mut self, session: SessionId, pool: &Pool, demand: MemoryDemand) -> MemoryDenial {
        let used_bytes = self.load(pool).unreclaimable_bytes();
        let available_bytes =
            self.capacity_for(pool, demand).max_memory_bytes.saturating_sub(used_bytes);
        let is_staying = self.sessions.get(&session).is_some_and(|entry| entry.is_staying());
        if is_staying && available_bytes < demand.least_bytes {
            self.stop_for_memory(session, pool, demand.bytes);
        }

        let overload = pool.error(Overload::Memory {
            needed_bytes: demand.bytes,
            free_bytes: available_bytes,
            limit_bytes: self.capacity_of(pool).max_memory_bytes,
        });
        MemoryDenial { overload, available_bytes }
    }
}

impl Handler<MakeRoom> for SessionDirectory {
    type Result = ();

    fn handle(&mut self, MakeRoom { session, demand }: MakeRoom, _: &mut Self::Context) {
        // The entry exists, because a session reports its end after this message.
        let Some(entry) = self.sessions.get(&session) else { return };
        self.demands.push(WaitingDemand { handle: Arc::clone(&entry.handle), demand });
        self.serve_demands();
    }
}
