//! Sparsity patterns as adjacency lists.

use std::ops::Range;

use super::NONE;
use crate::sparse::pattern::Adjacency;

/// A directed graph. Node `i` has edges to `neighbors[pointers[i]..pointers[i + 1]]`.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Graph {
    pub pointers: Vec<u32>,
    pub neighbors: Vec<u32>,
}

impl Graph {
    /// Builds the lists of `count` nodes in order. `append` adds the neighbors of one node.
    pub(crate) fn from_lists(count: usize, mut append: impl FnMut(usize, &mut Vec<u32>)) -> Self {
        let mut pointers = vec![0; count + 1];
        let mut neighbors = vec![];
        for node in 0..count {
            append(node, &mut neighbors);
            pointers[node + 1] = neighbors.len() as u32;
        }
        Self { pointers, neighbors }
    }

    /// Builds the graph with the edges from `sources` to `targets`, by a stable counting sort.
    pub(crate) fn from_edges(
        count: usize,
        sources: &[u32],
        targets: impl Iterator<Item = u32>,
    ) -> Self {
        // The counts are shifted by two. After their prefix sum, `pointers[node + 1]` is where the
        // list of `node` starts, and filling the list advances it to where that ends.
        let mut pointers = vec![0; count + 2];
        let mut neighbors = vec![0; sources.len()];
        for &source in sources {
            pointers[source as usize + 2] += 1;
        }
        (2..count + 2).for_each(|node| pointers[node] += pointers[node - 1]);
        targets.enumerate().for_each(|(edge, target)| {
            let next = &mut pointers[sources[edge] as usize + 1];
            neighbors[*next as usize] = target;
            *next += 1;
        });
        pointers.pop();
        Self { pointers, neighbors }
    }

    /// Returns `count` lists, each of which holds its own number.
    pub(crate) fn singletons(count: usize) -> Self {
        Self { pointers: (0..=count as u32).collect(), neighbors: (0..count as u32).collect() }
    }

    pub(crate) fn from_pattern(rows: Adjacency) -> Self {
        Self { pointers: rows.pointers.to_vec(), neighbors: rows.indices.to_vec() }
    }

    pub(crate) fn is_pattern_of(&self, rows: Adjacency) -> bool {
        self.pointers == rows.pointers && self.neighbors == rows.indices
    }

    /// Returns the pattern of the transpose of `rows`, with sorted lists.
    pub(crate) fn transposed(rows: Adjacency) -> Self {
        Self::from_edges(rows.count(), rows.indices, rows.entry_rows())
    }

    /// Merges the sorted lists of two patterns, without the edges between different `stages`.
    pub(crate) fn union(first: Adjacency, second: Adjacency, stages: &[u32]) -> Self {
        let mut pointers = vec![0; first.count() + 1];
        let mut neighbors = vec![0; first.indices.len() + second.indices.len()];
        let mut count = 0;
        for node in 0..first.count() {
            let mut left = first.range(node);
            let mut right = second.range(node);
            while !left.is_empty() || !right.is_empty() {
                // The merge has no branches. An exhausted list has the head `NONE`, which is never
                // the smaller.
                let head = |lists: Adjacency, rest: &Range<usize>| {
                    let entry = lists.indices.get(rest.start).copied().unwrap_or(NONE);
                    std::hint::select_unpredictable(rest.is_empty(), NONE, entry)
                };
                let left_head = head(first, &left);
                let right_head = head(second, &right);
                let next = left_head.min(right_head);
                left.start += usize::from(left_head == next);
                right.start += usize::from(right_head == next);
                neighbors[count] = next;
                count += usize::from(stages[next as usize] == stages[node]);
            }
            pointers[node + 1] = count as u32;
        }
        neighbors.truncate(count);
        Self { pointers, neighbors }
    }

    /// Borrows the adjacency lists.
    pub(crate) fn lists(&self) -> Adjacency<'_> {
        Adjacency { pointers: &self.pointers, indices: &self.neighbors }
    }

    /// Returns a view with node `order[k]` renumbered to `k`.
    pub(crate) fn permuted<'a>(&'a self, order: &'a [u32]) -> Permuted<'a> {
        Permuted { graph: self.lists(), order, position: inverse(order) }
    }
}

/// A [`Graph`] in an elimination order. Its adjacency lists are not sorted.
pub(crate) struct Permuted<'a> {
    graph: Adjacency<'a>,
    order: &'a [u32],
    position: Vec<u32>,
}

impl Permuted<'_> {
    pub(crate) fn neighbors(&self, node: u32) -> impl Iterator<Item = u32> {
        let adjacent = self.graph.cols(self.order[node as usize] as usize);
        adjacent.iter().map(|&other| self.position[other as usize])
    }

    pub(crate) fn count(&self) -> usize {
        self.order.len()
    }
}

pub(crate) fn inverse(permutation: &[u32]) -> Vec<u32> {
    let mut inverse = vec![0; permutation.len()];
    (0..).zip(permutation).for_each(|(index, &image)| inverse[image as usize] = index);
    inverse
}

/// Returns `values[index]` for each of the `indices`.
pub(super) fn select(values: &[u32], indices: &[u32]) -> Vec<u32> {
    indices.iter().map(|&index| values[index as usize]).collect()
}

/// Sorts `indices` by their small `keys`, and preserves the order of equal ones. O(n).
pub(super) fn sort_by_keys(indices: &[u32], keys: &[u32]) -> Vec<u32> {
    match keys.iter().copied().max().unwrap_or(0) as usize {
        0 => indices.to_vec(),
        max => {
            Graph::from_edges(max + 1, &select(keys, indices), indices.iter().copied()).neighbors
        }
    }
}
