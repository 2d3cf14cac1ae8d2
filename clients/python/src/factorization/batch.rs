//! The loop over a batch of matrices with one pattern, for `solve_batch` and the gradients.

use numpy::{Element, PyArray1, PyReadonlyArray1};
use pyo3::prelude::*;
use pyo3::types::PyDict;
use weir_solver::{
    CancelToken, Complex64, Error, ErrorKind, Factorization, InversionOptions, Orientation, Refine,
    Reuse, Scalar, SolveOptions,
};

use super::{Cache, fallback, is_complex, orientation};
use crate::{arrays, call, memory};

/// A real or complex number.
trait Number: Scalar + Element + From<f64> + Into<Complex64> {}

impl<T: Scalar + Element + From<f64> + Into<Complex64>> Number for T {}

/// The matrices of one call, and what their factorizations have shown. The result for a matrix that is
/// singular or not finite is NaN.
#[pyclass(module = "weir._native")]
pub struct Batch {
    cache: Py<Cache>,
    /// The first matrix, in CSR format.
    first: Py<PyAny>,
    /// The values of all matrices, one after another.
    data: Py<PyAny>,
    count: usize,
    /// The index of the first matrix that is singular to working precision, or whose solution overflows.
    #[pyo3(get)]
    first_singular: Option<usize>,
    #[pyo3(get)]
    is_nearly_singular: bool,
    #[pyo3(get)]
    is_iterative: bool,
    /// The number of factors that were computed or updated, and not found in the cache.
    #[pyo3(get)]
    factorizations: usize,
}

#[pymethods]
impl Batch {
    #[new]
    fn new(cache: Py<Cache>, first: Py<PyAny>, data: Py<PyAny>, count: usize) -> Self {
        Self {
            cache,
            first,
            data,
            count,
            first_singular: None,
            is_nearly_singular: false,
            is_iterative: false,
            factorizations: 0,
        }
    }

    /// Solves for the right-hand sides `b`, of which each matrix has the same number.
    fn solve<'py>(
        &mut self,
        b: &Bound<'py, PyAny>,
        transposed: bool,
        options: &Bound<'py, PyDict>,
    ) -> PyResult<Bound<'py, PyAny>> {
        if is_complex(self.first.bind(b.py()))? {
            self.solve_as::<Complex64>(b, orientation(transposed), options)
        } else {
            self.solve_as::<f64>(b, orientation(transposed), options)
        }
    }

    /// Returns the logarithm of the modulus of each determinant.
    fn logdet<'py>(&mut self, options: &Bound<'py, PyDict>) -> PyResult<Bound<'py, PyAny>> {
        if is_complex(self.first.bind(options.py()))? {
            self.map(1, options, logdet::<Complex64>)
        } else {
            self.map(1, options, logdet::<f64>)
        }
    }

    /// Returns the values of each `A⁻ᵀ` on the pattern. Unless `allows_slow` is set, it fails instead of
    /// starting an inversion by solves that is slow.
    fn logdet_gradient<'py>(
        &mut self,
        allows_slow: bool,
        options: &Bound<'py, PyDict>,
    ) -> PyResult<Bound<'py, PyAny>> {
        let py = options.py();
        let len = self.data.bind(py).len()? / self.count;
        if is_complex(self.first.bind(py))? {
            self.map(len, options, gradient::<Complex64>(allows_slow))
        } else {
            self.map(len, options, gradient::<f64>(allows_slow))
        }
    }
}

impl Batch {
    fn solve_as<'py, T: Number>(
        &mut self,
        b: &Bound<'py, PyAny>,
        orientation: Orientation,
        options: &Bound<'py, PyDict>,
    ) -> PyResult<Bound<'py, PyAny>> {
        let b: PyReadonlyArray1<T> = b.extract()?;
        let b = &*arrays::elements(&b)?;
        let len = b.len() / self.count;
        let solve_options = SolveOptions { orientation, refine: Refine::Lenient };
        self.map(len, options, |lu: &Factorization<T>, index, x, cancel| {
            lu.solve_with(&b[index * len..][..len], x, solve_options, cancel).map(drop)
        })
    }

    /// Factorizes each matrix, and lets `evaluate` write its `len` results.
    fn map<'py, T: Number, R: Number>(
        &mut self,
        len: usize,
        options: &Bound<'py, PyDict>,
        evaluate: impl Fn(&Factorization<T>, usize, &mut [R], &CancelToken) -> Result<(), Error> + Sync,
    ) -> PyResult<Bound<'py, PyAny>> {
        let py = options.py();
        let cache = self.cache.bind(py).clone();
        let cache = cache.get();
        let first = self.first.bind(py).clone();
        let options = cache.options::<T>(&first, options)?;
        let data: PyReadonlyArray1<T> = self.data.extract(py)?;
        let data = &*arrays::elements(&data)?;
        let nonzeros = data.len() / self.count;
        memory::require(size_of::<R>() * len * self.count)?;
        let mut results = vec![R::from(f64::NAN); len * self.count];
        arrays::with_matrix::<T, _>(&first, |pattern| {
            call::run(py, |cancel| {
                let mut current: Option<Factorization<T>> = None;
                for index in 0..self.count {
                    let values = &data[index * nonzeros..][..nonzeros];
                    if !values.iter().all(|&value| value.into().is_finite()) {
                        continue;
                    }
                    let factorized = match &mut current {
                        Some(lu) => lu.refactorize_with(values, cancel).map(|()| Reuse::Analysis),
                        None => (cache.cache)
                            .factorize(pattern.clone().with_values(values), &options, cancel)
                            .map(|cached| {
                                current = Some(cached.value);
                                cached.reuse
                            }),
                    };
                    let result = &mut results[index * len..][..len];
                    let evaluated = factorized.and_then(|reuse| {
                        self.factorizations += usize::from(reuse != Reuse::Factor);
                        let lu = current.as_ref().expect("the matrix is factorized");
                        self.is_nearly_singular |= lu.is_nearly_singular();
                        self.is_iterative |= lu.is_iterative();
                        evaluate(lu, index, result, cancel)
                    });
                    if let Err(error) = evaluated {
                        result.fill(R::from(f64::NAN));
                        self.record(index, error)?;
                    }
                }
                Ok(())
            })
        })?;
        Ok(PyArray1::from_vec(py, results).into_any())
    }

    /// Remembers that a system has no solution, and returns any other error.
    fn record(&mut self, index: usize, error: Error) -> Result<(), Error> {
        if !matches!(
            error.kind(),
            ErrorKind::Singular | ErrorKind::Inconsistent | ErrorKind::Breakdown
        ) {
            return Err(error);
        }
        self.first_singular.get_or_insert(index);
        Ok(())
    }
}

fn logdet<T: Number>(
    lu: &Factorization<T>,
    _index: usize,
    result: &mut [f64],
    cancel: &CancelToken,
) -> Result<(), Error> {
    result[0] = lu.slogdet_with(cancel)?.log_abs;
    Ok(())
}

fn gradient<T: Number>(
    allows_slow: bool,
) -> impl Fn(&Factorization<T>, usize, &mut [T], &CancelToken) -> Result<(), Error> {
    move |lu, _index, result, cancel| {
        let options = InversionOptions { fallback: fallback(allows_slow), max_memory_bytes: None };
        let inverse = lu.selected_inverse_with(Orientation::Transposed, options, cancel)?;
        result.copy_from_slice(&inverse.to_values());
        Ok(())
    }
}
