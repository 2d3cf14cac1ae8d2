//! Admission control: decides whether a node accepts another session, and how to free capacity for
//! it.
//!
//! Ended sessions are purged first. If that is not enough, idle durable sessions are evicted to the
//! store.

use serde::{Deserialize, Serialize};
use weir_solver::advanced::ByteSize;

use crate::tenant_quota::{QuotaError, QuotaKind};

/// Number of length-n vectors that a session may hold besides the system, `x` and the residual: the
/// subscribers' view, the published state, a pending change in `x`, and the five vectors of an
/// iteration on a correction.
pub const SESSION_VECTORS: u64 = 8;

/// The session counts and memory usage of a node, or of one tenant on it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Load {
    pub running_sessions: usize,
    pub ended_sessions: usize,
    /// Number of running sessions that are idle and can be evicted.
    pub idle_sessions: usize,
    /// Number of running sessions that are being evicted.
    pub evicting_sessions: usize,
    pub memory_bytes: u64,
    /// Part of `memory_bytes` used by ended sessions that can be purged.
    pub purgeable_bytes: u64,
    /// Part of `memory_bytes` used by sessions that can be evicted.
    pub idle_bytes: u64,
    /// Part of `memory_bytes` used by sessions that are being evicted.
    pub evicting_bytes: u64,
    /// Part of `memory_bytes` used by ended or ending sessions whose solve has not yet returned
    /// from a worker.
    pub releasing_bytes: u64,
}

impl Load {
    /// Returns the memory that remains in use after every possible purge, eviction and release.
    pub fn unreclaimable_bytes(self) -> u64 {
        let pending_bytes = self.evicting_bytes + self.releasing_bytes;
        self.memory_bytes - self.purgeable_bytes - self.idle_bytes - pending_bytes
    }
}

/// The limits on sessions and memory of a node, or of one tenant on it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Capacity {
    pub max_running_sessions: usize,
    pub max_ended_sessions: usize,
    pub max_memory_bytes: u64,
}

/// Whether a node accepts a new session, rejects it as overloaded, or must first free capacity by
/// purging or evicting other sessions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Admission {
    Admit,
    /// Purge the session that ended first, then retry.
    PurgeOldestEnded,
    /// Evict the idle session that uses the most memory, then retry.
    EvictLargestIdle,
    /// Retry when a session that is ending or being evicted has freed its capacity.
    AwaitRelease,
    Reject(Overload),
}

/// The limit that a new session or stream would exceed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Overload {
    #[error("{}", describe_session_limit(*limit))]
    Sessions { limit: usize },
    #[error(
        "the limit on open streams ({limit}) is reached; retry later, close a stream, or increase \
         `--max-streams`"
    )]
    Streams { limit: usize },
    #[error(
        "the session needs {}, but only {} of {} are \
         free; delete unused sessions or increase `--max-memory`", ByteSize(*needed_bytes), ByteSize(*free_bytes), ByteSize(*limit_bytes)
    )]
    Memory { needed_bytes: u64, free_bytes: u64, limit_bytes: u64 },
    #[error(transparent)]
    Quota(QuotaError),
    #[error(
        "the session would add {} to the {} that this node has stored, but the limit is {}",
        ByteSize(*needed_bytes), ByteSize(*stored_bytes), ByteSize(*limit_bytes)
    )]
    Stored { needed_bytes: u64, stored_bytes: u64, limit_bytes: u64 },
    /// A live session is too large to be exported and imported.
    #[error(
        "a backup of the session would need {}, but the server's limit for that is {}",
        ByteSize(*needed_bytes), ByteSize(*limit_bytes)
    )]
    Backup { needed_bytes: u64, limit_bytes: u64 },
}

fn describe_session_limit(limit: usize) -> String {
    match limit {
        0 => "this node owns no sessions, and no other node has room for this one; retry later, \
              delete a session, or add a node or memory"
            .to_owned(),
        _ => format!(
            "the limit on running sessions ({limit}) is reached; retry later, delete a session, or \
             increase `--max-sessions`"
        ),
    }
}

impl Overload {
    /// Returns whether the session needs more memory than the node's entire limit or its tenant's
    /// entire quota, so that a retry cannot succeed.
    pub fn is_permanent(self) -> bool {
        match self {
            Self::Memory { needed_bytes, limit_bytes, .. } => needed_bytes > limit_bytes,
            Self::Backup { .. } => true,
            Self::Quota(error) => error.kind == QuotaKind::Memory && error.is_permanent(),
            Self::Sessions { .. } | Self::Streams { .. } | Self::Stored { .. } => false,
        }
    }
}

/// The capacity that a node can offer to new sessions, including what it can reclaim from existing
/// ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct FreeCapacity {
    pub sessions: u64,
    pub bytes: u64,
}

impl FreeCapacity {
    pub fn fits(self, needed_bytes: u64) -> bool {
        self.sessions > 0 && self.bytes >= needed_bytes
    }

    /// Returns a sort key for choosing the node for a session that another node rejected with
    /// `overload`: free memory first if memory ran out, otherwise free session slots first. Larger
    /// is better.
    pub fn rank(self, overload: Overload) -> (u64, u64) {
        match overload {
            Overload::Sessions { .. } | Overload::Streams { .. } => (self.sessions, self.bytes),
            Overload::Memory { .. }
            | Overload::Backup { .. }
            | Overload::Quota(_)
            | Overload::Stored { .. } => (self.bytes, self.sessions),
        }
    }
}

/// Decides whether to admit a new session that needs `needed_bytes` of memory.
pub fn admit(load: Load, capacity: Capacity, needed_bytes: u64) -> Admission {
    let Load { evicting_sessions, idle_sessions, .. } = load;
    let free_bytes = capacity.max_memory_bytes.saturating_sub(load.memory_bytes);
    let too_many_running = load.running_sessions >= capacity.max_running_sessions;
    let too_many_ended = load.ended_sessions > capacity.max_ended_sessions;
    if needed_bytes <= free_bytes && !too_many_running && !too_many_ended {
        return Admission::Admit;
    }

    // Do not purge or evict anything for a session that would be rejected anyway.
    let staying_sessions = load.running_sessions - evicting_sessions;
    if staying_sessions - idle_sessions >= capacity.max_running_sessions {
        return Admission::Reject(Overload::Sessions { limit: capacity.max_running_sessions });
    }
    let available_bytes = capacity.max_memory_bytes.saturating_sub(load.unreclaimable_bytes());
    if needed_bytes > available_bytes {
        return Admission::Reject(Overload::Memory {
            needed_bytes,
            free_bytes,
            limit_bytes: capacity.max_memory_bytes,
        });
    }

    let needs_space = needed_bytes > free_bytes || too_many_ended;
    let needs_eviction = needed_bytes > available_bytes.saturating_sub(load.idle_bytes)
        || staying_sessions >= capacity.max_running_sessions;
    if needs_space && load.ended_sessions > 0 {
        Admission::PurgeOldestEnded
    } else if needs_eviction {
        Admission::EvictLargestIdle
    } else {
        Admission::AwaitRelease
    }
}

/// The action to take when a running session has come to use more memory than it had reserved.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GrowthDecision {
    Fits,
    /// Let the session continue, and decide again when pending releases and evictions have
    /// completed. Until then the node may exceed its limit by the memory that they will free.
    AwaitRelease,
    /// Purge the session that ended first, then decide again.
    PurgeOldestEnded,
    /// Evict the idle session that uses the most memory, then decide again.
    EvictLargestIdle,
    /// End the session whose memory grew, because purging and evicting others would not bring the
    /// node back within its memory limit.
    EndSession,
}

/// Decides how to stay within the memory limit after a session has grown.
pub fn decide_after_growth(load: Load, capacity: Capacity) -> GrowthDecision {
    let retained_bytes = load.memory_bytes - load.releasing_bytes - load.evicting_bytes;
    if load.memory_bytes <= capacity.max_memory_bytes {
        GrowthDecision::Fits
    } else if retained_bytes <= capacity.max_memory_bytes {
        GrowthDecision::AwaitRelease
    } else if retained_bytes - load.purgeable_bytes <= capacity.max_memory_bytes {
        GrowthDecision::PurgeOldestEnded
    } else if load.unreclaimable_bytes() <= capacity.max_memory_bytes {
        GrowthDecision::EvictLargestIdle
    } else {
        GrowthDecision::EndSession
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CAPACITY: Capacity =
        Capacity { max_running_sessions: 2, max_ended_sessions: 1, max_memory_bytes: 100 };

    fn check(load: Load, expected: Admission) {
        assert_eq!(admit(load, CAPACITY, 30), expected, "{load:?}");
    }

    fn node_load(running_sessions: usize, ended_sessions: usize, memory_bytes: u64) -> Load {
        let purgeable_bytes = 5 * ended_sessions as u64;
        Load { running_sessions, ended_sessions, memory_bytes, purgeable_bytes, ..Load::default() }
    }

    #[test]
    fn admits_purges_or_rejects_depending_on_load() {
        check(node_load(1, 1, 70), Admission::Admit);
        check(node_load(1, 1, 75), Admission::PurgeOldestEnded);
        let short = Overload::Memory { needed_bytes: 30, free_bytes: 24, limit_bytes: 100 };
        check(node_load(1, 1, 76), Admission::Reject(short));
        check(node_load(1, 2, 10), Admission::PurgeOldestEnded);
        check(node_load(2, 0, 0), Admission::Reject(Overload::Sessions { limit: 2 }));
        let full = Overload::Memory { needed_bytes: 30, free_bytes: 10, limit_bytes: 100 };
        check(node_load(1, 0, 90), Admission::Reject(full));
    }

    #[test]
    fn evicts_idle_sessions_when_purging_is_not_enough() {
        let idle = |load: Load, idle_bytes| Load { idle_sessions: 1, idle_bytes, ..load };
        check(idle(node_load(1, 0, 90), 20), Admission::EvictLargestIdle);
        check(idle(node_load(1, 1, 90), 15), Admission::PurgeOldestEnded);
        let short = Overload::Memory { needed_bytes: 30, free_bytes: 10, limit_bytes: 100 };
        check(idle(node_load(1, 0, 90), 19), Admission::Reject(short));
        // Eviction also frees a slot under the limit on running sessions.
        check(idle(node_load(2, 0, 40), 10), Admission::EvictLargestIdle);
        check(idle(node_load(3, 0, 40), 10), Admission::Reject(Overload::Sessions { limit: 2 }));
    }

    #[test]
    fn waits_for_pending_evictions_before_evicting_more() {
        let evicting =
            |load: Load, evicting_bytes| Load { evicting_sessions: 1, evicting_bytes, ..load };
        check(evicting(node_load(1, 0, 90), 20), Admission::AwaitRelease);
        check(evicting(node_load(2, 0, 40), 20), Admission::AwaitRelease);
        let load = evicting(node_load(2, 0, 90), 10);
        check(Load { idle_sessions: 1, idle_bytes: 10, ..load }, Admission::EvictLargestIdle);
        let load = evicting(node_load(2, 0, 90), 20);
        check(Load { idle_sessions: 1, idle_bytes: 10, ..load }, Admission::AwaitRelease);
    }

    #[test]
    fn pending_release_delays_admission_without_changing_its_outcome() {
        for memory_bytes in 20..130 {
            let after = Load { idle_sessions: 1, idle_bytes: 20, ..node_load(1, 0, memory_bytes) };
            for releasing_bytes in 1..200 {
                let memory_bytes = memory_bytes + releasing_bytes;
                let before = Load { memory_bytes, releasing_bytes, ..after };
                match admit(after, CAPACITY, 30) {
                    Admission::Admit if memory_bytes > 70 => check(before, Admission::AwaitRelease),
                    Admission::Reject(_) => {
                        assert!(matches!(admit(before, CAPACITY, 30), Admission::Reject(_)))
                    }
                    decision => check(before, decision),
                }
            }
        }
    }

    fn check_growth(
        (memory_bytes, purgeable_bytes, releasing_bytes): (u64, u64, u64),
        expected: GrowthDecision,
    ) {
        let ended_sessions = usize::from(purgeable_bytes > 0);
        let load = Load {
            running_sessions: 1,
            ended_sessions,
            memory_bytes,
            purgeable_bytes,
            releasing_bytes,
            ..Load::default()
        };
        assert_eq!(decide_after_growth(load, CAPACITY), expected, "{load:?}");
    }

    #[test]
    fn growth_purges_ended_sessions_first() {
        check_growth((100, 0, 0), GrowthDecision::Fits);
        check_growth((110, 10, 0), GrowthDecision::PurgeOldestEnded);
        check_growth((111, 10, 0), GrowthDecision::EndSession);
        check_growth((101, 0, 0), GrowthDecision::EndSession);
    }

    #[test]
    fn growth_waits_for_memory_being_released() {
        check_growth((150, 10, 50), GrowthDecision::AwaitRelease);
        check_growth((150, 10, 40), GrowthDecision::PurgeOldestEnded);
        check_growth((150, 10, 39), GrowthDecision::EndSession);
    }

    #[test]
    fn growth_evicts_idle_sessions_before_ending_the_session() {
        let load = Load { memory_bytes: 130, idle_bytes: 30, ..node_load(2, 0, 130) };
        assert_eq!(decide_after_growth(load, CAPACITY), GrowthDecision::EvictLargestIdle);
        assert_eq!(
            decide_after_growth(Load { idle_bytes: 29, ..load }, CAPACITY),
            GrowthDecision::EndSession
        );
        let evicting = Load { idle_bytes: 0, evicting_bytes: 30, evicting_sessions: 1, ..load };
        assert_eq!(decide_after_growth(evicting, CAPACITY), GrowthDecision::AwaitRelease);
    }

    #[test]
    fn oversized_session_is_rejected_without_purging() {
        let load =
            Load { ended_sessions: 1, memory_bytes: 50, purgeable_bytes: 50, ..Load::default() };
        assert!(matches!(admit(load, CAPACITY, 101), Admission::Reject(Overload::Memory { .. })));
    }
}
