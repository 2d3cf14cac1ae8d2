//! faer's LU with partial pivoting. Call it inside [`run_cancellable`](super::run_cancellable) to make
//! it cancellable. It uses one thread, because faer's results depend on the thread count.

use std::sync::Arc;

use faer::dyn_stack::{MemBuffer, MemStack, StackReq};
use faer::sparse::SparseColMatRef;
use faer::sparse::linalg::LuError;
use faer::sparse::linalg::lu::{LuRef, NumericLu, SymbolicLu, factorize_symbolic_lu};
use faer::{Conj, MatMut, Par};

use super::cancellable::{CancellableF64, check_cancelled};
use super::fill::FillEstimate;
use super::ordering::Graph;
use super::{KernelError, pattern, stretching};
use crate::sparse::system::Rows;
use crate::types::orientation::Orientation;

/// `P A Q = L U`, with partial pivoting. Dense rows are [stretched](stretching) first.
#[derive(Debug, Clone)]
pub(super) struct PivotedLu {
    symbolic: Arc<SymbolicLu<u32>>,
    pattern: Graph,
    numeric: Option<Arc<NumericLu<u32, CancellableF64>>>,
}

impl PivotedLu {
    /// Computes the column ordering. Returns `None` if it cannot be allocated.
    pub fn analyze(rows: Rows) -> Option<(Self, FillEstimate)> {
        let stretched = stretching::stretch_dense_rows(rows);
        let rows = stretched.as_ref().map_or(rows, Rows::from_matrix);
        let transposed = rows.transposed();
        let columns = pattern(Rows::from_matrix(&transposed));
        let symbolic = factorize_symbolic_lu(columns, Default::default()).ok()?;
        let fill = FillEstimate::for_lu(pattern(rows), columns, symbolic.col_perm(), rows.count());
        let (symbolic, pattern) = (Arc::new(symbolic), Graph::from_pattern(rows));
        Some((Self { symbolic, pattern, numeric: None }, fill))
    }

    pub fn has_values(&self) -> bool {
        self.numeric.is_some()
    }

    pub fn factorize(&mut self, rows: Rows) -> Result<(), KernelError> {
        self.numeric = None;
        let stretched = stretching::stretch_dense_rows(rows);
        let rows = stretched.as_ref().map_or(rows, Rows::from_matrix);
        if !self.pattern.is_pattern_of(rows) {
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
