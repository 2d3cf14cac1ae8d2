//! The adjacency graph of `A + Aᵀ`, without self-loops.

use crate::sparse::assembly;
use crate::sparse::system::Rows;

/// An undirected graph. Each edge appears in the adjacency lists of both of its nodes.
#[derive(Debug)]
pub(super) struct Graph {
    /// Offsets, of length n + 1. Node `i` is adjacent to `neighbors[pointers[i]..pointers[i + 1]]`.
    pub pointers: Vec<u32>,
    pub neighbors: Vec<u32>,
}

impl Graph {
    /// Builds the adjacency graph of `A + Aᵀ`, with sorted adjacency lists. Explicit zeros count as
    /// edges because they may be updated. O(nnz).
    ///
    /// `rows` must have fewer than 2³¹ entries.
    pub fn from_rows(rows: Rows) -> Self {
        let n = rows.count();
        let transposed = assembly::transpose(n, rows.pointers, rows.indices, rows.values);
        let transposed = Rows::new(&transposed.pointers, &transposed.indices, &transposed.values);
        let mut pointers = Vec::with_capacity(n + 1);
        let mut neighbors = Vec::with_capacity(rows.indices.len());
        let mut union = vec![];
        pointers.push(0);
        for node in 0..n {
            rows.cols(node).clone_into(&mut union);
            if union != transposed.cols(node) {
                union.extend(transposed.cols(node));
                union.sort();
                union.dedup();
            }
            neighbors.extend(union.iter().filter(|&&other| other as usize != node));
            pointers.push(neighbors.len() as u32);
        }
        Self { pointers, neighbors }
    }

    /// Returns a view with node `order[k]` renumbered to `k`, where `position` is the inverse of
    /// `order`.
    pub fn permuted<'a>(&'a self, order: &'a [u32], position: &'a [u32]) -> Permuted<'a> {
        Permuted { graph: Rows::new(&self.pointers, &self.neighbors, &[]), order, position }
    }
}

/// A [`Graph`] in an elimination order. Its adjacency lists are not sorted.
pub(super) struct Permuted<'a> {
    graph: Rows<'a>,
    order: &'a [u32],
    position: &'a [u32],
}

impl Permuted<'_> {
    pub fn neighbors(&self, node: u32) -> impl Iterator<Item = u32> {
        let adjacent = self.graph.cols(self.order[node as usize] as usize);
        adjacent.iter().map(|&other| self.position[other as usize])
    }

    pub fn count(&self) -> usize {
        self.order.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sparse::system::{LinearSystem, MatrixArrays};

    #[test]
    fn adjacency_is_symmetrized() {
        let arrays = MatrixArrays::Coordinates {
            row_indices: vec![0, 0, 2, 2, 1],
            col_indices: vec![0, 1, 0, 2, 0],
            values: vec![1.0, 0.0, 3.0, 1.0, 2.0],
        };
        let system = LinearSystem::assemble(3, 3, arrays, vec![0.0; 3]).unwrap();
        let graph = Graph::from_rows(system.rows());
        assert_eq!(graph.pointers, [0, 2, 3, 4]);
        assert_eq!(graph.neighbors, [1, 2, 0, 0]);
        let permuted = graph.permuted(&[2, 0, 1], &[1, 2, 0]);
        assert_eq!([0, 2].map(|node| Vec::from_iter(permuted.neighbors(node))), [[1], [1]]);
        assert_eq!(permuted.count(), 3);
    }
}
