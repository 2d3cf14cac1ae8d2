//! The factorization of one matrix of a batch after another. It needs no Python, so that `solve_batch` and the
//! handlers for XLA share it.

use weir_solver::{
    CancelToken, Complex64, Error, ErrorKind, Factorization, FactorizationCache,
    FactorizationOptions, Fallback, InversionOptions, MatrixRef, Orientation, Reuse, Scalar,
};

/// A real or complex number.
pub(crate) trait Number: Scalar + From<f64> + Into<Complex64> {}

impl<T: Scalar + From<f64> + Into<Complex64>> Number for T {}

/// What the factorizations of a batch have shown.
#[derive(Default)]
pub(crate) struct BatchReport {
    /// The index of the first matrix that is singular to working precision, or whose solution overflows.
    pub first_singular: Option<usize>,
    pub is_nearly_singular: bool,
    pub is_iterative: bool,
    /// The number of factors that were computed or updated, and not found in the cache.
    pub factorizations: usize,
}

/// Factorizes matrices with one pattern. The first goes through the cache, and the others reuse its analysis.
pub(crate) struct Sequence<'a, T> {
    cache: &'a FactorizationCache,
    pattern: MatrixRef<'a, T>,
    options: FactorizationOptions,
    cancel: &'a CancelToken,
    current: Option<Factorization<T>>,
    next_index: usize,
}

impl<'a, T: Number> Sequence<'a, T> {
    /// Starts a sequence. The values of `pattern` are not read.
    pub(crate) fn new(
        cache: &'a FactorizationCache,
        pattern: MatrixRef<'a, T>,
        options: FactorizationOptions,
        cancel: &'a CancelToken,
    ) -> Self {
        Self { cache, pattern, options, cancel, current: None, next_index: 0 }
    }

    /// Factorizes the next matrix, and lets `evaluate` write its `result`. That is NaN if the matrix is singular
    /// or not finite.
    ///
    /// # Errors
    /// Returns any other error of the factorization or of `evaluate`.
    pub(crate) fn evaluate_next<R: Number>(
        &mut self,
        values: &[T],
        result: &mut [R],
        report: &mut BatchReport,
        evaluate: impl FnOnce(&Factorization<T>, &mut [R]) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let index = self.next_index;
        self.next_index += 1;
        if !are_finite(values) {
            result.fill(R::from(f64::NAN));
            return Ok(());
        }

        match self.factorize(values, report).and_then(|lu| evaluate(lu, result)) {
            Err(error) if has_no_solution(&error) => {
                result.fill(R::from(f64::NAN));
                report.first_singular.get_or_insert(index);
                Ok(())
            }
            outcome => outcome,
        }
    }

    fn factorize(
        &mut self,
        values: &[T],
        report: &mut BatchReport,
    ) -> Result<&Factorization<T>, Error> {
        let lu = match &mut self.current {
            Some(lu) => {
                lu.refactorize_with(values, self.cancel)?;
                report.factorizations += 1;
                lu
            }
            current @ None => {
                let factorize = |cache: &FactorizationCache| {
                    let matrix = self.pattern.clone().with_values(values);
                    cache.factorize(matrix, self.options, self.cancel)
                };
                let cached = match factorize(self.cache) {
                    // The cache also rejects a matrix that is merely close to an earlier singular one.
                    Err(error) if has_no_solution(&error) => {
                        factorize(&FactorizationCache::new(0))?
                    }
                    cached => cached?,
                };
                report.factorizations += usize::from(cached.reuse != Reuse::Factor);
                current.insert(cached.value)
            }
        };

        report.is_nearly_singular |= lu.is_nearly_singular();
        report.is_iterative |= lu.is_iterative();
        Ok(lu)
    }
}

pub(crate) fn are_finite<T: Number>(values: &[T]) -> bool {
    values.iter().all(|&value| value.into().is_finite())
}

/// Writes the logarithm of the modulus of the determinant to the one entry of `result`.
pub(crate) fn logdet<T: Number>(
    lu: &Factorization<T>,
    result: &mut [f64],
    cancel: &CancelToken,
) -> Result<(), Error> {
    result[0] = lu.slogdet_with(cancel)?.log_abs;
    Ok(())
}

/// Writes the entry of `A⁻ᵀ` at the position of each value of `A` to `result`.
pub(crate) fn logdet_gradient<T: Number>(
    lu: &Factorization<T>,
    fallback: Fallback,
    result: &mut [T],
    cancel: &CancelToken,
) -> Result<(), Error> {
    let options = InversionOptions { fallback, max_memory_bytes: None };
    let inverse = lu.selected_inverse_with(Orientation::Transposed, options, cancel)?;
    result.copy_from_slice(&inverse.to_values());
    Ok(())
}

fn has_no_solution(error: &Error) -> bool {
    matches!(error.kind(), ErrorKind::Singular | ErrorKind::Inconsistent | ErrorKind::Breakdown)
}
