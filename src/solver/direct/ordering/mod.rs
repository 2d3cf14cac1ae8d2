//! The symbolic analysis: an elimination order for `A + Aᵀ`, and the shape of its factor, which is
//! known before any large allocation.
//!
//! ```text
//! groups → block triangular form → fill-reducing order → elimination tree → supernodes → pattern
//! ```
//!
//! A *node* is what one pivot eliminates: an unknown, or a pair of unknowns. A *group* is a set of
//! unknowns that is ordered as one, and a *stage* is a set of diagonal blocks of the block
//! triangular form that depend only on earlier stages.

mod candidates;
mod dissection;
mod elimination_tree;
mod graph;
mod groups;
mod leaves;
mod matching;
#[cfg(not(target_family = "wasm"))]
mod multilevel;
mod pattern;
mod triangular;

use faer::dyn_stack::{MemBuffer, MemStack};
use faer::sparse::linalg::amd;

use super::{FactorError, FactorOptions, fill};
use crate::sparse::pattern::Adjacency;

pub(super) use elimination_tree::NONE;
pub(crate) use graph::{Graph, inverse};
use graph::{select, sort_by_keys};
pub(super) use matching::{match_rows, scaling_exponents};
pub(super) use pattern::{Pattern, Supernode};

/// The most operations per entry of a factor for which their targets are stored. Power grids have
/// about 4, and a mesh of 100 × 100 has 30.
const MAX_SIMPLICIAL_OPERATIONS: f64 = 10.0;

/// Minimum degree sets aside the nodes with more than this multiple of √n neighbors, whose lists it
/// would scan at most steps. With the usual 10, a cold solve of `orani678` takes 1.4 times as long.
const DENSE_DEGREE: f64 = 5.0;

/// The explicit zeros that a supernode may have: this number plus this fraction of its entries.
/// Solves on 2D meshes are fastest for 8 to 20.
const MAX_ZEROS: f64 = 12.0;
const MAX_ZERO_FRACTION: f64 = 0.04;

/// The number of consecutive groups that are sorted together. Their data stays in the cache.
const WINDOW: usize = 4_096;

/// Unknowns are paired only if that leaves at most this many eighths as many nodes.
const MAX_PAIRED_EIGHTHS: usize = 5;

/// The kernel for which a factor is laid out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Layout {
    /// Every supernode is one unknown.
    Simplicial,
    /// Every supernode is one pair of unknowns.
    Pairs,
    Multifrontal,
}

/// Whether two unknowns of a group may share a 2 × 2 pivot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Pairing {
    Allowed,
    Forbidden,
}

pub(super) struct Ordering {
    layout: Layout,
    supernodes: Vec<Supernode>,
    /// Whether `A + Aᵀ` has at most one more entry per row than `A`.
    pub is_nearly_symmetric: bool,
    /// The undirected graph of the groups, and the unknowns and the stage of each.
    graph: Graph,
    members: Graph,
    stages: Vec<u32>,
    /// The groups in the order of elimination.
    order: Vec<u32>,
}

impl Ordering {
    /// Orders the pattern `rows`, whose lists are sorted. Its factorization takes `relative_cost` times as many
    /// operations as a real symmetric one.
    ///
    /// # Errors
    /// Returns the error of `check_size`, which gets the graph before minimum degree starts.
    pub(crate) fn new(
        rows: Adjacency,
        pairing: Pairing,
        relative_cost: f64,
        options: FactorOptions,
        check_size: impl FnOnce(Adjacency) -> Result<(), FactorError>,
    ) -> Result<Self, FactorError> {
        let n = rows.count();
        let (members, quotient) = groups::find(rows).unzip();
        let members = members.unwrap_or_else(|| Graph::singletons(n));
        let directed = quotient.as_ref().map_or(rows, Graph::lists);
        let (graph, stages) = symmetrize(directed, quotient.is_none().then_some(rows));
        let is_nearly_symmetric = graph.neighbors.len() <= directed.indices.len() + stages.len();

        let by_degree = if fill::has_no_fill(graph.lists()) {
            ((0..stages.len() as u32).collect(), 0.0)
        } else {
            check_size(graph.lists())?;
            leaves_first(graph.lists())?
        };
        let group_size = n as f64 / stages.len() as f64;
        let (order, parents) =
            candidates::best(&graph, &stages, by_degree, group_size, relative_cost, options)?;

        let this = Self {
            layout: Layout::Pairs,
            supernodes: vec![],
            is_nearly_symmetric,
            graph,
            members,
            stages,
            order,
        };
        Ok(this.with_supernodes(&parents, pairing))
    }

    /// Follows the permutation `order`, up to a rearrangement that changes no entry of the factor.
    pub(crate) fn following(rows: Adjacency, order: &[u32]) -> Self {
        let (graph, stages) = symmetrize(rows, Some(rows));
        let (order, parents) = postorder(&graph, &sort_by_keys(order, &stages));
        let this = Self {
            layout: Layout::Pairs,
            supernodes: vec![],
            is_nearly_symmetric: graph.neighbors.len() <= rows.indices.len() + stages.len(),
            graph,
            members: Graph::singletons(rows.count()),
            stages,
            order,
        };
        this.with_supernodes(&parents, Pairing::Forbidden)
    }

    /// Chooses the layout and its supernodes. `parents` is the elimination tree of the groups. The
    /// layout must start as [`Layout::Pairs`], which is tried first.
    fn with_supernodes(mut self, parents: &[u32], pairing: Pairing) -> Self {
        let n = self.members.neighbors.len();
        // A node with only one unknown is padded.
        let has_pairs = pairing == Pairing::Allowed
            && 8 * self.widths().iter().sum::<u32>() as usize <= MAX_PAIRED_EIGHTHS * n;
        if has_pairs {
            let columns = self.columns(parents);
            if is_very_sparse(&columns) {
                self.sort_by_height(&columns, parents);
                return self;
            }
        }

        self.layout = Layout::Simplicial;
        let columns = self.columns(parents);
        if is_very_sparse(&columns) {
            self.sort_by_height(&columns, parents);
        } else {
            self.layout = Layout::Multifrontal;
            self.supernodes = amalgamate(&columns, parents);
        }
        self
    }

    pub(crate) fn layout(&self) -> Layout {
        self.layout
    }

    pub(crate) fn supernodes(&self) -> &[Supernode] {
        &self.supernodes
    }

    /// Returns the number of nodes of each group, in the order of elimination.
    fn widths(&self) -> Vec<u32> {
        let sizes =
            self.order.iter().map(|&group| self.members.lists().cols(group as usize).len() as u32);
        sizes
            .map(|size| if self.layout == Layout::Pairs { size.div_ceil(2) } else { size })
            .collect()
    }

    /// Returns the shape of the columns of each group.
    fn columns(&self, parents: &[u32]) -> Vec<Supernode> {
        let widths = self.widths();
        let counts =
            elimination_tree::column_counts(&self.graph.permuted(&self.order), parents, &widths);
        widths.into_iter().zip(counts).map(|(width, below)| Supernode { width, below }).collect()
    }

    /// Splits the groups into single columns. A pass over them would mostly wait for mispredicted
    /// loop ends and for the previous column. They are therefore sorted by their height in the
    /// elimination tree, which makes neighbors independent, and then by length.
    fn sort_by_height(&mut self, columns: &[Supernode], parents: &[u32]) {
        let mut heights = vec![0; columns.len()];
        for (group, &parent) in parents.iter().enumerate().filter(|&(_, &parent)| parent != NONE) {
            heights[parent as usize] = heights[parent as usize].max(heights[group] + 1);
        }
        let lengths: Vec<u32> = columns.iter().map(|column| column.below).collect();
        // Both the stages and the windows ascend, so their sum keeps a group within both.
        let mut windows = select(&self.stages, &self.order);
        for (index, window) in windows.iter_mut().enumerate() {
            *window += (index / WINDOW) as u32;
        }

        // Each sort is stable, so the last key is the most significant.
        let mut sorted = Vec::from_iter(0..columns.len() as u32);
        for keys in [&lengths, &heights, &windows] {
            sorted = sort_by_keys(&sorted, keys);
        }
        self.order = select(&self.order, &sorted);

        for Supernode { width, below } in sorted.into_iter().map(|group| columns[group as usize]) {
            self.supernodes
                .extend((below..below + width).rev().map(|below| Supernode { width: 1, below }));
        }
    }
}

/// Returns the graph of `A + Aᵀ` within the stages of the block triangular form, and those stages.
/// `sorted` is `rows` with sorted lists, if that is at hand.
fn symmetrize(rows: Adjacency, sorted: Option<Adjacency>) -> (Graph, Vec<u32>) {
    let transposed = Graph::transposed(rows);
    let sorted_copy: Graph;
    let sorted = match sorted {
        Some(sorted) => sorted,
        None => {
            sorted_copy = Graph::transposed(transposed.lists());
            sorted_copy.lists()
        }
    };
    if transposed.is_pattern_of(sorted) {
        return (transposed, vec![0; rows.count()]);
    }
    let stages = triangular::stages(rows);
    (Graph::union(sorted, transposed.lists(), &stages), stages)
}

/// Works like [`minimum_degree`] on an undirected `graph`, but starts with its trees.
fn leaves_first(graph: Adjacency) -> Result<(Vec<u32>, f64), FactorError> {
    let leaves::Split { leaves, core, core_edges } = leaves::split(graph);
    let (core_order, core_flops) = minimum_degree(core_edges.lists())?;
    let flops = core_flops + leaves.len() as f64 * Supernode { width: 1, below: 1 }.flops();
    Ok(([leaves, select(&core, &core_order)].concat(), flops))
}

/// Orders by approximate minimum degree, with dense rows last (Amestoy, Davis and Duff 1996). Also
/// returns an estimate of the operations of a symmetric factorization.
pub(crate) fn minimum_degree(rows: Adjacency) -> Result<(Vec<u32>, f64), FactorError> {
    let n = rows.count();
    let control = amd::Control { dense: DENSE_DEGREE, ..Default::default() };
    let mut order = vec![0; n];
    let mut position = vec![0; n];
    let mut memory = MemBuffer::new(amd::order_scratch::<u32>(n, rows.indices.len()));
    let count = amd::order(
        &mut order,
        &mut position,
        super::pattern(rows),
        control,
        MemStack::new(&mut memory),
    );
    let count = count.map_err(|_| FactorError::TOO_LARGE)?;
    Ok((order, 2.0 * count.n_mult_subs_ldl + count.n_div + n as f64))
}

/// Rearranges `order` into a postorder of its elimination tree, and returns it with that tree.
fn postorder(graph: &Graph, order: &[u32]) -> (Vec<u32>, Vec<u32>) {
    let parents = elimination_tree::parents(&graph.permuted(order));
    let steps = elimination_tree::postorder(&parents);
    let position = inverse(&steps);
    let parent = |&step: &u32| {
        let old_parent = parents[step as usize];
        if old_parent == NONE { NONE } else { position[old_parent as usize] }
    };
    (select(order, &steps), steps.iter().map(parent).collect())
}

fn is_very_sparse(columns: &[Supernode]) -> bool {
    let (entries, flops) = Supernode::totals(columns.iter().copied());
    flops / 2.0 <= MAX_SIMPLICIAL_OPERATIONS * entries
}

/// A supernode that may still be merged with its parent.
#[derive(Clone, Copy)]
struct Candidate {
    shape: Supernode,
    /// The number of its entries that are not explicit zeros.
    nonzeros: f64,
    parent_group: u32,
}

/// Merges groups with their parents into relaxed supernodes, where that adds few explicit zeros.
fn amalgamate(columns: &[Supernode], parents: &[u32]) -> Vec<Supernode> {
    let mut candidates: Vec<Candidate> = vec![];
    for (group, (&column, &parent_group)) in (0..).zip(columns.iter().zip(parents)) {
        let mut shape = column;
        let mut nonzeros = column.entries();
        while let Some(&child) = candidates.last().filter(|last| last.parent_group <= group) {
            let merged = Supernode { width: child.shape.width + shape.width, ..shape };
            let zeros = merged.entries() - nonzeros - child.nonzeros;
            if zeros > MAX_ZEROS + MAX_ZERO_FRACTION * merged.entries() {
                break;
            }
            shape = merged;
            nonzeros += child.nonzeros;
            candidates.pop();
        }
        candidates.push(Candidate { shape, nonzeros, parent_group });
    }
    candidates.into_iter().map(|candidate| candidate.shape).collect()
}
