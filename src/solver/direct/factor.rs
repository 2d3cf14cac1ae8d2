//! A factorisation that has been made, and solves with it.

use std::sync::Arc;

use faer::dyn_stack::{MemBuffer, MemStack};
use faer::sparse::linalg::cholesky::{LdltRef, LltRef, SymbolicCholesky};
use faer::sparse::linalg::lu::{LuRef, NumericLu, SymbolicLu};
use faer::{Conj, MatMut, Par};

use super::Symmetric;
use crate::direct::fill::Fill;
use crate::direct::stoppable::{Stoppable, look_around};
use crate::types::outcome::Work;

#[derive(Debug)]
pub(super) enum Factor {
    Symmetric {
        symbolic: Arc<SymbolicCholesky<u32>>,
        values: Vec<f64>,
        kind: Symmetric,
        fill: Fill,
    },
    General {
        symbolic: Arc<SymbolicLu<u32>>,
        numeric: Box<NumericLu<u32, Stoppable>>,
        fill: Fill,
    },
}

impl Factor {
    /// Overwrites `r` with `A⁻¹ r`.
    pub fn solve(&self, r: &mut [f64]) {
        look_around();
        let n = r.len();
        if self.has_pieces(n) {
            return self.solve_with_pieces(r, Self::solve);
        }
        let r = MatMut::from_column_major_slice_mut(Stoppable::of_mut(r), n, 1);
        let par = Par::Seq;
        match self {
            Self::Symmetric { symbolic, values, kind, .. } => {
                let mut memory =
                    MemBuffer::new(symbolic.solve_in_place_scratch::<Stoppable>(1, par));
                let stack = MemStack::new(&mut memory);
                match kind {
                    Symmetric::Llt => LltRef::new(symbolic, Stoppable::of(values))
                        .solve_in_place_with_conj(Conj::No, r, par, stack),
                    Symmetric::Ldlt => LdltRef::new(symbolic, Stoppable::of(values))
                        .solve_in_place_with_conj(Conj::No, r, par, stack),
                }
            }
            Self::General { symbolic, numeric, .. } => {
                let mut memory =
                    MemBuffer::new(symbolic.solve_in_place_scratch::<Stoppable>(1, par));
                let stack = MemStack::new(&mut memory);
                LuRef::new_unchecked(symbolic, numeric).solve_in_place_with_conj(
                    Conj::No,
                    r,
                    par,
                    stack,
                );
            }
        }
    }

    /// Overwrites `r` with `A⁻ᵀ r`.
    pub fn solve_transposed(&self, r: &mut [f64]) {
        let Self::General { symbolic, numeric, .. } = self else { return self.solve(r) };
        look_around();
        let n = r.len();
        if self.has_pieces(n) {
            return self.solve_with_pieces(r, Self::solve_transposed);
        }
        let r = MatMut::from_column_major_slice_mut(Stoppable::of_mut(r), n, 1);
        let par = Par::Seq;
        let scratch = symbolic.solve_transpose_in_place_scratch::<Stoppable>(1, par);
        let mut memory = MemBuffer::new(scratch);
        let stack = MemStack::new(&mut memory);
        let factor = LuRef::new_unchecked(symbolic, numeric);
        factor.solve_transpose_in_place_with_conj(Conj::No, r, par, stack);
    }

    /// Whether dense rows of the matrix of order `n` were cut.
    fn has_pieces(&self, n: usize) -> bool {
        matches!(self, Self::General { symbolic, .. } if symbolic.nrows() > n)
    }

    /// Solves the stretched system for `(r, 0)` and keeps its first n unknowns.
    fn solve_with_pieces(&self, r: &mut [f64], solve: fn(&Self, &mut [f64])) {
        let Self::General { symbolic, .. } = self else { return };
        let mut stretched = r.to_vec();
        stretched.resize(symbolic.nrows(), 0.0);
        solve(self, &mut stretched);
        r.copy_from_slice(&stretched[..r.len()]);
    }

    pub fn solve_work(&self) -> Work {
        let (Self::Symmetric { fill, .. } | Self::General { fill, .. }) = self;
        fill.solve_work()
    }
}
