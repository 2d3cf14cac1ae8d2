//! The sparsity pattern that `L` and `M` share in the factorization `L D Mᵀ`.

use std::ops::Range;

use super::{Layout, NONE, Ordering, inverse};

/// A list of at most this many nodes is searched without a branch per node.
const SHORT_LIST: usize = 8;

/// The shape of `width` adjacent columns of `L` that have the same `below` rows after them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Supernode {
    pub width: u32,
    pub below: u32,
}

impl Supernode {
    /// Returns the number of entries, including the diagonal.
    pub(crate) fn entries(self) -> f64 {
        f64::from(self.width) * ((f64::from(self.width) + 1.0) / 2.0 + f64::from(self.below))
    }

    /// Returns the operations of a symmetric factorization: the sum of the squared column lengths.
    pub(crate) fn flops(self) -> f64 {
        let width = f64::from(self.width);
        let below = f64::from(self.below);
        width * (below * (below + width + 1.0) + (width + 1.0) * (2.0 * width + 1.0) / 6.0)
    }

    /// Returns the sums of [`entries`](Self::entries) and of [`flops`](Self::flops).
    pub(crate) fn totals(all: impl Iterator<Item = Self>) -> (f64, f64) {
        all.fold((0.0, 0.0), |(entries, flops), shape| {
            (entries + shape.entries(), flops + shape.flops())
        })
    }
}

/// The filled pattern, by supernodes in the order of elimination. Nodes keep the numbering of the
/// unknowns, so that a substitution permutes nothing.
///
/// Unsafe code relies on these invariants:
/// - `starts` and `firsts` ascend strictly from 0, to the length of `nodes` and to the node count.
/// - The list of a supernode has its own nodes, and then those below it, in the order of elimination.
///   Those below it are in the list of its parent too. Every node is less than the node count.
/// - With [`Layout::Multifrontal`], the last node below is repeated up to a multiple of four.
#[derive(Debug)]
pub(crate) struct Pattern {
    starts: Vec<u32>,
    nodes: Vec<u32>,
    /// The number of nodes that are eliminated before each supernode.
    firsts: Vec<u32>,
    parents: Vec<u32>,
    positions: Vec<u32>,
    owners: Vec<u32>,
    stage_ends: Vec<u32>,
}

impl Ordering {
    /// Returns the index `2 · node + lane` of each unknown with [`Layout::Pairs`], and the nodes that
    /// have only one.
    pub(crate) fn pair_places(&self) -> (Vec<u32>, Vec<u32>) {
        let mut places = vec![0; self.members.neighbors.len()];
        let mut padded = vec![];
        let mut next = 0;
        for members in self.order.iter().map(|&group| self.members.lists().cols(group as usize)) {
            (next..).zip(members).for_each(|(place, &unknown)| places[unknown as usize] = place);
            next += members.len().next_multiple_of(2) as u32;
            if members.len() % 2 == 1 {
                padded.push(next / 2 - 1);
            }
        }
        (places, padded)
    }

    /// Computes the pattern of the factor, in time proportional to its size.
    pub(crate) fn to_pattern(&self) -> Pattern {
        let widths = self.widths();
        let members = self.members.lists();
        let order: Vec<u32> = match self.layout {
            Layout::Pairs => (0..widths.iter().sum()).collect(),
            Layout::Simplicial | Layout::Multifrontal => {
                self.order.iter().flat_map(|&group| members.cols(group as usize)).copied().collect()
            }
        };

        let mut pattern = Pattern::without_rows(&self.supernodes, &order, self.layout);
        let Pattern { starts, nodes, parents, owners, stage_ends, .. } = &mut pattern;
        // Where each list ends so far, and the last row that was appended to it.
        let mut ends = Vec::from_iter(
            starts.iter().zip(&self.supernodes).map(|(start, shape)| start + shape.width),
        );
        let mut last_rows = vec![NONE; ends.len()];
        // The first supernode of each group. It is `NONE`, from which no path starts, until the
        // group is visited.
        let mut first_supernodes = vec![NONE; widths.len()];

        let mut remaining = order.iter();
        for (&group, &width) in self.order.iter().zip(&widths) {
            for &node in remaining.by_ref().take(width as usize) {
                let group = group as usize;
                let owner = owners[node as usize];
                first_supernodes[group] = first_supernodes[group].min(owner);

                // The pattern of a row is the union of the tree paths from its entries in `A`. A
                // path ends at the diagonal, or where it meets an earlier one. The tree is built on
                // the way.
                let neighbors = self.graph.lists().cols(group).iter();
                let path_starts = neighbors.map(|&other| first_supernodes[other as usize]);
                path_starts.chain([first_supernodes[group]]).for_each(|mut next| {
                    while next < owner && last_rows[next as usize] != node {
                        let supernode = next as usize;
                        last_rows[supernode] = node;
                        nodes[ends[supernode] as usize] = node;
                        ends[supernode] += 1;
                        parents[supernode] = parents[supernode].min(owner);
                        next = parents[supernode];
                    }
                });

                // The current stage ends after this supernode, unless another one follows.
                stage_ends.truncate(self.stages[group] as usize);
                stage_ends.push(owner + 1);
            }
        }

        for (supernode, shape) in self.supernodes.iter().enumerate() {
            assert!(
                ends[supernode] == starts[supernode] + shape.width + shape.below,
                "the column counts are exact"
            );
            let padding = ends[supernode] as usize..starts[supernode + 1] as usize;
            nodes[padding].fill(last_rows[supernode]);
        }
        pattern
    }
}

impl Pattern {
    /// Returns a pattern whose lists have only their own nodes, and room for those below.
    fn without_rows(supernodes: &[Supernode], order: &[u32], layout: Layout) -> Self {
        let mut starts = vec![0; supernodes.len() + 1];
        let mut firsts = vec![0; supernodes.len() + 1];
        for (supernode, &Supernode { width, below }) in supernodes.iter().enumerate() {
            let below =
                if layout == Layout::Multifrontal { below.next_multiple_of(4) } else { below };
            starts[supernode + 1] = starts[supernode] + width + below;
            firsts[supernode + 1] = firsts[supernode] + width;
        }

        let mut nodes = vec![0; starts[supernodes.len()] as usize];
        let mut owners = vec![0; order.len()];
        for supernode in 0..supernodes.len() {
            for (index, &node) in (starts[supernode]..)
                .zip(&order[firsts[supernode] as usize..firsts[supernode + 1] as usize])
            {
                nodes[index as usize] = node;
                owners[node as usize] = supernode as u32;
            }
        }

        let parents = vec![NONE; supernodes.len()];
        let positions = inverse(order);
        Self { starts, nodes, firsts, parents, positions, owners, stage_ends: vec![] }
    }

    /// Returns where the list of each supernode starts in [`nodes`](Self::nodes).
    #[inline(always)]
    pub(crate) fn starts(&self) -> &[u32] {
        &self.starts
    }

    /// Returns the lists of all supernodes, one after another.
    #[inline(always)]
    pub(crate) fn nodes(&self) -> &[u32] {
        &self.nodes
    }

    /// Returns the parent of each supernode in the elimination tree, or [`NONE`].
    #[inline(always)]
    pub(crate) fn parents(&self) -> &[u32] {
        &self.parents
    }

    /// Returns the parent of a supernode, or `None` for a root.
    #[inline(always)]
    pub(crate) fn parent(&self, supernode: usize) -> Option<usize> {
        let parent = self.parents[supernode];
        (parent != NONE).then_some(parent as usize)
    }

    /// Returns the position of each node in the order of elimination.
    #[inline(always)]
    pub(crate) fn positions(&self) -> &[u32] {
        &self.positions
    }

    /// Returns the supernode that eliminates each node.
    #[inline(always)]
    pub(crate) fn owners(&self) -> &[u32] {
        &self.owners
    }

    /// Returns the supernode before which each stage of the block triangular form ends.
    #[inline(always)]
    pub(crate) fn stage_ends(&self) -> &[u32] {
        &self.stage_ends
    }

    /// Returns the supernodes of a stage.
    #[inline(always)]
    pub(crate) fn stage_range(&self, stage: usize) -> Range<usize> {
        let start = if stage == 0 { 0 } else { self.stage_ends[stage - 1] };
        start as usize..self.stage_ends[stage] as usize
    }

    /// Returns the number of supernodes.
    pub(crate) fn count(&self) -> usize {
        self.parents.len()
    }

    /// Returns where the list of a supernode is in [`nodes`](Self::nodes).
    #[inline(always)]
    pub(crate) fn range(&self, supernode: usize) -> Range<usize> {
        self.starts[supernode] as usize..self.starts[supernode + 1] as usize
    }

    /// Returns the nodes that a supernode eliminates, followed by the rows below them.
    #[inline(always)]
    pub(crate) fn list(&self, supernode: usize) -> &[u32] {
        &self.nodes[self.range(supernode)]
    }

    /// Returns the number of nodes that a supernode eliminates.
    #[inline(always)]
    pub(crate) fn width(&self, supernode: usize) -> usize {
        (self.firsts[supernode + 1] - self.firsts[supernode]) as usize
    }

    /// Returns the shape of a supernode, including its padding.
    #[inline(always)]
    pub(crate) fn shape(&self, supernode: usize) -> Supernode {
        let width = self.width(supernode) as u32;
        Supernode { width, below: self.range(supernode).len() as u32 - width }
    }

    /// Returns the index of `node` in the list of `supernode`.
    #[inline(always)]
    pub(crate) fn find(&self, supernode: usize, node: u32) -> Option<usize> {
        let range = self.range(supernode);
        // Most lists are short. Comparing a fixed number of nodes avoids a mispredicted branch.
        let head = self.nodes[range.start..]
            .first_chunk::<SHORT_LIST>()
            .filter(|_| range.len() <= SHORT_LIST);
        let Some(head) = head else {
            return self.list(supernode).iter().position(|&other| other == node);
        };
        let matches: u32 =
            (0..SHORT_LIST).map(|index| u32::from(head[index] == node) << index).sum();
        Some(matches.trailing_zeros() as usize).filter(|&index| index < range.len())
    }

    /// Returns the supernodes on the paths from `nodes` to the roots of the elimination tree, in
    /// ascending order.
    pub(crate) fn paths(&self, nodes: impl Iterator<Item = u32>) -> Vec<Range<usize>> {
        // One bit per supernode. A path ends at a marked one, or after the root, whose parent is
        // out of range.
        let mut marks = vec![0_u64; self.count().div_ceil(64)];
        for mut supernode in nodes.map(|node| self.owners[node as usize] as usize) {
            while supernode < self.count() && marks[supernode / 64] >> (supernode % 64) & 1 == 0 {
                marks[supernode / 64] |= 1 << (supernode % 64);
                supernode = self.parents[supernode] as usize;
            }
        }

        let count: u32 = marks.iter().map(|bits| bits.count_ones()).sum();
        let mut paths = Vec::with_capacity(count as usize);
        for (word, mut bits) in marks.into_iter().enumerate() {
            while bits != 0 {
                let supernode = 64 * word + bits.trailing_zeros() as usize;
                paths.push(supernode..supernode + 1);
                bits &= bits - 1;
            }
        }
        paths
    }

    /// Returns the mean number of entries on the path from a node to its root.
    pub(crate) fn mean_path_entries(&self) -> f64 {
        let mut entries = vec![0.0_f64; self.count()];
        let mut sum = 0.0;
        for supernode in (0..self.count()).rev() {
            let above = self.parent(supernode).map_or(0.0, |parent| entries[parent]);
            entries[supernode] = self.shape(supernode).entries() + above;
            sum += entries[supernode] * self.width(supernode) as f64;
        }
        sum / self.owners.len() as f64
    }

    pub(crate) fn memory_bytes(&self) -> u64 {
        4 * (3 * self.count() + self.nodes.len() + 2 * self.owners.len() + self.stage_ends.len())
            as u64
    }
}
