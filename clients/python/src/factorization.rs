//! The factorization behind `spsolve`, `factorized` and `splu`.

use numpy::{PyArray1, PyReadonlyArray1};
use pyo3::prelude::*;
use pyo3::types::PyDict;
use weir_solver::{BlockSolution, Orientation};

use crate::{arrays, call, options};

/// A factorization of a real matrix. It is immutable, so threads share it without a lock.
#[pyclass(frozen, module = "weir._native")]
pub struct Factorization(weir_solver::Factorization);

#[pymethods]
impl Factorization {
    #[new]
    fn new(a: &Bound<'_, PyAny>, options: &Bound<'_, PyDict>) -> PyResult<Self> {
        let matrix = arrays::matrix(a)?;
        let options = options::from_dict(options, a.getattr("data")?.len()?)?;
        call::run(a.py(), |cancel| weir_solver::Factorization::new(matrix, &options, cancel))
            .map(Self)
    }

    #[getter]
    fn is_iterative(&self) -> bool {
        self.0.is_iterative()
    }

    /// Solves for the columns that the contiguous `b` holds one after another. Returns the
    /// solutions in the same layout, and the largest of their relative error bounds.
    fn solve<'py>(
        &self,
        b: PyReadonlyArray1<'py, f64>,
        transposed: bool,
    ) -> PyResult<(Bound<'py, PyArray1<f64>>, f64)> {
        let orientation = if transposed { Orientation::Transposed } else { Orientation::Normal };
        let columns = &*arrays::elements(&b)?;
        let solution = call::run(b.py(), |cancel| self.0.solve(columns, orientation, cancel))?;
        let error = largest_relative_error(&solution);
        Ok((PyArray1::from_vec(b.py(), solution.x), error))
    }
}

/// Returns the largest relative error bound of the columns that are not exact.
pub fn largest_relative_error(solution: &BlockSolution) -> f64 {
    let inexact = solution.error_bounds.iter().filter(|bound| bound.absolute > 0.0);
    inexact.map(|it| it.relative.unwrap_or(f64::INFINITY)).fold(0.0, f64::max)
}
