//! The history of a session in a shared store, which decides whether one state extends another.
//!
//! A history is a chain of *terms*. A term is the time for which one process owns the session, and
//! continues from a write of the term before it. A state is an ancestor of another if the other's
//! history contains its last write. No clock is involved.
//!
//! Source: Parker et al., *Detection of Mutual Inconsistency in Distributed Systems*, 1983. The
//! history is a version vector with one entry per term.

use std::fmt;

use crate::durability::{epoch_of, epoch_start};
use crate::ids::SystemVersion;

/// Number of terms in a history. A state from before the oldest one counts as diverged.
const MAX_TERMS: usize = 32;

/// Identifies a term among all that any process starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TermId(pub u64);

/// The part of a term that belongs to a history.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Term {
    id: TermId,
    /// The number of its last write. The numbers of a term increase, and are never used twice.
    last_write: u64,
    /// The version that the last update up to that write has produced.
    version: SystemVersion,
}

/// The terms that have led to one state of a session.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct History {
    /// Newest first, and never empty.
    terms: Vec<Term>,
}

/// The versions after `after`, up to and including `last`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct VersionRange {
    pub after: SystemVersion,
    pub last: SystemVersion,
}

impl History {
    /// Returns the history of a new session.
    pub fn new(id: TermId) -> Self {
        Self { terms: vec![Term { id, last_write: 0, version: SystemVersion(0) }] }
    }

    /// Returns the history of a process that acquires a session in this state. `held` is the history
    /// with which it has owned the session so far. Its term continues if the store has all of it, and
    /// otherwise the term `id` starts.
    pub fn acquired(&self, held: Option<&Self>, id: TermId, write: u64) -> Self {
        let mut history = self.clone();
        let is_continued = held.is_some_and(|held| self.is_in_term_of(held) && self.extends(held));
        if !is_continued {
            history.terms.insert(0, Term { id, ..*self.current() });
            history.terms.truncate(MAX_TERMS);
        }
        history.with_write(write)
    }

    /// Adds the write with this `number` to the current term.
    pub(crate) fn with_write(mut self, number: u64) -> Self {
        self.terms[0].last_write = number;
        self
    }

    /// Records that the data has reached `version`. The first version of an epoch is no update.
    pub fn with_update(mut self, version: SystemVersion) -> Self {
        if version.0 != epoch_start(epoch_of(version.0)) {
            self.terms[0].version = version;
        }
        self
    }

    /// Returns this history for a claim of a session whose data is that of `stored`, if any.
    pub fn with_data_of(mut self, stored: Option<&Self>) -> Self {
        self.terms[0].version = stored.map_or(SystemVersion(0), |stored| stored.current().version);
        self
    }

    /// Returns whether both histories end in the same term.
    pub fn is_in_term_of(&self, other: &Self) -> bool {
        self.current().id == other.current().id
    }

    /// Returns whether `other` is this state or one of its ancestors. O(terms).
    pub fn extends(&self, other: &Self) -> bool {
        let other = other.current();
        self.terms.iter().any(|term| term.id == other.id && term.last_write >= other.last_write)
    }

    /// Returns the versions of this history that `other` lacks, if any. O(terms²).
    pub fn versions_missing_from(&self, other: &Self) -> Option<VersionRange> {
        let after = self.terms.iter().find_map(|term| {
            let common = self.version_through(term.id)?.min(other.version_through(term.id)?);
            Some(common)
        });
        let after = after.unwrap_or(SystemVersion(0));
        let last = self.current().version;
        (after < last).then_some(VersionRange { after, last })
    }

    /// Parses the format of [`Display`](fmt::Display).
    pub fn parse(text: &str) -> Option<Self> {
        let parse_term = |text: &str| {
            let mut fields = text.split(':');
            Some(Term {
                id: TermId(u64::from_str_radix(fields.next()?, 16).ok()?),
                last_write: fields.next()?.parse().ok()?,
                version: SystemVersion(fields.next()?.parse().ok()?),
            })
        };
        Some(Self { terms: text.split(' ').map(parse_term).collect::<Option<_>>()? })
    }

    fn current(&self) -> &Term {
        &self.terms[0]
    }

    /// Returns the last version up to the end of term `id` that this history still has. A later term
    /// has a smaller version if the store lost the data from which it started.
    fn version_through(&self, id: TermId) -> Option<SystemVersion> {
        let index = self.terms.iter().position(|term| term.id == id)?;
        self.terms[..=index].iter().map(|term| term.version).min()
    }
}

/// Writes `TERM:WRITE:VERSION` for each term, newest first. `TERM` has 16 hexadecimal digits.
impl fmt::Display for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, Term { id, last_write, version }) in self.terms.iter().enumerate() {
            let separator = if index == 0 { "" } else { " " };
            write!(f, "{separator}{:016x}:{last_write}:{}", id.0, version.0)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// A state with the full list of its writes, as an oracle.
    #[derive(Clone)]
    struct State {
        history: History,
        /// Each write's number, which is also its version, and whether it is an update.
        writes: Vec<(u64, bool)>,
        is_continued: bool,
    }

    /// Builds a tree of states. Each step acquires or updates an earlier state. A process updates only
    /// its latest state, so any further step from that state is a takeover.
    fn grow(steps: &[(prop::sample::Index, bool)]) -> Vec<State> {
        let root = State { history: History::new(TermId(0)), writes: vec![], is_continued: false };
        let mut states = vec![root];
        for (number, (parent, wants_update)) in (1..).zip(steps) {
            let parent = parent.get_mut(&mut states);
            let is_update = *wants_update && !parent.is_continued;
            parent.is_continued |= is_update;

            let history = if is_update {
                parent.history.clone().with_write(number).with_update(SystemVersion(number))
            } else {
                parent.history.acquired(None, TermId(number), number)
            };
            let writes = [parent.writes.as_slice(), &[(number, is_update)]].concat();
            states.push(State { history, writes, is_continued: false });
        }
        states
    }

    fn last_update(writes: &[(u64, bool)]) -> SystemVersion {
        let last = writes.iter().rfind(|(_, is_update)| *is_update);
        SystemVersion(last.map_or(0, |(number, _)| *number))
    }

    proptest! {
        #[test]
        fn ancestry_and_missing_versions_match_the_full_logs(
            steps in prop::collection::vec(any::<(prop::sample::Index, bool)>(), 0..MAX_TERMS),
        ) {
            let states = grow(&steps);
            for own in &states {
                prop_assert_eq!(History::parse(&own.history.to_string()), Some(own.history.clone()));

                for other in &states {
                    let is_ancestor = own.writes.starts_with(&other.writes);
                    prop_assert_eq!(own.history.extends(&other.history), is_ancestor);

                    let pairs = own.writes.iter().zip(&other.writes);
                    let common = pairs.take_while(|(left, right)| left == right).count();
                    let after = last_update(&own.writes[..common]);
                    let last = last_update(&own.writes);
                    let expected = (after != last).then_some(VersionRange { after, last });
                    prop_assert_eq!(own.history.versions_missing_from(&other.history), expected);
                }
            }
        }
    }

    #[test]
    fn repeated_evictions_do_not_push_out_the_first_term() {
        let first = History::new(TermId(0));
        let mut history = first.clone();
        for number in 1..10 * MAX_TERMS as u64 {
            history = history.acquired(Some(&history), TermId(number), number);
        }
        assert!(history.extends(&first));
    }

    #[test]
    fn owner_that_reads_back_an_older_state_starts_another_term() {
        let stored = History::new(TermId(0)).with_write(1);
        let lost = stored.clone().with_write(2);
        assert!(!stored.acquired(Some(&lost), TermId(1), 3).extends(&lost));
    }
}
