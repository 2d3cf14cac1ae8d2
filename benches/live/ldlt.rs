//! faer's sparse LDLᵀ as a baseline: a triangular solve when `b` changes, preceded by a numeric
//! refactorization when `A` changes.

use faer::dyn_stack::{MemBuffer, MemStack};
use faer::sparse::linalg::cholesky::{
    LdltRef, SymbolicCholesky, SymmetricOrdering, factorize_symbolic_cholesky,
};
use faer::sparse::{SparseColMatRef, SymbolicSparseColMatRef};
use faer::{Conj, MatMut, Par, Side};
use weir_solver::advanced::Rows;
use weir_solver::{CsrMatrix, Update};

use crate::contenders::UpdateSolver;
use crate::generator::UpdateGenerator;

pub struct Ldlt {
    symbolic: SymbolicCholesky<u32>,
    factor: Vec<f64>,
    scratch: MemBuffer,
    x: Vec<f64>,
}

impl Ldlt {
    pub fn new(a: &CsrMatrix) -> Self {
        assert!(sprs::is_symmetric(a), "LDLᵀ needs a symmetric system");
        let (ordering, params) = (SymmetricOrdering::Amd, Default::default());
        let symbolic = factorize_symbolic_cholesky(pattern(a), Side::Upper, ordering, params);
        let symbolic = symbolic.expect("the factor fits in memory");
        let scratch = symbolic
            .factorize_numeric_ldlt_scratch::<f64>(Par::Seq, Default::default())
            .or(symbolic.solve_in_place_scratch::<f64>(1, Par::Seq));
        let (factor, x) = (vec![0.0; symbolic.len_val()], vec![0.0; a.rows()]);
        let mut ldlt = Self { symbolic, factor, scratch: MemBuffer::new(scratch), x };
        ldlt.factorize(a);
        ldlt
    }

    fn factorize(&mut self, a: &CsrMatrix) {
        let factorized = self.symbolic.factorize_numeric_ldlt(
            &mut self.factor,
            SparseColMatRef::new(pattern(a), a.data()),
            Side::Upper,
            Default::default(),
            Par::Seq,
            MemStack::new(&mut self.scratch),
            Default::default(),
        );
        factorized.expect("no pivot is zero");
    }
}

impl UpdateSolver for Ldlt {
    fn solve_update(&mut self, update: &Update, current: &UpdateGenerator) -> Option<&'static str> {
        if !update.entries().is_empty() {
            self.factorize(&current.a);
        }
        self.x.copy_from_slice(&current.b);
        LdltRef::new(&self.symbolic, &self.factor).solve_in_place_with_conj(
            Conj::No,
            MatMut::from_column_major_slice_mut(&mut self.x, current.b.len(), 1),
            Par::Seq,
            MemStack::new(&mut self.scratch),
        );
        None
    }

    fn x(&mut self) -> Vec<f64> {
        self.x.clone()
    }
}

/// Views the CSR pattern of `a` as CSC, which is valid because `a` is symmetric.
fn pattern(a: &CsrMatrix) -> SymbolicSparseColMatRef<'_, u32> {
    let rows = Rows::from_matrix(a);
    SymbolicSparseColMatRef::new_checked(a.rows(), a.cols(), rows.pointers(), None, rows.indices())
}
