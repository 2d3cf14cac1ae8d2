//! Selected inversion as the multifrontal method run backward. The front of a supernode is the block of
//! `Z = A⁻¹` for its nodes. It takes the part for the nodes below it from the front of its parent,
//! which waits on a stack.

use std::ops::{AddAssign, MulAssign, Neg, Range};

use bytemuck::Pod;
use faer::linalg::matmul::matmul;
use faer::linalg::triangular_solve::solve_unit_upper_triangular_in_place;
use faer::reborrow::{Reborrow, ReborrowMut};
use faer::traits::ComplexField;
use faer::{Accum, Mat, MatMut, MatRef, Par};

use super::{Located, Multifrontal, number_nodes, packing, panels};
use crate::direct::KernelError;
use crate::direct::ordering::NONE;
use crate::direct::static_lu::{Entries, Side};
use crate::sparse::huge_pages;
use crate::types::cancel::CancelToken;

/// The most columns that are inverted at once, a multiple of the width of a panel. More columns
/// would make the products no faster, and the diagonal block slower.
const BLOCK_WIDTH: usize = 96;

/// A number that consists of the parts of an entry.
pub(in crate::direct::static_lu) trait Number:
    ComplexField + Pod + From<f64> + Neg<Output = Self> + AddAssign + MulAssign
{
}

impl<T: ComplexField + Pod + From<f64> + Neg<Output = Self> + AddAssign + MulAssign> Number for T {}

impl<const P: usize> Multifrontal<P> {
    /// Returns the size of the workspace of [`transposed_inverse`](Self::transposed_inverse).
    pub(crate) fn inversion_bytes(&self) -> u64 {
        let front = self.longest_list * (self.longest_list + 2 * BLOCK_WIDTH);
        (size_of::<[f64; P]>() * (front + self.inversion_stack_len(&self.first_children()))) as u64
    }

    /// Returns the first child of each supernode, or [`NONE`]. It is inverted last.
    fn first_children(&self) -> Vec<u32> {
        let mut children = vec![NONE; self.pattern.count()];
        for (at, &parent) in self.pattern.parents().iter().enumerate().rev() {
            if parent != NONE {
                children[parent as usize] = at as u32;
            }
        }
        children
    }

    fn inversion_stack_len(&self, first_children: &[u32]) -> usize {
        let front_len = |at: usize| self.pattern.list(at).len().pow(2);
        let mut height = 0;
        let mut peak = 0;
        for (at, &parent) in self.pattern.parents().iter().enumerate().rev() {
            if first_children.get(parent as usize) == Some(&(at as u32)) {
                height -= front_len(parent as usize);
            }
            if first_children[at] != NONE {
                height += front_len(at);
            }
            peak = peak.max(height);
        }
        peak
    }

    /// Returns the value of the transposed inverse at each of the `entries`, times `scale`.
    pub(crate) fn transposed_inverse<T: Number>(
        &self,
        entries: Entries,
        scale: f64,
        cancel: &CancelToken,
    ) -> Result<Vec<f64>, KernelError> {
        packing::check_buffer()?;
        let pattern = &*self.pattern;
        let (located, by_supernode) = self.locate(entries, 2);
        let first_children = self.first_children();

        let mut values = vec![0.0; entries.count()];
        let mut indices = vec![0; pattern.owners().len()];
        let mut stack = huge_pages::with_capacity(self.inversion_stack_len(&first_children));
        let mut buffer = huge_pages::filled(T::zeroed(), self.longest_list.pow(2));
        let mut factors = vec![T::zeroed(); 2 * BLOCK_WIDTH * self.longest_list];

        for at in (0..pattern.count()).rev() {
            let list = pattern.list(at);
            let front = &mut buffer[..list.len().pow(2)];
            if let Some(&first_child) = first_children.get(pattern.parents()[at] as usize) {
                let start = self.gather(at, &stack, front);
                if first_child == at as u32 {
                    stack.truncate(start);
                }
            }

            for end in (1..=pattern.width(at)).rev().step_by(BLOCK_WIDTH) {
                if cancel.is_cancelled() {
                    return Err(KernelError::Cancelled);
                }
                let cols = end.saturating_sub(BLOCK_WIDTH)..end;
                self.invert_columns(at, cols, scale, front, &mut factors);
            }

            number_nodes(list, &mut indices);
            for &id in by_supernode.lists().cols(at) {
                let Located { entry, row, col, plane } = located[id as usize];
                let i = indices[row as usize] as usize;
                let j = indices[col as usize] as usize;
                if list.get(i) != Some(&row) {
                    return Err(KernelError::Mismatch);
                }
                let is_upper = plane as usize >= P;
                let index = if is_upper { j * list.len() + i } else { i * list.len() + j };
                let parts: &[f64] = bytemuck::cast_slice(&front[index..=index]);
                values[entry as usize] = parts[plane as usize % P];
            }

            if first_children[at] != NONE {
                stack.extend_from_slice(front);
            }
        }
        Ok(values)
    }

    /// Copies the block for the nodes below the supernode `at` from the front of its parent, which is
    /// on top of the `stack`. Returns where that starts.
    fn gather<T: Copy>(&self, at: usize, stack: &[T], front: &mut [T]) -> usize {
        let pattern = &*self.pattern;
        let width = pattern.width(at);
        let parent_size = pattern.list(pattern.parents()[at] as usize).len();
        let start = stack.len() - parent_size.pow(2);
        let indices = &self.relative[pattern.range(at)][width..];
        for (target, &col) in front.chunks_mut(pattern.list(at).len()).skip(width).zip(indices) {
            let source = &stack[start + col as usize * parent_size..][..parent_size];
            for (value, &row) in target[width..].iter_mut().zip(indices) {
                *value = source[row as usize];
            }
        }
        start
    }

    /// Computes the rows and the columns `cols` of the `front` of the supernode `at` from the later
    /// ones. `factors` is a scratch buffer.
    fn invert_columns<T: Number>(
        &self,
        at: usize,
        cols: Range<usize>,
        scale: f64,
        front: &mut [T],
        factors: &mut [T],
    ) {
        let size = self.pattern.list(at).len();
        let height = size - cols.start;
        let len = height * cols.len();
        let sides = [Side::L, Side::M].into_iter().take(self.sides());
        for (side, dense) in sides.zip(factors.chunks_mut(len)) {
            for panel in panels(self.pattern.width(at)).filter(|panel| cols.contains(&panel.start))
            {
                self.for_each_in_panel(side, at, panel, |row, col, parts| {
                    let index = (col - cols.start) * height + row - cols.start;
                    dense[index] = bytemuck::cast_slice(&parts)[0];
                });
            }
        }
        for pivot in factors.iter_mut().step_by(height + 1).take(cols.len()) {
            *pivot *= T::from(scale);
        }
        let view = |side: usize| {
            MatRef::from_column_major_slice(&factors[side * len..][..len], height, cols.len())
        };
        let front = MatMut::from_column_major_slice_mut(front, size, size);
        let trailing = front.submatrix_mut(cols.start, cols.start, height, height);
        takahashi(trailing, view(0), (!self.is_symmetric).then(|| view(1)));
    }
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

    matmul(z21.rb_mut(), Accum::Replace, z22.rb(), l21, minus_one, Par::Seq);
    solve_unit_upper_triangular_in_place(l11.transpose(), z21.rb_mut().transpose_mut(), Par::Seq);
    if let Some((m11, m21)) = m.map(|m| m.split_at_row(width)) {
        matmul(z12.rb_mut(), Accum::Replace, m21.transpose(), z22.rb(), minus_one, Par::Seq);
        solve_unit_upper_triangular_in_place(m11.transpose(), z12.rb_mut(), Par::Seq);
    } else {
        z12.copy_from(z21.rb().transpose());
    }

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
