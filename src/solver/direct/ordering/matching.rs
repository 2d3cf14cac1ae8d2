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
    let octave = logarithm(2.0) - logarithm(1.0);
    let of_row = |&entry: &u32| (search.cost(entry) + logarithm(1.0)).div_euclid(octave);
    let of_col = |price: &i64| (-price).div_euclid(octave);
    let row_exponents = search.row_entries.iter().map(of_row).collect();
    let col_exponents = search.prices.iter().map(of_col).collect();
    Some((row_exponents, col_exponents))
}

fn search<'a>(rows: Rows<'a>, cancel: &CancelToken) -> Option<Search<'a>> {
    let n = rows.count();
    let mut search = Search {
        rows,
        prices: initial_prices(rows),
        col_rows: vec![NONE; n],
        row_entries: vec![NONE; n],
        distances: vec![INFINITE; n],
        sources: vec![(NONE, NONE); n],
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
        match search.col_rows[search.col(entry)] {
            NONE => search.assign(row, entry),
            _ => unmatched.push(row),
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
    (value.abs().to_bits() >> 48) as i64
}

/// Invariant: the matched entry of a row has the lowest [cost](Self::cost) in that row.
struct Search<'a> {
    rows: Rows<'a>,
    /// The dual variable of each column.
    prices: Vec<i64>,
    col_rows: Vec<u32>,
    row_entries: Vec<u32>,
    /// For each column, the length of the shortest alternating path, and its last row and entry.
    distances: Vec<i64>,
    sources: Vec<(u32, u32)>,
    reached: Vec<usize>,
    queue: BinaryHeap<Reverse<(i64, usize)>>,
    budget: usize,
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

    /// Matches `start` along the shortest augmenting path, by Dijkstra's algorithm.
    fn augment(&mut self, start: u32) -> Option<()> {
        let mut next = Some((start, 0));
        let mut shortest = INFINITE;
        let mut end = None;

        while let Some((row, offset)) = next.take() {
            self.budget = self.budget.checked_sub(self.rows.cols(row as usize).len())?;
            for entry in self.entries(row) {
                let col = self.col(entry);
                let distance = offset + self.cost(entry);
                if distance < shortest.min(self.distances[col]) {
                    self.distances[col] = distance;
                    self.sources[col] = (row, entry);
                    match self.col_rows[col] {
                        NONE => {
                            shortest = distance;
                            end = Some(col);
                        }
                        _ => self.queue.push(Reverse((distance, self.reached.len()))),
                    }
                    self.reached.push(col);
                }
            }
            while next.is_none()
                && let Some(Reverse((distance, index))) = self.queue.pop()
                && distance < shortest
            {
                let col = self.reached[index];
                let row = Some(self.col_rows[col]).filter(|_| distance == self.distances[col]);
                next = row.map(|row| (row, distance - self.cost(self.row_entries[row as usize])));
            }
        }

        end?;
        while let Some((row, entry)) = end.map(|col| self.sources[col]) {
            end = (row != start).then(|| self.col(self.row_entries[row as usize]));
            self.assign(row, entry);
        }

        self.queue.clear();
        for col in self.reached.drain(..) {
            let distance = std::mem::replace(&mut self.distances[col], INFINITE);
            self.prices[col] += (shortest - distance).max(0);
        }
        Some(())
    }
}
