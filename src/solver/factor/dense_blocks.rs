//! faer's factorizations, which work on dense blocks: LDLᵀ for large fronts, and LU with partial
//! pivoting. Call them inside [`run_cancellable`](super::run_cancellable) to make them cancellable.

use std::sync::Arc;

use faer::dyn_stack::{MemBuffer, MemStack, StackReq};
use faer::perm::PermRef;
use faer::sparse::SparseColMatRef;
use faer::sparse::linalg::LuError;
use faer::sparse::linalg::cholesky::{
    LdltRef, SymbolicCholesky, SymbolicCholeskyRaw, SymmetricOrdering, factorize_symbolic_cholesky,
};
use faer::sparse::linalg::lu::{LuRef, NumericLu, SymbolicLu, factorize_symbolic_lu};
use faer::{Conj, MatMut, Par, Side};

use super::cancellable::{CancellableF64, check_cancelled};
use super::fill::FillEstimate;
use super::supernodal::Permutation;
use super::{KernelError, pattern, pattern_hash, stretching};
use crate::sparse::system::Rows;
use crate::types::orientation::Orientation;

/// `P A Pᵀ = L D Lᵀ`, without pivoting.
#[derive(Debug, Clone)]
pub(super) struct Ldlt {
    symbolic: Arc<SymbolicCholesky<u32>>,
    pattern_hash: u64,
    values: Option<Arc<Vec<f64>>>,
}

impl Ldlt {
    /// Computes the symbolic factor. Returns `None` if it cannot be allocated.
    pub fn analyze(rows: Rows, order: &Permutation) -> Option<(Self, FillEstimate)> {
        let order = PermRef::new_checked(&order.order, &order.position, rows.count());
        let order = SymmetricOrdering::Custom(order);
        let symbolic =
            factorize_symbolic_cholesky(pattern(rows), Side::Upper, order, Default::default())
                .ok()?;
        let fill =
            FillEstimate::for_cholesky(&symbolic, ldlt_scratch(&symbolic).size_bytes() as u64);
        let (symbolic, pattern_hash) = (Arc::new(symbolic), pattern_hash(rows));
        Some((Self { symbolic, pattern_hash, values: None }, fill))
    }

    pub fn has_values(&self) -> bool {
        self.values.is_some()
    }

    pub fn factorize(&mut self, rows: Rows) -> Result<(), KernelError> {
        self.values = None;
        if pattern_hash(rows) != self.pattern_hash {
            return Err(KernelError::Mismatch);
        }
        let mut values = vec![0.0; self.symbolic.len_val()];
        self.symbolic
            .factorize_numeric_ldlt(
                CancellableF64::from_mut_slice(&mut values),
                SparseColMatRef::new(pattern(rows), CancellableF64::from_slice(rows.values)),
                Side::Upper,
                Default::default(),
                Par::Seq,
                MemStack::new(&mut MemBuffer::new(ldlt_scratch(&self.symbolic))),
                Default::default(),
            )
            .map_err(|_| KernelError::ZeroPivot)?;
        self.values = Some(Arc::new(values));
        Ok(())
    }

    pub fn negative_pivots(&self) -> usize {
        let values = self.values.as_ref().expect("the matrix is factorized");
        let indices: Vec<usize> = match self.symbolic.raw() {
            SymbolicCholeskyRaw::Simplicial(it) => {
                it.col_ptr()[..it.ncols()].iter().map(|&it| it as usize).collect()
            }
            SymbolicCholeskyRaw::Supernodal(it) => (0..it.n_supernodes())
                .flat_map(|node| {
                    let width = (it.supernode_end()[node] - it.supernode_begin()[node]) as usize;
                    let height = width + it.supernode(node).pattern().len();
                    (0..width)
                        .map(move |col| it.col_ptr_for_val()[node] as usize + col * (height + 1))
                })
                .collect(),
        };
        indices.into_iter().filter(|&index| values[index] < 0.0).count()
    }

    pub fn solve(&self, r: &mut [f64]) {
        check_cancelled();
        let values = self.values.as_ref().expect("the matrix is factorized");
        let scratch = self.symbolic.solve_in_place_scratch::<CancellableF64>(1, Par::Seq);
        LdltRef::new(&self.symbolic, CancellableF64::from_slice(values)).solve_in_place_with_conj(
            Conj::No,
            as_column(r),
            Par::Seq,
            MemStack::new(&mut MemBuffer::new(scratch)),
        );
    }
}

fn ldlt_scratch(symbolic: &SymbolicCholesky<u32>) -> StackReq {
    symbolic.factorize_numeric_ldlt_scratch::<CancellableF64>(Par::Seq, Default::default())
}

/// `P A Q = L U`, with partial pivoting. Dense rows are [stretched](stretching) first.
#[derive(Debug, Clone)]
pub(super) struct Lu {
    symbolic: Arc<SymbolicLu<u32>>,
    pattern_hash: u64,
    numeric: Option<Arc<NumericLu<u32, CancellableF64>>>,
}

impl Lu {
    /// Computes the column ordering. Returns `None` if it cannot be allocated.
    pub fn analyze(rows: Rows) -> Option<(Self, FillEstimate)> {
        let stretched = stretching::stretch_dense_rows(rows);
        let rows = stretched.as_ref().map_or(rows, Rows::from_matrix);
        let transposed = rows.transposed();
        let columns = pattern(Rows::from_matrix(&transposed));
        let symbolic = factorize_symbolic_lu(columns, Default::default()).ok()?;
        let fill = FillEstimate::for_lu(pattern(rows), columns, symbolic.col_perm(), rows.count());
        let (symbolic, pattern_hash) = (Arc::new(symbolic), pattern_hash(rows));
        Some((Self { symbolic, pattern_hash, numeric: None }, fill))
    }

    pub fn has_values(&self) -> bool {
        self.numeric.is_some()
    }

    pub fn factorize(&mut self, rows: Rows) -> Result<(), KernelError> {
        self.numeric = None;
        let stretched = stretching::stretch_dense_rows(rows);
        let rows = stretched.as_ref().map_or(rows, Rows::from_matrix);
        if pattern_hash(rows) != self.pattern_hash {
            return Err(KernelError::Mismatch);
        }
        let transposed = rows.transposed();
        let columns = Rows::from_matrix(&transposed);
        let values = with_diagonal_pivots(columns);
        let a = SparseColMatRef::new(pattern(columns), CancellableF64::from_slice(&values));
        let (mut numeric, par) = (NumericLu::new(), Par::Seq);
        let scratch =
            self.symbolic.factorize_numeric_lu_scratch::<CancellableF64>(par, Default::default());
        let mut memory = MemBuffer::new(scratch);
        let stack = MemStack::new(&mut memory);
        match self.symbolic.factorize_numeric_lu(&mut numeric, a, par, stack, Default::default()) {
            Ok(_) => self.numeric = Some(Arc::new(numeric)),
            Err(LuError::SymbolicSingular { .. }) => return Err(KernelError::ZeroPivot),
            Err(LuError::Generic(_)) => return Err(KernelError::OutOfMemory),
        }
        Ok(())
    }

    pub fn solve(&self, r: &mut [f64], orientation: Orientation) {
        check_cancelled();
        let (symbolic, par) = (&self.symbolic, Par::Seq);
        // The auxiliary unknowns of a stretched matrix have a right-hand side of 0.
        let mut padded = r.to_vec();
        padded.resize(symbolic.nrows(), 0.0);
        let mut memory = MemBuffer::new(StackReq::or(
            symbolic.solve_in_place_scratch::<CancellableF64>(1, par),
            symbolic.solve_transpose_in_place_scratch::<CancellableF64>(1, par),
        ));
        let (column, stack) = (as_column(&mut padded), MemStack::new(&mut memory));
        let lu = LuRef::new_unchecked(symbolic, self.numeric.as_ref().expect("`A` is factorized"));
        match orientation {
            Orientation::Normal => lu.solve_in_place_with_conj(Conj::No, column, par, stack),
            Orientation::Transposed => {
                lu.solve_transpose_in_place_with_conj(Conj::No, column, par, stack);
            }
        }
        r.copy_from_slice(&padded[..r.len()]);
    }
}

fn as_column(values: &mut [f64]) -> MatMut<'_, CancellableF64> {
    let len = values.len();
    MatMut::from_column_major_slice_mut(CancellableF64::from_mut_slice(values), len, 1)
}

/// Returns the matrix values, with each diagonal entry that only just dominates its column
/// multiplied by `1 + ε`.
///
/// Partial pivoting then breaks ties in favor of the diagonal, as SuperLU does. For an M-matrix
/// this avoids all cancellation, so tiny entries of `x` keep their relative accuracy. Refinement
/// removes the perturbation.
fn with_diagonal_pivots(columns: Rows<'_>) -> Vec<f64> {
    const TIE_TOLERANCE: f64 = 1e-9;
    let mut values = columns.values.to_vec();
    for col in 0..columns.count() {
        let (rows, entries) = columns.row(col);
        let Ok(index) = rows.binary_search(&(col as u32)) else { continue };
        let (diagonal, abs_sum) =
            (entries[index].abs(), entries.iter().map(|it| it.abs()).sum::<f64>());
        if (2.0 * diagonal - abs_sum).abs() <= TIE_TOLERANCE * diagonal {
            values[columns.pointers[col] as usize + index] *= 1.0 + f64::EPSILON;
        }
    }
    values
}
