//! Groups of unknowns with the same sparsity pattern (supervariables), such as the displacements of
//! a mesh node, or the angle and the voltage of a bus. The graph of the groups is ordered faster, and
//! often with less fill. Any grouping gives a valid ordering.
//!
//! Source: Ashcraft, *Compressed graphs and the minimum degree algorithm*, SIAM J. Sci. Comput. 16
//! (1995).

use super::{Graph, NONE};
use crate::sparse::pattern::Adjacency;

/// Smaller matrices are not grouped. It is also the number of blocks that are sampled.
const MIN_ORDER: usize = 64;

/// The least fraction of the entries of a block matrix that are stored. It is 0.5 for blocks of two
/// neighbors on a scalar grid.
const MIN_BLOCK_DENSITY: f64 = 0.66;

/// The sizes of the blocks that are looked for, in order of preference.
const BLOCK_SIZES: [usize; 5] = [6, 5, 4, 3, 2];

/// A grouping is used only if it leaves at most this many quarters of the nodes.
const MAX_GROUP_QUARTERS: usize = 3;

/// Equal rows are searched for if at least one in this many sampled rows has a twin.
const MAX_ROWS_PER_TWIN: usize = 10;

/// Returns the members of each group and the graph of the groups, or `None` if that would not have a
/// quarter fewer nodes. O(nnz).
pub(super) fn find(rows: Adjacency) -> Option<(Graph, Graph)> {
    let n = rows.count();
    if n < MIN_ORDER {
        return None;
    }

    let groups: Vec<u32> = match BLOCK_SIZES.into_iter().find(|&size| has_blocks(rows, size)) {
        Some(size) => (0..n).map(|row| (row / size) as u32).collect(),
        None if may_have_equal_rows(rows) => equal_rows(rows),
        None => return None,
    };
    let count = 1 + *groups.iter().max()? as usize;
    if 4 * count > MAX_GROUP_QUARTERS * n {
        return None;
    }

    let members = Graph::from_edges(count, &groups, 0..n as u32);
    let quotient = quotient_graph(rows, &groups, members.lists());
    Some((members, quotient))
}

/// Returns the graph that has an edge between two groups if `rows` has one between their `members`.
/// `groups` has the group of each row.
fn quotient_graph(rows: Adjacency, groups: &[u32], members: Adjacency) -> Graph {
    // For each group, the last group that has listed it as a neighbor.
    let mut listed_by = vec![NONE; members.count()];

    Graph::from_lists(members.count(), |group, neighbors| {
        let mut previous_cols: &[u32] = &[];
        for &row in members.cols(group) {
            let cols = rows.cols(row as usize);
            if cols == previous_cols {
                continue;
            }
            previous_cols = cols;

            // Every neighbor is written, but only a new one is counted, which takes no branch.
            let mut end = neighbors.len();
            neighbors.resize(end + cols.len(), 0);
            for &col in cols {
                let neighbor = groups[col as usize];
                let is_new = listed_by[neighbor as usize] != group as u32;
                listed_by[neighbor as usize] = group as u32;
                neighbors[end] = neighbor;
                end += usize::from(is_new);
            }
            neighbors.truncate(end);
        }
    })
}

/// Tests on a sample whether the matrix consists of `size` × `size` blocks. Assembly often drops
/// zeros from them, so their rows need not be equal.
fn has_blocks(rows: Adjacency, size: usize) -> bool {
    if !rows.count().is_multiple_of(size) {
        return false;
    }

    let mut stored_entries = 0;
    let mut block_entries = 0;
    let sample_stride = size * (rows.count() / MIN_ORDER);
    for first_row in (0..rows.count()).step_by(sample_stride) {
        let entries = rows.pointers[first_row] as usize..rows.pointers[first_row + size] as usize;
        let cols = &rows.indices[entries];
        let mut block_cols = Vec::from_iter(cols.iter().map(|col| col / size as u32));
        block_cols.sort_unstable();
        block_cols.dedup();

        stored_entries += cols.len();
        block_entries += size * size * block_cols.len();
    }
    stored_entries as f64 > MIN_BLOCK_DENSITY * block_entries as f64
}

/// Returns whether a tenth of a sample of rows equal an adjacent one. A grouping needs a quarter.
fn may_have_equal_rows(rows: Adjacency) -> bool {
    let has_twin = |row: &usize| {
        let cols = rows.cols(*row);
        cols.iter().any(|&col| col as usize != *row && rows.cols(col as usize) == cols)
    };
    // The stride is odd, so that it does not follow a layout of the unknowns in pairs.
    let sample = (0..rows.count()).step_by((rows.count() / (2 * MIN_ORDER)) | 1);
    MAX_ROWS_PER_TWIN * sample.clone().filter(has_twin).count() >= sample.len()
}

/// Returns the group of each row. A group is a row and those of its neighbors in the graph whose patterns
/// have the same hash.
fn equal_rows(rows: Adjacency) -> Vec<u32> {
    let mix = |sum: u32, col: &u32| (sum ^ col).wrapping_mul(0x9E37_79B1);
    let hashes = Vec::from_iter((0..rows.count()).map(|row| rows.cols(row).iter().fold(NONE, mix)));

    let mut groups = vec![NONE; rows.count()];
    let mut count = 0;
    for row in 0..rows.count() {
        if groups[row] == NONE {
            for col in rows.cols(row).iter().map(|&col| col as usize) {
                let is_equal = (hashes[col] == hashes[row]) & (groups[col] == NONE);
                groups[col] = std::hint::select_unpredictable(is_equal, count, groups[col]);
            }
            groups[row] = count;
            count += 1;
        }
    }
    groups
}
