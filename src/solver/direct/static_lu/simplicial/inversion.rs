//! Selected inversion of a very sparse factor. It visits the targets of the factorization backward.
//!
//! The columns of the inverse are computed from last to first. Below the diagonal, a column is minus the
//! product of the later part of the inverse with the same column of a factor. That product reads only
//! the targets of the column, because `(b, a)` is a target for each pair `a ≤ b` of its rows.

use super::{Block, Simplicial, multiply, subtract, transpose};
use crate::direct::KernelError;
use crate::direct::static_lu::{Entries, Side};
use crate::sparse::huge_pages;
use crate::sparse::kernel::simd::{Simd, array};
use crate::types::cancel::CancelToken;

impl<const B: usize> Simplicial<B> {
    /// Returns the size of the workspace of [`transposed_inverse`](Self::transposed_inverse).
    pub(crate) fn inversion_bytes(&self) -> u64 {
        size_of_val(&self.values[..]) as u64
    }

    /// Returns the value of the transposed inverse at each of the `entries`, times `scale`.
    pub(crate) fn transposed_inverse(
        &self,
        entries: Entries,
        scale: f64,
        cancel: &CancelToken,
    ) -> Result<Vec<f64>, KernelError> {
        let slots = self.find_slots(entries).ok_or(KernelError::Mismatch)?;
        let side_len = self.pattern.nodes().len();
        let mut inverse = huge_pages::filled([[0.0; B]; B], self.values.len());
        Simd::run(
            #[inline(always)]
            |simd| {
                if B == 1 && self.is_symmetric {
                    self.invert::<1>(simd, scale, &mut inverse, cancel)
                } else {
                    self.invert::<2>(simd, scale, &mut inverse, cancel)
                }
            },
        )?;

        if self.is_symmetric {
            inverse.copy_within(..side_len, side_len);
        }
        let scalars = inverse.as_flattened().as_flattened();
        Ok(slots.into_iter().map(|slot| scalars[slot as usize]).collect())
    }

    /// Writes the transposed inverse to the zeroed `inverse`, in the layout of the values. Its first
    /// side is thus the lower triangle of `A⁻ᵀ`, which derives from `M`, and its second that of `A⁻¹`.
    /// `SIDES` is 1 if both are equal, and only the first is then written.
    #[inline(always)]
    fn invert<const SIDES: usize>(
        &self,
        simd: Simd,
        scale: f64,
        inverse: &mut [Block<B>],
        cancel: &CancelToken,
    ) -> Result<(), KernelError> {
        let side_len = self.pattern.nodes().len();
        let factors = [self.side(Side::M), self.side(Side::L)];
        let mut targets = self.targets.iter().rev().map(|&target| target as usize);

        for column in (0..self.pattern.count()).rev() {
            if cancel.is_cancelled() {
                return Err(KernelError::Cancelled);
            }

            let diagonal = self.pattern.range(column).start;
            let rows = diagonal + 1..self.pattern.range(column).end;

            // The entries below the diagonal. `a` and `b` are indices of values in this column.
            for a in rows.clone().rev() {
                for (b, target) in (a..rows.end).rev().zip(&mut targets) {
                    let known = array!(side < SIDES => inverse[side * side_len + target]);
                    for side in 0..SIDES {
                        let product = multiply(simd, known[side], factors[side][a]);
                        subtract(simd, &mut inverse[side * side_len + b], product);
                        // Entry `(a, b)` is the transpose of `(b, a)` on the other side.
                        if b > a {
                            let mirrored = transpose(known[SIDES - 1 - side]);
                            let product = multiply(simd, mirrored, factors[side][b]);
                            subtract(simd, &mut inverse[side * side_len + a], product);
                        }
                    }
                }
            }

            // The diagonal entry is the inverse pivot, less the product of those entries with the factor.
            let mut block = array!(j < B => array!(i < B => scale * factors[0][diagonal][j][i]));
            for a in rows {
                let mirrored = transpose(inverse[(SIDES - 1) * side_len + a]);
                subtract(simd, &mut block, multiply(simd, mirrored, factors[0][a]));
            }
            inverse[(SIDES - 1) * side_len + diagonal] = transpose(block);
            inverse[diagonal] = block;
        }
        Ok(())
    }
}
