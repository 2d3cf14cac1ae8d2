//! Block triangular form. Only its diagonal blocks are factorized, so the other entries cause no
//! fill.
//!
//! The blocks are the strongly connected components of the graph with an edge from each row to its
//! columns, which Tarjan's depth-first search finds. The *stage* of a component is 0 if no edge leaves
//! it, and otherwise one more than the latest stage to which an edge leads.
//!
//! Source: Tarjan 1972; Duff and Reid, *An implementation of Tarjan's algorithm for the block
//! triangularization of a matrix*, ACM TOMS 4 (1978).

use super::NONE;
use crate::sparse::pattern::Adjacency;

/// A node on the path of the depth-first search.
struct Visit<'a> {
    node: usize,
    /// Its index in [`Search::open`].
    index: u32,
    /// The edges that remain to be followed.
    edges: &'a [u32],
    /// The stage that the edges so far require.
    stage: u32,
}

/// Returns the earliest stage in which each unknown can be solved for. A row has entries only in its
/// own strongly connected component and in earlier stages. O(nnz).
pub(super) fn stages(rows: Adjacency) -> Vec<u32> {
    let mut search = Search {
        rows,
        stages: vec![NONE; rows.count()],
        lowlinks: vec![NONE; rows.count()],
        open: vec![],
        path: vec![],
    };

    for root in 0..rows.count() {
        if search.stages[root] == NONE {
            search.run(root);
        }
    }
    search.stages
}

struct Search<'a> {
    rows: Adjacency<'a>,
    /// The stage of each node, or [`NONE`] until its component is complete.
    stages: Vec<u32>,
    /// The lowest index in `open` that each node is known to reach, or [`NONE`] until it is visited.
    lowlinks: Vec<u32>,
    /// The stack of visited nodes whose component is incomplete.
    open: Vec<usize>,
    /// The path from the root to the current node. It takes the place of recursion.
    path: Vec<Visit<'a>>,
}

impl Search<'_> {
    /// Completes the components of all nodes that the unvisited `root` reaches.
    #[inline(always)]
    fn run(&mut self, root: usize) {
        self.enter(root);
        while let Some(visit) = self.path.last_mut() {
            let edges = visit.edges;
            let Some((&neighbor, later_edges)) = edges.split_first() else {
                self.leave();
                continue;
            };

            let neighbor = neighbor as usize;
            if self.lowlinks[neighbor] == NONE {
                // The edge remains, and is examined again when the search returns from `neighbor`.
                self.enter(neighbor);
                continue;
            }

            let neighbor_stage = self.stages[neighbor];
            if neighbor_stage == NONE {
                // An open neighbor belongs to the same component.
                self.lowlinks[visit.node] = self.lowlinks[visit.node].min(self.lowlinks[neighbor]);
            } else {
                visit.stage = visit.stage.max(neighbor_stage + 1);
            }
            visit.edges = later_edges;
        }
    }

    /// Extends the path by an unvisited `node`.
    #[inline(always)]
    fn enter(&mut self, node: usize) {
        let index = self.open.len() as u32;
        self.lowlinks[node] = index;
        self.path.push(Visit { node, index, edges: self.rows.cols(node), stage: 0 });
        self.open.push(node);
    }

    /// Removes the last node of the path, all of whose edges have been followed.
    #[inline(always)]
    fn leave(&mut self) {
        let Visit { node, index, stage, .. } =
            self.path.pop().expect("the path has a current node");

        // A node that reaches no earlier open node is the first of its component.
        if self.lowlinks[node] == index {
            for member in self.open.drain(index as usize..) {
                self.stages[member] = stage;
            }
        }
        if let Some(parent) = self.path.last_mut() {
            parent.stage = parent.stage.max(stage);
        }
    }
}
