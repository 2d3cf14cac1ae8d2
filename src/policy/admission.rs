//! Decides whether a node takes one more session, and who makes room for it: sessions that have ended, then
//! those that rest and are kept elsewhere.

use serde::{Deserialize, Serialize};

/// What a node holds, as far as admission cares.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Load {
    pub running_sessions: usize,
    pub ended_sessions: usize,
    /// Those of the running ones that rest and could be parked.
    pub idle_sessions: usize,
    /// Those of the running ones that are being parked.
    pub evicting_sessions: usize,
    pub memory_bytes: u64,
    /// The part of `memory_bytes` that the ended sessions which can be removed hold.
    pub purgeable_bytes: u64,
    /// The part that sessions hold which could be parked.
    pub idle_bytes: u64,
    /// The part that sessions hold which are being parked.
    pub evicting_bytes: u64,
    /// The part of `memory_bytes` that sessions hold which have ended or were told to, until their solve
    /// is back.
    pub releasing_bytes: u64,
}

/// What a node may hold.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Capacity {
    pub max_running_sessions: usize,
    pub max_ended_sessions: usize,
    pub max_memory_bytes: u64,
}

/// The answer to a newcomer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Admission {
    Admit,
    /// Remove the ended session that ended first, then ask again.
    PurgeOldestEnded,
    /// Have the idle session that holds most parked, and ask again.
    EvictLargestIdle,
    /// Ask again when one that is being parked has left.
    AwaitEviction,
    Reject(Overload),
}

/// The limit that a newcomer would break.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Overload {
    #[error("{limit} sessions are running, which is the limit")]
    Sessions { limit: usize },
    #[error("{limit} streams are open, which is the limit")]
    Streams { limit: usize },
    #[error("the session needs {needed_bytes} bytes, {free_bytes} of {limit_bytes} bytes are free")]
    Memory { needed_bytes: u64, free_bytes: u64, limit_bytes: u64 },
}

impl Overload {
    /// Whether the newcomer would not fit into the empty node either.
    pub fn is_permanent(self) -> bool {
        matches!(self, Self::Memory { needed_bytes, limit_bytes, .. } if needed_bytes > limit_bytes)
    }
}

/// What a node could give to newcomers, with all that would give way to them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct FreeCapacity {
    pub sessions: u64,
    pub bytes: u64,
}

impl FreeCapacity {
    pub fn fits(self, needed_bytes: u64) -> bool {
        self.sessions > 0 && self.bytes >= needed_bytes
    }

    /// The greater, the better for a newcomer that has met this overload elsewhere.
    pub fn rank(self, overload: Overload) -> (u64, u64) {
        match overload {
            Overload::Sessions { .. } | Overload::Streams { .. } => (self.sessions, self.bytes),
            Overload::Memory { .. } => (self.bytes, self.sessions),
        }
    }
}

/// Judges a newcomer that will hold `needed_bytes`.
pub fn admit(load: Load, capacity: Capacity, needed_bytes: u64) -> Admission {
    let Load { evicting_sessions, idle_sessions, purgeable_bytes, .. } = load;
    let free_bytes = capacity.max_memory_bytes.saturating_sub(load.memory_bytes);
    let too_many_running = load.running_sessions >= capacity.max_running_sessions;
    let too_many_ended = load.ended_sessions > capacity.max_ended_sessions;
    if needed_bytes <= free_bytes && !too_many_running && !too_many_ended {
        return Admission::Admit;
    }
    // Nothing is given up for a newcomer that would be refused all the same.
    let remaining = load.running_sessions - evicting_sessions;
    if remaining - idle_sessions >= capacity.max_running_sessions {
        return Admission::Reject(Overload::Sessions { limit: capacity.max_running_sessions });
    }
    let available_without_eviction =
        free_bytes.saturating_add(purgeable_bytes + load.evicting_bytes);
    if needed_bytes > available_without_eviction.saturating_add(load.idle_bytes) {
        return Admission::Reject(Overload::Memory {
            needed_bytes,
            free_bytes,
            limit_bytes: capacity.max_memory_bytes,
        });
    }
    let needs_space = needed_bytes > free_bytes || too_many_ended;
    if needs_space && load.ended_sessions > 0 {
        Admission::PurgeOldestEnded
    } else if needed_bytes > available_without_eviction
        || remaining >= capacity.max_running_sessions
    {
        Admission::EvictLargestIdle
    } else {
        Admission::AwaitEviction
    }
}

/// What to do when a running session turned out to need more than it came with.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GrowthDecision {
    Fits,
    /// Let it go on, and judge again when what is about to come back is back.
    /// Until then the node may hold more than its limit by that much.
    AwaitRelease,
    /// Remove the ended session that ended first, then ask again.
    PurgeOldestEnded,
    /// Have the idle session that holds most parked, and ask again.
    EvictLargestIdle,
    /// End the session that grew.
    EndSession,
}

/// Judges the load after a session grew.
pub fn decide_after_growth(load: Load, capacity: Capacity) -> GrowthDecision {
    let retained_bytes = load.memory_bytes - load.releasing_bytes - load.evicting_bytes;
    if load.memory_bytes <= capacity.max_memory_bytes {
        GrowthDecision::Fits
    } else if retained_bytes <= capacity.max_memory_bytes {
        GrowthDecision::AwaitRelease
    } else if retained_bytes - load.purgeable_bytes <= capacity.max_memory_bytes {
        GrowthDecision::PurgeOldestEnded
    } else if retained_bytes - load.purgeable_bytes - load.idle_bytes <= capacity.max_memory_bytes {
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
        // A place among those at work is made likewise.
        check(idle(node_load(2, 0, 40), 10), Admission::EvictLargestIdle);
        check(idle(node_load(3, 0, 40), 10), Admission::Reject(Overload::Sessions { limit: 2 }));
    }

    #[test]
    fn waits_for_pending_evictions_before_evicting_more() {
        let evicting =
            |load: Load, evicting_bytes| Load { evicting_sessions: 1, evicting_bytes, ..load };
        check(evicting(node_load(1, 0, 90), 20), Admission::AwaitEviction);
        check(evicting(node_load(2, 0, 40), 20), Admission::AwaitEviction);
        let load = evicting(node_load(2, 0, 90), 10);
        check(Load { idle_sessions: 1, idle_bytes: 10, ..load }, Admission::EvictLargestIdle);
        let load = evicting(node_load(2, 0, 90), 20);
        check(Load { idle_sessions: 1, idle_bytes: 10, ..load }, Admission::AwaitEviction);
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
