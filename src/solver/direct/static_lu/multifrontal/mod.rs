//! The kernel for meshes: a supernodal factorization by the multifrontal method. Its entries are real
//! (`P = 1`) or have `P = 2` parts.
//!
//! The factorization is `L D Mᵀ`, and `L` and `M` are its two *sides*. A *supernode* is a run of
//! columns with the same rows below them. Its *list* has its own nodes and then those rows (see
//! [`Pattern`]), and its *front* is the dense matrix with a row and a column for each node of the
//! list.
//!
//! `L` and `M` are each stored as one stream, in the order in which a substitution reads them. A
//! supernode is cut into *panels* of four columns, of which the first may be narrower. A panel stores
//! its triangle by rows, with `D⁻¹` as the diagonal, and then *tiles* of four rows by columns.
//!
//! Source: Duff and Reid 1983; Liu, *The multifrontal method for sparse matrix solution*, SIAM Review
//! 34 (1992).

mod front;
mod inversion;
mod packing;
mod substitution;
mod tree;
mod update;

use std::hint::select_unpredictable;
use std::ops::Range;
use std::sync::Arc;

use super::{Entries, KernelBytes, Pivoting, Side};
use crate::direct::KernelError;
use crate::direct::ordering::{Graph, Pattern};
use crate::sparse::huge_pages;

use front::Shape;
pub(crate) use tree::FrontWorkspace;
use tree::{Task, WorkspaceSize};

#[derive(Debug, Clone)]
pub(super) struct Multifrontal<const P: usize> {
    pattern: Arc<Pattern>,
    /// Where each supernode starts in a stream.
    offsets: Vec<usize>,
    /// For each node below a supernode, its index in the list of the parent. It has the layout of
    /// [`Pattern::nodes`].
    parent_indices: Vec<u32>,
    tasks: Vec<Task>,
    /// The memory of a factorization on one thread.
    workspace_size: WorkspaceSize,
    /// The length of the longest list.
    max_front_size: usize,
    /// The entries of `A` that belong to each supernode, and the index of each in its front.
    entries: Graph,
    slots: Vec<usize>,
    /// The streams of `L` and `M`. The second is empty if `L` serves as `M`.
    streams: [Vec<f64>; 2],
    pub is_symmetric: bool,
}

/// The position of a value of `A` in the lower triangle. One above the diagonal is mirrored, and
/// belongs to the side `M`.
#[derive(Clone, Copy, Default)]
struct Location {
    /// The index of the value in `A`.
    entry: u32,
    /// Two nodes. `row` is not eliminated before `col`.
    row: u32,
    col: u32,
    /// The plane of a front, `P · side + part`. The part is 1 for an imaginary part, and otherwise
    /// 0.
    plane: u32,
}

impl Location {
    /// Returns the row and the column in the front of the supernode that eliminates `col`, or
    /// `None` if its list of `nodes` lacks `row`. `front_indices` comes from [`number_nodes`].
    #[inline(always)]
    fn position_in_front(self, nodes: &[u32], front_indices: &[u32]) -> Option<(usize, usize)> {
        let i = front_indices[self.row as usize] as usize;
        let j = front_indices[self.col as usize] as usize;
        // A node that is not in the list has a stale index.
        (nodes.get(i) == Some(&self.row)).then_some((i, j))
    }
}

/// The values of `A` that are located. Both choices include the diagonal.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Triangles {
    Lower,
    Both,
}

/// Returns the number of entries in a panel of `width` columns with `below` rows after them.
#[inline(always)]
fn panel_len(width: usize, below: usize) -> usize {
    width * (width + 1) / 2 + width * below
}

/// Returns the columns of each panel of a supernode, in ascending order. Only the first may be
/// narrow.
#[inline(always)]
fn panels(width: usize) -> impl DoubleEndedIterator<Item = Range<usize>> {
    (0..width.div_ceil(4)).rev().map(move |k| (width - 4 * k).saturating_sub(4)..width - 4 * k)
}

/// Returns `len` zeros. The system may refuse them, although they are within the memory limit.
fn allocate(len: usize) -> Result<Vec<f64>, KernelError> {
    huge_pages::try_zeros(len).ok_or(KernelError::OutOfMemory)
}

/// Writes the index of each of the `nodes` of a list to `front_indices`. A node that is repeated as
/// padding gets its first index.
fn number_nodes(nodes: &[u32], front_indices: &mut [u32]) {
    for (index, &node) in nodes.iter().enumerate().rev() {
        front_indices[node as usize] = index as u32;
    }
}

impl<const P: usize> Multifrontal<P> {
    pub(crate) fn new(pattern: Arc<Pattern>, is_symmetric: bool) -> Self {
        let mut offsets = vec![0; pattern.count() + 1];
        let mut parent_indices = vec![0; pattern.nodes().len()];
        for supernode in 0..pattern.count() {
            let stream_len = P * pattern.shape(supernode).entries() as usize;
            offsets[supernode + 1] = offsets[supernode] + stream_len;

            let Some(parent) = pattern.parent(supernode) else { continue };
            // Both lists are in the order of elimination, so one pass finds all nodes.
            let parent_nodes = pattern.list(parent);
            let mut index = 0;
            for below in pattern.range(supernode).skip(pattern.width(supernode)) {
                while parent_nodes[index] != pattern.nodes()[below] {
                    index += 1;
                }
                parent_indices[below] = index as u32;
            }
        }

        let front_sizes = (0..pattern.count()).map(|supernode| pattern.list(supernode).len());
        let max_front_size = front_sizes.max().unwrap_or(0);
        Self {
            tasks: Task::plan(&pattern),
            workspace_size: WorkspaceSize::of(&[Task::Sequence(0..pattern.count())], &pattern),
            max_front_size,
            pattern,
            offsets,
            parent_indices,
            entries: Graph::default(),
            slots: vec![],
            streams: Default::default(),
            is_symmetric,
        }
    }

    /// Returns the number of streams that are stored.
    fn sides(&self) -> usize {
        if self.is_symmetric { 1 } else { 2 }
    }

    /// Returns the index in the list of the parent of each node below a `supernode`.
    #[inline(always)]
    fn indices_in_parent(&self, supernode: usize) -> &[u32] {
        &self.parent_indices[self.pattern.range(supernode)][self.pattern.width(supernode)..]
    }

    /// Returns the memory for a matrix with `nonzeros` values.
    pub(crate) fn predict_bytes(&self, nonzeros: u64) -> KernelBytes {
        let count = self.pattern.count();
        let sides = self.sides() as u64;
        let stream_bytes = 8 * sides * self.offsets[count] as u64;
        // A supernode has an offset of 8 bytes, and a pointer of 4 into `entries`.
        let index_bytes = 12 * count as u64 + 4 * self.parent_indices.len() as u64;
        // A placed value has an index of 4 bytes and a slot of 8. Each side has about half of them.
        let placement_bytes = 6 * sides * (nonzeros + self.pattern.owners().len() as u64);
        let front_bytes = 8 * sides * P as u64 * WorkspaceSize::of(&self.tasks, &self.pattern).peak;
        KernelBytes {
            factor: stream_bytes + index_bytes + placement_bytes,
            workspace: front_bytes.max(2 * placement_bytes),
        }
    }

    pub(crate) fn release(&mut self) {
        self.entries = Graph::default();
        self.slots = vec![];
        self.streams = Default::default();
    }

    /// Returns the locations of the `entries` in these `triangles`, and for each supernode the
    /// indices of the locations in its columns.
    fn locate(&self, entries: Entries, triangles: Triangles) -> (Vec<Location>, Graph) {
        let skips_upper = triangles == Triangles::Lower;
        let pattern = &*self.pattern;
        let mut owners = huge_pages::filled(0, entries.count());
        let mut locations = huge_pages::filled(Location::default(), entries.count());
        let mut count = 0;
        entries.try_for_each(|entry, row, col| {
            let is_upper = pattern.positions()[row / P] < pattern.positions()[col / P];
            let plane = P * usize::from(is_upper) + row % P;
            // There is no branch, because it would be mispredicted.
            let (row, col) = select_unpredictable(is_upper, (col / P, row / P), (row / P, col / P));
            owners[count] = pattern.owners()[col];
            locations[count] = Location {
                entry: entry as u32,
                row: row as u32,
                col: col as u32,
                plane: plane as u32,
            };
            // The next value overwrites one that is skipped.
            count += usize::from(!(is_upper & skips_upper));
            Some(())
        });
        owners.truncate(count);
        locations.truncate(count);
        (locations, Graph::from_edges(pattern.count(), &owners, 0..count as u32))
    }

    /// Finds the slots of the `entries`. Returns `None` if one is outside the pattern.
    pub(crate) fn place(&mut self, entries: Entries) -> Option<()> {
        let pattern = &*self.pattern;
        let triangles = if self.is_symmetric { Triangles::Lower } else { Triangles::Both };
        let (locations, by_supernode) = self.locate(entries, triangles);
        self.entries = by_supernode;
        self.slots = huge_pages::with_capacity(locations.len());

        let mut front_indices = vec![0; pattern.owners().len()];
        for (supernode, ends) in self.entries.pointers.windows(2).enumerate() {
            let nodes = pattern.list(supernode);
            let shape = Shape::new(pattern.shape(supernode));
            number_nodes(nodes, &mut front_indices);
            for id in &mut self.entries.neighbors[ends[0] as usize..ends[1] as usize] {
                let location = locations[*id as usize];
                let (i, j) = location.position_in_front(nodes, &front_indices)?;
                let column = shape.column(location.plane as usize, shape.skip + j);
                self.slots.push(column + shape.skip + i);
                // From here on, `entries` lists the values of `A` instead of their locations.
                *id = location.entry;
            }
        }
        Some(())
    }

    /// Factorizes the matrix whose entries were [placed](Self::place) and have these `values`.
    pub(crate) fn factorize(
        &mut self,
        values: &[f64],
        pivoting: &Pivoting,
        workspace: &mut FrontWorkspace,
    ) -> Result<(), KernelError> {
        let mut streams = std::mem::take(&mut self.streams);
        for stream in streams[..self.sides()].iter_mut().filter(|stream| stream.is_empty()) {
            *stream = allocate(self.offsets[self.pattern.count()])?;
        }
        tree::factorize(
            self,
            values,
            pivoting,
            streams.each_mut().map(|stream| &mut stream[..]),
            workspace,
        )?;
        self.streams = streams;
        Ok(())
    }

    /// Returns the number of rows of `f64` values that a substitution gathers at most.
    pub(crate) fn gathered_rows(&self) -> usize {
        P * self.max_front_size
    }

    /// Calls `visit` with the row, the column and the value of each entry in the panel `cols` of a
    /// `supernode`. Both are indices into its list, and the diagonal is that of `D⁻¹`.
    #[inline(always)]
    fn for_each_in_panel(
        &self,
        side: Side,
        supernode: usize,
        cols: Range<usize>,
        mut visit: impl FnMut(usize, usize, [f64; P]),
    ) {
        let size = self.pattern.list(supernode).len();
        let start = self.offsets[supernode] + P * panel_len(cols.start, size - cols.start);
        let stream = &self.streams[side as usize % self.sides()][start..];
        let (triangle, tiles) = stream.split_at(P * panel_len(cols.len(), 0));

        let mut triangle = triangle.as_chunks::<P>().0.iter();
        for row in cols.clone() {
            (cols.start..=row).zip(&mut triangle).for_each(|(col, &value)| visit(row, col, value));
        }

        // A column of a tile has the four rows of each part side by side.
        let mut columns = tiles.as_chunks::<4>().0.as_chunks::<P>().0.iter();
        for first_row in (cols.end..size).step_by(4) {
            for (col, column) in cols.clone().zip(&mut columns) {
                (0..4).for_each(|lane| visit(first_row + lane, col, column.map(|part| part[lane])));
            }
        }
    }

    /// Calls `visit` with the two nodes and the first part of each entry below the diagonal of `L`.
    /// Padding repeats the last node with the value 0.
    pub(crate) fn for_each_lower_entry(&self, mut visit: impl FnMut(u32, u32, f64)) {
        for supernode in 0..self.pattern.count() {
            let list = self.pattern.list(supernode);
            for cols in panels(self.pattern.width(supernode)) {
                self.for_each_in_panel(Side::L, supernode, cols, |row, col, value| {
                    if row > col {
                        visit(list[row], list[col], value[0]);
                    }
                });
            }
        }
    }

    /// Calls `visit` with each entry of `D⁻¹`.
    #[inline(always)]
    pub(crate) fn for_each_inverse_pivot(&self, mut visit: impl FnMut([f64; P])) {
        let mut stream = self.streams[0].as_chunks::<P>().0;
        for supernode in 0..self.pattern.count() {
            for cols in panels(self.pattern.width(supernode)) {
                // The diagonal entry ends each row of the triangle.
                (1..=cols.len()).for_each(|rows| visit(stream[panel_len(rows, 0) - 1]));
                stream =
                    &stream[panel_len(cols.len(), self.pattern.list(supernode).len() - cols.end)..];
            }
        }
    }
}
