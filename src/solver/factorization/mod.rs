//! [`Factorization`]: analyze, factorize, refactorize and solve, for real and complex matrices.
//!
//! ```text
//! Cholesky           a Factorization with positive pivots, and its triangular factor
//! Factorization<T>   the typed interface, and the buffers of its owner
//! Factored           the values of A, and its factors or an iteration in their place
//! Factors            the first factor, and those with better pivots
//! check              the accuracy rule
//! ```

mod bounds;
mod cache;
mod check;
mod cholesky;
mod factored;
mod factors;
mod inertia;
mod inversion;
mod iteration;
mod matrix_ref;
mod options;
mod scalar;
mod stored;
mod symbolic;
mod triangular;

use std::fmt;
use std::marker::PhantomData;
use std::sync::{Arc, LazyLock, Mutex};

use num_complex::Complex64;
use sprs::CsMatI;

use crate::direct::determinant::LogDeterminant;
use crate::direct::{Factor, FactorWorkspace};
use crate::driver::Driver;
use crate::error::{Diagnosis, Error, ErrorKind};
use crate::sparse::csr::{CsrMatrix, Rows};
use crate::types::cancel::CancelToken;
use crate::types::options::Options;
use crate::types::orientation::Orientation;

pub use bounds::BlockSolution;
pub use cache::{Budgeted, Cached, FactorizationCache, Reuse};
use check::SolveWorkspace;
pub use cholesky::Cholesky;
pub(crate) use factored::BLOCK_WIDTH;
use factored::{Factored, Inverse};
use factors::Factors;
pub use inertia::Inertia;
pub use inversion::{Fallback, InverseDiagonal, InverseEntries, InversionOptions, SelectedInverse};
use iteration::Start;
use matrix_ref::parts;
pub use matrix_ref::{MatrixRef, Triangle};
pub use options::{FactorizationOptions, Refine, SolveOptions, SolveReport};
pub use scalar::{Scalar, SparseIndex};
use stored::{CsrArrays, StoredMatrix};
pub use symbolic::SymbolicFactorization;
pub use triangular::{DiagonalKind, solve_triangular};

/// The modulus of a complex error is at most √2 times its larger part, which this rounds up.
const MODULUS_FACTOR: f64 = 1.5;

static NEVER_CANCELLED: LazyLock<CancelToken> = LazyLock::new(CancelToken::new);

/// A sparse factorization of a real or complex n × n matrix `A`, which solves `A X = B` and
/// `Aᵀ X = B`.
///
/// | step | method | reuses |
/// |---|---|---|
/// | analyze and factorize | [`new`](Self::new), or [`SymbolicFactorization`] for one at a time | |
/// | factorize new values | [`refactorize`](Self::refactorize) | the ordering and the pivots |
/// | solve | [`solve_in_place`](Self::solve_in_place) | the factor |
///
/// Every solution from a factor has a componentwise backward error of about 1e-14 or less; see
/// [`Refine`]. Solves take `&self`, so threads can share one factorization, and a result does not
/// depend on earlier solves.
///
/// On one thread, a loop of `refactorize` and solves allocates nothing once its buffers have grown,
/// unless `A` needs new pivots or has a condition number above about 1e13. On a processor without
/// AVX2, the dense products of a large factor still allocate temporary buffers.
///
/// # Examples
/// ```
/// use weir_solver::{Complex64, Factorization, MatrixRef};
///
/// // ⎡2 1⎤
/// // ⎣0 4⎦
/// let mut lu = Factorization::new(MatrixRef::from_csr(2, &[0, 2, 3], &[0, 1, 1], &[2.0, 1.0, 4.0]))?;
/// let mut two_columns = [3.0, 4.0, 4.0, 8.0];
/// lu.solve_in_place(&mut two_columns)?;
/// assert_eq!(two_columns, [1.0, 1.0, 1.0, 2.0]);
///
/// lu.refactorize(&[1.0, 1.0, 2.0])?;
/// let mut x = [1.0, 3.0];
/// lu.solve_transpose_in_place(&mut x)?;
/// assert_eq!(x, [1.0, 1.0]);
///
/// let values = [Complex64::new(0.0, 2.0)];
/// let mut z = [Complex64::new(-2.0, 0.0)];
/// Factorization::new(MatrixRef::from_csc(1, &[0, 1], &[0], &values))?.solve_in_place(&mut z)?;
/// assert_eq!(z, [Complex64::I]);
/// # Ok::<(), weir_solver::Error>(())
/// ```
pub struct Factorization<T = f64> {
    /// A cache or a clone may share it. It is then copied before it changes.
    factored: Arc<Factored>,
    factor_workspace: FactorWorkspace,
    /// A thread that finds it locked allocates its own.
    buffers: Mutex<SolveBuffers>,
    scalar: PhantomData<T>,
}

#[derive(Debug, Default)]
struct SolveBuffers {
    workspace: SolveWorkspace,
    /// A copy of the right-hand sides.
    b: Vec<f64>,
}

impl<T> fmt::Debug for Factorization<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Factorization")
            .field("order", &self.order())
            .field("nonzeros", &self.factored.view().nonzeros())
            .field("has_factor", &self.factor().is_some())
            .finish_non_exhaustive()
    }
}

/// Shares the factor until one of the two is refactorized.
impl<T> Clone for Factorization<T> {
    fn clone(&self) -> Self {
        Self::wrap(Arc::clone(&self.factored))
    }
}

impl<T> Factorization<T> {
    fn wrap(factored: Arc<Factored>) -> Self {
        let factor_workspace = FactorWorkspace::default();
        Self { factored, factor_workspace, buffers: Mutex::default(), scalar: PhantomData }
    }

    /// Returns n, the number of unknowns.
    pub fn order(&self) -> usize {
        self.factored.view().order()
    }

    /// Returns the number of stored entries of `A`.
    pub fn nonzeros(&self) -> usize {
        self.factored.view().nonzeros()
    }

    /// Returns whether no factor fits in memory, so that each right-hand side costs an iterative
    /// solve from scratch. That stops at a relative residual of 1e-12, whatever [`Refine`] says.
    pub fn is_iterative(&self) -> bool {
        self.factored.is_iterative()
    }

    /// Returns the size of the factor and of the copy of `A`, in bytes.
    pub fn memory_bytes(&self) -> u64 {
        self.factored.memory_bytes()
    }

    /// Returns whether rounding the entries of `A` may leave a typical solution fewer than three
    /// correct digits.
    pub fn is_nearly_singular(&self) -> bool {
        self.factored.is_nearly_singular()
    }

    /// Estimates Skeel's condition number `‖ |A⁻¹| |A| ‖∞` from below, usually within a factor of 3.
    /// Returns `None` without a factor. The first call costs two solves.
    pub fn condition_number(&self) -> Option<f64> {
        Some(self.factored.bounds(self.factored.factor()?, Orientation::Normal).skeel)
    }

    pub(crate) fn factor(&self) -> Option<&Arc<Factor>> {
        self.factored.factor()
    }

    fn with_buffers<R>(&self, work: impl FnOnce(&mut SolveBuffers) -> R) -> R {
        match self.buffers.try_lock() {
            Ok(mut buffers) => work(&mut buffers),
            Err(_) => work(&mut SolveBuffers::default()),
        }
    }
}

impl<T: Scalar> Factorization<T> {
    /// Analyzes and factorizes the n × n matrix `a`, where n may be 0, and copies its values. If no
    /// factor fits in the default memory limit, every solve [iterates](Self::is_iterative) instead.
    ///
    /// # Errors
    /// Fails if `a` is invalid, or singular to working precision: a change of its entries by a few
    /// units in the last place would make it singular.
    pub fn new<'a>(a: impl Into<MatrixRef<'a, T>>) -> Result<Self, Error> {
        Self::new_with(a, &Options::default(), &NEVER_CANCELLED)
    }

    /// Works like [`new`](Self::new), as `options` say.
    ///
    /// # Errors
    /// Also fails if `cancel` is triggered.
    pub fn new_with<'a>(
        a: impl Into<MatrixRef<'a, T>>,
        options: impl Into<FactorizationOptions>,
        cancel: &CancelToken,
    ) -> Result<Self, Error> {
        let factored = Factored::factorize(store(a.into())?, None, options.into(), cancel)?;
        Ok(Self::wrap(Arc::new(factored)))
    }

    /// Factorizes new `values` on the same pattern. It reuses the ordering, and the pivots while they
    /// are stable.
    ///
    /// `values[k]` replaces the k-th value of the matrix that was passed to [`new`](Self::new),
    /// counting duplicates and explicit zeros, but not the gaps in an uncompressed matrix of `faer`.
    ///
    /// # Errors
    /// Fails, and changes nothing, if the number of values differs or one is not finite. Also fails if
    /// the new matrix is singular to working precision. Solves then return that error, until a
    /// refactorization succeeds.
    pub fn refactorize(&mut self, values: &[T]) -> Result<(), Error> {
        self.refactorize_with(values, &NEVER_CANCELLED)
    }

    /// Works like [`refactorize`](Self::refactorize).
    ///
    /// # Errors
    /// Also fails, as for a singular matrix, if `cancel` is triggered.
    pub fn refactorize_with(&mut self, values: &[T], cancel: &CancelToken) -> Result<(), Error> {
        if Arc::get_mut(&mut self.factored).is_none() {
            self.factored.matrix().check(parts(values)).map_err(Diagnosis::System)?;
            self.factored = Arc::new(self.factored.duplicate());
        }
        let factored = Arc::get_mut(&mut self.factored).expect("it is no longer shared");
        factored.refactorize(parts(values), &mut self.factor_workspace, cancel)
    }

    /// Overwrites `b`, a column-major n × k matrix without padding, with the solution of `A X = B`.
    /// Each eight real or four complex columns cost one pass over the factor and one over `A`, and as
    /// much again per refinement step.
    ///
    /// # Errors
    /// Fails, and leaves `b` unchanged, if its length is not a multiple of n, an entry of `b` or `x` is
    /// not finite, no pivots give a backward error below 1e-12, or an iteration fails.
    pub fn solve_in_place(&self, b: &mut [T]) -> Result<SolveReport, Error> {
        self.solve_in_place_with(b, SolveOptions::default())
    }

    /// Works like [`solve_in_place`](Self::solve_in_place), for `Aᵀ x = b`.
    ///
    /// # Errors
    /// Same as [`solve_in_place`](Self::solve_in_place).
    pub fn solve_transpose_in_place(&self, b: &mut [T]) -> Result<SolveReport, Error> {
        let orientation = Orientation::Transposed;
        self.solve_in_place_with(b, SolveOptions { orientation, ..SolveOptions::default() })
    }

    /// Works like [`solve_in_place`](Self::solve_in_place), as `options` say.
    ///
    /// # Errors
    /// Same as [`solve_in_place`](Self::solve_in_place).
    pub fn solve_in_place_with(
        &self,
        x: &mut [T],
        options: SolveOptions,
    ) -> Result<SolveReport, Error> {
        let x: &mut [f64] = bytemuck::cast_slice_mut(x);
        self.with_buffers(|SolveBuffers { workspace, b }| {
            b.clear();
            b.extend_from_slice(x);
            let conjugate = |parts: &mut [f64]| conjugate_for::<T>(options.orientation, parts);
            conjugate(b);
            let result = self.factored.solve(b, x, options, workspace, &NEVER_CANCELLED);
            if result.is_err() {
                x.copy_from_slice(b);
            }
            conjugate(x);
            result
        })
    }

    /// Writes the solutions for `b` to `x`, which has the same length, as `options` say.
    ///
    /// # Errors
    /// Fails like [`solve_in_place`](Self::solve_in_place), or if `cancel` is triggered. The contents
    /// of `x` are then unspecified.
    ///
    /// # Examples
    /// ```
    /// use weir_solver::{CancelToken, Factorization, Matrix, Orientation, Refine, SolveOptions};
    ///
    /// let lu = Factorization::new(Matrix::from_triplets(2, [(0, 0, 2.0), (0, 1, 1.0), (1, 1, 4.0)]))?;
    /// let options = SolveOptions { orientation: Orientation::Transposed, refine: Refine::Extra };
    /// let mut x = [0.0; 2];
    /// lu.solve_with(&[2.0, 5.0], &mut x, options, &CancelToken::new())?;
    /// assert_eq!(x, [1.0, 1.0]);
    /// # Ok::<(), weir_solver::Error>(())
    /// ```
    pub fn solve_with(
        &self,
        b: &[T],
        x: &mut [T],
        options: SolveOptions,
        cancel: &CancelToken,
    ) -> Result<SolveReport, Error> {
        let x: &mut [f64] = bytemuck::cast_slice_mut(x);
        self.with_buffers(|buffers| {
            let b = conjugated_for(options.orientation, b, &mut buffers.b);
            let report = self.factored.solve(b, x, options, &mut buffers.workspace, cancel)?;
            conjugate_for::<T>(options.orientation, x);
            Ok(report)
        })
    }

    /// Solves for the right-hand sides `b`, and estimates a bound on the error of each solution. The
    /// first call in each orientation estimates the [condition number](Self::condition_number).
    ///
    /// # Errors
    /// Fails like [`solve_with`](Self::solve_with), except that a large backward error gives a large
    /// bound.
    pub fn solve_with_bounds(
        &self,
        b: &[T],
        orientation: Orientation,
        cancel: &CancelToken,
    ) -> Result<BlockSolution<T>, Error> {
        let mut copy = vec![];
        let b = conjugated_for(orientation, b, &mut copy);
        let BlockSolution { mut x, residual_norms, mut error_bounds, is_iterative } =
            self.factored.solve_with_bounds(Start::default(), b, orientation, cancel)?;
        conjugate_for::<T>(orientation, &mut x);
        if T::IS_COMPLEX {
            for bound in &mut error_bounds {
                bound.absolute *= MODULUS_FACTOR;
                bound.relative = bound.relative.map(|relative| MODULUS_FACTOR * relative);
            }
        }
        Ok(BlockSolution { x: from_parts(x), residual_norms, error_bounds, is_iterative })
    }

    /// Returns a copy of `A` in CSR form, with sorted rows and without duplicates. Its values may
    /// therefore be in another order than [`refactorize`](Self::refactorize) expects.
    pub fn to_matrix(&self) -> CsMatI<T, u32> {
        to_csr(self.factored.matrix())
    }

    /// Returns whether `a` has the same arrays as the matrix that was factorized last.
    pub fn is_factorization_of<'a>(&self, a: impl Into<MatrixRef<'a, T>>) -> bool {
        let Ok(input) = a.into().into_input() else { return false };
        let layout = self.factored.matrix().layout();
        let is_equal =
            |matrix: StoredMatrix| matrix.view().values() == self.factored.view().values();
        layout.matches(&input) && layout.with_values(&input.values).is_ok_and(is_equal)
    }

    /// Returns the sign and the logarithm of the determinant, like NumPy's `slogdet`. Costs a few
    /// solves, or another factorization if the pivots are regularized or not accurate enough.
    ///
    /// # Errors
    /// Fails if no factor fits in memory.
    ///
    /// # Examples
    /// ```
    /// use weir_solver::{Factorization, Matrix};
    ///
    /// let lu = Factorization::new(Matrix::from_triplets(2, [(0, 1, 2.0), (1, 0, 4.0)]))?;
    /// let determinant = lu.slogdet()?;
    /// assert!((determinant.sign * determinant.log_abs.exp() + 8.0).abs() < 1e-12);
    /// # Ok::<(), weir_solver::Error>(())
    /// ```
    pub fn slogdet(&self) -> Result<LogDeterminant<T>, Error> {
        self.slogdet_with(&NEVER_CANCELLED)
    }

    /// Works like [`slogdet`](Self::slogdet).
    ///
    /// # Errors
    /// Also fails if `cancel` is triggered.
    pub fn slogdet_with(&self, cancel: &CancelToken) -> Result<LogDeterminant<T>, Error> {
        if self.order() == 0 {
            return Ok(typed(LogDeterminant { sign: Complex64::ONE, log_abs: 0.0 }));
        }
        let factor = self.factored.require_factor(cancel)?;
        Ok(typed(factor.determinant(self.factored.view(), cancel)?))
    }
}

/// The access of a solver and of what-if queries, which share their factor with a factorization.
impl Factorization {
    /// Factorizes `matrix`, with the ordering of `earlier` if its pattern allows.
    pub(crate) fn factorize(
        matrix: CsrMatrix,
        earlier: Option<Arc<Factor>>,
        max_memory_bytes: u64,
        cancel: &CancelToken,
    ) -> Result<Self, Error> {
        let matrix = StoredMatrix::from_csr(matrix);
        let options = FactorizationOptions::with_limit(max_memory_bytes);
        Ok(Self::wrap(Arc::new(Factored::factorize(matrix, earlier, options, cancel)?)))
    }

    /// Wraps `matrix` with its ready factor, or without one.
    pub(crate) fn from_factor(
        matrix: CsrMatrix,
        factor: Option<Arc<Factor>>,
        max_memory_bytes: u64,
    ) -> Self {
        let inverse = factor.map(Factors::new).map_or(Inverse::Iterative(None), Inverse::Direct);
        Self::wrap(Arc::new(Factored::new(
            StoredMatrix::from_csr(matrix),
            inverse,
            FactorizationOptions::with_limit(max_memory_bytes),
        )))
    }

    pub(crate) fn rows(&self) -> Rows<'_> {
        self.factored.view().real_rows().expect("the matrix is real")
    }

    /// Works like [`solve_with_bounds`](Self::solve_with_bounds). An iteration uses the preconditioner
    /// of `owner`, which solves a system with the same matrix, and starts from `x0`.
    pub(crate) fn solve_for(
        &self,
        owner: &mut Driver,
        b: &[f64],
        x0: Option<&[f64]>,
        orientation: Orientation,
        cancel: &CancelToken,
    ) -> Result<BlockSolution, Error> {
        self.factored.solve_with_bounds(Start { owner: Some(owner), x0 }, b, orientation, cancel)
    }
}

/// Returns the sign and the logarithm of the determinant of the n × n matrix `a`, like NumPy's
/// `slogdet`. Costs one factorization, or several if `a` is nearly singular.
///
/// Unlike NumPy, it returns 0 and −∞ for a condition number above about 1e15, unless the pivots are
/// reliable: a relative change of the entries by 1e-12 changes their product by less than 1e-4. Those
/// of a triangular matrix are reliable, even if its inverse overflows.
///
/// # Errors
/// Fails if `a` is invalid, or if no factor fits in the default memory limit.
pub fn slogdet<'a, T: Scalar>(a: impl Into<MatrixRef<'a, T>>) -> Result<LogDeterminant<T>, Error> {
    slogdet_with(a, &Options::default(), &NEVER_CANCELLED)
}

/// Works like [`slogdet`]. Of `options`, only `max_memory_bytes` is used.
///
/// # Errors
/// Also fails if `cancel` is triggered.
pub fn slogdet_with<'a, T: Scalar>(
    a: impl Into<MatrixRef<'a, T>>,
    options: &Options,
    cancel: &CancelToken,
) -> Result<LogDeterminant<T>, Error> {
    let matrix = store(a.into())?;
    let options = FactorizationOptions::from(options);
    let determinant = Factored::factorize(matrix.clone(), None, options, cancel)
        .and_then(|factored| Factorization::wrap(Arc::new(factored)).slogdet_with(cancel));
    if !determinant.as_ref().is_err_and(|error| error.kind() == ErrorKind::Singular) {
        return determinant;
    }
    let zero = LogDeterminant { sign: Complex64::ZERO, log_abs: f64::NEG_INFINITY };
    let options = options.for_factor();
    Ok(typed(Factor::reliable_determinant(matrix.view(), options, cancel)?.unwrap_or(zero)))
}

fn store<T: Scalar>(a: MatrixRef<T>) -> Result<StoredMatrix, Diagnosis> {
    a.into_input().and_then(|input| StoredMatrix::new(&input)).map_err(Diagnosis::System)
}

fn to_csr<T: Scalar>(matrix: &StoredMatrix) -> CsMatI<T, u32> {
    let n = matrix.view().order();
    let CsrArrays { pointers, indices, values } = matrix.to_arrays();
    CsMatI::new((n, n), pointers, indices, from_parts(values))
}

fn typed<T: Scalar>(determinant: LogDeterminant<Complex64>) -> LogDeterminant<T> {
    LogDeterminant { sign: T::from_complex(determinant.sign), log_abs: determinant.log_abs }
}

fn from_parts<T: Scalar>(parts: Vec<f64>) -> Vec<T> {
    bytemuck::try_cast_vec(parts).unwrap_or_else(|(_, parts)| bytemuck::cast_slice(&parts).to_vec())
}

/// Conjugates the `parts` of complex numbers for a transposed solve, because the layers below solve
/// with the conjugate transpose.
fn conjugate_for<T: Scalar>(orientation: Orientation, parts: &mut [f64]) {
    if T::IS_COMPLEX && orientation == Orientation::Transposed {
        parts.iter_mut().skip(1).step_by(2).for_each(|imaginary| *imaginary = -*imaginary);
    }
}

/// Works like [`conjugate_for`], on a `copy` of `values` if they need it.
fn conjugated_for<'a, T: Scalar>(
    orientation: Orientation,
    values: &'a [T],
    copy: &'a mut Vec<f64>,
) -> &'a [f64] {
    if !T::IS_COMPLEX || orientation == Orientation::Normal {
        return parts(values);
    }
    copy.clear();
    copy.extend_from_slice(parts(values));
    conjugate_for::<T>(orientation, copy);
    copy
}
