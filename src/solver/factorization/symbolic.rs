//! [`SymbolicFactorization`]: the analysis of a matrix, before its factor is computed.

use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;

use super::factored::Factored;
use super::matrix_ref::{MatrixRef, parts};
use super::options::FactorizationOptions;
use super::scalar::Scalar;
use super::stored::Layout;
use super::{Factorization, NEVER_CANCELLED, store};
use crate::direct::Factor;
use crate::error::{Diagnosis, Error};
use crate::types::cancel::CancelToken;
use crate::types::options::Options;

/// The ordering of a matrix and the pattern of its factor. It predicts what the factor costs, and
/// factorizes any number of matrices with that pattern. [`Factorization::new`] does both steps.
///
/// # Examples
/// ```
/// use weir_solver::{MatrixRef, SymbolicFactorization};
///
/// let a = MatrixRef::from_csr(2, &[0, 2, 3], &[0, 1, 1], &[2.0, 1.0, 4.0]);
/// let symbolic = SymbolicFactorization::analyze(a)?;
/// assert!(symbolic.predicted_bytes() < 1 << 20);
/// for (values, expected) in [([2.0, 1.0, 4.0], [1.0, 2.0]), ([1.0, 0.0, 1.0], [4.0, 8.0])] {
///     let mut x = [4.0, 8.0];
///     symbolic.factorize(&values)?.solve_in_place(&mut x)?;
///     assert_eq!(x, expected);
/// }
/// # Ok::<(), weir_solver::Error>(())
/// ```
#[derive(Clone)]
pub struct SymbolicFactorization<T = f64> {
    layout: Layout,
    factor: Arc<Factor>,
    options: FactorizationOptions,
    predicted_bytes: u64,
    scalar: PhantomData<T>,
}

impl<T> fmt::Debug for SymbolicFactorization<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SymbolicFactorization")
            .field("nonzeros", &self.layout.nonzeros())
            .field("predicted_bytes", &self.predicted_bytes)
            .finish_non_exhaustive()
    }
}

impl<T: Scalar> SymbolicFactorization<T> {
    /// Analyzes the n × n matrix `a`, with the default memory limit. Its values should be typical,
    /// because they show its symmetry and where its large entries are. Values that do not suit the
    /// result are still factorized correctly, at the cost of another analysis.
    ///
    /// # Errors
    /// Fails if `a` is invalid, or if its factor would exceed the memory limit.
    pub fn analyze<'a>(a: impl Into<MatrixRef<'a, T>>) -> Result<Self, Error> {
        Self::analyze_with(a, &Options::default(), &NEVER_CANCELLED)
    }

    /// Works like [`analyze`](Self::analyze), as `options` say.
    ///
    /// # Errors
    /// Also fails if `cancel` is triggered.
    pub fn analyze_with<'a>(
        a: impl Into<MatrixRef<'a, T>>,
        options: impl Into<FactorizationOptions>,
        cancel: &CancelToken,
    ) -> Result<Self, Error> {
        let matrix = store(a.into())?;
        let options = options.into();
        let mut factor = Factor::new(options.for_factor());
        if matrix.view().order() > 0 {
            factor.analyze(matrix.view(), cancel)?;
        }
        let predicted_bytes = matrix.memory_bytes() + factor.peak_bytes().unwrap_or(0);
        Ok(Self {
            layout: matrix.layout().clone(),
            factor: Arc::new(factor),
            options,
            predicted_bytes,
            scalar: PhantomData,
        })
    }

    /// Estimates the peak memory of one factorization with its copy of `A`, in bytes. New pivots would
    /// need more.
    pub fn predicted_bytes(&self) -> u64 {
        self.predicted_bytes
    }

    /// Factorizes the matrix with these `values`, which are in the order of the analyzed ones.
    ///
    /// # Errors
    /// Fails if the number of values differs, one is not finite, or the matrix is singular to working
    /// precision.
    pub fn factorize(&self, values: &[T]) -> Result<Factorization<T>, Error> {
        self.factorize_with(values, &NEVER_CANCELLED)
    }

    /// Works like [`factorize`](Self::factorize).
    ///
    /// # Errors
    /// Also fails if `cancel` is triggered.
    pub fn factorize_with(
        &self,
        values: &[T],
        cancel: &CancelToken,
    ) -> Result<Factorization<T>, Error> {
        let matrix = self.layout.with_values(parts(values)).map_err(Diagnosis::System)?;
        let earlier = Some(Arc::clone(&self.factor));
        let factored = Factored::factorize(matrix, earlier, self.options, cancel)?;
        Ok(Factorization::wrap(Arc::new(factored)))
    }
}
