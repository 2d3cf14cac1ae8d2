//! Weighted matching: the row permutation that maximizes the product of the diagonal, as in MC64.
//!
//! The dual variables define a scaling in which the matched entries are 1 and no entry is larger.
//! Elimination in a fixed order commutes with scaling, so static pivots do not apply it. It only
//! means that the size of a pivot is judged relative to its matched entry.
//!
//! Source: Duff and Koster, *On algorithms for permuting large entries to the diagonal of a sparse
//! matrix*, SIAM J. Matrix Anal. Appl. 22 (2001).

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use super::NONE;
use crate::sparse::csr::Rows;
use crate::types::cancel::CancelToken;

/// The work limit in passes over the matrix. The worst case would take n passes.
const MAX_PASSES: usize = 500;

/// The distance of a column that has not been reached.
const INFINITE: i64 = i64::MAX / 4;

/// Returns the row that is matched to each column. Returns `None` if the matrix is structurally
/// singular, at the work limit, or on cancellation.
pub(crate) fn match_rows(rows: Rows, cancel: &CancelToken) -> Option<Vec<u32>> {
    search(rows, cancel).map(|search| search.col_rows)
}

/// Returns the powers of 2 for the rows and for the columns that scale the matched entries to about 1,
/// and no entry to much more. Fails like [`match_rows`].
pub(crate) fn scaling_exponents(rows: Rows, cancel: &CancelToken) -> Option<(Vec<i64>, Vec<i64>)> {
    let search = search(rows, cancel)?;
    // After the scaling of the columns, that of a row must undo the logarithm of its matched entry.
    let octave = logarithm(2.0) - logarithm(1.0);
    let of_row = |&entry: &u32| (search.cost(entry) + logarithm(1.0)).div_euclid(octave);
    let of_col = |price: &i64| (-price).div_euclid(octave);
    let row_exponents = search.row_entries.iter().map(of_row).collect();
    let col_exponents = search.prices.iter().map(of_col).collect();
    Some((row_exponents, col_exponents))
}

/// Matches each row to its cheapest column if that is free, and the others along augmenting paths.
fn search<'a>(rows: Rows<'a>, cancel: &CancelToken) -> Option<Search<'a>> {
    let n = rows.count();
    let mut search = Search {
        rows,
        prices: initial_prices(rows),
        col_rows: vec![NONE; n],
        row_entries: vec![NONE; n],
        distances: vec![INFINITE; n],
        sources: vec![Source { row: NONE, entry: NONE }; n],
        reached: vec![],
        queue: BinaryHeap::new(),
        budget: MAX_PASSES.saturating_mul(rows.values().len()),
    };

    let mut unmatched = vec![];
    for row in 0..n as u32 {
        // Ties favor a free column, and then the diagonal, which preserves a symmetric pattern.
        let key = |&entry: &u32| {
            let col = search.col(entry);
            4 * search.cost(entry)
                + 2 * i64::from(search.col_rows[col] != NONE)
                + i64::from(col != row as usize)
        };
        let entry = search.entries(row).min_by_key(key)?;
        if search.col_rows[search.col(entry)] == NONE {
            search.assign(row, entry);
        } else {
            unmatched.push(row);
        }
    }

    for row in unmatched {
        search.augment(row)?;
        if cancel.is_cancelled() {
            return None;
        }
    }
    Some(search)
}

/// Returns prices at which every column is the cheapest of some row, so that few rows need a search.
fn initial_prices(rows: Rows) -> Vec<i64> {
    let mut prices = vec![-logarithm(f64::INFINITY); rows.count()];
    for row in 0..rows.count() {
        let (cols, values) = rows.row(row);
        let largest = values.iter().copied().map(logarithm).max().unwrap_or(0);
        for (&col, &value) in cols.iter().zip(values) {
            prices[col as usize] = prices[col as usize].max(logarithm(value) - largest);
        }
    }
    prices
}

/// Approximates `16 log₂ |value|`, plus a constant, by the leading bits of the float. Integers keep the
/// search free of rounding errors.
fn logarithm(value: f64) -> i64 {
    // This leaves the exponent and 4 of the 52 bits of the fraction.
    (value.abs().to_bits() >> 48) as i64
}

/// Invariant: the matched entry of a row has the lowest [cost](Self::cost) in that row.
struct Search<'a> {
    rows: Rows<'a>,
    /// The dual variable of each column.
    prices: Vec<i64>,
    /// The row that is matched to each column, and the matched entry of each row, or [`NONE`].
    col_rows: Vec<u32>,
    row_entries: Vec<u32>,
    /// For each column, the length of the shortest alternating path so far, and its last step.
    distances: Vec<i64>,
    sources: Vec<Source>,
    /// The columns whose distance the current search has lowered, once for each time.
    reached: Vec<usize>,
    /// The matched columns to continue from, each as its distance and its index in `reached`.
    queue: BinaryHeap<Reverse<(i64, usize)>>,
    /// The number of entries that may still be scanned.
    budget: usize,
}

/// The entry by which a path reaches a column, and its row.
#[derive(Clone, Copy)]
struct Source {
    row: u32,
    entry: u32,
}

impl<'a> Search<'a> {
    fn entries(&self, row: u32) -> impl Iterator<Item = u32> + use<'a> {
        let pointers = self.rows.pointers();
        let values = self.rows.values();
        (pointers[row as usize]..pointers[row as usize + 1])
            .filter(|&entry| values[entry as usize] != 0.0)
    }

    fn col(&self, entry: u32) -> usize {
        self.rows.indices()[entry as usize] as usize
    }

    /// Returns the price of the column less `log |a|`.
    fn cost(&self, entry: u32) -> i64 {
        self.prices[self.col(entry)] - logarithm(self.rows.values()[entry as usize])
    }

    fn assign(&mut self, row: u32, entry: u32) {
        let col = self.col(entry);
        self.col_rows[col] = row;
        self.row_entries[row as usize] = entry;
    }

    /// Matches `start` along the shortest augmenting path. Returns `None` if there is none, or at
    /// the work limit.
    fn augment(&mut self, start: u32) -> Option<()> {
        let end = self.find_nearest_free_col(start)?;
        let path_length = self.distances[end];
        self.flip_path(start, end);

        // Raising the prices of the nearer columns restores the invariant.
        self.queue.clear();
        for col in self.reached.drain(..) {
            let distance = std::mem::replace(&mut self.distances[col], INFINITE);
            self.prices[col] += (path_length - distance).max(0);
        }
        Some(())
    }

    /// Returns the end of the shortest alternating path from the row `start` to a free column, by
    /// Dijkstra's algorithm.
    fn find_nearest_free_col(&mut self, start: u32) -> Option<usize> {
        let mut nearest_free = None;
        let mut shortest = INFINITE;
        let mut row = start;
        // The distance of `row`, less the cost of its matched entry.
        let mut offset = 0;

        loop {
            self.budget = self.budget.checked_sub(self.rows.cols(row as usize).len())?;
            for entry in self.entries(row) {
                let col = self.col(entry);
                let distance = offset + self.cost(entry);
                if distance < shortest.min(self.distances[col]) {
                    self.distances[col] = distance;
                    self.sources[col] = Source { row, entry };
                    if self.col_rows[col] == NONE {
                        shortest = distance;
                        nearest_free = Some(col);
                    } else {
                        self.queue.push(Reverse((distance, self.reached.len())));
                    }
                    self.reached.push(col);
                }
            }

            let Some(col) = self.pop_nearest_col(shortest) else { return nearest_free };
            row = self.col_rows[col];
            offset = self.distances[col] - self.cost(self.row_entries[row as usize]);
        }
    }

    /// Removes the nearest column from the queue, and returns it if its distance is below `limit`.
    #[inline(always)]
    fn pop_nearest_col(&mut self, limit: i64) -> Option<usize> {
        while let Some(Reverse((distance, index))) = self.queue.pop()
            && distance < limit
        {
            let col = self.reached[index];
            // Otherwise a shorter path has superseded this one.
            if distance == self.distances[col] {
                return Some(col);
            }
        }
        None
    }

    /// Matches each row on the path from the row `start` to the column `end` to the column after
    /// it.
    fn flip_path(&mut self, start: u32, end: usize) {
        let mut source = self.sources[end];
        while source.row != start {
            let released_col = self.col(self.row_entries[source.row as usize]);
            self.assign(source.row, source.entry);
            source = self.sources[released_col];
        }
        self.assign(start, source.entry);
    }
}
