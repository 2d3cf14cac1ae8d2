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

    pub fn count(&self) -> usize {
        self.pointers.len() - 1
    }

    pub fn neighbors(&self, node: usize) -> &[u32] {
        &self.neighbors[self.pointers[node] as usize..self.pointers[node + 1] as usize]
    }

    /// Returns the graph with node `order[k]` renumbered to `k`, where `position` is the inverse of
    /// `order`. The adjacency lists are not sorted.
    pub fn permuted(&self, order: &[u32], position: &[u32]) -> Self {
        let mut pointers = Vec::with_capacity(self.pointers.len());
        let mut neighbors = Vec::with_capacity(self.neighbors.len());
        pointers.push(0);
        for &node in order {
            let adjacent = self.neighbors(node as usize);
            neighbors.extend(adjacent.iter().map(|&neighbor| position[neighbor as usize]));
            pointers.push(neighbors.len() as u32);
        }
        Self { pointers, neighbors }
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
        assert_eq!((permuted.neighbors(0), permuted.neighbors(2)), (&[1][..], &[1][..]));
        assert_eq!(permuted.count(), 3);
    }
}
