//! The elimination tree and the column counts of the factor, computed from the sparsity pattern in
//! nearly linear time. The parent of a column is the first later column that depends on it.
//!
//! Sources: Liu, *The role of elimination trees in sparse factorization*, SIAM J. Matrix Anal.
//! Appl. 11 (1990); Gilbert, Ng and Peyton, *An efficient algorithm to compute row and column
//! counts for sparse Cholesky factorization*, ibid. 15 (1994).

use super::graph::Permuted;

/// Marks the absence of a node in an array of elimination tree indices, such as the parent of a
/// root or the end of a linked list.
pub(crate) const NONE: u32 = u32::MAX;

/// Computes the elimination tree of `graph`: returns the parent of each node, or [`NONE`] for a
/// root. A parent has a larger index than its children.
pub(super) fn parents(graph: &Permuted) -> Vec<u32> {
    let n = graph.count();
    let mut parents = vec![NONE; n];
    // Path compression: a shortcut from each node to an ancestor, so that no path is traversed
    // twice.
    let mut ancestors = vec![NONE; n];
    for node in 0..n as u32 {
        for earlier in graph.neighbors(node).filter(|&other| other < node) {
            let mut current = earlier;
            while current != node {
                let ancestor = std::mem::replace(&mut ancestors[current as usize], node);
                if ancestor == NONE {
                    parents[current as usize] = node;
                    break;
                }
                current = ancestor;
            }
        }
    }
    parents
}

/// Returns the nodes in postorder: every subtree is contiguous and ends with its root.
pub(super) fn postorder(parents: &[u32]) -> Vec<u32> {
    // Node n is the parent of all roots.
    let n = parents.len();
    let parent = |node: usize| n.min(parents[node] as usize);
    let mut sizes = vec![1; n + 1];
    (0..n).for_each(|node| sizes[parent(node)] += sizes[node]);
    // Each subtree takes the last free positions within that of its parent.
    let mut order = vec![0; n];
    let mut ends = vec![n; n + 1];
    for node in (0..n).rev() {
        ends[node] = ends[parent(node)] - 1;
        ends[parent(node)] -= sizes[node];
        order[ends[node]] = node as u32;
    }
    order
}

/// Returns the number of subdiagonal entries in each column of `L`. The nodes of `graph` must be
/// numbered in postorder, and stand for `widths` rows each.
///
/// The pattern of each row of `L` is a subtree, whose leaves are found from `graph`. Each leaf adds
/// one to the counts of its ancestors, and the least common ancestor of consecutive leaves
/// subtracts one. O(nnz α(n)).
pub(super) fn column_counts(graph: &Permuted, parents: &[u32], widths: &[u32]) -> Vec<u32> {
    let n = graph.count();
    let first = first_descendants(parents);
    let width = |node: usize| i64::from(widths[node]);
    let mut delta: Vec<i64> =
        (0..n).map(|node| width(node) * i64::from(first[node] == node as u32)).collect();

    let mut leaf_limit = vec![NONE; n];
    let mut last_leaf = vec![NONE; n];
    let mut sets: Vec<u32> = (0..n as u32).collect();

    for node in 0..n as u32 {
        let parent = parents[node as usize];
        if parent != NONE {
            delta[parent as usize] -= width(node as usize);
        }
        for row in graph.neighbors(node).filter(|&row| row > node) {
            let row = row as usize;
            // `node` is not a leaf of the row's subtree if one of its descendants is already in it.
            if leaf_limit[row] != NONE && first[node as usize] <= leaf_limit[row] {
                continue;
            }
            leaf_limit[row] = first[node as usize];
            delta[node as usize] += width(row);
            let previous = std::mem::replace(&mut last_leaf[row], node);
            if previous != NONE {
                delta[find(&mut sets, previous) as usize] -= width(row);
            }
        }
        if parent != NONE {
            sets[node as usize] = parent;
        }
    }

    for node in 0..n {
        if parents[node] != NONE {
            delta[parents[node] as usize] += delta[node];
        }
    }
    (0..n).map(|node| (delta[node] - width(node)) as u32).collect()
}

/// Returns the smallest node in each subtree of a postordered forest.
fn first_descendants(parents: &[u32]) -> Vec<u32> {
    let mut first: Vec<u32> = (0..parents.len() as u32).collect();
    for node in 0..parents.len() {
        if parents[node] != NONE {
            let parent = parents[node] as usize;
            first[parent] = first[parent].min(first[node]);
        }
    }
    first
}

/// Returns the root of the set that contains `node`, with path halving.
fn find(sets: &mut [u32], mut node: u32) -> u32 {
    while sets[node as usize] != node {
        let grandparent = sets[sets[node as usize] as usize];
        sets[node as usize] = grandparent;
        node = grandparent;
    }
    node
}

#[cfg(test)]
mod tests {
    use super::super::graph::Graph;
    use super::*;
    use rand_chacha::ChaCha8Rng;
    use rand_chacha::rand_core::{Rng, SeedableRng};

    fn graph_from_edges(n: usize, edges: &[(usize, usize)]) -> Graph {
        let mut lists = vec![std::collections::BTreeSet::new(); n];
        for &(a, b) in edges.iter().filter(|(a, b)| a != b) {
            lists[a].insert(b as u32);
            lists[b].insert(a as u32);
        }
        let mut pointers = vec![0];
        let neighbors: Vec<u32> = lists
            .iter()
            .flat_map(|list| {
                pointers.push(pointers.last().unwrap() + list.len() as u32);
                list.iter().copied()
            })
            .collect();
        Graph { pointers, neighbors }
    }

    /// Simulates elimination on a dense pattern and returns the subdiagonal row indices of each
    /// column.
    fn dense_fill(graph: &Permuted) -> Vec<Vec<u32>> {
        let n = graph.count();
        let mut full = vec![vec![false; n]; n];
        for (node, row) in full.iter_mut().enumerate() {
            graph.neighbors(node as u32).for_each(|other| row[other as usize] = true);
        }
        for k in 0..n {
            let below: Vec<usize> = (k + 1..n).filter(|&i| full[i][k]).collect();
            for &i in &below {
                below.iter().filter(|&&j| j != i).for_each(|&j| full[i][j] = true);
            }
        }
        (0..n).map(|k| (k + 1..n).filter(|&i| full[i][k]).map(|i| i as u32).collect()).collect()
    }

    fn check(n: usize, edges: &[(usize, usize)]) {
        let graph = graph_from_edges(n, edges);
        let identity = Vec::from_iter(0..n as u32);
        let order = postorder(&parents(&graph.permuted(&identity)));
        let graph = graph.permuted(&order);
        let parents = parents(&graph);
        let columns = dense_fill(&graph);
        let expected: Vec<u32> =
            columns.iter().map(|column| column.first().copied().unwrap_or(NONE)).collect();
        assert_eq!(parents, expected, "parents of {edges:?}");
        assert_eq!(postorder(&parents), (0..n as u32).collect::<Vec<_>>());
        let expected: Vec<u32> = columns.iter().map(|column| column.len() as u32).collect();
        assert_eq!(column_counts(&graph, &parents, &vec![1; n]), expected, "counts of {edges:?}");
    }

    #[test]
    fn tree_and_column_counts_match_dense_elimination() {
        check(1, &[]);
        check(4, &[]);
        check(5, &[(0, 1), (1, 2), (2, 3), (3, 4)]);
        check(5, &[(4, 0), (4, 1), (4, 2), (4, 3)]);
        check(5, &[(0, 1), (0, 2), (0, 3), (0, 4)]);
        let mut rng = ChaCha8Rng::seed_from_u64(5);
        for round in 0..200 {
            let n = 2 + round % 24;
            let edges = rng.next_u32() as usize % (2 * n);
            let node = |rng: &mut ChaCha8Rng| rng.next_u32() as usize % n;
            let edges: Vec<_> = (0..edges).map(|_| (node(&mut rng), node(&mut rng))).collect();
            check(n, &edges);
        }
    }
}
