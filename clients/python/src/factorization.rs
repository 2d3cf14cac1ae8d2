//! The factorization behind `spsolve`, `factorized` and `splu`.

use std::sync::Arc;

use numpy::{PyArray1, PyReadonlyArray1};
use pyo3::prelude::*;
use pyo3::types::PyDict;
use weir_solver::{BlockSolution, Cached, Complex64, FactorizationCache, Orientation, Reuse};

use crate::{arrays, call, memory, options};

type Array<'py, T> = Bound<'py, PyArray1<T>>;

/// A result, the name of how it was obtained, and whether the matrix is nearly singular.
type Described<T> = (T, &'static str, bool);

/// The factors and analyses that the drop-ins remember.
#[pyclass(frozen, module = "weir._native")]
pub struct Cache(FactorizationCache);

#[pymethods]
impl Cache {
    #[new]
    fn new(max_bytes: u64) -> Self {
        Self(FactorizationCache::new(max_bytes))
    }

    fn set_max_bytes(&self, max_bytes: u64) {
        self.0.set_max_bytes(max_bytes);
    }

    fn memory_bytes(&self) -> u64 {
        self.0.memory_bytes()
    }

    fn factorize(
        &self,
        a: &Bound<'_, PyAny>,
        options: &Bound<'_, PyDict>,
    ) -> PyResult<Described<Factorization>> {
        let (options, matrix) = (options::from_dict(options, entries(a)?)?, arrays::matrix(a)?);
        let cached = call::run(a.py(), |cancel| self.0.factorize(matrix, &options, cancel))?;
        Ok(describe(cached.value.is_iterative(), cached, Factorization))
    }

    fn factorize_complex(
        &self,
        a: &Bound<'_, PyAny>,
        options: &Bound<'_, PyDict>,
    ) -> PyResult<Described<ComplexFactorization>> {
        let options = options::from_dict(options, 4 * entries(a)?)?;
        let (real, imaginary) = (arrays::part(a, "real")?, arrays::part(a, "imag")?);
        let cached = call::run(a.py(), |cancel| {
            self.0.factorize_complex(real, imaginary, &options, cancel)
        })?;
        Ok(describe(cached.value.is_iterative(), cached, |it| ComplexFactorization(Arc::new(it))))
    }

    fn solve<'py>(
        &self,
        a: &Bound<'py, PyAny>,
        b: PyReadonlyArray1<'py, f64>,
        options: &Bound<'py, PyDict>,
    ) -> PyResult<Described<Array<'py, f64>>> {
        let (options, matrix) = (options::from_dict(options, entries(a)?)?, arrays::matrix(a)?);
        let b = &*arrays::elements(&b)?;
        memory::require(size_of_val(b))?;
        let cached = call::run(a.py(), |cancel| self.0.solve(matrix, b, &options, cancel))?;
        Ok(describe(cached.value.is_iterative, cached, |it| PyArray1::from_vec(a.py(), it.x)))
    }
}

fn entries(a: &Bound<'_, PyAny>) -> PyResult<usize> {
    a.getattr(pyo3::intern!(a.py(), "data"))?.len()
}

fn describe<T, U>(
    is_iterative: bool,
    cached: Cached<T>,
    wrap: impl FnOnce(T) -> U,
) -> Described<U> {
    let method = match cached.reuse {
        _ if is_iterative => "iterated",
        Reuse::Nothing => "factorized",
        Reuse::Analysis => "refactorized",
        Reuse::Update => "updated",
        Reuse::Factor => "reused",
    };
    (wrap(cached.value), method, cached.is_nearly_singular)
}

/// Defines the class for one scalar type. `$part` names each matrix that its constructor takes.
macro_rules! factorization {
    ($name:ident, $scalar:ty, $first:ident $(, $part:ident)?) => {
        /// A factorization. It is immutable, so threads share it without a lock.
        #[pyclass(frozen, module = "weir._native")]
        pub struct $name(Arc<weir_solver::$name>);

        #[pymethods]
        impl $name {
            #[new]
            fn new(
                $first: &Bound<'_, PyAny>,
                $($part: &Bound<'_, PyAny>,)?
                options: &Bound<'_, PyDict>,
            ) -> PyResult<Self> {
                let (py, entries) = ($first.py(), entries($first)?);
                // The real form has four entries for each complex one.
                let options = options::from_dict(options, (size_of::<$scalar>() / 8).pow(2) * entries)?;
                let $first = arrays::matrix($first)?;
                $(let $part = arrays::matrix($part)?;)?
                call::run(py, |cancel| weir_solver::$name::new($first, $($part,)? &options, cancel))
                    .map(|it| Self(Arc::new(it)))
            }

            /// Solves for the columns that the contiguous `b` holds one after another. Returns the
            /// solutions in the same layout.
            fn solve<'py>(
                &self,
                b: PyReadonlyArray1<'py, $scalar>,
                transposed: bool,
            ) -> PyResult<Array<'py, $scalar>> {
                let orientation = if transposed { Orientation::Transposed } else { Orientation::Normal };
                let columns = &*arrays::elements(&b)?;
                // A complex solve also holds `b` and `x` in real form.
                memory::require((size_of::<$scalar>() / 4 - 1) * size_of_val(columns))?;
                let solution = call::run(b.py(), |cancel| self.0.solve(columns, orientation, cancel))?;
                Ok(PyArray1::from_vec(b.py(), solution.x))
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
