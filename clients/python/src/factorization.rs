//! The factorization behind `spsolve`, `factorized` and `splu`.

use numpy::{PyArray1, PyReadonlyArray1};
use pyo3::prelude::*;
use pyo3::types::PyDict;
use weir_solver::{BlockSolution, Complex64, Orientation};

use crate::{arrays, call, options};

/// Defines the class for one scalar type. `$part` names each matrix that its constructor takes.
macro_rules! factorization {
    ($name:ident, $scalar:ty, $first:ident $(, $part:ident)?) => {
        /// A factorization. It is immutable, so threads share it without a lock.
        #[pyclass(frozen, module = "weir._native")]
        pub struct $name(weir_solver::$name);

        #[pymethods]
        impl $name {
            #[new]
            fn new(
                $first: &Bound<'_, PyAny>,
                $($part: &Bound<'_, PyAny>,)?
                options: &Bound<'_, PyDict>,
            ) -> PyResult<Self> {
                let (py, entries) = ($first.py(), $first.getattr("data")?.len()?);
                // The real form has four entries for each complex one.
                let options = options::from_dict(options, (size_of::<$scalar>() / 8).pow(2) * entries)?;
                let $first = arrays::matrix($first)?;
                $(let $part = arrays::matrix($part)?;)?
                call::run(py, |cancel| weir_solver::$name::new($first, $($part,)? &options, cancel))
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
                b: PyReadonlyArray1<'py, $scalar>,
                transposed: bool,
            ) -> PyResult<(Bound<'py, PyArray1<$scalar>>, f64)> {
                let orientation = if transposed { Orientation::Transposed } else { Orientation::Normal };
                let columns = &*arrays::elements(&b)?;
                let solution = call::run(b.py(), |cancel| self.0.solve(columns, orientation, cancel))?;
                let error = largest_relative_error(&solution);
                Ok((PyArray1::from_vec(b.py(), solution.x), error))
            }

            /// Returns both parts of the sign of the determinant, and the logarithm of its modulus.
            fn slogdet(&self, py: Python<'_>) -> PyResult<(f64, f64, f64)> {
                let determinant = call::run(py, |cancel| self.0.slogdet(cancel))?;
                let sign = Complex64::from(determinant.sign);
                Ok((sign.re, sign.im, determinant.log_abs))
            }
        }
    };
}

factorization!(Factorization, f64, a);
factorization!(ComplexFactorization, Complex64, real, imaginary);

/// Returns the largest relative error bound of the columns that are not exact.
pub fn largest_relative_error<T>(solution: &BlockSolution<T>) -> f64 {
    let inexact = solution.error_bounds.iter().filter(|bound| bound.absolute > 0.0);
    inexact.map(|it| it.relative.unwrap_or(f64::INFINITY)).fold(0.0, f64::max)
}
