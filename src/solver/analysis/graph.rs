//! The directed graph of a matrix, with one edge per nonzero, and the reachability tests that
//! classify weak diagonal dominance.

use super::dominance::{Connectivity, LineDominance};
use crate::sparse::csr::Rows;

/// The directed graph of `A` or of `Aᵀ`. Explicit zeros are not edges.
#[derive(Clone, Copy)]
pub(crate) enum Digraph<'a> {
    /// Edges lead from a row to the columns of its nonzeros.
    Rows(Rows<'a>),
    /// Edges lead from a column to the rows of its nonzeros.
    Columns(&'a ColumnPattern),
}

impl Digraph<'_> {
    fn count(&self) -> usize {
        match self {
            Self::Rows(rows) => rows.count(),
            Self::Columns(pattern) => pattern.pointers.len() - 1,
        }
    }

    /// Marks the unvisited neighbors of `node` and pushes them onto `stack`.
    fn visit(&self, node: usize, seen: &mut [bool], stack: &mut Vec<usize>) {
        let mut discover = |neighbor: u32| {
            let neighbor = neighbor as usize;
            if !seen[neighbor] {
                seen[neighbor] = true;
                stack.push(neighbor);
            }
        };
        match self {
            Self::Rows(rows) => {
                let (cols, values) = rows.row(node);
                let nonzeros = cols.iter().zip(values).filter(|(_, value)| **value != 0.0);
                nonzeros.for_each(|(&col, _)| discover(col));
            }
            Self::Columns(pattern) => pattern.rows_in(node).iter().for_each(|&row| discover(row)),
        }
    }
}

/// The nonzero pattern of a matrix in CSC form, without values. Takes 4 bytes per entry.
pub(crate) struct ColumnPattern {
    pointers: Vec<u32>,
    rows: Vec<u32>,
}

impl ColumnPattern {
    /// Builds the column-wise nonzero pattern of a CSR matrix, omitting explicit zeros, in O(nnz)
    /// time.
    pub(crate) fn new(matrix: Rows<'_>) -> Self {
        let nonzeros = || {
            (0..matrix.count()).flat_map(move |row| {
                let (cols, values) = matrix.row(row);
                let stored = cols.iter().zip(values).filter(|(_, value)| **value != 0.0);
                stored.map(move |(&col, _)| (row as u32, col as usize))
            })
        };
        let mut pointers = vec![0u32; matrix.count() + 1];
        nonzeros().for_each(|(_, col)| pointers[col] += 1);
        let mut total = 0;
        for start in &mut pointers {
            total += std::mem::replace(start, total);
        }
        let mut rows = vec![0; total as usize];
        for (row, col) in nonzeros() {
            rows[pointers[col] as usize] = row;
            pointers[col] += 1;
        }
        // Each pointer has advanced to the end of its column, so shift them back.
        pointers.rotate_right(1);
        pointers[0] = 0;
        Self { pointers, rows }
    }

    /// Returns the row indices of the nonzeros in a column, in ascending order.
    pub(crate) fn rows_in(&self, column: usize) -> &[u32] {
        &self.rows[self.pointers[column] as usize..self.pointers[column + 1] as usize]
    }
}

/// Determines whether every node (a row or column) has a path to a strictly dominant one, and
/// whether the graph is strongly connected. `reverse` is `forward` with its edges reversed. O(nnz).
pub(crate) fn connectivity(
    forward: Digraph<'_>,
    reverse: Digraph<'_>,
    dominances: &[LineDominance],
) -> Connectivity {
    let strict = dominances.iter().map(|dominance| *dominance == LineDominance::Strict);
    // A line reaches a strict line if and only if a search from the strict lines in the reversed
    // graph finds it.
    if !all_reached(reverse, strict.collect()) {
        return Connectivity::NotAllReachStrict;
    }
    let mut first = vec![false; forward.count()];
    first[0] = true;
    if all_reached(forward, first.clone()) && all_reached(reverse, first) {
        return Connectivity::StronglyConnected;
    }
    Connectivity::AllReachStrict
}

fn all_reached(graph: Digraph<'_>, mut seen: Vec<bool>) -> bool {
    let mut stack: Vec<usize> =
        seen.iter().enumerate().filter(|(_, seen)| **seen).map(|(node, _)| node).collect();
    let mut reached = stack.len();
    while let Some(node) = stack.pop() {
        let before = stack.len();
        graph.visit(node, &mut seen, &mut stack);
        reached += stack.len() - before;
    }
    reached == graph.count()
}
