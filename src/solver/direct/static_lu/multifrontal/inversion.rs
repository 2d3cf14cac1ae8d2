//! Selected inversion as the multifrontal method run backward, from the roots of the elimination
//! tree to its leaves.
//!
//! `A = L D Mᵀ` is the factorization, and `Z = A⁻¹`. Here the *front* of a supernode is the dense,
//! column-major block of `Z` whose rows and columns are the nodes of its list. Let the index 1
//! stand for the supernode's own nodes, and 2 for those below it. `Z₂₂` is part of the front of the
//! parent, and the Takahashi equations give the rest:
//!
//! ```text
//! Z₂₁ = −Z₂₂ L₂₁ L₁₁⁻¹          Z₁₁ L₁₁  = M₁₁⁻ᵀ D₁⁻¹ − Z₁₂ L₂₁
//! Z₁₂ = −M₁₁⁻ᵀ M₂₁ᵀ Z₂₂         M₁₁ᵀ Z₁₁ = D₁⁻¹ L₁₁⁻¹ − M₂₁ᵀ Z₂₁
//! ```
//!
//! A wide supernode applies them to one block of its columns at a time, starting with the last.

use std::ops::{AddAssign, MulAssign, Neg, Range};

use bytemuck::Pod;
use faer::linalg::matmul::matmul;
use faer::linalg::triangular_solve::solve_unit_upper_triangular_in_place;
use faer::reborrow::{Reborrow, ReborrowMut};
use faer::traits::ComplexField;
use faer::{Accum, Mat, MatMut, MatRef, Par};

use super::{Location, Multifrontal, Triangles, number_nodes, packing, panels};
use crate::direct::KernelError;
use crate::direct::ordering::{NONE, Pattern};
use crate::direct::static_lu::{Entries, Side};
use crate::sparse::huge_pages;
use crate::types::cancel::CancelToken;

/// The most columns that are inverted at once, a multiple of the width of a panel. More columns
/// would make the products no faster, and the diagonal block slower.
const BLOCK_WIDTH: usize = 96;

/// A real or complex number, with the memory layout of the `P` parts of an entry.
pub(in crate::direct::static_lu) trait Number:
    ComplexField + Pod + From<f64> + Neg<Output = Self> + AddAssign + MulAssign
{
}

impl<T: ComplexField + Pod + From<f64> + Neg<Output = Self> + AddAssign + MulAssign> Number for T {}

impl<const P: usize> Multifrontal<P> {
    /// Returns the size of the workspace of [`transposed_inverse`](Self::transposed_inverse).
    pub(crate) fn inversion_bytes(&self) -> u64 {
        let front_len = self.max_front_size.pow(2);
        let stack_len = peak_stack_len(&self.pattern, &first_children(&self.pattern));
        (size_of::<[f64; P]>() * (front_len + self.dense_factors_len() + stack_len)) as u64
    }

    /// Returns the number of entries in one block of columns of both `L` and `M`, at most.
    fn dense_factors_len(&self) -> usize {
        2 * BLOCK_WIDTH * self.max_front_size
    }

    /// Returns the value of `scale · A⁻ᵀ` at each of the `entries`.
    ///
    /// # Errors
    /// Returns [`KernelError::Mismatch`] if an entry is outside the pattern of the factor.
    pub(crate) fn transposed_inverse<T: Number>(
        &self,
        entries: Entries,
        scale: f64,
        cancel: &CancelToken,
    ) -> Result<Vec<f64>, KernelError> {
        packing::check_buffer()?;
        let pattern = &*self.pattern;
        let (locations, by_supernode) = self.locate(entries, Triangles::Both);

        let mut values = vec![0.0; entries.count()];
        let mut front_indices = vec![0; pattern.owners().len()];
        let mut stack = FrontStack::<T>::new(pattern);
        let mut front_buffer = huge_pages::filled(T::zeroed(), self.max_front_size.pow(2));
        let mut dense_factors = vec![T::zeroed(); self.dense_factors_len()];

        for supernode in (0..pattern.count()).rev() {
            let front = &mut front_buffer[..front_len(pattern, supernode)];
            stack.take_from_parent(supernode, self.indices_in_parent(supernode), front);

            for end in (1..=pattern.width(supernode)).rev().step_by(BLOCK_WIDTH) {
                if cancel.is_cancelled() {
                    return Err(KernelError::Cancelled);
                }
                let cols = end.saturating_sub(BLOCK_WIDTH)..end;
                self.invert_columns(supernode, cols, scale, front, &mut dense_factors);
            }

            let nodes = pattern.list(supernode);
            number_nodes(nodes, &mut front_indices);
            for &id in by_supernode.lists().cols(supernode) {
                let location = locations[id as usize];
                let value = Self::read_transposed::<T>(front, nodes, &front_indices, location);
                values[location.entry as usize] = value.ok_or(KernelError::Mismatch)?;
            }

            stack.push_for_children(supernode, front);
        }
        Ok(values)
    }

    /// Returns the value of `Zᵀ` at a `location`, or `None` if that is not in the `front` of these
    /// `nodes`.
    #[inline(always)]
    fn read_transposed<T: Number>(
        front: &[T],
        nodes: &[u32],
        front_indices: &[u32],
        location: Location,
    ) -> Option<f64> {
        let (i, j) = location.position_in_front(nodes, front_indices)?;
        let is_mirrored = location.plane as usize >= P;
        let part = location.plane as usize % P;

        // The location of an entry above the diagonal is transposed already.
        let (row, col) = if is_mirrored { (i, j) } else { (j, i) };
        let number = &front[col * nodes.len() + row];
        let parts: &[f64] = bytemuck::cast_slice(std::slice::from_ref(number));
        Some(parts[part])
    }

    /// Computes the rows and the columns `cols` of the `front` of a `supernode` from the later
    /// ones. `dense_factors` is a scratch buffer.
    fn invert_columns<T: Number>(
        &self,
        supernode: usize,
        cols: Range<usize>,
        scale: f64,
        front: &mut [T],
        dense_factors: &mut [T],
    ) {
        let size = self.pattern.list(supernode).len();
        let height = size - cols.start;
        let width = cols.len();
        let (dense_l, rest) = dense_factors.split_at_mut(height * width);
        let dense_m = &mut rest[..height * width];

        self.unpack_columns(Side::L, supernode, cols.clone(), dense_l);
        if !self.is_symmetric {
            self.unpack_columns(Side::M, supernode, cols.clone(), dense_m);
        }
        // `Z` is linear in `D⁻¹`, which is read only from the diagonal of `L`.
        for inverse_pivot in dense_l.iter_mut().step_by(height + 1).take(width) {
            *inverse_pivot *= T::from(scale);
        }

        let l = MatRef::from_column_major_slice(&*dense_l, height, width);
        let m = MatRef::from_column_major_slice(&*dense_m, height, width);
        let front = MatMut::from_column_major_slice_mut(front, size, size);
        let trailing = front.submatrix_mut(cols.start, cols.start, height, height);
        takahashi(trailing, l, (!self.is_symmetric).then_some(m));
    }

    /// Copies the columns `cols` of a `supernode` from the panels of one `side` to the column-major
    /// matrix `dense`, which has the rows of the front from `cols.start` on. Its diagonal receives
    /// `D⁻¹`, and the entries above that are left as they are. `cols` must consist of whole panels.
    fn unpack_columns<T: Number>(
        &self,
        side: Side,
        supernode: usize,
        cols: Range<usize>,
        dense: &mut [T],
    ) {
        let height = self.pattern.list(supernode).len() - cols.start;
        let all_panels = panels(self.pattern.width(supernode));
        for panel in all_panels.filter(|panel| cols.contains(&panel.start)) {
            self.for_each_in_panel(side, supernode, panel, |row, col, parts| {
                let index = (col - cols.start) * height + row - cols.start;
                dense[index] = bytemuck::cast_slice(&parts)[0];
            });
        }
    }
}

/// The fronts that a child has yet to read. The supernodes are visited in reverse postorder, so the
/// front of the parent is always on top, and its first child is the last to need it.
struct FrontStack<'a, T> {
    pattern: &'a Pattern,
    first_children: Vec<u32>,
    /// The fronts, one after another.
    values: Vec<T>,
}

impl<'a, T: Copy> FrontStack<'a, T> {
    fn new(pattern: &'a Pattern) -> Self {
        let first_children = first_children(pattern);
        let values = huge_pages::with_capacity(peak_stack_len(pattern, &first_children));
        Self { pattern, first_children, values }
    }

    /// Copies `Z₂₂` to the `front` of a `supernode` from the rows and the columns
    /// `indices_in_parent` of the front of its parent. Pops that if no other child needs it. A root
    /// has no `Z₂₂`.
    fn take_from_parent(&mut self, supernode: usize, indices_in_parent: &[u32], front: &mut [T]) {
        let Some(parent) = self.pattern.parent(supernode) else { return };
        let parent_size = self.pattern.list(parent).len();
        let parent_start = self.values.len() - front_len(self.pattern, parent);
        let parent_front = &self.values[parent_start..];

        let width = self.pattern.width(supernode);
        let columns_below = front.chunks_mut(self.pattern.list(supernode).len()).skip(width);
        for (column, &parent_col) in columns_below.zip(indices_in_parent) {
            let parent_column = &parent_front[parent_col as usize * parent_size..][..parent_size];
            for (value, &parent_row) in column[width..].iter_mut().zip(indices_in_parent) {
                *value = parent_column[parent_row as usize];
            }
        }

        if self.first_children[parent] == supernode as u32 {
            self.values.truncate(parent_start);
        }
    }

    /// Pushes the complete `front` of a `supernode`, unless that is a leaf.
    fn push_for_children(&mut self, supernode: usize, front: &[T]) {
        if self.first_children[supernode] != NONE {
            self.values.extend_from_slice(front);
        }
    }
}

/// Returns the number of entries in the front of a `supernode`.
fn front_len(pattern: &Pattern, supernode: usize) -> usize {
    pattern.list(supernode).len().pow(2)
}

/// Returns the first child of each supernode, or [`NONE`] for a leaf.
fn first_children(pattern: &Pattern) -> Vec<u32> {
    let mut children = vec![NONE; pattern.count()];
    for supernode in (0..pattern.count()).rev() {
        if let Some(parent) = pattern.parent(supernode) {
            children[parent] = supernode as u32;
        }
    }
    children
}

/// Returns the most entries that a [`FrontStack`] holds during an inversion.
fn peak_stack_len(pattern: &Pattern, first_children: &[u32]) -> usize {
    let mut len = 0;
    let mut peak = 0;
    for supernode in (0..pattern.count()).rev() {
        if let Some(parent) = pattern.parent(supernode)
            && first_children[parent] == supernode as u32
        {
            len -= front_len(pattern, parent);
        }
        if first_children[supernode] != NONE {
            len += front_len(pattern, supernode);
        }
        peak = peak.max(len);
    }
    peak
}

/// Completes `z`, of which only the block `Z₂₂` is known, from the first columns of the factors. `l`
/// has `D⁻¹` as its diagonal, and `m` is `None` if it equals `l`.
///
/// The lower triangle must come from `Z L = M⁻ᵀ D⁻¹`, and the upper one from `Mᵀ Z = D⁻¹ L⁻¹`. Either
/// equation would give all of `Z₁₁`, but with a large residual in the other.
fn takahashi<T: Number>(z: MatMut<T>, l: MatRef<T>, m: Option<MatRef<T>>) {
    let width = l.ncols();
    let minus_one = -T::from(1.0);
    let (mut z11, mut z12, mut z21, z22) = z.split_at_mut(width, width);
    let (l11, l21) = l.split_at_row(width);

    // `Z₂₁` and `Z₁₂`. The triangular solves ignore the diagonals, which hold `D⁻¹`.
    matmul(z21.rb_mut(), Accum::Replace, z22.rb(), l21, minus_one, Par::Seq);
    solve_unit_upper_triangular_in_place(l11.transpose(), z21.rb_mut().transpose_mut(), Par::Seq);
    if let Some((m11, m21)) = m.map(|m| m.split_at_row(width)) {
        matmul(z12.rb_mut(), Accum::Replace, m21.transpose(), z22.rb(), minus_one, Par::Seq);
        solve_unit_upper_triangular_in_place(m11.transpose(), z12.rb_mut(), Par::Seq);
    } else {
        z12.copy_from(z21.rb().transpose());
    }

    // `Z₁₁` starts as `−Z₁₂ L₂₁` on and below its diagonal, and as `−M₂₁ᵀ Z₂₁` above it.
    matmul(z11.rb_mut(), Accum::Replace, z12.rb(), l21, minus_one, Par::Seq);
    if let Some(m) = m {
        // faer's triangular product gives wrong complex results under valgrind, which has only AVX2.
        let mut upper = Mat::zeros(width, width);
        matmul(
            &mut upper,
            Accum::Replace,
            m.get(width.., ..).transpose(),
            z21,
            minus_one,
            Par::Seq,
        );
        z11.copy_from_strict_triangular_upper(upper);
    }
    complete_diagonal_block(z11, l11, m.map(|m| m.get(..width, ..)));
}

/// Completes `Z₁₁`, which holds the terms from the later rows and columns, one column at a time.
fn complete_diagonal_block<T: Number>(mut z: MatMut<T>, l: MatRef<T>, m: Option<MatRef<T>>) {
    let subtract_product = |target: MatMut<T>, left: MatRef<T>, right: MatRef<T>| {
        matmul(target, Accum::Add, left, right, -T::from(1.0), Par::Seq);
    };
    for j in (0..z.ncols()).rev() {
        let (mut pivot, mut row, mut col, later) = z.rb_mut().get_mut(j.., j..).split_at_mut(1, 1);
        let l_col = l.get(j + 1.., j..j + 1);
        subtract_product(col.rb_mut(), later.rb(), l_col);
        match m.map(|m| m.get(j + 1.., j..j + 1)) {
            Some(m_col) => subtract_product(row.rb_mut(), m_col.transpose(), later.rb()),
            None => row.copy_from(col.rb().transpose()),
        }
        pivot[(0, 0)] += l[(j, j)];
        subtract_product(pivot, row.rb(), l_col);
    }
}
