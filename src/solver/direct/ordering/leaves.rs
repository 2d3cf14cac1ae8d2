//! The trees that hang from a graph. Eliminating them from their leaves inward causes no fill, and is
//! many times as fast as minimum degree. They are half of many networks and KKT systems.

use super::Graph;
use crate::sparse::pattern::Adjacency;

/// An undirected graph, split into its trees and its 2-core.
pub(super) struct Split {
    /// The nodes of the trees. Each has at most one neighbor that is not listed before it.
    pub leaves: Vec<u32>,
    /// The other nodes, in ascending order.
    pub core: Vec<u32>,
    /// The edges from each node of `core` to later ones, by their positions in `core`. Minimum degree
    /// adds the transpose, which is fastest if the two do not overlap.
    pub core_edges: Graph,
}

/// Splits an undirected `graph` with sorted lists. O(nnz).
pub(super) fn split(graph: Adjacency) -> Split {
    let n = graph.count() as u32;
    let degree = |node: u32| {
        graph.cols(node as usize).iter().map(|&other| i32::from(other != node)).sum::<i32>()
    };
    let mut degrees = Vec::from_iter((0..n).map(degree));
    let mut leaves = Vec::from_iter((0..n).filter(|&node| degrees[node as usize] <= 1));
    let mut next = 0;
    while let Some(&leaf) = leaves.get(next) {
        for &other in graph.cols(leaf as usize) {
            degrees[other as usize] -= 1;
            if degrees[other as usize] == 1 {
                leaves.push(other);
            }
        }
        next += 1;
    }
    let core = Vec::from_iter((0..n).filter(|&node| degrees[node as usize] > 1));
    let core_edges = later_neighbors(graph, &core);
    Split { leaves, core, core_edges }
}

fn later_neighbors(graph: Adjacency, nodes: &[u32]) -> Graph {
    // A node that is not listed is later than none.
    let mut positions = vec![0; graph.count()];
    (0..).zip(nodes).for_each(|(position, &node)| positions[node as usize] = position);
    let mut pointers = vec![0; nodes.len() + 1];
    let mut neighbors = vec![0; graph.indices.len() / 2 + 1];
    let mut count = 0;
    for (position, &node) in nodes.iter().enumerate() {
        for &other in graph.cols(node as usize) {
            // There is no branch, because it would be mispredicted.
            neighbors[count] = positions[other as usize];
            count += usize::from(neighbors[count] as usize > position);
        }
        pointers[position + 1] = count as u32;
    }
    neighbors.truncate(count);
    Graph { pointers, neighbors }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn trees_are_split_from_the_cycles_that_they_hang_from() {
        // The triangle 1, 3, 4 has the path 4, 2, 0. Nodes 5 and 6 are a pair, and 7 is isolated.
        let lists: [&[u32]; 8] =
            [&[0, 2], &[3, 4], &[0, 2, 4], &[1, 3, 4], &[1, 2, 3], &[6], &[5, 6], &[]];
        let graph = Graph::from_lists(8, |node, list| list.extend(lists[node]));
        let Split { leaves, core, core_edges } = split(graph.lists());
        assert_eq!(leaves, [0, 5, 6, 7, 2]);
        assert_eq!(core, [1, 3, 4]);
        assert_eq!(core_edges, Graph { pointers: vec![0, 2, 3, 3], neighbors: vec![1, 2, 2] });
    }
}
