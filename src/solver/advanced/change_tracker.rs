//! Tracks which entries of `x` changed most since they were last published, so that a stream can
//! follow the whole vector while sending only a few values at a time.

/// The maximum number of entries of `x` to publish at a time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PartialXLimit {
    /// Every entry that changed. A subscriber that applies all published entries has an exact copy
    /// of `x`.
    All,
    /// Publishes at most this many entries of `x` at a time: those with the largest absolute
    /// change.
    AtMost(u32),
}

impl PartialXLimit {
    /// Returns the effective limit for an `x` of length `n`: a limit of `n` or more becomes
    /// [`All`](Self::All).
    pub fn for_order(self, n: usize) -> Self {
        match self {
            Self::AtMost(count) if count as usize >= n => Self::All,
            Self::All | Self::AtMost(_) => self,
        }
    }
}

/// The indices and new values of entries of `x` that changed since they were last published, in
/// ascending order of index.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct ChangedEntries {
    pub indices: Vec<u32>,
    pub values: Vec<f64>,
    /// The previously published values of these entries. Empty under [`PartialXLimit::All`], where
    /// entries are never ranked by the size of their change.
    pub previous: Vec<f64>,
}

/// Finds the entries of `x` that changed since they were last published. Stores a copy of the n
/// published values.
#[derive(Debug, Clone)]
pub struct ChangeTracker {
    published: Vec<f64>,
    limit: PartialXLimit,
    /// Scratch buffer of changed entries of `x`, from which those with the largest change are
    /// selected for publishing.
    candidates: Vec<Candidate>,
}

/// An entry of `x` that may be published: its absolute change since it was last published, its
/// index and its current value.
type Candidate = (f64, u32, f64);

impl ChangeTracker {
    /// Creates a tracker of changes to the solution `x`, with the given values as the published
    /// baseline that later ones are compared with.
    pub fn new(x: Vec<f64>, limit: PartialXLimit) -> Self {
        let published = if limit == PartialXLimit::AtMost(0) { Vec::new() } else { x };
        Self { published, limit, candidates: Vec::new() }
    }

    /// Truncates the published values to `order` entries, or pads them with zeros.
    pub fn resize(&mut self, order: usize) {
        if self.limit != PartialXLimit::AtMost(0) {
            self.published.resize(order, 0.0);
        }
    }

    pub fn limit(&self) -> PartialXLimit {
        self.limit
    }

    pub fn memory_bytes(&self) -> u64 {
        8 * self.published.len() as u64
    }

    /// Returns the entries of `x` (length n) that differ most from their published values, and
    /// marks them as published. Makes one pass over `x`.
    pub fn take(&mut self, x: impl Iterator<Item = f64>) -> ChangedEntries {
        match self.limit {
            PartialXLimit::All => self.collect_changed(x),
            PartialXLimit::AtMost(0) => return ChangedEntries::default(),
            PartialXLimit::AtMost(count) => self.collect_largest(x, count as usize),
        }
        self.candidates.sort_unstable_by_key(|&(_, index, _)| index);
        let indices: Vec<u32> = self.candidates.iter().map(|&(_, index, _)| index).collect();
        let values: Vec<f64> = self.candidates.iter().map(|&(_, _, value)| value).collect();
        let previous = match self.limit {
            PartialXLimit::All => Vec::new(),
            PartialXLimit::AtMost(_) => {
                indices.iter().map(|&index| self.published[index as usize]).collect()
            }
        };
        for (&index, &value) in indices.iter().zip(&values) {
            self.published[index as usize] = value;
        }
        ChangedEntries { indices, values, previous }
    }

    fn collect_changed(&mut self, x: impl Iterator<Item = f64>) {
        self.candidates.clear();
        for (index, (current, previous)) in x.zip(&self.published).enumerate() {
            if current.to_bits() != previous.to_bits() {
                self.candidates.push((0.0, index as u32, current));
            }
        }
    }

    /// Collects the `count` largest changes in O(n).
    ///
    /// Only changes above a threshold become candidates. Whenever there are about twice as many
    /// candidates as needed, the smaller half is dropped and the threshold rises to the smallest
    /// remaining change.
    fn collect_largest(&mut self, x: impl Iterator<Item = f64>, count: usize) {
        self.candidates.clear();
        let mut threshold = 0.0;
        for (index, (current, previous)) in x.zip(&self.published).enumerate() {
            let change = (current - previous).abs();
            if change > threshold {
                self.candidates.push((change, index as u32, current));
                if self.candidates.len() >= 2 * count + 32 {
                    threshold = retain_largest(&mut self.candidates, count);
                }
            }
        }
        if self.candidates.len() > count {
            retain_largest(&mut self.candidates, count);
        }
    }
}

/// Retains the `count` largest changes and returns the magnitude of the smallest one retained. Ties
/// are broken by index, so the result is deterministic.
fn retain_largest(changes: &mut Vec<Candidate>, count: usize) -> f64 {
    changes.select_nth_unstable_by(count - 1, |a, b| b.0.total_cmp(&a.0).then(a.1.cmp(&b.1)));
    changes.truncate(count);
    changes[count - 1].0
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn take_returns_largest_unpublished_changes(
            states in prop::collection::vec(prop::collection::vec(-8i32..8, 90), 1..8),
            count in 1u32..20,
        ) {
            let mut tracker = ChangeTracker::new(vec![0.0; 90], PartialXLimit::AtMost(count));
            let mut replica = vec![0.0; 90];
            for state in states {
                let x: Vec<f64> = state.into_iter().map(f64::from).collect();
                let ChangedEntries { indices, values, previous } = tracker.take(x.iter().copied());
                for (&index, &previous) in indices.iter().zip(&previous) {
                    prop_assert_eq!(previous, replica[index as usize]);
                }
                prop_assert_eq!(previous.len(), indices.len());
                let mut changes: Vec<f64> =
                    x.iter().zip(&replica).map(|(current, previous): (&f64, &f64)| (current - previous).abs()).collect();
                let mut taken: Vec<f64> =
                    indices.iter().map(|&index| changes[index as usize]).collect();
                changes.sort_by(|a, b| b.total_cmp(a));
                taken.sort_by(|a, b| b.total_cmp(a));
                let expected: Vec<f64> =
                    changes.into_iter().filter(|&change| change > 0.0).take(count as usize).collect();
                prop_assert_eq!(taken, expected);
                for (&index, &value) in indices.iter().zip(&values) {
                    replica[index as usize] = value;
                }
            }
        }

        #[test]
        fn applying_all_changes_reproduces_x(
            states in prop::collection::vec(prop::collection::vec(-1e3f64..1e3, 40), 1..8),
        ) {
            let mut tracker = ChangeTracker::new(vec![0.0; 40], PartialXLimit::All);
            let mut replica = vec![0.0; 40];
            for x in states {
                let ChangedEntries { indices, values, .. } = tracker.take(x.iter().copied());
                prop_assert!(indices.is_sorted());
                for (&index, &value) in indices.iter().zip(&values) {
                    replica[index as usize] = value;
                }
                prop_assert_eq!(&replica, &x);
            }
        }
    }

    #[test]
    fn limit_of_at_least_n_becomes_all() {
        assert_eq!(PartialXLimit::AtMost(5).for_order(5), PartialXLimit::All);
        assert_eq!(PartialXLimit::AtMost(4).for_order(5), PartialXLimit::AtMost(4));
    }

    #[test]
    fn zero_limit_publishes_nothing_and_uses_no_memory() {
        let mut tracker = ChangeTracker::new(vec![0.0; 5], PartialXLimit::AtMost(0));
        assert_eq!(tracker.take([1.0; 5].into_iter()), ChangedEntries::default());
        assert_eq!(tracker.memory_bytes(), 0);
    }
}
