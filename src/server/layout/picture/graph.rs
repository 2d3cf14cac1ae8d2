//! The undirected adjacency graph of a matrix.

use std::ops::Range;

use weir_solver::advanced::Rows;

/// An undirected graph without self-loops. Takes 4 bytes per node and 16 per edge.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Graph {
    /// Offsets: node `i` is adjacent to `neighbors[starts[i]..starts[i + 1]]`.
    starts: Vec<u32>,
    neighbors: Vec<u32>,
    /// Number of edges of the original, uncoarsened graph that each entry of `neighbors`
    /// represents.
    weights: Vec<u32>,
}

impl Graph {
    /// Builds the graph of `A + Aᵀ`. O(nnz log d) for maximum degree d.
    pub(crate) fn from_matrix(rows: Rows<'_>) -> Self {
        let off_diagonal = |row: usize| {
            let cols = rows.cols(row).iter().map(|&col| col as usize);
            cols.filter(move |&col| col != row)
        };
        let pairs = (0..rows.count()).flat_map(|row| off_diagonal(row).map(move |col| (row, col)));
        Self::from_edges(rows.count(), pairs)
    }

    /// Builds a graph from node pairs, which may be repeated and in either direction.
    pub(crate) fn from_edges(
        nodes: usize,
        pairs: impl Iterator<Item = (usize, usize)> + Clone,
    ) -> Self {
        // This is a counting sort. `ends` first holds the degree of each node, then the start of its
        // list, and after the lists have been filled, its end.
        let mut ends = vec![0u32; nodes + 1];
        for (one, other) in pairs.clone() {
            ends[one] += 1;
            ends[other] += 1;
        }

        let mut total = 0;
        for end in &mut ends {
            let degree = *end;
            *end = total;
            total += degree;
        }

        let mut neighbors = vec![0u32; total as usize];
        for (one, other) in pairs {
            for (node, neighbor) in [(one, other), (other, one)] {
                neighbors[ends[node] as usize] = neighbor as u32;
                ends[node] += 1;
            }
        }

        // Sort and deduplicate each adjacency list in place.
        let mut starts = vec![0u32];
        let mut read_start = 0;
        let mut len = 0;
        for &end in &ends[..nodes] {
            neighbors[read_start..end as usize].sort_unstable();
            let write_start = len;
            for index in read_start..end as usize {
                if len == write_start || neighbors[len - 1] != neighbors[index] {
                    neighbors[len] = neighbors[index];
                    len += 1;
                }
            }
            starts.push(len as u32);
            read_start = end as usize;
        }

        neighbors.truncate(len);
        neighbors.shrink_to_fit();
        Self { starts, weights: vec![1; len], neighbors }
    }

    /// Builds a graph from CSR arrays. `starts` has length n + 1, and the adjacency lists need not
    /// be sorted.
    pub(crate) fn from_parts(starts: Vec<u32>, neighbors: Vec<u32>, weights: Vec<u32>) -> Self {
        Self { starts, neighbors, weights }
    }

    pub(crate) fn node_count(&self) -> usize {
        self.starts.len() - 1
    }

    pub(crate) fn edge_count(&self) -> usize {
        self.neighbors.len() / 2
    }

    fn range(&self, node: usize) -> Range<usize> {
        self.starts[node] as usize..self.starts[node + 1] as usize
    }

    pub(crate) fn neighbors(&self, node: usize) -> &[u32] {
        &self.neighbors[self.range(node)]
    }

    /// Iterates over the neighbors of `node` with their edge weights.
    pub(crate) fn weighted_neighbors(&self, node: usize) -> impl Iterator<Item = (usize, u32)> {
        let range = self.range(node);
        let neighbors = self.neighbors[range.clone()].iter().map(|&other| other as usize);
        neighbors.zip(self.weights[range].iter().copied())
    }

    /// Iterates over each edge once, with the lower-numbered node first.
    pub(crate) fn edges(&self) -> impl Iterator<Item = (usize, usize)> + Clone {
        (0..self.node_count()).flat_map(|node| {
            let later = self.neighbors(node).iter().map(|&other| other as usize);
            later.filter(move |&other| other > node).map(move |other| (node, other))
        })
    }

    /// Returns the nodes reachable from `node` in breadth-first order, and the distance to the last
    /// of them.
    pub(crate) fn bfs(&self, node: usize) -> (Vec<u32>, usize) {
        let mut distance = vec![u32::MAX; self.node_count()];
        distance[node] = 0;
        let mut visited = vec![node as u32];
        let mut index = 0;
        while let Some(&node) = visited.get(index) {
            for &other in self.neighbors(node as usize) {
                if distance[other as usize] == u32::MAX {
                    distance[other as usize] = distance[node as usize] + 1;
                    visited.push(other);
                }
            }
            index += 1;
        }
        let last = visited[visited.len() - 1] as usize;
        (visited, distance[last] as usize)
    }

    /// Estimates the diameter of a connected graph with two breadth-first searches.
    pub(crate) fn diameter(&self) -> usize {
        let (visited, _) = self.bfs(0);
        let farthest = visited[visited.len() - 1] as usize;
        let (_, distance) = self.bfs(farthest);
        distance
    }
}
