//! [`Factorization`]: solves with a fixed matrix, for many right-hand sides and for its transpose.

mod cache;
mod complex;
mod difference;
mod iteration;
mod operator;

use std::sync::{Arc, OnceLock};

use crate::driver::Driver;
use crate::error::{Diagnosis, Error};
use crate::factor::determinant::{Complex64, Field, LogDeterminant};
use crate::factor::{Factor, FactorError, FactorOptions};
use crate::sparse::assembly::check_values;
use crate::sparse::input::Matrix;
use crate::sparse::system::{CsrMatrix, Rows, SystemError, SystemField};
use crate::sparse::{huge_pages, residual};
use crate::types::accuracy::ErrorBound;
use crate::types::cancel::CancelToken;
use crate::types::options::{MethodName, Options};
use crate::types::orientation::Orientation;
use crate::types::outcome::StopReason;

pub use cache::{Cached, FactorizationCache, Reuse};
pub use complex::ComplexFactorization;
use operator::Operator;

/// Number of right-hand sides that share one pass over a factor.
pub(crate) const BLOCK_WIDTH: usize = 8;

/// The componentwise backward error that a new factor typically stays below.
const MAX_COMPONENTWISE_ERROR: f64 = 64.0 * f64::EPSILON;

/// Entries of very different sizes can hide an unstable pivot from the test of a factor. A solution
/// whose relative error bound exceeds the first number is stable if its componentwise backward error
/// is below the second.
const SUSPECT_BOUND: f64 = 1e-6;
const STABLE_ERROR: f64 = 1e-12;

/// A factorization of a fixed matrix `A`, which solves `A X = B` and `Aᵀ X = B`.
///
/// It uses static pivots if a test shows that to be safe, and otherwise partial pivoting.
/// Each solution is checked against its residual. If it appears to have fewer than 12 correct
/// digits, it is refined with residuals in twice the working precision. Solves take `&self`, so
/// threads can share one factorization, and a result does not depend on earlier solves.
///
/// # Examples
/// ```
/// use weir_solver::{CancelToken, Factorization, Matrix, Options, Orientation};
///
/// let a = Matrix::from_triplets(2, [(0, 0, 2.0), (0, 1, 1.0), (1, 1, 4.0)]);
/// let cancel = CancelToken::new();
/// let factorization = Factorization::new(a, &Options::default(), &cancel)?;
/// let two_columns = [3.0, 4.0, 4.0, 8.0];
/// let block = factorization.solve(&two_columns, Orientation::Normal, &cancel)?;
/// assert_eq!(block.x, [1.0, 1.0, 1.0, 2.0]);
/// let transposed = factorization.solve(&[2.0, 5.0], Orientation::Transposed, &cancel)?;
/// assert_eq!(transposed.x, [1.0, 1.0]);
/// # Ok::<(), weir_solver::Error>(())
/// ```
#[derive(Debug)]
pub struct Factorization {
    inverse: Inverse,
    max_memory_bytes: u64,
    /// Present if the factor was updated, but must be as accurate as a new one. An update leaves the
    /// rounding errors of the old entries behind, which can swamp small entries of `x`. This
    /// factorization is built for the first solution in which they do.
    refactorized: Option<Box<OnceLock<Self>>>,
    /// Whether a solution that is not backward stable is an error, instead of having a large bound.
    requires_stability: bool,
}

#[derive(Debug)]
enum Inverse {
    /// The factor may be shared with a solver, which copies it before it changes it.
    Direct { factor: Arc<Factor>, normal: Box<Operator>, transposed: OnceLock<Box<Operator>> },
    /// A factor would be too large, or n = 0.
    Iterative(CsrMatrix),
}

/// The solutions for k right-hand sides.
#[derive(Debug, Clone, Default, PartialEq)]
#[non_exhaustive]
pub struct BlockSolution<T = f64> {
    /// The k solutions of length n, one after another. All entries are finite.
    pub x: Vec<T>,
    /// The computed `‖b − A x‖₂` of each solution.
    pub residual_norms: Vec<f64>,
    /// The bound on the error of each entry, for each solution.
    pub error_bounds: Vec<ErrorBound>,
    /// Whether an iterative method was used because a factor would be too large.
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
        Self::factorize(matrix, None, options.max_memory_bytes, cancel)
    }

    /// Factorizes `matrix`, with the ordering of `earlier` if its pattern allows.
    pub(crate) fn factorize(
        matrix: CsrMatrix,
        earlier: Option<Arc<Factor>>,
        max_memory_bytes: u64,
        cancel: &CancelToken,
    ) -> Result<Self, Error> {
        let build = || build_factor(Rows::from_matrix(&matrix), earlier, max_memory_bytes, cancel);
        let factor = match (matrix.rows() > 0).then(build).transpose() {
            Err(FactorError::OutOfMemory { .. }) => None,
            result => result?,
        };
        Ok(Self::from_factor(matrix, factor, max_memory_bytes))
    }

    /// Wraps `matrix` with its ready factor, or without one.
    pub(crate) fn from_factor(
        matrix: CsrMatrix,
        factor: Option<Arc<Factor>>,
        max_memory_bytes: u64,
    ) -> Self {
        let inverse = match factor {
            Some(factor) => {
                let normal = Box::new(Operator::new(matrix, &factor, Orientation::Normal));
                Inverse::Direct { factor, normal, transposed: OnceLock::new() }
            }
            None => Inverse::Iterative(matrix),
        };
        Self { inverse, max_memory_bytes, refactorized: None, requires_stability: false }
    }

    /// Returns the matrix that was factorized.
    pub fn matrix(&self) -> &CsrMatrix {
        match &self.inverse {
            Inverse::Direct { normal, .. } => &normal.matrix,
            Inverse::Iterative(matrix) => matrix,
        }
    }

    pub(crate) fn factor(&self) -> Option<&Arc<Factor>> {
        if let Inverse::Direct { factor, .. } = &self.inverse { Some(factor) } else { None }
    }

    fn refactorized(&self) -> Option<&Self> {
        self.refactorized.as_ref()?.get()
    }

    /// Returns the factor, or fails again, in order to report how much memory it needs.
    fn require_factor(&self, cancel: &CancelToken) -> Result<Arc<Factor>, FactorError> {
        let rows = Rows::from_matrix(self.matrix());
        self.factor()
            .cloned()
            .map_or_else(|| build_factor(rows, None, self.max_memory_bytes, cancel), Ok)
    }

    /// Returns n, the number of unknowns.
    pub fn order(&self) -> usize {
        self.matrix().rows()
    }

    /// Returns whether no factor fits in memory, so that each right-hand side costs an iterative
    /// solve from scratch.
    pub fn is_iterative(&self) -> bool {
        self.factor().is_none() && self.order() > 0
    }

    /// Returns the size of the factor and of the copies of `A`, in bytes.
    pub fn memory_bytes(&self) -> u64 {
        match &self.inverse {
            Inverse::Direct { factor, normal, transposed } => {
                factor.memory_bytes()
                    + normal.memory_bytes()
                    + self.refactorized().map_or(0, Self::memory_bytes)
                    + transposed.get().map_or(0, |it| it.memory_bytes())
            }
            Inverse::Iterative(matrix) => (12 * matrix.nnz() + 4 * matrix.rows()) as u64,
        }
    }

    /// Returns the sign and the logarithm of the determinant, like NumPy's `slogdet`. One solve, unless `A`
    /// needs partial pivoting. It is then factorized again, by a slower kernel.
    ///
    /// # Errors
    /// Fails if no factor fits in memory, or if `cancel` is triggered.
    ///
    /// # Examples
    /// ```
    /// use weir_solver::{CancelToken, Factorization, Matrix, Options};
    ///
    /// let (a, cancel) = (Matrix::from_triplets(2, [(0, 1, 2.0), (1, 0, 4.0)]), CancelToken::new());
    /// let determinant = Factorization::new(a, &Options::default(), &cancel)?.slogdet(&cancel)?;
    /// assert!((determinant.sign * determinant.log_abs.exp() + 8.0).abs() < 1e-12);
    /// # Ok::<(), weir_solver::Error>(())
    /// ```
    pub fn slogdet(&self, cancel: &CancelToken) -> Result<LogDeterminant, Error> {
        let LogDeterminant { sign, log_abs } = self.determinant(Field::Real, cancel)?;
        Ok(LogDeterminant { sign: sign.re, log_abs })
    }

    fn determinant(
        &self,
        field: Field,
        cancel: &CancelToken,
    ) -> Result<LogDeterminant<Complex64>, Error> {
        if self.order() == 0 {
            return Ok(LogDeterminant::from_pivots(&[], &[]));
        }
        Ok(self.require_factor(cancel)?.determinant(
            Rows::from_matrix(self.matrix()),
            field,
            cancel,
        )?)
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
        self.solve_for(None, b, orientation, cancel)
    }

    /// Works like [`solve`](Self::solve). An iteration uses the preconditioner of `owner`, which
    /// solves a system with the same matrix.
    pub(crate) fn solve_for(
        &self,
        owner: Option<&mut Driver>,
        b: &[f64],
        orientation: Orientation,
        cancel: &CancelToken,
    ) -> Result<BlockSolution, Error> {
        check_block_length(b.len(), self.order())?;
        self.solve_blocks(owner, b, orientation, cancel).map_err(|error| blame_b(error, b))
    }

    fn solve_blocks(
        &self,
        owner: Option<&mut Driver>,
        b: &[f64],
        orientation: Orientation,
        cancel: &CancelToken,
    ) -> Result<BlockSolution, Error> {
        let (n, x) = (self.order(), huge_pages::with_capacity(b.len()));
        let mut result = BlockSolution { x, ..BlockSolution::default() };
        let (factor, operator) = match (&self.inverse, orientation) {
            _ if b.is_empty() => return Ok(result),
            (Inverse::Iterative(_), _) => {
                return iteration::solve(self, owner, b, orientation, cancel);
            }
            (Inverse::Direct { factor, normal, .. }, Orientation::Normal) => (factor, normal),
            (Inverse::Direct { factor, normal, transposed }, Orientation::Transposed) => {
                // Built outside the lock, for which a process forked meanwhile would wait forever.
                let build = || {
                    let matrix = Rows::from_matrix(&normal.matrix).transposed();
                    let operator = Operator::new(matrix, factor, orientation);
                    transposed.get_or_init(|| Box::new(operator))
                };
                (factor, transposed.get().unwrap_or_else(build))
            }
        };
        let (width, scratch) = (if factor.solves_blocks() { BLOCK_WIDTH } else { 1 }, &mut vec![]);
        for block in b.chunks(width * n) {
            match block.len() / n {
                _ if cancel.is_cancelled() => return Err(Diagnosis::Cancelled.into()),
                1 => substitute::<1>(operator, factor, block, scratch, &mut result)?,
                2 => substitute::<2>(operator, factor, block, scratch, &mut result)?,
                _ => substitute::<BLOCK_WIDTH>(operator, factor, block, scratch, &mut result)?,
            }
        }
        let rows = Rows::from_matrix(&operator.matrix);
        let has_error = |limit: f64| {
            b.chunks(n)
                .zip(result.x.chunks(n))
                .any(|(b, x)| residual::componentwise_error(rows, b, x) > limit)
        };
        let is_suspect = |it: &ErrorBound| it.relative.is_none_or(|it| it > SUSPECT_BOUND);
        match &self.refactorized {
            Some(cell) if has_error(MAX_COMPONENTWISE_ERROR) => {
                if cell.get().is_none() {
                    let (matrix, earlier) = (self.matrix().clone(), Some(factor.clone()));
                    let new = Self::factorize(matrix, earlier, self.max_memory_bytes, cancel)?;
                    let _ = cell.set(Self { requires_stability: true, ..new });
                }
                cell.get().expect("it was just set").solve_blocks(None, b, orientation, cancel)
            }
            None if self.requires_stability
                && result.error_bounds.iter().any(is_suspect)
                && has_error(STABLE_ERROR) =>
            {
                Err(FactorError::Singular(vec![]).into())
            }
            Some(_) | None => Ok(result),
        }
    }
}

fn check_block_length(len: usize, n: usize) -> Result<(), Error> {
    if len.is_multiple_of(n) {
        return Ok(());
    }
    let expected = format!("a multiple of {n} values (one per row and right-hand side)");
    Err(Diagnosis::System(vec![SystemError::new(SystemField::B, expected, len.to_string())]).into())
}

/// Replaces the `error` of a solve if an entry of `b` is not finite. Such an entry always makes the
/// solve fail, so a valid `b` needs no extra pass.
fn blame_b(error: Error, b: &[f64]) -> Error {
    let mut errors = vec![];
    check_values(SystemField::B, b, &mut errors);
    if errors.is_empty() { error } else { Diagnosis::System(errors).into() }
}

fn build_factor(
    rows: Rows,
    earlier: Option<Arc<Factor>>,
    max_memory_bytes: u64,
    cancel: &CancelToken,
) -> Result<Arc<Factor>, FactorError> {
    let mut factor = earlier.map(Arc::unwrap_or_clone).unwrap_or_default();
    factor.options =
        FactorOptions { max_memory_bytes, max_flops: f64::INFINITY, ..Default::default() };
    factor.invalidate();
    factor.complete(rows, cancel)?;
    Ok(Arc::new(factor))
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
