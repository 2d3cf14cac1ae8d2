//! Cheap estimates of the largest front (dense block) in a factorization, based on graph
//! separators.
//!
//! They predict the cost before the ordering is computed. On a graph without small separators, the
//! ordering alone takes minutes.

use crate::sparse::pattern::Adjacency;

/// Approximate cost of a factorization as a multiple of the cost of its widest estimated front
/// (dense block).
///
/// Every separator produces a front, and minimum degree produces wider fronts than a breadth-first
/// search suggests. On a 100³ grid, the ordering alone took 4.8 s and predicted a 16 GB factor; on
/// a 1000² grid, the whole factorization takes 2 s.
pub(crate) const FRONT_COST_FACTOR: f64 = 16.0;

/// Smallest number of unknowns for which the estimated front stands in for an ordering. A smaller matrix
/// is ordered unless the front shows that the ordering itself would be too expensive.
pub(crate) const MIN_ORDER: usize = 50_000;

/// Unknowns of at most this degree are eliminated before the front is estimated. This removes
/// trees, chains of small blocks and series-parallel networks entirely.
const MAX_DEGREE: usize = 8;

/// Estimates the order of the largest dense block (front) that any factorization is likely to
/// produce.
///
/// The estimate is the widest slice of a breadth-first search (see [`widest_slice`]) without the hubs
/// (unknowns of very high degree), plus the number of hubs. It is not a bound: on grids it is below the
/// true front, on random graphs it is a fixed fraction of n, and it is far too large if most unknowns are
/// on chains or in small blocks.
///
/// Costs one or two breadth-first searches. A result below `cutoff` may be too large.
pub(crate) fn estimate_front(rows: Adjacency, cutoff: usize) -> usize {
    if rows.count() < cutoff {
        return rows.count();
    }
    let graph = WithoutHubs::new(rows);
    graph.hubs + widest_slice(rows.count(), cutoff, |row| graph.neighbors(row))
}

/// Works like [`estimate_front`], but first eliminates the unknowns of low degree. That takes about as
/// long as two orderings. Returns `None` if there are few of them, as on a cubic grid.
pub(crate) fn estimate_front_of_core(rows: Adjacency, cutoff: usize) -> Option<usize> {
    let count = rows.count();
    let graph = WithoutHubs::new(rows);
    let short_rows = (0..count as u32).filter(|&row| graph.neighbors(row).nth(SHORT_ROW).is_none());
    if MAX_ROWS_PER_SHORT_ROW * short_rows.count() < count {
        return None;
    }
    let mut core = Graph::new(count, |row| graph.neighbors(row));
    core.eliminate_low_degree();
    Some(graph.hubs + core.widest_slice(cutoff))
}

/// A graph without the edges of its hubs.
struct WithoutHubs<'a> {
    rows: Adjacency<'a>,
    is_hub: Vec<bool>,
    hubs: usize,
}

impl<'a> WithoutHubs<'a> {
    fn new(rows: Adjacency<'a>) -> Self {
        let max_degree = hub_degree(rows.count());
        let is_hub = Vec::from_iter((0..rows.count()).map(|row| rows.cols(row).len() > max_degree));
        let hubs = is_hub.iter().filter(|is_hub| **is_hub).count();
        Self { rows, is_hub, hubs }
    }

    fn neighbors(&self, row: u32) -> impl Iterator<Item = u32> {
        let cols = if self.is_hub[row as usize] { &[] } else { self.rows.cols(row as usize) };
        cols.iter().copied().filter(|&col| !self.is_hub[col as usize])
    }
}

/// Maximum number of entries, including the diagonal, in a short row. Many short rows suggest that
/// low-degree elimination will be effective.
pub(super) const SHORT_ROW: usize = 4;

/// Low-degree unknowns are eliminated only if at least one in this many rows is short.
const MAX_ROWS_PER_SHORT_ROW: usize = 10;

/// An unknown is a hub if its degree exceeds this multiple of √n.
const HUB_DEGREE: usize = 10;

/// Returns the degree above which one of `count` unknowns is treated as a hub and left out of the
/// separator search. A few dense rows add little to the cost of a factorization.
fn hub_degree(count: usize) -> usize {
    HUB_DEGREE * count.isqrt()
}

/// Returns the size of the widest slice in a breadth-first level structure rooted at a
/// pseudo-peripheral node, over all components.
///
/// A slice is the intersection of a level with one connected component of that level and all deeper
/// levels. Slices and their parents are the bags of a tree decomposition, so there is an ordering
/// whose fronts span at most two adjacent slices. The result is about √n for a square grid, n^⅔ for
/// a cubic grid, a large fraction of n for a random graph, and the width of one branch for a
/// branching graph.
///
/// If every level is narrower than `cutoff`, returns the width of the widest level, which is an
/// upper bound.
///
/// O(nnz). Source: George and Liu for the pseudo-peripheral node; any text on layered tree
/// decompositions for the slices.
fn widest_slice<I: Iterator<Item = u32>>(
    count: usize,
    cutoff: usize,
    neighbors: impl Fn(u32) -> I,
) -> usize {
    let mut seen = vec![UNVISITED; count];
    let mut second_seen = vec![UNVISITED; count];
    let mut sets = DisjointSets::new(count);
    let mut widest = 0;

    for start in 0..count as u32 {
        if seen[start as usize] != UNVISITED {
            continue;
        }
        let first = LevelStructure::bfs(start, &mut seen, &neighbors);
        if first.widest_level() < cutoff {
            widest = widest.max(first.widest_level());
            continue;
        }

        let peripheral = first.order[first.order.len() - 1];
        let second = match second_seen[peripheral as usize] {
            UNVISITED => Some(LevelStructure::bfs(peripheral, &mut second_seen, &neighbors)),
            _ => None,
        };
        // With an asymmetric pattern, the search from the peripheral node may reach nothing.
        let (levels, node_levels) = match second {
            Some(second) if second.order.len() >= first.order.len() => (second, &second_seen),
            Some(_) | None => (first, &seen),
        };

        let widest_level = levels.widest_level();
        widest = widest.max(if widest_level < cutoff {
            widest_level
        } else {
            levels.widest_slice(node_levels, &mut sets, &neighbors)
        });
    }
    widest
}

const UNVISITED: u32 = u32::MAX;

/// The nodes reached by one breadth-first search, grouped by level.
struct LevelStructure {
    /// Nodes in the order in which they were visited.
    order: Vec<u32>,
    /// Offset in `order` at which each level of the breadth-first search begins, followed by the
    /// end of the last level.
    starts: Vec<usize>,
}

impl LevelStructure {
    /// Runs a breadth-first search from `start` and records the level of each node that it reaches
    /// in `seen`.
    fn bfs<I: Iterator<Item = u32>>(
        start: u32,
        seen: &mut [u32],
        neighbors: impl Fn(u32) -> I,
    ) -> Self {
        seen[start as usize] = 0;
        let mut order = vec![start];
        let mut starts = vec![0];
        let mut level = 0;
        while starts[level] < order.len() {
            starts.push(order.len());
            for index in starts[level]..starts[level + 1] {
                for other in neighbors(order[index]) {
                    if seen[other as usize] == UNVISITED {
                        seen[other as usize] = level as u32 + 1;
                        order.push(other);
                    }
                }
            }
            level += 1;
        }
        Self { order, starts }
    }

    fn widest_level(&self) -> usize {
        self.starts.windows(2).map(|ends| ends[1] - ends[0]).max().unwrap_or(0)
    }

    /// Returns the size of the widest slice: the largest set of nodes of one level that are
    /// connected through that level and deeper ones. Merges components from the last level to the
    /// first.
    fn widest_slice<I: Iterator<Item = u32>>(
        &self,
        levels: &[u32],
        sets: &mut DisjointSets,
        neighbors: impl Fn(u32) -> I,
    ) -> usize {
        sets.reset(&self.order);
        let mut widest = 0;
        for (level, ends) in self.starts.windows(2).enumerate().rev() {
            let members = &self.order[ends[0]..ends[1]];
            for &member in members {
                for other in neighbors(member) {
                    if levels[other as usize] != UNVISITED && levels[other as usize] >= level as u32
                    {
                        sets.union(member, other);
                    }
                }
            }
            widest = widest.max(sets.max_set_count(members));
        }
        widest
    }
}

/// A union-find structure over the unknowns.
struct DisjointSets {
    parents: Vec<u32>,
    counts: Vec<u32>,
}

impl DisjointSets {
    fn new(count: usize) -> Self {
        Self { parents: (0..count as u32).collect(), counts: vec![0; count] }
    }

    fn reset(&mut self, members: &[u32]) {
        for &member in members {
            self.parents[member as usize] = member;
        }
    }

    fn find(&mut self, mut member: u32) -> u32 {
        while self.parents[member as usize] != member {
            let grandparent = self.parents[self.parents[member as usize] as usize];
            self.parents[member as usize] = grandparent;
            member = grandparent;
        }
        member
    }

    fn union(&mut self, a: u32, b: u32) {
        let a = self.find(a);
        let b = self.find(b);
        self.parents[a.max(b) as usize] = a.min(b);
    }

    /// Returns the largest number of `members` that belong to the same set.
    fn max_set_count(&mut self, members: &[u32]) -> usize {
        let mut max = 0;
        for &member in members {
            let root = self.find(member) as usize;
            self.counts[root] += 1;
            max = max.max(self.counts[root]);
        }
        for &member in members {
            let root = self.find(member) as usize;
            self.counts[root] = 0;
        }
        max as usize
    }
}

/// The elimination graph of `A + Aᵀ`, without self-loops. Its lists are sorted.
struct Graph {
    neighbors: Vec<Vec<u32>>,
}

impl Graph {
    fn new<I: Iterator<Item = u32>>(count: usize, directed: impl Fn(u32) -> I) -> Self {
        let others = |row: u32| directed(row).filter(move |&col| col != row);
        let mut neighbors =
            Vec::from_iter((0..count as u32).map(|row| Vec::from_iter(others(row))));
        for list in &mut neighbors {
            list.sort_unstable();
        }
        let mut graph = Self { neighbors };
        for row in 0..count as u32 {
            others(row).for_each(|col| graph.link(col, row));
        }
        graph
    }

    fn link(&mut self, from: u32, to: u32) {
        let list = &mut self.neighbors[from as usize];
        if let Err(index) = list.binary_search(&to) {
            list.insert(index, to);
        }
    }

    /// Symbolically eliminates unknowns of degree at most [`MAX_DEGREE`]. The neighbors of each
    /// become a clique.
    fn eliminate_low_degree(&mut self) {
        let mut queue: Vec<u32> = (0..self.neighbors.len() as u32).collect();
        while let Some(unknown) = queue.pop() {
            if self.neighbors[unknown as usize].len() > MAX_DEGREE {
                continue;
            }
            let clique = std::mem::take(&mut self.neighbors[unknown as usize]);
            for &member in &clique {
                let list = &mut self.neighbors[member as usize];
                if let Ok(index) = list.binary_search(&unknown) {
                    list.remove(index);
                }
                for &other in clique.iter().filter(|&&other| other != member) {
                    self.link(member, other);
                }
                if self.neighbors[member as usize].len() <= MAX_DEGREE {
                    queue.push(member);
                }
            }
        }
    }

    fn widest_slice(&self, cutoff: usize) -> usize {
        let neighbors = |unknown: u32| self.neighbors[unknown as usize].iter().copied();
        widest_slice(self.neighbors.len(), cutoff, neighbors)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::gallery;
    use crate::sparse::csr::{LinearSystem, MatrixArrays};

    fn widest_row_slice(rows: Adjacency, cutoff: usize) -> usize {
        widest_slice(rows.count(), cutoff, |row| rows.cols(row as usize).iter().copied())
    }

    #[test]
    fn grids_are_narrow_and_random_graphs_are_wide() {
        let grid = gallery::poisson_2d(60, 1).unwrap();
        assert!((60..=120).contains(&widest_row_slice(grid.rows().lists(), 1)));
        let random = gallery::diagonally_dominant(3_600, 18_000, 1).unwrap();
        assert!(widest_row_slice(random.rows().lists(), 1) > 900);
    }

    /// Builds a system with a symmetric pattern and a full diagonal.
    fn from_edges(n: usize, pairs: impl Iterator<Item = (usize, usize)>) -> LinearSystem {
        let entries = pairs.flat_map(|(i, j)| [(i, j), (j, i)]).chain((0..n).map(|i| (i, i)));
        let (row_indices, col_indices): (Vec<u32>, Vec<u32>) =
            entries.map(|(i, j)| (i as u32, j as u32)).unzip();
        let values = vec![1.0; row_indices.len()];
        let arrays = MatrixArrays::Coordinates { row_indices, col_indices, values };
        LinearSystem::assemble(n, n, arrays, vec![1.0; n]).unwrap()
    }

    /// Builds cliques of 20 unknowns, all of which are also connected to unknown 0.
    fn blocks_on_a_hub(blocks: usize) -> LinearSystem {
        let n = 20 * blocks + 1;
        let block_prefix = |i: usize| (i - 1) / 20 * 20 + 1..i;
        from_edges(n, (1..n).flat_map(|i| block_prefix(i).chain([0]).map(move |j| (i, j))))
    }

    #[test]
    fn front_is_small_for_hubs_and_trees() {
        let blocks = blocks_on_a_hub(1_000);
        assert!(widest_row_slice(blocks.rows().lists(), 1) <= 20);
        assert!(estimate_front(blocks.rows().lists(), 1) <= 20);
        let tree = from_edges(4_000, (1..4_000_usize).map(|i| (i, 7_919 * i % i.isqrt())));
        assert!(widest_row_slice(tree.rows().lists(), 1) <= 1);
        assert!(estimate_front(tree.rows().lists(), 1) <= 1);
    }

    /// Builds `count` square grids, each connected to unknown 0 at one corner.
    fn star_of_grids(count: usize, side: usize) -> LinearSystem {
        let node = move |grid: usize, i: usize, j: usize| 1 + (grid * side + i) * side + j;
        let edges = (0..count * side * side).flat_map(move |cell| {
            let grid = cell / (side * side);
            let i = cell / side % side;
            let j = cell % side;
            let down = (i + 1 < side).then(|| (node(grid, i, j), node(grid, i + 1, j)));
            let right = (j + 1 < side).then(|| (node(grid, i, j), node(grid, i, j + 1)));
            let center = (i + j == 0).then(|| (node(grid, 0, 0), 0));
            down.into_iter().chain(right).chain(center)
        });
        from_edges(1 + count * side * side, edges)
    }

    /// Builds `count` paths of `length` unknowns between unknowns 0 and 1.
    fn parallel_paths(count: usize, length: usize) -> LinearSystem {
        let path_edges = move |path: usize| {
            let first = 2 + path * length;
            let steps = (first..first + length - 1).map(|index| (index, index + 1));
            steps.chain([(first, 0), (first + length - 1, 1)])
        };
        from_edges(2 + count * length, (0..count).flat_map(path_edges))
    }

    /// Builds a band matrix with one hub connected to every unknown, in a scrambled order.
    fn shuffled_band_with_a_hub(n: usize, half_width: usize) -> LinearSystem {
        let shuffled = move |i: usize| i * 7_919 % n;
        let band =
            (1..n).flat_map(move |i| (i.saturating_sub(half_width).max(1)..i).map(move |j| (i, j)));
        let pairs = band.chain((1..n).map(|i| (i, 0)));
        from_edges(n, pairs.map(move |(i, j)| (shuffled(i), shuffled(j))))
    }

    #[test]
    fn level_below_cutoff_is_not_sliced() {
        let star = star_of_grids(500, 12);
        let level = widest_row_slice(star.rows().lists(), usize::MAX);
        assert!(level > 5_000);
        assert_eq!(widest_row_slice(star.rows().lists(), level + 1), level);
        assert!(widest_row_slice(star.rows().lists(), 100) <= 24);
    }

    #[test]
    fn locally_narrow_graph_has_small_front() {
        assert!(widest_row_slice(star_of_grids(500, 12).rows().lists(), 1) <= 24);
        // The paths have equal length, so each level of a search from one end crosses all of them.
        let paths = parallel_paths(2_000, 20);
        assert!(estimate_front_of_core(paths.rows().lists(), 1).unwrap() <= 4);
        let band = shuffled_band_with_a_hub(50_000, 12);
        assert!(widest_row_slice(band.rows().lists(), 1) > 10_000);
        assert!(
            estimate_front(band.rows().lists(), 1) <= 40,
            "{}",
            estimate_front(band.rows().lists(), 1)
        );
    }

    #[test]
    fn front_is_large_for_random_graph_and_below_grid_separator() {
        let random = gallery::diagonally_dominant(3_600, 18_000, 1).unwrap();
        assert!(estimate_front(random.rows().lists(), 1) > 300);
        assert!(estimate_front_of_core(random.rows().lists(), 1).unwrap() > 300);
        let cube = gallery::poisson_3d(16, 1).unwrap();
        assert!(estimate_front(cube.rows().lists(), 1) <= 256);
    }
}
