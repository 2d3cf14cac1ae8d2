//! Structural rank: the maximum number of nonzeros of which no two share a row or a column. If it
//! is less than n, the matrix is singular regardless of its values.
//!
//! Uses maximum bipartite matching (Hopcroft and Karp, SIAM J. Comput. 1973), initialized with the
//! diagonal. The worst case is O(nnz √n), but the search is cut off at a multiple of nnz, and most
//! systems need only a scan of the diagonal.

use crate::sparse::csr::Rows;

/// Work limit of the search for a maximum row-column matching (the structural rank), in entry
/// visits per stored entry or row.
const BUDGET_PER_ENTRY: usize = 50;
const NONE: u32 = u32::MAX;

/// The structural rank: the size of a maximum matching of rows to columns.
#[derive(Debug, Clone, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "serde", serde(rename_all = "snake_case", tag = "kind"))]
pub enum StructuralRank {
    /// Every row can be matched to its own column. `A` may still be numerically singular.
    Full,
    /// `A` is structurally singular: a set of `rows` rows, including `row`, has nonzeros in only
    /// `rows − 1` columns (Hall's theorem).
    Deficient {
        /// Size of a maximum matching, which is less than n and an upper bound on the rank of `A`.
        rank: usize,
        /// Zero-based index of a row that the matching leaves without a column.
        row: usize,
        /// Number of rows in the set that has too few columns.
        rows: usize,
    },
    /// The search reached its work limit. The structural rank is at least `rank`.
    AtLeast {
        /// Number of rows that were matched when the search stopped.
        rank: usize,
    },
}

pub(crate) fn structural_rank(rows: Rows<'_>, diagonals: &[f64]) -> StructuralRank {
    if diagonals.iter().all(|&value| value != 0.0) {
        return StructuralRank::Full;
    }
    let mut matching = Matching::from_diagonal(rows, diagonals);
    matching.maximize()
}

/// Returns positions `(row, col)` at which added entries would give `A` full structural rank. Each
/// pairs a row and a column that a maximum matching leaves unmatched, on the diagonal where
/// possible.
pub(crate) fn missing_entries(rows: Rows<'_>) -> Vec<(usize, usize)> {
    let diagonals: Vec<f64> = (0..rows.count()).map(|row| rows.value_at(row, row as u32)).collect();
    let mut matching = Matching::from_diagonal(rows, &diagonals);
    matching.maximize();
    let unmatched = |matches: &[u32]| (0..matches.len()).filter(|&i| matches[i] == NONE).collect();
    let mut rows: Vec<usize> = unmatched(&matching.row_to_column);
    let mut columns: Vec<usize> = unmatched(&matching.column_to_row);
    let both: Vec<usize> =
        rows.iter().copied().filter(|row| columns.binary_search(row).is_ok()).collect();
    rows.retain(|row| both.binary_search(row).is_err());
    columns.retain(|column| both.binary_search(column).is_err());
    let diagonal = both.into_iter().map(|i| (i, i));
    diagonal.chain(rows.into_iter().zip(columns)).collect()
}

struct Matching<'a> {
    rows: Rows<'a>,
    row_to_column: Vec<u32>,
    column_to_row: Vec<u32>,
    /// Distance of each row from the unmatched rows along alternating paths.
    layer: Vec<u32>,
    /// For each row, the index of the stored matrix entry at which the depth-first search for an
    /// augmenting path resumes.
    next_entry: Vec<u32>,
    matched: usize,
    budget: usize,
}

impl<'a> Matching<'a> {
    fn from_diagonal(rows: Rows<'a>, diagonals: &[f64]) -> Self {
        let n = diagonals.len();
        let mut matching = Self {
            rows,
            row_to_column: vec![NONE; n],
            column_to_row: vec![NONE; n],
            layer: vec![NONE; n],
            next_entry: vec![0; n],
            matched: 0,
            budget: BUDGET_PER_ENTRY * (rows.indices().len() + n),
        };
        for (row, &diagonal) in diagonals.iter().enumerate() {
            if diagonal != 0.0 {
                matching.add_pair(row, row);
                matching.matched += 1;
            }
        }
        matching
    }

    fn add_pair(&mut self, row: usize, column: usize) {
        self.row_to_column[row] = column as u32;
        self.column_to_row[column] = row as u32;
    }

    fn maximize(&mut self) -> StructuralRank {
        let n = self.row_to_column.len();
        while self.matched < n {
            if self.budget == 0 {
                return StructuralRank::AtLeast { rank: self.matched };
            }
            if !self.build_layers() {
                return self.deficiency();
            }
            self.next_entry.copy_from_slice(&self.rows.pointers()[..n]);
            for row in 0..n {
                if self.row_to_column[row] == NONE && self.augment(row) {
                    self.matched += 1;
                }
            }
        }
        StructuralRank::Full
    }

    /// Builds breadth-first layers from all unmatched rows. Returns false if no unmatched column is
    /// reachable.
    fn build_layers(&mut self) -> bool {
        self.layer.fill(NONE);
        let mut frontier: Vec<u32> = (0..)
            .zip(&self.row_to_column)
            .filter(|(_, col)| **col == NONE)
            .map(|(row, _)| row)
            .collect();
        for &row in &frontier {
            self.layer[row as usize] = 0;
        }

        let mut depth = 0;
        while !frontier.is_empty() {
            depth += 1;
            let mut reached = vec![];
            let mut found = false;
            for &row in &frontier {
                for column in nonzero_columns(self.rows, row as usize) {
                    let matched_row = self.column_to_row[column];
                    if matched_row == NONE {
                        found = true;
                    } else if self.layer[matched_row as usize] == NONE {
                        self.layer[matched_row as usize] = depth;
                        reached.push(matched_row);
                    }
                }
            }
            let scanned = frontier.iter().map(|&row| self.rows.cols(row as usize).len());
            self.spend(scanned.sum::<usize>() + frontier.len());
            if found {
                return true;
            }
            frontier = reached;
        }
        false
    }

    /// Searches the layers depth-first for an augmenting path from `start` and applies it. Returns
    /// whether a path was found.
    fn augment(&mut self, start: usize) -> bool {
        let mut path: Vec<(usize, usize)> = vec![];
        let mut row = start;
        loop {
            match self.next_column(row) {
                Some(column) if self.column_to_row[column] == NONE => {
                    self.add_pair(row, column);
                    for &(row, column) in path.iter().rev() {
                        self.add_pair(row, column);
                    }
                    return true;
                }
                Some(column) => {
                    path.push((row, column));
                    row = self.column_to_row[column] as usize;
                }
                None => match path.pop() {
                    Some((previous, _)) => row = previous,
                    None => return false,
                },
            }
        }
    }

    /// Advances the search for an augmenting path: returns the next column with a nonzero in `row`
    /// that is unmatched, or matched to a row in the next breadth-first layer.
    fn next_column(&mut self, row: usize) -> Option<usize> {
        while self.next_entry[row] < self.rows.pointers()[row + 1] {
            if self.budget == 0 {
                return None;
            }
            self.spend(1);
            let entry = self.next_entry[row] as usize;
            self.next_entry[row] += 1;
            if self.rows.values()[entry] == 0.0 {
                continue;
            }
            let column = self.rows.indices()[entry] as usize;
            let matched_row = self.column_to_row[column];
            let is_admissible =
                matched_row == NONE || self.layer[matched_row as usize] == self.layer[row] + 1;
            if is_admissible {
                return Some(column);
            }
        }
        None
    }

    fn spend(&mut self, work: usize) {
        self.budget = self.budget.saturating_sub(work);
    }

    /// Builds the evidence for a structural rank deficiency. No augmenting path exists, so the rows
    /// reachable from the first unmatched row have nonzeros only in the columns matched to the
    /// other rows of that set.
    fn deficiency(&mut self) -> StructuralRank {
        let unmatched = self.row_to_column.iter().position(|&column| column == NONE);
        let row = unmatched.expect("the matching is not perfect");
        let mut seen = vec![false; self.row_to_column.len()];
        let mut stack = vec![row];
        let mut rows = 0;
        seen[row] = true;
        while let Some(row) = stack.pop() {
            rows += 1;
            for column in nonzero_columns(self.rows, row) {
                let matched_row = self.column_to_row[column] as usize;
                if !seen[matched_row] {
                    seen[matched_row] = true;
                    stack.push(matched_row);
                }
            }
        }
        StructuralRank::Deficient { rank: self.matched, row, rows }
    }
}

fn nonzero_columns(rows: Rows<'_>, row: usize) -> impl Iterator<Item = usize> {
    rows.entries(row).filter(|(_, value)| *value != 0.0).map(|(column, _)| column as usize)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::sparse::assembly::assemble;
    use crate::sparse::csr::MatrixArrays;

    fn dense_rank(n: usize, dense: &[f64]) -> StructuralRank {
        let matrix = assemble(n, n, MatrixArrays::Dense { values: dense.to_vec() }).unwrap();
        let diagonals: Vec<f64> = (0..n).map(|i| dense[i * n + i]).collect();
        structural_rank(Rows::from_matrix(&matrix), &diagonals)
    }

    /// Returns the size of a maximum matching of rows `row..`, by exhaustive search.
    fn brute_force(n: usize, dense: &[f64], row: usize, used: &mut [bool]) -> usize {
        if row == n {
            return 0;
        }
        let mut best = brute_force(n, dense, row + 1, used);
        for column in 0..n {
            if !used[column] && dense[row * n + column] != 0.0 {
                used[column] = true;
                best = best.max(1 + brute_force(n, dense, row + 1, used));
                used[column] = false;
            }
        }
        best
    }

    #[test]
    fn detects_full_and_deficient_rank() {
        assert_eq!(dense_rank(2, &[0.0, 1.0, 1.0, 0.0]), StructuralRank::Full);
        assert_eq!(
            dense_rank(3, &[1.0, 0.0, 0.0, 1.0, 0.0, 0.0, 0.0, 1.0, 1.0]),
            StructuralRank::Deficient { rank: 2, row: 1, rows: 2 }
        );
    }

    proptest! {
        #[test]
        fn rank_matches_brute_force(
            n in 1usize..6,
            cells in proptest::collection::vec(prop_oneof![3 => Just(0.0), 2 => Just(1.0)], 36),
        ) {
            let dense = &cells[..n * n];
            let expected = brute_force(n, dense, 0, &mut vec![false; n]);
            match dense_rank(n, dense) {
                StructuralRank::Full => prop_assert_eq!(expected, n),
                StructuralRank::Deficient { rank, rows, .. } => {
                    prop_assert_eq!(rank, expected);
                    prop_assert!(expected < n && rows <= n);
                }
                StructuralRank::AtLeast { .. } => prop_assert!(false, "the search hit its work limit on a tiny matrix"),
            }
        }
    }
}
