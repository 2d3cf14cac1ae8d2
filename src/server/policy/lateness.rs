//! Whether a timestamp is older than an earlier one of its sender, whose clock may have been set back.

const SECOND: i64 = 1_000_000;

/// A clock that is this close to the server's counts as correct.
const CLOCK_TOLERANCE: i64 = 2 * SECOND;

/// Returns whether a message that was `sent_at` precedes one that was sent at `mark`. `now` is by the
/// server's clock, and all times are in microseconds.
///
/// A clock that was fast leaves a mark in the future, which would reject every message until that time.
/// Such a mark therefore yields to a message from a correct clock. It does not yield to others: capping
/// all times at their arrival would let the late messages of a fast clock overtake each other.
pub fn is_late(sent_at: i64, mark: i64, now: i64) -> bool {
    let was_fast = mark > now.saturating_add(2 * CLOCK_TOLERANCE);
    let is_correct = sent_at.abs_diff(now) <= CLOCK_TOLERANCE as u64;
    sent_at < mark && !(was_fast && is_correct)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mark_in_the_future_yields_only_to_a_correct_clock() {
        let is_late = |sent_at, mark| is_late(sent_at * SECOND, mark * SECOND, 1_000 * SECOND);

        assert!(!is_late(1_000, 1_060));
        assert!(is_late(1_059, 1_060), "a late message of the fast clock");
        assert!(is_late(500, 1_060), "a backlog");
        assert!(is_late(1_000, 1_001), "a late message of a clock that is slightly fast");
    }
}
