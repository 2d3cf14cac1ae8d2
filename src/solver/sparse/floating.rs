//! Parts of a system that nothing holds: connected unknowns whose rows all add up to 0, so that any constant may
//! be added to them. Grids without a slack, islands, circuits without ground, undiscounted chains.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::sparse::system::Rows;

/// The floating parts, each with its unknowns in ascending order. O(nnz), less where one row shows that there is
/// none.
pub(crate) fn parts(rows: Rows, is_connected: bool) -> Vec<Vec<u32>> {
    let n = rows.count();
    if is_connected {
        let floats = n > 1 && (0..n).all(|row| adds_up_to_zero(rows, row));
        return if floats { vec![(0..n as u32).collect()] } else { vec![] };
    }
    let roots = roots(rows);
    let mut floats = vec![true; n];
    for row in 0..n {
        floats[roots[row] as usize] &= adds_up_to_zero(rows, row);
    }
    let mut parts: Vec<Vec<u32>> = vec![];
    let mut part_of = vec![usize::MAX; n];
    for (row, &root) in (0..).zip(&roots).filter(|(_, root)| floats[**root as usize]) {
        let part = &mut part_of[root as usize];
        if *part == usize::MAX {
            *part = parts.len();
            parts.push(vec![]);
        }
        parts[*part].push(row);
    }
    parts
}

/// Whether the entries of a row add up to 0, but for what rounding has made of its diagonal. An empty row says
/// nothing of the kind.
pub(crate) fn adds_up_to_zero(rows: Rows, row: usize) -> bool {
    let values = rows.row(row).1;
    let (sum, size) =
        values.iter().fold((0.0, 0.0), |(sum, size): (f64, f64), v| (sum + v, size + v.abs()));
    is_zero_sum(sum, size, values.len())
}

/// Whether all that a row has beside its diagonal is of the other sign: what flows out flows in elsewhere.
pub(crate) fn is_balance(rows: Rows, row: usize) -> bool {
    let own = rows.diagonal(row).unwrap_or(0.0);
    rows.entries(row).all(|(col, value)| col as usize == row || value * own.signum() <= 0.0)
}

/// Whether entries with this sum, and this sum of magnitudes, are meant to add up to 0.
pub(crate) fn is_zero_sum(sum: f64, size: f64, entries: usize) -> bool {
    size > 0.0 && sum.abs() <= (entries as f64 + 2.0) * f64::EPSILON * size
}

/// Labels each unknown with the first unknown of its connected component. O(nnz).
pub(crate) fn roots(rows: Rows) -> Vec<u32> {
    let mut parents: Vec<u32> = (0..rows.count() as u32).collect();
    let root_of = |parents: &mut [u32], mut at: u32| {
        while parents[at as usize] != at {
            parents[at as usize] = parents[parents[at as usize] as usize];
            at = parents[at as usize];
        }
        at
    };
    for row in 0..rows.count() {
        let (cols, values) = rows.row(row);
        for (&col, _) in cols.iter().zip(values).filter(|(_, value)| **value != 0.0) {
            let (one, other) = (root_of(&mut parents, row as u32), root_of(&mut parents, col));
            parents[one.max(other) as usize] = one.min(other);
        }
    }
    (0..rows.count() as u32).map(|at| root_of(&mut parents, at)).collect()
}

/// Estimates the most probable state of the Markov chain that contains `start`. `rows` is its generator, with a
/// symmetric pattern. O(entries of the part · log).
///
/// That row is the one to pin: pinning a state with stationary probability `p` amplifies errors by `1 / p`, which is
/// exponentially large in a chain with drift. Probabilities come from detailed balance along a spanning tree, so they are
/// exact for reversible chains.
pub(crate) fn most_visited(rows: Rows, start: u32) -> u32 {
    let mut logarithms = BTreeMap::from([(start, 0.0_f64)]);
    let mut queue = VecDeque::from([start]);
    while let Some(row) = queue.pop_front() {
        let here = logarithms[&row];
        for (col, forward) in rows.entries(row as usize) {
            let backward = rows.value_at(col as usize, row);
            if let (Entry::Vacant(entry), true) =
                (logarithms.entry(col), forward != 0.0 || backward != 0.0)
            {
                // A stored zero makes a transition one-way, which outweighs any ratio of rates.
                let logarithm = |rate: f64| rate.abs().max(f64::MIN_POSITIVE).ln();
                entry.insert(here + logarithm(forward) - logarithm(backward));
                queue.push_back(col);
            }
        }
    }
    let largest = logarithms.into_iter().max_by(|(_, one), (_, other)| one.total_cmp(other));
    largest.map_or(start, |(row, _)| row)
}

/// Guesses a probable state of any Markov chain: follows the fastest transitions from `start` until a state repeats.
pub(crate) fn downstream(rows: Rows, start: u32) -> u32 {
    let (mut row, mut visited) = (start, BTreeSet::new());
    while visited.insert(row) {
        let transitions =
            rows.entries(row as usize).filter(|(col, rate)| *col != row && *rate != 0.0);
        let fastest = transitions.max_by(|(_, one), (_, other)| one.abs().total_cmp(&other.abs()));
        row = fastest.map_or(row, |(col, _)| col);
    }
    row
}

/// Looks for rows from which no path leads back out, as in a chain whose other states are left for good. There alone
/// a row follows from the others. For searches in parts that have nothing in common.
#[derive(Default)]
pub(crate) struct ClosedClass {
    /// When each row was reached, from 1, and the earliest one that it leads back to.
    reached: Vec<u32>,
    back: Vec<u32>,
    count: u32,
}

impl ClosedClass {
    /// A row of a closed class that `start` leads to. O(entries on the way).
    ///
    /// Source: Tarjan 1972. The first strongly connected component that the search completes is closed.
    pub fn row(&mut self, rows: Rows, start: u32) -> u32 {
        self.reached.resize(rows.count(), 0);
        self.back.resize(rows.count(), 0);
        let mut path = vec![(start, 0)];
        self.reach(start);
        loop {
            let (at, next) = path.last_mut().expect("the first row completes a component");
            let (row, (cols, values)) = (*at, rows.row(*at as usize));
            let links = cols.iter().zip(values).skip(*next);
            let Some((skipped, (&to, _))) =
                links.enumerate().find(|(_, (_, value))| **value != 0.0)
            else {
                let back = self.back[row as usize];
                if back == self.reached[row as usize] {
                    return row;
                }
                path.pop();
                let (before, _) = path.last().expect("it leads back to an earlier row");
                let before = &mut self.back[*before as usize];
                *before = back.min(*before);
                continue;
            };
            *next += skipped + 1;
            match self.reached[to as usize] {
                0 => {
                    self.reach(to);
                    path.push((to, 0));
                }
                reached => {
                    let back = &mut self.back[row as usize];
                    *back = reached.min(*back);
                }
            }
        }
    }

    fn reach(&mut self, row: u32) {
        self.count += 1;
        (self.reached[row as usize], self.back[row as usize]) = (self.count, self.count);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::analysis::Analysis;
    use crate::sparse::system::{LinearSystem, MatrixArrays};

    fn check(n: usize, lines: &[(u32, u32, f64)], grounds: &[u32], expected: &[&[u32]]) {
        let mut entries: Vec<(u32, u32, f64)> = grounds.iter().map(|&at| (at, at, 0.5)).collect();
        for &(i, j, value) in lines {
            entries.extend([(i, j, -value), (j, i, -value), (i, i, value), (j, j, value)]);
        }
        let arrays = MatrixArrays::Coordinates {
            row_indices: entries.iter().map(|entry| entry.0).collect(),
            col_indices: entries.iter().map(|entry| entry.1).collect(),
            values: entries.iter().map(|entry| entry.2).collect(),
        };
        let system = LinearSystem::assemble(n, n, arrays, vec![0.0; n]).unwrap();
        let analysis = Analysis::of(&system);
        assert_eq!(parts(system.rows(), analysis.components.count == 1), expected);
    }

    #[test]
    fn what_has_no_ground_floats_whatever_its_conductances() {
        let lines = [(0, 1, 0.1), (1, 2, 0.7), (3, 4, 1e5), (4, 5, 1.0 / 3.0), (5, 3, 0.2)];
        check(6, &lines, &[], &[&[0, 1, 2], &[3, 4, 5]]);
        check(6, &lines, &[1], &[&[3, 4, 5]]);
        check(6, &lines, &[1, 3], &[]);
        check(3, &lines[..2], &[], &[&[0, 1, 2]]);
        check(3, &lines[..2], &[2], &[]);
    }

    #[test]
    fn a_row_of_a_closed_class_is_found_from_wherever_the_search_begins() {
        // 0 and 1 lead to each other and to 2; 2, 3 and 4 go round; 5 leads there.
        let links = [(0, 1), (1, 0), (1, 2), (2, 3), (3, 4), (4, 2), (5, 4)];
        let arrays = MatrixArrays::Coordinates {
            row_indices: links.iter().map(|link| link.0).collect(),
            col_indices: links.iter().map(|link| link.1).collect(),
            values: vec![1.0; links.len()],
        };
        let system = LinearSystem::assemble(6, 6, arrays, vec![0.0; 6]).unwrap();
        for start in 0..6 {
            let row = ClosedClass::default().row(system.rows(), start);
            assert!((2..5).contains(&row), "from {start} to {row}");
        }
    }

    #[test]
    fn an_unknown_that_nothing_touches_does_not_float() {
        check(3, &[(0, 1, 1.0)], &[], &[&[0, 1]]);
    }
}
