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
    pub leaving_sessions: usize,
    pub memory_bytes: u64,
    /// The part of `memory_bytes` that the ended sessions which can be removed hold.
    pub evictable_bytes: u64,
    /// The part that sessions hold which could be parked.
    pub idle_bytes: u64,
    /// The part that sessions hold which are being parked.
    pub leaving_bytes: u64,
    /// The part of `memory_bytes` that sessions hold which have ended or were told to, until their solve
    /// is back.
    pub returning_bytes: u64,
}

/// What a node may hold.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Capacity {
    pub max_running_sessions: usize,
    pub ended_sessions_max: usize,
    pub max_memory_bytes: u64,
}

/// The answer to a newcomer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Admission {
    Admit,
    /// Remove the ended session that ended first, then ask again.
    EvictOldestEnded,
    /// Have the idle session that holds most parked, and ask again.
    ParkLargestIdle,
    /// Ask again when one that is being parked has left.
    AwaitParking,
    Refuse(Overload),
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
    pub fn is_lasting(self) -> bool {
        matches!(self, Self::Memory { needed_bytes, limit_bytes, .. } if needed_bytes > limit_bytes)
    }
}

/// What a node could give to newcomers, with all that would give way to them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Room {
    pub sessions: u64,
    pub bytes: u64,
}

impl Room {
    pub fn takes(self, needed_bytes: u64) -> bool {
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
    let Load { leaving_sessions, idle_sessions, evictable_bytes, .. } = load;
    let free_bytes = capacity.max_memory_bytes.saturating_sub(load.memory_bytes);
    let too_many_running = load.running_sessions >= capacity.max_running_sessions;
    let too_many_ended = load.ended_sessions > capacity.ended_sessions_max;
    if needed_bytes <= free_bytes && !too_many_running && !too_many_ended {
        return Admission::Admit;
    }
    // Nothing is given up for a newcomer that would be refused all the same.
    let staying = load.running_sessions - leaving_sessions;
    if staying - idle_sessions >= capacity.max_running_sessions {
        return Admission::Refuse(Overload::Sessions { limit: capacity.max_running_sessions });
    }
    let without_idle = free_bytes.saturating_add(evictable_bytes + load.leaving_bytes);
    if needed_bytes > without_idle.saturating_add(load.idle_bytes) {
        return Admission::Refuse(Overload::Memory {
            needed_bytes,
            free_bytes,
            limit_bytes: capacity.max_memory_bytes,
        });
    }
    let is_short = needed_bytes > free_bytes || too_many_ended;
    if is_short && load.ended_sessions > 0 {
        Admission::EvictOldestEnded
    } else if needed_bytes > without_idle || staying >= capacity.max_running_sessions {
        Admission::ParkLargestIdle
    } else {
        Admission::AwaitParking
    }
}

/// What to do when a running session turned out to need more than it came with.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Growth {
    Fits,
    /// Let it go on, and judge again when what is about to come back is back.
    /// Until then the node may hold more than its limit by that much.
    AwaitReturn,
    /// Remove the ended session that ended first, then ask again.
    EvictOldestEnded,
    /// Have the idle session that holds most parked, and ask again.
    ParkLargestIdle,
    /// End the session that grew.
    EndSession,
}

/// Judges the load after a session grew.
pub fn after_growth(load: Load, capacity: Capacity) -> Growth {
    let lasting_bytes = load.memory_bytes - load.returning_bytes - load.leaving_bytes;
    if load.memory_bytes <= capacity.max_memory_bytes {
        Growth::Fits
    } else if lasting_bytes <= capacity.max_memory_bytes {
        Growth::AwaitReturn
    } else if lasting_bytes - load.evictable_bytes <= capacity.max_memory_bytes {
        Growth::EvictOldestEnded
    } else if lasting_bytes - load.evictable_bytes - load.idle_bytes <= capacity.max_memory_bytes {
        Growth::ParkLargestIdle
    } else {
        Growth::EndSession
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CAPACITY: Capacity =
        Capacity { max_running_sessions: 2, ended_sessions_max: 1, max_memory_bytes: 100 };

    fn check(load: Load, expected: Admission) {
        assert_eq!(admit(load, CAPACITY, 30), expected, "{load:?}");
    }

    fn held(running_sessions: usize, ended_sessions: usize, memory_bytes: u64) -> Load {
        let evictable_bytes = 5 * ended_sessions as u64;
        Load { running_sessions, ended_sessions, memory_bytes, evictable_bytes, ..Load::default() }
    }

    #[test]
    fn room_is_given_made_or_refused() {
        check(held(1, 1, 70), Admission::Admit);
        check(held(1, 1, 75), Admission::EvictOldestEnded);
        let short = Overload::Memory { needed_bytes: 30, free_bytes: 24, limit_bytes: 100 };
        check(held(1, 1, 76), Admission::Refuse(short));
        check(held(1, 2, 10), Admission::EvictOldestEnded);
        check(held(2, 0, 0), Admission::Refuse(Overload::Sessions { limit: 2 }));
        let full = Overload::Memory { needed_bytes: 30, free_bytes: 10, limit_bytes: 100 };
        check(held(1, 0, 90), Admission::Refuse(full));
    }

    #[test]
    fn idle_sessions_make_room_when_ended_ones_are_not_enough() {
        let idle = |load: Load, idle_bytes| Load { idle_sessions: 1, idle_bytes, ..load };
        check(idle(held(1, 0, 90), 20), Admission::ParkLargestIdle);
        check(idle(held(1, 1, 90), 15), Admission::EvictOldestEnded);
        let short = Overload::Memory { needed_bytes: 30, free_bytes: 10, limit_bytes: 100 };
        check(idle(held(1, 0, 90), 19), Admission::Refuse(short));
        // A place among those at work is made likewise.
        check(idle(held(2, 0, 40), 10), Admission::ParkLargestIdle);
        check(idle(held(3, 0, 40), 10), Admission::Refuse(Overload::Sessions { limit: 2 }));
    }

    #[test]
    fn what_is_being_parked_is_waited_for_and_no_more_is_parked_than_is_needed() {
        let leaving =
            |load: Load, leaving_bytes| Load { leaving_sessions: 1, leaving_bytes, ..load };
        check(leaving(held(1, 0, 90), 20), Admission::AwaitParking);
        check(leaving(held(2, 0, 40), 20), Admission::AwaitParking);
        let load = leaving(held(2, 0, 90), 10);
        check(Load { idle_sessions: 1, idle_bytes: 10, ..load }, Admission::ParkLargestIdle);
        let load = leaving(held(2, 0, 90), 20);
        check(Load { idle_sessions: 1, idle_bytes: 10, ..load }, Admission::AwaitParking);
    }

    fn check_growth(
        (memory_bytes, evictable_bytes, returning_bytes): (u64, u64, u64),
        expected: Growth,
    ) {
        let ended_sessions = usize::from(evictable_bytes > 0);
        let load = Load {
            running_sessions: 1,
            ended_sessions,
            memory_bytes,
            evictable_bytes,
            returning_bytes,
            ..Load::default()
        };
        assert_eq!(after_growth(load, CAPACITY), expected, "{load:?}");
    }

    #[test]
    fn a_session_that_grows_makes_ended_ones_go_before_it_goes_itself() {
        check_growth((100, 0, 0), Growth::Fits);
        check_growth((110, 10, 0), Growth::EvictOldestEnded);
        check_growth((111, 10, 0), Growth::EndSession);
        check_growth((101, 0, 0), Growth::EndSession);
    }

    #[test]
    fn nobody_is_ended_or_evicted_for_memory_that_is_about_to_come_back() {
        check_growth((150, 10, 50), Growth::AwaitReturn);
        check_growth((150, 10, 40), Growth::EvictOldestEnded);
        check_growth((150, 10, 39), Growth::EndSession);
    }

    #[test]
    fn a_session_that_grows_has_idle_ones_parked_before_it_goes_itself() {
        let load = Load { memory_bytes: 130, idle_bytes: 30, ..held(2, 0, 130) };
        assert_eq!(after_growth(load, CAPACITY), Growth::ParkLargestIdle);
        assert_eq!(after_growth(Load { idle_bytes: 29, ..load }, CAPACITY), Growth::EndSession);
        let leaving = Load { idle_bytes: 0, leaving_bytes: 30, leaving_sessions: 1, ..load };
        assert_eq!(after_growth(leaving, CAPACITY), Growth::AwaitReturn);
    }

    #[test]
    fn nothing_is_evicted_for_a_newcomer_that_can_never_fit() {
        let load =
            Load { ended_sessions: 1, memory_bytes: 50, evictable_bytes: 50, ..Load::default() };
        assert!(matches!(admit(load, CAPACITY, 101), Admission::Refuse(Overload::Memory { .. })));
    }
}
