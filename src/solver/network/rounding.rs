//! [`RoundingErrors`]: decides when additions to an entry of `A` have cancelled.
//!
//! Subtracting all edges of a node must disconnect it, but `0.1 + 0.2 − 0.2 − 0.1` is 2.8e-17. On the
//! other hand, `2 + 1e16 − 1e16` is 2. Both results are about one ulp of the last term, so no threshold
//! tells them apart. The rounding error of each addition is therefore tracked, and an entry becomes 0
//! only if 0 is as close to the exact sum as the rounded one is. Every other sum is that of IEEE 754.

use std::borrow::Cow;
use std::collections::BTreeMap;

use crate::sparse::kernel::error_free::two_sum;
use crate::types::update::{Change, EntryIndex, Update};

/// The relative error that is assumed of a value that the caller has given. A diagonal entry is usually a
/// rounded sum already. With this value, an assembled penalty of 10¹⁵ times the rest can be subtracted.
const GIVEN_ERROR: f64 = 4.0 * f64::EPSILON;

/// The error of a given value explains a result only up to this fraction of the last term. After a penalty
/// of 10¹⁵ is subtracted, that error is about 1, but `2 − 1.25` must still be 0.75.
const MAX_RESIDUE: f64 = 1.0 / 1024.0;

/// Without tracking, a sum of at most this fraction of the entry before the addition is 0.
const UNTRACKED_CANCELLATION: f64 = 1024.0 * f64::EPSILON;

/// What the additions to one entry have left uncertain, since it was last set.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct EntryError {
    /// The exact sum minus the stored value.
    pub lost: f64,
    /// The assumed absolute error of the value before the first addition.
    pub initial: f64,
}

/// The rounding errors of the entries of `A` that updates have added to. They decide the result of
/// later updates, so a [replay](super::replay()) needs them.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct RoundingErrors {
    entries: BTreeMap<(u32, u32), EntryError>,
    is_untracked: bool,
}

/// An update in which the additions that cancel are assignments of 0.
pub(crate) struct Resolved<'u> {
    pub update: Cow<'u, Update>,
    pub errors: NewErrors,
}

/// The value and the error that an update leaves in each entry that it edits, in row-major order.
#[derive(Default)]
pub(crate) struct NewErrors(Vec<((u32, u32), Sum)>);

#[derive(Clone, Copy)]
struct Sum {
    value: f64,
    /// `None` for a value that was given.
    error: Option<EntryError>,
}

impl RoundingErrors {
    /// The most memory that the error of one entry takes: 24 bytes in a B-tree that is half full.
    pub const ENTRY_BYTES: u64 = 48;

    /// Returns the state for replaying a log that was written without tracking, when a fixed threshold
    /// decided. The replay must repeat those decisions, because a later compare-and-set can depend on one.
    pub fn untracked() -> Self {
        Self { is_untracked: true, ..Self::default() }
    }

    /// Iterates over the row, the column and the error of each entry, in row-major order.
    pub fn iter(&self) -> impl Iterator<Item = ((u32, u32), EntryError)> + Clone {
        self.entries.iter().map(|(&position, &error)| (position, error))
    }

    /// Returns the memory usage in bytes.
    pub fn memory_bytes(&self) -> u64 {
        Self::ENTRY_BYTES * self.entries.len() as u64
    }

    /// Finds the additions of `update` that cancel. `indexed` is `update` with indices in place of labels,
    /// and `current` returns an entry, or `None` if its position is invalid. Invalid edits stay as they are.
    pub(crate) fn resolve<'u>(
        &self,
        update: &'u Update,
        indexed: &Update,
        current: impl Fn(EntryIndex) -> Option<f64>,
    ) -> Resolved<'u> {
        let mut update = Cow::Borrowed(update);
        let edits = indexed.entries();
        // In this order, consecutive lookups share the nodes of the tree and the rows of `A`.
        let mut order = Vec::from_iter(edits.iter().map(|edit| key(edit.position)).zip(0_usize..));
        order.sort_unstable();

        let mut sums = Vec::with_capacity(edits.len());
        for same_entry in order.chunk_by(|(first, _), (second, _)| first == second) {
            let (position, first) = same_entry[0];
            let Some(value) = current(edits[first].position) else { continue };
            let mut sum = Sum { value, error: self.entries.get(&position).copied() };

            for &(_, index) in same_entry {
                sum = match edits[index].change {
                    Change::Set(value) => Sum { value, error: None },
                    Change::Add(added) if self.cancels(sum, added) => {
                        if sum.value + added != 0.0 {
                            update.to_mut().replace_entry_change(index, Change::Set(0.0));
                        }
                        Sum { value: 0.0, error: None }
                    }
                    Change::Add(added) => sum.plus(added),
                };
            }
            sums.push((position, sum));
        }
        Resolved { update, errors: NewErrors(sums) }
    }

    fn cancels(&self, before: Sum, added: f64) -> bool {
        let Sum { value, error } = before.plus(added);
        if self.is_untracked {
            return value.abs() <= UNTRACKED_CANCELLATION * before.value.abs();
        }
        let is_residue = |EntryError { lost, initial }| {
            (value + lost).abs() <= lost.abs() + initial.min(MAX_RESIDUE * added.abs())
        };
        value == 0.0 || error.is_some_and(is_residue)
    }

    /// Records an accepted update, which has amounted to the `applied` edits.
    pub(crate) fn commit(&mut self, applied: &Update, NewErrors(sums): NewErrors) {
        if !self.entries.is_empty() {
            // The other edits are assignments, or come from the edges and nodes of a network.
            for position in applied.entries().iter().map(|edit| key(edit.position)) {
                if sums.binary_search_by_key(&position, |(summed, _)| *summed).is_err() {
                    self.entries.remove(&position);
                }
            }
        }
        for (position, sum) in sums {
            match sum.error {
                Some(error) => self.entries.insert(position, error),
                None => self.entries.remove(&position),
            };
        }
    }

    /// Returns the number of entries that have one of the `new` errors, but none so far.
    pub(crate) fn count_added(&self, NewErrors(new): &NewErrors) -> usize {
        let is_added = |(position, sum): &&(_, Sum)| {
            sum.error.is_some() && !self.entries.contains_key(position)
        };
        new.iter().filter(is_added).count()
    }
}

impl FromIterator<((u32, u32), EntryError)> for RoundingErrors {
    fn from_iter<Entries: IntoIterator<Item = ((u32, u32), EntryError)>>(entries: Entries) -> Self {
        Self { entries: BTreeMap::from_iter(entries), is_untracked: false }
    }
}

impl Sum {
    /// An addition to 0 gives its operand, so new entries take no memory.
    fn plus(self, added: f64) -> Self {
        if self.value == 0.0 {
            return Self { value: self.value + added, error: None };
        }
        let (value, rounding) = two_sum(self.value, added);
        let given = EntryError { lost: 0.0, initial: GIVEN_ERROR * self.value.abs() };
        let earlier = self.error.unwrap_or(given);
        // Subtracting the very value that was given takes its error along, as in `1e16 + 8 − 1e16`.
        let removes_given =
            GIVEN_ERROR * added.abs() == earlier.initial && value.abs() < added.abs();
        let initial = if removes_given { GIVEN_ERROR * value.abs() } else { earlier.initial };
        Self { value, error: Some(EntryError { lost: earlier.lost + rounding, initial }) }
    }
}

fn key(EntryIndex { row, col }: EntryIndex) -> (u32, u32) {
    (row as u32, col as u32)
}
