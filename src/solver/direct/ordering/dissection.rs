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

/// The mark of a node that is in the order. It is above the number of any search.
const ORDERED: u32 = NONE;
/// A mark below the number of any search.
const UNVISITED: u32 = 0;

/// Returns an elimination order for an undirected graph. O(nnz log n).
pub(super) fn order(graph: Adjacency) -> Vec<u32> {
    let n = graph.count();
    let mut search = Search::new(graph);
    // A stack with nodes of all components that remain. The peripheral ones are on top.
    let mut starts = Vec::from_iter(0..n as u32);
    // It is built backward, because a separator is found before the parts that it separates.
    let mut order = Vec::with_capacity(n);

    while let Some(&start) = starts.last() {
        if search.marks[start as usize] == ORDERED {
            starts.pop();
            continue;
        }

        // A search from the periphery of a component has many levels, which are therefore small.
        let peripheral = search.run(start);
        let opposite = search.run(peripheral);
        starts.push(opposite);

        let previous_len = order.len();
        match search.best_cut() {
            Some(cut) => search.append_separator(cut, &mut order),
            None => order.extend(search.component()),
        }
        for &node in &order[previous_len..] {
            search.marks[node as usize] = ORDERED;
        }
    }

    order.reverse();
    order
}

/// A level at which a component may be cut, as positions in [`Search::nodes`].
#[derive(Clone, Copy)]
struct Cut {
    start: usize,
    end: usize,
    /// The end of the next level.
    next_end: usize,
}

/// A breadth-first search among the nodes that are not yet ordered.
struct Search<'a> {
    graph: Adjacency<'a>,
    /// The number of the last search that has visited each node, [`UNVISITED`] or [`ORDERED`].
    marks: Vec<u32>,
    /// The number of the last search, counting from 1.
    mark: u32,
    /// The nodes in the order of the last search, with room for one more.
    nodes: Vec<u32>,
    /// Where each level starts in `nodes`, and where the last one ends.
    levels: Vec<usize>,
}

impl<'a> Search<'a> {
    fn new(graph: Adjacency<'a>) -> Self {
        let n = graph.count();
        Self { graph, marks: vec![UNVISITED; n], mark: 0, nodes: vec![0; n + 1], levels: vec![] }
    }

    /// Returns the nodes that the last search has visited.
    fn component(&self) -> &[u32] {
        &self.nodes[..self.levels[self.levels.len() - 1]]
    }

    /// Returns the level of the last search that is smallest relative to the product of the sizes of
    /// its two sides, or `None` if no level has balanced sides.
    fn best_cut(&self) -> Option<Cut> {
        let count = self.component().len();
        let is_balanced = |cut: &Cut| {
            let larger_side = cut.start.max(count - cut.end);
            cut.start > 0 && 4 * larger_side <= MAX_SIDE_QUARTERS * count
        };
        let cost = |cut: &Cut| {
            let before = cut.start as f64;
            let after = (count - cut.end) as f64;
            (cut.end - cut.start) as f64 / (before * after)
        };

        let to_cut =
            |bounds: &[usize]| Cut { start: bounds[0], end: bounds[1], next_end: bounds[2] };
        let cuts = self.levels.windows(3).map(to_cut);
        cuts.filter(is_balanced).min_by(|one, other| cost(one).total_cmp(&cost(other)))
    }

    /// Appends the nodes of the level `cut` that have a neighbor in the next level. The others
    /// separate nothing.
    fn append_separator(&mut self, cut: Cut, order: &mut Vec<u32>) {
        // No other node of the component has this mark, so it identifies the next level.
        for &node in &self.nodes[cut.end..cut.next_end] {
            self.marks[node as usize] = UNVISITED;
        }

        for &node in &self.nodes[cut.start..cut.end] {
            let neighbors = self.graph.cols(node as usize);
            if neighbors.iter().any(|&neighbor| self.marks[neighbor as usize] == UNVISITED) {
                order.push(node);
            }
        }
    }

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
                    // Every neighbor is written, but only a new one is counted. A branch would be
                    // mispredicted.
                    let old_mark = marks[other as usize];
                    nodes[count] = other;
                    marks[other as usize] = old_mark.max(mark);
                    count += usize::from(old_mark < mark);
                }
            }
        }
        self.levels.push(count);

        let degree = |node: &u32| {
            let neighbors = graph.cols(*node as usize);
            neighbors.iter().filter(|&&other| marks[other as usize] != ORDERED).count()
        };
        nodes[level].iter().copied().min_by_key(degree).unwrap_or(start)
    }
}
