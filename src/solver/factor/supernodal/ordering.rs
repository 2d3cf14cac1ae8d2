//! The elimination order and the size of its factor, which is known before any large allocation.

use faer::dyn_stack::{MemBuffer, MemStack};
use faer::sparse::linalg::amd;

use super::elimination_tree::{self, NONE};
use super::graph::Graph;
use super::symbolic::{self, Supernode, SymbolicFactor};
use crate::factor::fill::{self, FillEstimate};
use crate::factor::{FactorError, pattern};
use crate::sparse::system::Rows;

/// Number of consecutive supernodes that are reordered together. Their data stays in the cache.
const WINDOW: usize = 2_048;

/// A fill-reducing order of `A + Aᵀ`.
pub(crate) struct Permutation {
    /// The row of `A` that is eliminated at each step. `position` is the inverse permutation.
    pub order: Vec<u32>,
    pub position: Vec<u32>,
    /// The operations of a symmetric factorization as minimum degree estimates them, or 0 for the
    /// natural order.
    pub flops: f64,
}

/// A [`Permutation`], rearranged into a postorder of its elimination tree.
pub(crate) struct Ordering {
    order: Vec<u32>,
    pub(super) is_symmetric: bool,
    nonzeros: usize,
    /// The graph in the numbering of `A`.
    graph: Graph,
    parents: Vec<u32>,
    supernodes: Vec<Supernode>,
}

impl Permutation {
    /// Orders by approximate minimum degree (Amestoy, Davis and Duff 1996), unless the natural
    /// order has no fill.
    ///
    /// # Errors
    /// Returns the error of `check_size`, which is called before minimum degree starts.
    pub fn new(
        rows: Rows,
        check_size: impl FnOnce() -> Result<(), FactorError>,
    ) -> Result<Self, FactorError> {
        let too_large = FactorError::OutOfMemory { needed_bytes: u64::MAX, limit_bytes: 0 };
        if rows.indices.len() > (u32::MAX / 2) as usize {
            return Err(too_large);
        }
        let order = Vec::from_iter(0..rows.count() as u32);
        let mut this = Self { position: order.clone(), order, flops: 0.0 };
        // The upper triangle alone rules out the natural order for most matrices.
        let graph = fill::has_no_fill(rows).then(|| Graph::from_rows(rows));
        if !graph.is_some_and(|it| fill::has_no_fill(Rows::new(&it.pointers, &it.neighbors, &[]))) {
            check_size()?;
            let mut memory =
                MemBuffer::new(amd::order_scratch::<u32>(rows.count(), rows.indices.len()));
            let (control, stack) = (amd::Control::default(), MemStack::new(&mut memory));
            let count =
                amd::order(&mut this.order, &mut this.position, pattern(rows), control, stack);
            this.flops = 2.0 * count.map_err(|_| too_large)?.n_mult_subs_ldl;
        }
        Ok(this)
    }
}

impl Ordering {
    /// Finds the elimination tree and the supernodes. O(nnz α(n)).
    pub fn new(
        rows: Rows,
        Permutation { order, position, .. }: &Permutation,
        is_symmetric: bool,
    ) -> Self {
        let graph = Graph::from_rows(rows);
        let parents = elimination_tree::parents(&graph.permuted(order, position));
        let postorder = elimination_tree::postorder(&parents);
        let parent_rows = Vec::from_iter(parents.iter().map(|&step| order.get(step as usize)));
        let (order, position) = compose(order, postorder.iter().copied());
        let renumber = |step: u32| parent_rows[step as usize].map(|&row| position[row as usize]);
        let parents = Vec::from_iter(postorder.iter().map(|&step| renumber(step).unwrap_or(NONE)));
        let counts = elimination_tree::column_counts(&graph.permuted(&order, &position), &parents);
        let (supernodes, nonzeros) = (symbolic::supernodes(&parents, &counts), rows.values.len());
        Self { order, is_symmetric, nonzeros, graph, parents, supernodes }
    }

    /// Returns whether `A + Aᵀ` has at most about one more entry per row than `A`.
    pub fn has_nearly_symmetric_pattern(&self) -> bool {
        self.graph.neighbors.len() <= self.nonzeros
    }

    /// Returns the cost of the supernodal factorization in this order.
    pub fn fill(&self) -> FillEstimate {
        let (n, sides) = (self.order.len() as u64, if self.is_symmetric { 1 } else { 2 });
        let (mut entries, mut flops, mut row_list_len) = (0, 0.0, 0);
        for supernode in &self.supernodes {
            entries += supernode.entries();
            row_list_len += supernode.row_list_len();
            let lengths =
                (1..=supernode.width()).map(|it| (it + u64::from(supernode.below)) as f64);
            flops += sides as f64 * lengths.map(|len| len * len).sum::<f64>();
        }
        let symbolic_bytes = symbolic::memory_bytes(n as usize, row_list_len);
        let factor_bytes = 8 * (sides * entries + 3 * n + self.nonzeros as u64);
        // The workspace of the factorization and of its test is a few vectors.
        let peak_bytes = symbolic_bytes + factor_bytes + 48 * n;
        let entries = (entries + n) as f64;
        FillEstimate { entries, flops, symbolic_bytes, factor_bytes, peak_bytes }
    }

    /// Computes the pattern of the factor.
    ///
    /// Most supernodes are tiny, so a pass over them mostly waits for mispredicted loop ends and
    /// for the previous one. They are therefore sorted by their height in the elimination tree,
    /// which makes neighbors independent, and then by shape.
    pub(super) fn into_structure(self) -> SymbolicFactor {
        let Self { order, graph, parents, supernodes, .. } = self;
        let (mut heights, mut keyed) = (vec![0_u32; order.len()], vec![]);
        for window in supernodes.chunks(WINDOW) {
            let end = window[window.len() - 1].last;
            for &it in window {
                let columns = it.first as usize..=it.last as usize;
                let height = heights[columns].iter().copied().max().unwrap_or(0);
                if let Some(parent) =
                    Some(parents[it.last as usize]).filter(|&p| p != NONE && p <= end)
                {
                    heights[parent as usize] = heights[parent as usize].max(height + 1);
                }
                keyed.push([height, it.last - it.first, it.below, it.first]);
            }
        }
        // One integer is compared without branches.
        let pack = |key: &[u32; 4]| key.iter().fold(0, |all, &it| all << 32 | u128::from(it));
        keyed.chunks_mut(WINDOW).for_each(|keys| keys.sort_unstable_by_key(pack));
        let columns = keyed.iter().flat_map(|&[_, extent, _, first]| first..=first + extent);
        let (order, position) = compose(&order, columns);
        let mut first = 0;
        let supernodes = Vec::from_iter(keyed.iter().map(|&[_, extent, below, _]| {
            first += extent + 1;
            Supernode { first: first - extent - 1, last: first - 1, below }
        }));
        SymbolicFactor::new(order, position, &graph, &supernodes)
    }
}

/// Returns the entries of `order` at the indices `steps`, and the inverse of that permutation.
fn compose(order: &[u32], steps: impl Iterator<Item = u32>) -> (Vec<u32>, Vec<u32>) {
    let order = Vec::from_iter(steps.map(|step| order[step as usize]));
    let mut position = vec![0; order.len()];
    (0..).zip(&order).for_each(|(step, &row)| position[row as usize] = step);
    (order, position)
}
