//! [`Factorization`]: solves with a fixed matrix, for many right-hand sides and for its transpose.

mod factor;
mod operator;
mod sparse_vectors;

use std::sync::OnceLock;

use crate::analysis::Analysis;
use crate::cold::ColdSolve;
use crate::direct::updatable::FactorUpdatePlan;
use crate::error::{Diagnosis, Error};
use crate::sparse::assembly::check_values;
use crate::sparse::huge_pages;
use crate::sparse::input::Matrix;
use crate::sparse::system::{CsrMatrix, LinearSystem, SystemError, SystemField};
use crate::types::accuracy::ErrorBound;
use crate::types::cancel::CancelToken;
use crate::types::options::{MethodName, Options};
use crate::types::orientation::Orientation;
use crate::types::outcome::{Outcome, StopReason};

pub(crate) use factor::BLOCK_WIDTH;
use factor::Factor;
use operator::Operator;
pub(crate) use sparse_vectors::InverseScratch;

/// The tolerance of the iteration that replaces a factor that does not fit in memory.
const ITERATIVE_TOLERANCE: f64 = 1e-12;

/// A factorization of a fixed matrix `A`, which solves `A X = B` and `Aᵀ X = B`.
///
/// It does not pivot if a test shows that to be safe, and otherwise uses LLᵀ, LDLᵀ or LU with
/// partial pivoting. Each solution is checked against its residual. If it appears to have fewer
/// than 12 correct digits, it is refined with residuals in twice the working precision. Solves take
/// `&self`, so threads can share one factorization, and a result does not depend on earlier solves.
///
/// # Examples
/// ```
/// use weir_solver::{CancelToken, Factorization, Matrix, Options, Orientation};
///
/// let a = Matrix::from_triplets(2, [(0, 0, 2.0), (0, 1, 1.0), (1, 1, 4.0)]);
/// let cancel = CancelToken::new();
/// let factorization = Factorization::new(a, &Options::default(), &cancel)?;
/// let two_columns = [3.0, 4.0, 4.0, 8.0];
/// assert_eq!(factorization.solve(&two_columns, Orientation::Normal, &cancel)?.x, [1.0, 1.0, 1.0, 2.0]);
/// assert_eq!(factorization.solve(&[2.0, 5.0], Orientation::Transposed, &cancel)?.x, [1.0, 1.0]);
/// # Ok::<(), weir_solver::Error>(())
/// ```
#[derive(Debug)]
pub struct Factorization {
    /// `None` if the factor does not fit in memory, or n = 0.
    factor: Option<Factor>,
    normal: Operator,
    transposed: OnceLock<Operator>,
    max_memory_bytes: u64,
}

/// The solutions for k right-hand sides.
#[derive(Debug, Clone, Default, PartialEq)]
#[non_exhaustive]
pub struct BlockSolution {
    /// The k solutions of length n, one after another. All entries are finite.
    pub x: Vec<f64>,
    /// The computed `‖b − A x‖₂` of each solution.
    pub residual_norms: Vec<f64>,
    /// The bound on the error of each entry, for each solution.
    pub error_bounds: Vec<ErrorBound>,
    /// Whether an iterative method was used because no factor fits in memory.
    pub is_iterative: bool,
}

impl Factorization {
    /// Factorizes the n × n matrix `a`, where n may be 0. Of `options`, only `max_memory_bytes` is
    /// used. If no factor fits in it, every solve [iterates](Self::is_iterative) instead.
    ///
    /// # Errors
    /// Fails if `a` is invalid or numerically singular, or if `cancel` is triggered.
    pub fn new(
        a: impl Into<Matrix>,
        options: &Options,
        cancel: &CancelToken,
    ) -> Result<Self, Error> {
        let matrix = a.into().into_csr().map_err(Diagnosis::System)?;
        Self::with_plan(matrix, None, options.max_memory_bytes, cancel)
    }

    /// Factorizes another matrix, and reuses the symbolic analysis if its pattern allows.
    pub(crate) fn refactorize(
        self,
        matrix: CsrMatrix,
        cancel: &CancelToken,
    ) -> Result<Self, Error> {
        Self::with_plan(
            matrix,
            self.factor.and_then(Factor::into_plan),
            self.max_memory_bytes,
            cancel,
        )
    }

    fn with_plan(
        matrix: CsrMatrix,
        plan: Option<FactorUpdatePlan>,
        max_memory_bytes: u64,
        cancel: &CancelToken,
    ) -> Result<Self, Error> {
        let mut normal = Operator::new(matrix, Orientation::Normal);
        let mut factor = None;
        if normal.matrix.rows() > 0 {
            let rows = crate::sparse::system::Rows::from_matrix(&normal.matrix);
            factor = Factor::unpivoted(rows, plan, max_memory_bytes, cancel)
                .filter(|factor| normal.assess(factor));
            if factor.is_none() {
                factor = Factor::pivoted(&normal.matrix, max_memory_bytes, cancel)?;
                factor.iter().for_each(|factor| _ = normal.assess(factor));
            }
        }
        Ok(Self { factor, normal, transposed: OnceLock::new(), max_memory_bytes })
    }

    /// Returns n, the number of unknowns.
    pub fn order(&self) -> usize {
        self.normal.matrix.rows()
    }

    /// Returns whether no factor fits in memory, so that each right-hand side costs an iterative
    /// solve from scratch.
    pub fn is_iterative(&self) -> bool {
        self.factor.is_none() && self.order() > 0
    }

    /// Returns the size of the factor and of the copies of `A`, in bytes.
    pub fn memory_bytes(&self) -> u64 {
        let factor = self.factor.as_ref().map_or(0, Factor::memory_bytes);
        factor
            + self.normal.memory_bytes()
            + self.transposed.get().map_or(0, Operator::memory_bytes)
    }

    /// Solves for the k right-hand sides of length n that `b` holds one after another. Each eight
    /// of them cost one pass over the factor and one over `A`, and again as much per refinement.
    ///
    /// # Errors
    /// Fails if the length of `b` is not a multiple of n, an entry of `b` or `x` is not finite, an
    /// iteration fails, or `cancel` is triggered.
    pub fn solve(
        &self,
        b: &[f64],
        orientation: Orientation,
        cancel: &CancelToken,
    ) -> Result<BlockSolution, Error> {
        let n = self.order();
        if !b.len().is_multiple_of(n) {
            let expected = format!("a multiple of {n} values (one per row and right-hand side)");
            let error = SystemError::new(SystemField::Rhs, expected, b.len().to_string());
            return Err(Diagnosis::System(vec![error]).into());
        }
        // An entry that is not finite makes the solve fail, so a valid `b` needs no extra pass.
        self.solve_blocks(b, orientation, cancel).map_err(|error| {
            let mut errors = vec![];
            check_values(SystemField::Rhs, b, &mut errors);
            if errors.is_empty() { error } else { Diagnosis::System(errors).into() }
        })
    }

    fn solve_blocks(
        &self,
        b: &[f64],
        orientation: Orientation,
        cancel: &CancelToken,
    ) -> Result<BlockSolution, Error> {
        let (n, width) = (self.order(), self.factor.as_ref().map_or(1, Factor::block_width));
        let (x, is_iterative) = (huge_pages::with_capacity(b.len()), self.is_iterative());
        let mut result = BlockSolution { x, is_iterative, ..BlockSolution::default() };
        let scratch = &mut vec![];
        for block in b.chunks(width * n.max(1)) {
            if cancel.is_cancelled() {
                return Err(Diagnosis::Cancelled.into());
            }
            let (operator, result) = (self.operator(orientation), &mut result);
            match (&self.factor, block.len() / n) {
                (None, _) => self.iterate(operator, block, cancel, result),
                (Some(factor), 1) => substitute::<1>(operator, factor, block, scratch, result),
                (Some(factor), 2) => substitute::<2>(operator, factor, block, scratch, result),
                (Some(factor), _) => {
                    substitute::<BLOCK_WIDTH>(operator, factor, block, scratch, result)
                }
            }?;
        }
        Ok(result)
    }

    fn operator(&self, orientation: Orientation) -> &Operator {
        match orientation {
            Orientation::Normal => &self.normal,
            Orientation::Transposed => self.transposed.get().unwrap_or_else(|| {
                // Built outside the lock, for which a process forked meanwhile would wait forever.
                let matrix = self.normal.matrix.transpose_view().to_csr();
                let mut operator = Operator::new(matrix, orientation);
                self.factor.iter().for_each(|factor| _ = operator.assess(factor));
                self.transposed.get_or_init(|| operator)
            }),
        }
    }

    fn iterate(
        &self,
        operator: &Operator,
        b: &[f64],
        cancel: &CancelToken,
        result: &mut BlockSolution,
    ) -> Result<(), Error> {
        let system =
            LinearSystem::new(operator.matrix.clone(), b.to_vec()).map_err(Diagnosis::System)?;
        let (analysis, max_memory_bytes) = (Analysis::new(&system), self.max_memory_bytes);
        let options =
            Options { tolerance: ITERATIVE_TOLERANCE, max_memory_bytes, ..Options::default() };
        let mut solve =
            ColdSolve::new(system, analysis, None, options).map_err(Diagnosis::Rejected)?;
        solve.set_cancel_token(cancel.clone());
        loop {
            match solve.outcome() {
                Some(Outcome::Converged { .. }) => break,
                Some(Outcome::Stopped(reason)) => {
                    return Err(Diagnosis::Stopped(reason.clone()).into());
                }
                None if cancel.is_cancelled() => return Err(Diagnosis::Cancelled.into()),
                None => _ = solve.step(),
            }
        }
        result.residual_norms.push(solve.true_residual_norm());
        result.error_bounds.push(solve.current_error_bound());
        result.x.extend_from_slice(solve.solution());
        Ok(())
    }
}

/// Solves for the up to `K` columns of `block`, and appends them to `result`.
fn substitute<const K: usize>(
    operator: &Operator,
    factor: &Factor,
    block: &[f64],
    scratch: &mut Vec<f64>,
    result: &mut BlockSolution,
) -> Result<(), Error> {
    let n = operator.matrix.rows();
    let count = block.len() / n;
    // Spare lanes repeat the last column.
    let b = std::array::from_fn(|lane| &block[lane.min(count - 1) * n..][..n]);
    let x = aligned_block::<K>(scratch, n);
    let measured = operator.solve(factor, b, x);
    let (method, quantity) = (MethodName::Direct, "the reciprocal of an entry of x");
    let overflow = || Diagnosis::Stopped(StopReason::Breakdown { method, iteration: 1, quantity });
    for lane in 0..count.min(K) {
        result.error_bounds.push(operator.error_bound(&measured, lane).ok_or_else(overflow)?);
        let start = result.x.len();
        result.x.extend(x.iter().map(|row| row[lane]));
        let norm = operator.residual_norm(&measured, lane, b[lane], &result.x[start..]);
        result.residual_norms.push(norm);
    }
    Ok(())
}

/// Returns n rows of `K` values in `scratch`, none of which straddles two cache lines.
pub(crate) fn aligned_block<const K: usize>(scratch: &mut Vec<f64>, n: usize) -> &mut [[f64; K]] {
    scratch.resize((n + 1) * K, 0.0);
    let offset = scratch.as_ptr().align_offset(size_of::<[f64; K]>()).min(K);
    &mut scratch[offset..].as_chunks_mut().0[..n]
}
