//! A computed factorization and its triangular solves.

use std::sync::Arc;

use faer::dyn_stack::{MemBuffer, MemStack};
use faer::sparse::linalg::cholesky::{LdltRef, LltRef, SymbolicCholesky};
use faer::sparse::linalg::lu::{LuRef, NumericLu, SymbolicLu};
use faer::{Conj, MatMut, Par};

use super::CholeskyKind;
use crate::direct::cancellable::{CancellableF64, check_cancelled};
use crate::direct::fill::FillEstimate;
use crate::types::outcome::Work;

#[derive(Debug)]
pub(super) enum Factor {
    Symmetric {
        symbolic: Arc<SymbolicCholesky<u32>>,
        values: Vec<f64>,
        kind: CholeskyKind,
        fill: FillEstimate,
    },
    General {
        symbolic: Arc<SymbolicLu<u32>>,
        numeric: Box<NumericLu<u32, CancellableF64>>,
        fill: FillEstimate,
    },
}

impl Factor {
    /// Overwrites `r` with `A⁻¹ r`.
    pub fn solve(&self, r: &mut [f64]) {
        check_cancelled();
        let n = r.len();
        if self.is_stretched(n) {
            return self.solve_stretched(r, Self::solve);
        }
        let r = MatMut::from_column_major_slice_mut(CancellableF64::from_mut_slice(r), n, 1);
        let par = Par::Seq;
        match self {
            Self::Symmetric { symbolic, values, kind, .. } => {
                let mut memory =
                    MemBuffer::new(symbolic.solve_in_place_scratch::<CancellableF64>(1, par));
                let stack = MemStack::new(&mut memory);
                match kind {
                    CholeskyKind::Llt => LltRef::new(symbolic, CancellableF64::from_slice(values))
                        .solve_in_place_with_conj(Conj::No, r, par, stack),
                    CholeskyKind::Ldlt => {
                        LdltRef::new(symbolic, CancellableF64::from_slice(values))
                            .solve_in_place_with_conj(Conj::No, r, par, stack)
                    }
                }
            }
            Self::General { symbolic, numeric, .. } => {
                let mut memory =
                    MemBuffer::new(symbolic.solve_in_place_scratch::<CancellableF64>(1, par));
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
        check_cancelled();
        let n = r.len();
        if self.is_stretched(n) {
            return self.solve_stretched(r, Self::solve_transposed);
        }
        let r = MatMut::from_column_major_slice_mut(CancellableF64::from_mut_slice(r), n, 1);
        let par = Par::Seq;
        let scratch = symbolic.solve_transpose_in_place_scratch::<CancellableF64>(1, par);
        let mut memory = MemBuffer::new(scratch);
        let stack = MemStack::new(&mut memory);
        let factor = LuRef::new_unchecked(symbolic, numeric);
        factor.solve_transpose_in_place_with_conj(Conj::No, r, par, stack);
    }

    /// Returns whether the n × n matrix was stretched (its dense rows split) before it was
    /// factorized.
    fn is_stretched(&self, n: usize) -> bool {
        matches!(self, Self::General { symbolic, .. } if symbolic.nrows() > n)
    }

    /// Overwrites `r` with the solution for `r`, using the factor of a stretched matrix (one
    /// enlarged by splitting its dense rows): pads `r` with zeros, solves, and keeps the first n
    /// unknowns.
    fn solve_stretched(&self, r: &mut [f64], solve: fn(&Self, &mut [f64])) {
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
