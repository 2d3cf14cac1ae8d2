//! Nested dissection by breadth-first search: one level separates the earlier ones from the later
//! ones, and is eliminated last. On regular and on 3D meshes that takes far fewer operations than
//! minimum degree. On other graphs it may take more, so the caller compares the two.
//!
//! Source: George and Liu, *An automatic nested dissection algorithm for irregular finite element
//! problems*, SIAM J. Numer. Anal. 15 (1978).

use super::NONE;
use crate::sparse::pattern::Adjacency;

/// Neither side of a separator may have more than this many quarters of the nodes.
const MAX_SIDE_QUARTERS: usize = 3;

/// Returns an elimination order for an undirected graph. O(nnz log n).
pub(super) fn order(graph: Adjacency) -> Vec<u32> {
    let n = graph.count();
    let mut search =
        Search { graph, marks: vec![0; n], mark: 0, nodes: vec![0; n + 1], levels: vec![] };
    // Nodes of the components that remain, the peripheral ones on top.
    let mut starts = Vec::from_iter(0..n as u32);
    let mut order = Vec::with_capacity(n);

    while let Some(&start) = starts.last() {
        if search.marks[start as usize] == NONE {
            starts.pop();
            continue;
        }

        let peripheral = search.run(start);
        starts.push(search.run(peripheral));
        let Search { marks, nodes, levels, .. } = &mut search;
        let first = order.len();
        let count = levels[levels.len() - 1];

        let balanced = levels.windows(3).filter(|bounds| {
            let before = bounds[0];
            let after = count - bounds[1];
            before > 0 && 4 * before.max(after) <= MAX_SIDE_QUARTERS * count
        });
        let cost = |bounds: &[usize]| {
            let before = bounds[0];
            let separator = bounds[1] - bounds[0];
            let after = count - bounds[1];
            separator as f64 / (before as f64 * after as f64)
        };

        match balanced.min_by(|a, b| cost(a).total_cmp(&cost(b))) {
            Some(&[begin, end, next]) => {
                // A node without a neighbor in the next level separates nothing.
                nodes[end..next].iter().for_each(|&node| marks[node as usize] = 0);
                let separates = |node: &&u32| {
                    graph.cols(**node as usize).iter().any(|&other| marks[other as usize] == 0)
                };
                order.extend(nodes[begin..end].iter().filter(separates));
            }
            _ => order.extend(&nodes[..count]),
        }
        order[first..].iter().for_each(|&node| marks[node as usize] = NONE);
    }

    order.reverse();
    order
}

struct Search<'a> {
    graph: Adjacency<'a>,
    /// The last search that has visited each node, or [`NONE`] once it is ordered.
    marks: Vec<u32>,
    mark: u32,
    /// The nodes in the order of the last search, and the boundaries of its levels.
    nodes: Vec<u32>,
    levels: Vec<usize>,
}

impl Search<'_> {
    /// Visits the component of `start`, and returns a node of the last level with the fewest
    /// remaining neighbors.
    fn run(&mut self, start: u32) -> u32 {
        self.mark += 1;
        let graph = self.graph;
        let mark = self.mark;
        let marks = &mut self.marks[..];
        let nodes = &mut self.nodes[..];

        nodes[0] = start;
        marks[start as usize] = mark;
        self.levels.clear();
        let mut level = 0..0;
        let mut count = 1;

        while level.end < count {
            level = level.end..count;
            self.levels.push(level.start);
            for index in level.clone() {
                for &other in graph.cols(nodes[index] as usize) {
                    // There is no branch, because it would be mispredicted.
                    let old = marks[other as usize];
                    nodes[count] = other;
                    marks[other as usize] = old.max(mark);
                    count += usize::from(old < mark);
                }
            }
        }
        self.levels.push(count);

        let degree = |node: &u32| {
            graph
                .cols(*node as usize)
                .iter()
                .filter(|&&other| marks[other as usize] != NONE)
                .count()
        };
        nodes[level].iter().copied().min_by_key(degree).unwrap_or(start)
    }
}
