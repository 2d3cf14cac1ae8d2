//! Unrefined solves for callers that check the residual themselves.

use super::factor::Factor;
use super::{Factorization, aligned_block};
use crate::sparse::system::CsrMatrix;
use crate::types::orientation::Orientation;

/// The workspace of [`Factorization::inverse_entries`].
#[derive(Default)]
pub(crate) struct InverseScratch(Vec<f64>);

impl Factorization {
    pub(crate) fn matrix(&self) -> &CsrMatrix {
        &self.normal.matrix
    }

    /// Returns `A⁻¹[unknowns, unknowns]` by rows, or `None` if there is no factor.
    pub(crate) fn inverse_entries(
        &self,
        unknowns: &[u32],
        scratch: &mut InverseScratch,
    ) -> Option<Vec<f64>> {
        let (n, size) = (self.order(), unknowns.len());
        if let Factor::Unpivoted(factor) = self.factor.as_ref()? {
            return Some(factor.inverse_entries(unknowns, aligned_block::<4>(&mut scratch.0, n)));
        }
        let mut entries = vec![0.0; size * size];
        for (col, &unknown) in unknowns.iter().enumerate() {
            let x = self.column(&[(unknown, 1.0)]);
            (0..size).for_each(|row| entries[row * size + col] = x[unknowns[row] as usize][0]);
        }
        Some(entries)
    }

    /// Writes the solutions for `K` sparse right-hand sides to the n × `K` block `x`. Requires a
    /// factor.
    pub(crate) fn solve_sparse<const K: usize>(&self, b: [&[(u32, f64)]; K], x: &mut [[f64; K]]) {
        if let Some(Factor::Unpivoted(factor)) = &self.factor {
            x.fill([0.0; K]);
            for (lane, entries) in b.iter().enumerate() {
                entries.iter().for_each(|&(row, value)| x[row as usize][lane] += value);
            }
            return factor.solve_sparse(b.into_iter().flatten().map(|it| it.0), x);
        }
        for (lane, entries) in b.iter().enumerate() {
            x.iter_mut().zip(self.column(entries)).for_each(|(x, [value])| x[lane] = value);
        }
    }

    fn column(&self, b: &[(u32, f64)]) -> Vec<[f64; 1]> {
        let mut x = vec![[0.0]; self.order()];
        b.iter().for_each(|&(row, value)| x[row as usize][0] += value);
        self.substitute(&mut x);
        x
    }

    /// Overwrites `b`, of length n, with `A⁻¹ b`. Requires a factor.
    pub(crate) fn substitute(&self, b: &mut [[f64; 1]]) {
        self.factor.as_ref().expect("the caller has a factor").solve(b, Orientation::Normal);
    }
}
