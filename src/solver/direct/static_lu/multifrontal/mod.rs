//! The kernel for meshes: a supernodal factorization by the multifrontal method. Its entries are real
//! (`P = 1`) or have `P = 2` parts.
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

use super::{Entries, Pivoting, Side};
use crate::direct::KernelError;
use crate::direct::ordering::{Graph, NONE, Pattern};
use crate::sparse::huge_pages;

use front::Shape;
pub(crate) use tree::FrontWorkspace;
use tree::{Task, WorkspaceSize};

#[derive(Debug, Clone)]
pub(super) struct Multifrontal<const P: usize> {
    pattern: Arc<Pattern>,
    /// Where each supernode starts in a stream.
    offsets: Vec<usize>,
    /// For each node below a supernode, its index in the list of the parent.
    relative: Vec<u32>,
    tasks: Vec<Task>,
    /// The memory of a factorization on one thread.
    workspace_size: WorkspaceSize,
    longest_list: usize,
    /// The entries of `A` that belong to each supernode, and the index of each in its front.
    entries: Graph,
    slots: Vec<usize>,
    /// The streams of `L` and `M`. The second is empty if `L` serves as `M`.
    streams: [Vec<f64>; 2],
    pub is_symmetric: bool,
}

/// A value of `A` with its position in the lower triangle of one plane.
#[derive(Clone, Copy, Default)]
struct Located {
    entry: u32,
    row: u32,
    col: u32,
    plane: u32,
}

/// Returns the number of entries in a panel of `width` columns with `below` rows after them.
#[inline(always)]
fn panel_len(width: usize, below: usize) -> usize {
    width * (width + 1) / 2 + width * below
}

/// Returns the columns of each panel of a supernode.
#[inline(always)]
fn panels(width: usize) -> impl DoubleEndedIterator<Item = Range<usize>> {
    (0..width.div_ceil(4)).rev().map(move |k| (width - 4 * k).saturating_sub(4)..width - 4 * k)
}

/// Returns `len` zeros. The system may refuse them, although they are within the memory limit.
fn allocate(len: usize) -> Result<Vec<f64>, KernelError> {
    huge_pages::try_zeros(len).ok_or(KernelError::OutOfMemory)
}

/// Writes the index of each node of `list` to `indices`. Padding does not count.
fn number_nodes(list: &[u32], indices: &mut [u32]) {
    for (index, &node) in list.iter().enumerate().rev() {
        indices[node as usize] = index as u32;
    }
}

impl<const P: usize> Multifrontal<P> {
    pub(crate) fn new(pattern: Arc<Pattern>, is_symmetric: bool) -> Self {
        let mut offsets = vec![0; pattern.count() + 1];
        let mut relative = vec![0; pattern.nodes().len()];
        for at in 0..pattern.count() {
            offsets[at + 1] = offsets[at] + P * pattern.shape(at).entries() as usize;
            if pattern.parents()[at] != NONE {
                let list = pattern.list(pattern.parents()[at] as usize);
                let mut index = 0;
                for k in pattern.range(at).skip(pattern.width(at)) {
                    while list[index] != pattern.nodes()[k] {
                        index += 1;
                    }
                    relative[k] = index as u32;
                }
            }
        }

        Self {
            tasks: Task::plan(&pattern),
            workspace_size: WorkspaceSize::of(&[Task::Sequence(0..pattern.count())], &pattern),
            longest_list: (0..pattern.count()).map(|at| pattern.list(at).len()).max().unwrap_or(0),
            pattern,
            offsets,
            relative,
            entries: Graph::default(),
            slots: vec![],
            streams: Default::default(),
            is_symmetric,
        }
    }

    fn sides(&self) -> usize {
        2 - usize::from(self.is_symmetric)
    }

    /// Returns the bytes of the factor of a matrix with `nonzeros` values, and of the workspace.
    pub(crate) fn predict_bytes(&self, nonzeros: u64) -> (u64, u64) {
        let count = self.pattern.count();
        let sides = self.sides() as u64;
        let indices = 12 * count as u64 + 4 * self.relative.len() as u64;
        let entries = 6 * sides * (nonzeros + self.pattern.owners().len() as u64);
        let workspace = 8 * sides * P as u64 * WorkspaceSize::of(&self.tasks, &self.pattern).peak;
        (8 * sides * self.offsets[count] as u64 + indices + entries, workspace.max(2 * entries))
    }

    pub(crate) fn release(&mut self) {
        self.entries = Graph::default();
        self.slots = vec![];
        self.streams = Default::default();
    }

    /// Returns the `entries` with their positions, and the indices of those that belong to each
    /// supernode. With one side, it omits the upper triangle.
    fn locate(&self, entries: Entries, sides: usize) -> (Vec<Located>, Graph) {
        let pattern = &*self.pattern;
        let mut owners = huge_pages::filled(0, entries.count());
        let mut found = huge_pages::filled(Located::default(), entries.count());
        let mut count = 0;
        entries.try_for_each(|entry, row, col| {
            let is_upper = pattern.positions()[row / P] < pattern.positions()[col / P];
            let plane = P * usize::from(is_upper) + row % P;
            // There is no branch, because it would be mispredicted.
            let (row, col) = select_unpredictable(is_upper, (col / P, row / P), (row / P, col / P));
            owners[count] = pattern.owners()[col];
            found[count] = Located {
                entry: entry as u32,
                row: row as u32,
                col: col as u32,
                plane: plane as u32,
            };
            count += usize::from(!(is_upper & (sides == 1)));
            Some(())
        });
        owners.truncate(count);
        found.truncate(count);
        (found, Graph::from_edges(pattern.count(), &owners, 0..count as u32))
    }

    /// Finds the slots of the `entries`. Returns `None` if one is outside the pattern.
    pub(crate) fn place(&mut self, entries: Entries) -> Option<()> {
        let pattern = &*self.pattern;
        let (found, by_supernode) = self.locate(entries, self.sides());
        self.entries = by_supernode;
        self.slots = huge_pages::with_capacity(found.len());
        let mut indices = vec![0; pattern.owners().len()];
        for (at, ends) in self.entries.pointers.windows(2).enumerate() {
            let list = pattern.list(at);
            let shape = Shape::new(pattern.shape(at));
            number_nodes(list, &mut indices);
            for id in &mut self.entries.neighbors[ends[0] as usize..ends[1] as usize] {
                let Located { entry, row, col, plane } = found[*id as usize];
                let i = indices[row as usize] as usize;
                let j = indices[col as usize] as usize;
                if list.get(i) != Some(&row) {
                    return None;
                }
                self.slots.push(shape.column(plane as usize, shape.skip + j) + shape.skip + i);
                *id = entry;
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
        P * self.longest_list
    }

    /// Calls `visit` with the row, the column and the value of each entry in the panel `cols` of the
    /// supernode `at`. Both are indices into its list, and the diagonal is that of `D⁻¹`.
    #[inline(always)]
    fn for_each_in_panel(
        &self,
        side: Side,
        at: usize,
        cols: Range<usize>,
        mut visit: impl FnMut(usize, usize, [f64; P]),
    ) {
        let size = self.pattern.list(at).len();
        let start = self.offsets[at] + P * panel_len(cols.start, size - cols.start);
        let stream = &self.streams[side as usize % self.sides()][start..];
        let (triangle, tiles) = stream.split_at(P * panel_len(cols.len(), 0));
        let mut triangle = triangle.as_chunks::<P>().0.iter();
        for row in cols.clone() {
            (cols.start..=row).zip(&mut triangle).for_each(|(col, &value)| visit(row, col, value));
        }
        let mut columns = tiles.as_chunks::<4>().0.as_chunks::<P>().0.iter();
        for first in (cols.end..size).step_by(4) {
            for (col, column) in cols.clone().zip(&mut columns) {
                (0..4).for_each(|lane| visit(first + lane, col, column.map(|part| part[lane])));
            }
        }
    }

    /// Calls `visit` with the two nodes and the first part of each entry below the diagonal of `L`.
    /// Padding repeats the last node with the value 0.
    pub(crate) fn for_each_lower_entry(&self, mut visit: impl FnMut(u32, u32, f64)) {
        for at in 0..self.pattern.count() {
            let list = self.pattern.list(at);
            for cols in panels(self.pattern.width(at)) {
                self.for_each_in_panel(Side::L, at, cols, |row, col, value| {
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
        for at in 0..self.pattern.count() {
            for cols in panels(self.pattern.width(at)) {
                (1..=cols.len()).for_each(|row| visit(stream[panel_len(row, 0) - 1]));
                stream = &stream[panel_len(cols.len(), self.pattern.list(at).len() - cols.end)..];
            }
        }
    }
}
