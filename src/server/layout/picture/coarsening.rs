//! Graph coarsening: contracts matched pairs of neighbors into a smaller graph of similar shape.

use super::graph::Graph;

const UNMATCHED: u32 = u32::MAX;

/// A graph in which each node represents a group of nodes of a finer graph.
pub(super) struct CoarseGraph {
    pub graph: Graph,
    /// The coarse node that contains each fine node.
    pub fine_to_coarse: Vec<u32>,
    /// Number of nodes of the original, uncoarsened graph that each coarse node represents.
    pub sizes: Vec<u32>,
}

impl CoarseGraph {
    /// Coarsens `graph`, whose nodes represent `sizes` original nodes each.
    ///
    /// In order of increasing degree, each node is matched with the unmatched neighbor that has the
    /// highest ratio of edge weight to size, which keeps groups compact. A node that remains
    /// unmatched joins the smallest adjacent group, so every connected graph, even a star, shrinks
    /// by at least half.
    pub(crate) fn new(graph: &Graph, sizes: &[u32]) -> Self {
        let nodes = graph.node_count();
        let mut fine_to_coarse = vec![UNMATCHED; nodes];
        let mut coarse_sizes: Vec<u32> = Vec::with_capacity(nodes / 2 + 1);

        let mut order: Vec<u32> = (0..nodes as u32).collect();
        order.sort_by_key(|&node| graph.neighbors(node as usize).len());
        for node in order.into_iter().map(|node| node as usize) {
            if fine_to_coarse[node] != UNMATCHED {
                continue;
            }
            let unmatched = graph
                .weighted_neighbors(node)
                .filter(|&(other, _)| fine_to_coarse[other] == UNMATCHED);
            let score = |(other, weight): (usize, u32)| f64::from(weight) / f64::from(sizes[other]);
            let best = unmatched.max_by(|one, other| score(*one).total_cmp(&score(*other)));
            if let Some((other, _)) = best {
                fine_to_coarse[node] = coarse_sizes.len() as u32;
                fine_to_coarse[other] = coarse_sizes.len() as u32;
                coarse_sizes.push(sizes[node] + sizes[other]);
            }
        }

        for node in 0..nodes {
            if fine_to_coarse[node] != UNMATCHED {
                continue;
            }
            let pairs = graph.neighbors(node).iter().map(|&other| fine_to_coarse[other as usize]);
            let smallest = pairs
                .filter(|&pair| pair != UNMATCHED)
                .min_by_key(|&pair| coarse_sizes[pair as usize]);
            fine_to_coarse[node] = smallest.unwrap_or(coarse_sizes.len() as u32);
            match smallest {
                Some(pair) => coarse_sizes[pair as usize] += sizes[node],
                None => coarse_sizes.push(sizes[node]),
            }
        }

        Self {
            graph: contract(graph, &fine_to_coarse, coarse_sizes.len()),
            fine_to_coarse,
            sizes: coarse_sizes,
        }
    }

    /// Returns the lowest-numbered fine node in each coarse node.
    pub(crate) fn representatives(&self) -> Vec<usize> {
        let mut first = vec![usize::MAX; self.graph.node_count()];
        for (node, &coarse) in self.fine_to_coarse.iter().enumerate().rev() {
            first[coarse as usize] = node;
        }
        first
    }
}

/// Builds the coarse graph, merging parallel edges and summing their weights. O(edges).
fn contract(graph: &Graph, fine_to_coarse: &[u32], coarse: usize) -> Graph {
    let mut members: Vec<u32> = (0..graph.node_count() as u32).collect();
    members.sort_by_key(|&node| fine_to_coarse[node as usize]);
    let mut starts = vec![0u32];
    let mut neighbors = vec![];
    let mut weights = Vec::<u32>::new();
    // Index of the edge from the current node to each coarse node. Stale entries are detected
    // below.
    let mut edge_index = vec![0usize; coarse];

    let mut members = members.into_iter().map(|node| node as usize).peekable();
    for node in 0..coarse as u32 {
        let first = neighbors.len();
        while let Some(member) = members.next_if(|&member| fine_to_coarse[member] == node) {
            for (other, weight) in graph.weighted_neighbors(member) {
                let other = fine_to_coarse[other];
                let index = edge_index[other as usize];
                if other == node {
                } else if index >= first && neighbors.get(index) == Some(&other) {
                    weights[index] += weight;
                } else {
                    edge_index[other as usize] = neighbors.len();
                    neighbors.push(other);
                    weights.push(weight);
                }
            }
        }
        starts.push(neighbors.len() as u32);
    }

    Graph::from_parts(starts, neighbors, weights)
}
