//! Which unknowns are joined, whatever by: the graph of a matrix without its directions.

use std::ops::Range;

use weir_solver::advanced::Rows;

/// An undirected graph without loops. 4 bytes for each node, 16 for each edge.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Graph {
    /// Neighbours of node `i` are `neighbours[starts[i]..starts[i + 1]]`.
    starts: Vec<u32>,
    neighbours: Vec<u32>,
    /// How many edges of the matrix each of them stands for.
    weights: Vec<u32>,
}

impl Graph {
    /// Joins two unknowns where either has an entry in the other's row. O(nnz log) for long rows.
    pub fn of_matrix(rows: Rows<'_>) -> Self {
        let beside = |row: usize| {
            let cols = rows.cols(row).iter().map(|&col| col as usize);
            cols.filter(move |&col| col != row)
        };
        let pairs = (0..rows.count()).flat_map(|row| beside(row).map(move |col| (row, col)));
        Self::of_pairs(rows.count(), pairs)
    }

    /// Joins the nodes of each pair, which may come twice and in either direction.
    pub fn of_pairs(nodes: usize, pairs: impl Iterator<Item = (usize, usize)> + Clone) -> Self {
        let mut ends = vec![0u32; nodes + 1];
        for (one, other) in pairs.clone() {
            ends[one] += 1;
            ends[other] += 1;
        }
        let mut total = 0;
        for end in &mut ends {
            total += std::mem::replace(end, total);
        }
        let mut neighbours = vec![0u32; total as usize];
        for (one, other) in pairs {
            for (node, neighbour) in [(one, other), (other, one)] {
                neighbours[ends[node] as usize] = neighbour as u32;
                ends[node] += 1;
            }
        }
        // Each node keeps every neighbour once, in ascending order.
        let (mut starts, mut from, mut kept) = (vec![0u32], 0, 0);
        for &end in &ends[..nodes] {
            neighbours[from..end as usize].sort_unstable();
            let first = kept;
            for at in from..end as usize {
                if kept == first || neighbours[kept - 1] != neighbours[at] {
                    neighbours[kept] = neighbours[at];
                    kept += 1;
                }
            }
            starts.push(kept as u32);
            from = end as usize;
        }
        neighbours.truncate(kept);
        neighbours.shrink_to_fit();
        Self { starts, weights: vec![1; kept], neighbours }
    }

    /// A graph of which all is known: `starts` of n + 1 nodes, neighbours in any order.
    pub fn of_parts(starts: Vec<u32>, neighbours: Vec<u32>, weights: Vec<u32>) -> Self {
        Self { starts, neighbours, weights }
    }

    pub fn nodes(&self) -> usize {
        self.starts.len() - 1
    }

    pub fn edges(&self) -> usize {
        self.neighbours.len() / 2
    }

    fn range(&self, node: usize) -> Range<usize> {
        self.starts[node] as usize..self.starts[node + 1] as usize
    }

    pub fn neighbours(&self, node: usize) -> &[u32] {
        &self.neighbours[self.range(node)]
    }

    /// Neighbours, each with the weight of its edge.
    pub fn weighted(&self, node: usize) -> impl Iterator<Item = (usize, u32)> {
        let range = self.range(node);
        let neighbours = self.neighbours[range.clone()].iter().map(|&other| other as usize);
        neighbours.zip(self.weights[range].iter().copied())
    }

    /// Every edge once, its lower node first.
    pub fn pairs(&self) -> impl Iterator<Item = (usize, usize)> + Clone {
        (0..self.nodes()).flat_map(|node| {
            let later = self.neighbours(node).iter().map(|&other| other as usize);
            later.filter(move |&other| other > node).map(move |other| (node, other))
        })
    }

    /// The nodes that can be reached from one, nearest first, and how many edges the last is away.
    pub fn reached_from(&self, node: usize) -> (Vec<u32>, usize) {
        let mut distance = vec![u32::MAX; self.nodes()];
        distance[node] = 0;
        let mut reached = vec![node as u32];
        let mut at = 0;
        while let Some(&node) = reached.get(at) {
            for &other in self.neighbours(node as usize) {
                if distance[other as usize] == u32::MAX {
                    distance[other as usize] = distance[node as usize] + 1;
                    reached.push(other);
                }
            }
            at += 1;
        }
        let last = reached[reached.len() - 1] as usize;
        (reached, distance[last] as usize)
    }

    /// How many edges lie between nodes that are about as far from each other as any, in a connected graph.
    pub fn diameter(&self) -> usize {
        let (reached, _) = self.reached_from(0);
        self.reached_from(reached[reached.len() - 1] as usize).1
    }
}
