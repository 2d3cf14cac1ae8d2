//! A batch of NumPy matrices with one pattern, for `solve_batch` and the gradients in PyTorch.

use numpy::{Element, PyArray1, PyReadonlyArray1};
use pyo3::prelude::*;
use pyo3::types::PyDict;
use weir_solver::{
    CancelToken, Complex64, Error, Factorization, Orientation, Refine, SolveOptions,
};

use super::sequence::{self, BatchReport, Number, Sequence};
use super::{Cache, fallback, is_complex, orientation};
use crate::{arrays, call, memory};

/// The matrices of one call, and what their factorizations have shown. The result for a matrix that is
/// singular or not finite is NaN.
#[pyclass(module = "weir._native")]
pub struct Batch {
    cache: Py<Cache>,
    /// The first matrix, in CSR format.
    first_matrix: Py<PyAny>,
    /// The values of all matrices, one after another.
    data: Py<PyAny>,
    count: usize,
    report: BatchReport,
}

#[pymethods]
impl Batch {
    #[new]
    fn new(cache: Py<Cache>, first: Py<PyAny>, data: Py<PyAny>, count: usize) -> Self {
        Self { cache, first_matrix: first, data, count, report: BatchReport::default() }
    }

    #[getter]
    fn first_singular(&self) -> Option<usize> {
        self.report.first_singular
    }

    #[getter]
    fn is_nearly_singular(&self) -> bool {
        self.report.is_nearly_singular
    }

    #[getter]
    fn is_iterative(&self) -> bool {
        self.report.is_iterative
    }

    #[getter]
    fn factorizations(&self) -> usize {
        self.report.factorizations
    }

    /// Solves for the right-hand sides `b`, of which each matrix has the same number.
    fn solve<'py>(
        &mut self,
        b: &Bound<'py, PyAny>,
        transposed: bool,
        options: &Bound<'py, PyDict>,
    ) -> PyResult<Bound<'py, PyAny>> {
        if is_complex(self.first_matrix.bind(b.py()))? {
            self.solve_as::<Complex64>(b, orientation(transposed), options)
        } else {
            self.solve_as::<f64>(b, orientation(transposed), options)
        }
    }

    /// Returns the logarithm of the modulus of each determinant.
    fn logdet<'py>(&mut self, options: &Bound<'py, PyDict>) -> PyResult<Bound<'py, PyAny>> {
        if is_complex(self.first_matrix.bind(options.py()))? {
            self.evaluate_each(1, options, logdet::<Complex64>)
        } else {
            self.evaluate_each(1, options, logdet::<f64>)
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
        if is_complex(self.first_matrix.bind(py))? {
            self.evaluate_each(len, options, gradient::<Complex64>(allows_slow))
        } else {
            self.evaluate_each(len, options, gradient::<f64>(allows_slow))
        }
    }
}

impl Batch {
    fn solve_as<'py, T: Number + Element>(
        &mut self,
        b: &Bound<'py, PyAny>,
        orientation: Orientation,
        options: &Bound<'py, PyDict>,
    ) -> PyResult<Bound<'py, PyAny>> {
        let b: PyReadonlyArray1<T> = b.extract()?;
        let b = &*arrays::elements(&b)?;
        let len = b.len() / self.count;
        let solve_options = SolveOptions { orientation, refine: Refine::Lenient };
        self.evaluate_each(len, options, |lu: &Factorization<T>, index, x, cancel| {
            lu.solve_with(&b[index * len..][..len], x, solve_options, cancel).map(drop)
        })
    }

    /// Factorizes each matrix, and lets `evaluate` write its `len` results. `evaluate` also gets the index
    /// of the matrix.
    fn evaluate_each<'py, T: Number + Element, R: Number + Element>(
        &mut self,
        len: usize,
        options: &Bound<'py, PyDict>,
        evaluate: impl Fn(&Factorization<T>, usize, &mut [R], &CancelToken) -> Result<(), Error> + Sync,
    ) -> PyResult<Bound<'py, PyAny>> {
        let py = options.py();
        let cache = self.cache.bind(py).clone();
        let cache = cache.get();
        let first_matrix = self.first_matrix.bind(py).clone();
        let options = cache.options::<T>(&first_matrix, options)?;

        let data: PyReadonlyArray1<T> = self.data.extract(py)?;
        let data = &*arrays::elements(&data)?;
        let nonzeros = data.len() / self.count;

        memory::require(size_of::<R>() * len * self.count)?;
        let mut results = vec![R::from(f64::NAN); len * self.count];
        arrays::with_matrix::<T, _>(&first_matrix, |pattern| {
            call::run(py, |cancel| {
                let mut sequence = Sequence::new(&cache.shared.factors, pattern, options, cancel);
                for index in 0..self.count {
                    let values = &data[index * nonzeros..][..nonzeros];
                    let result = &mut results[index * len..][..len];
                    sequence.evaluate_next(values, result, &mut self.report, |lu, result| {
                        evaluate(lu, index, result, cancel)
                    })?;
                }
                Ok(())
            })
        })?;
        Ok(PyArray1::from_vec(py, results).into_any())
    }
}

fn logdet<T: Number>(
    lu: &Factorization<T>,
    _index: usize,
    result: &mut [f64],
    cancel: &CancelToken,
) -> Result<(), Error> {
    sequence::logdet(lu, result, cancel)
}

fn gradient<T: Number>(
    allows_slow: bool,
) -> impl Fn(&Factorization<T>, usize, &mut [T], &CancelToken) -> Result<(), Error> {
    move |lu, _index, result, cancel| {
        sequence::logdet_gradient(lu, fallback(allows_slow), result, cancel)
    }
}
