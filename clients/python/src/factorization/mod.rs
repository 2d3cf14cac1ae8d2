//! The factorizations behind `spsolve`, `splu`, `cholesky` and the gradients.

mod batch;
mod cache;
mod cholesky;
pub(crate) mod sequence;
mod shared_cache;

use numpy::{Element, PyArray1, PyArrayMethods, PyReadonlyArray1};
use pyo3::exceptions::PyValueError;
use pyo3::intern;
use pyo3::prelude::*;
use pyo3::types::PyDict;
use weir_solver::sprs::{CsMatI, SpIndex};
use weir_solver::{
    BlockSolution, CancelToken, Complex64, DiagonalKind, Error, FactorCost, Fallback,
    InversionOptions, LogDeterminant, Orientation, Refine, Scalar, SolveOptions, Triangle,
};

use crate::memory::{Reserve, Size};
use crate::{arrays, call, memory, options};

/// The memory that one requested entry of the inverse takes in the copies of its pattern.
const POSITION_BYTES: usize = 64;

pub(crate) use batch::Batch;
pub(crate) use cache::Cache;
pub(crate) use cholesky::Cholesky;
#[cfg(unix)]
pub(crate) use shared_cache::CURRENT_CACHE;
pub(crate) use shared_cache::SharedCache;

/// Returns an optimistic prediction of the work of a factorization, and of a solve with it.
#[pyfunction]
pub(crate) fn least_factor_cost(order: usize, nonzeros: usize) -> (f64, f64) {
    let FactorCost { setup, solve } = FactorCost::least_for(order, nonzeros);
    (setup, solve)
}

/// Solves with a triangular `a` for the columns that `b` holds one after another.
#[pyfunction]
pub(crate) fn solve_triangular<'py>(
    a: &Bound<'py, PyAny>,
    b: &Bound<'py, PyAny>,
    lower: bool,
    unit_diagonal: bool,
) -> PyResult<Bound<'py, PyAny>> {
    let triangle = triangle(lower);
    let diagonal = if unit_diagonal { DiagonalKind::Unit } else { DiagonalKind::Stored };
    if is_complex(a)? {
        solve_triangular_as::<Complex64>(a, b, triangle, diagonal)
    } else {
        solve_triangular_as::<f64>(a, b, triangle, diagonal)
    }
}

fn triangle(lower: bool) -> Triangle {
    if lower { Triangle::Lower } else { Triangle::Upper }
}

fn solve_triangular_as<'py, T: Scalar + Element>(
    a: &Bound<'py, PyAny>,
    b: &Bound<'py, PyAny>,
    triangle: Triangle,
    diagonal: DiagonalKind,
) -> PyResult<Bound<'py, PyAny>> {
    memory::limit(a.py(), None, arrays::size::<T>(a)?, Reserve::SYSTEM)?;
    let (x, ()) = arrays::with_matrix::<T, _>(a, |matrix| {
        solve_into_new(b, |b, x, cancel| {
            weir_solver::solve_triangular(matrix, triangle, diagonal, b, x, cancel)
        })
    })?;
    Ok(x)
}

/// A factorization. It is immutable, so threads share it without a lock.
#[pyclass(frozen, module = "weir._native")]
pub struct Factorization(Typed);

enum Typed {
    Real(weir_solver::Factorization<f64>),
    Complex(weir_solver::Factorization<Complex64>),
}

/// Evaluates the same expression for a real or a complex factorization.
macro_rules! with_typed {
    ($factorization:expr, $lu:ident => $body:expr) => {
        match &$factorization.0 {
            Typed::Real($lu) => $body,
            Typed::Complex($lu) => $body,
        }
    };
}

#[pymethods]
impl Factorization {
    /// Solves for the columns that `b` holds one after another. Returns the solutions in the same
    /// layout.
    fn solve<'py>(
        &self,
        b: &Bound<'py, PyAny>,
        transposed: bool,
        refine: &str,
    ) -> PyResult<Bound<'py, PyAny>> {
        let options =
            SolveOptions { orientation: orientation(transposed), refine: parse_refine(refine)? };
        let (x, _) = with_typed!(self, lu => {
            require_workspace(lu, b)?;
            solve_into_new(b, |b, x, cancel| lu.solve_with(b, x, options, cancel))?
        });
        Ok(x)
    }

    /// Returns both parts of the sign of the determinant, and the logarithm of its modulus.
    fn slogdet(&self, py: Python<'_>) -> PyResult<(f64, f64, f64)> {
        with_typed!(self, lu => call::run(py, |cancel| lu.slogdet_with(cancel)).map(sign_and_logarithm))
    }

    /// Returns the values, the column indices and the row pointers of the matrix.
    fn csr_arrays<'py>(&self, py: Python<'py>) -> [Bound<'py, PyAny>; 3] {
        with_typed!(self, lu => compressed_arrays(py, lu.to_matrix()))
    }

    /// Returns the numbers of positive and of negative eigenvalues.
    fn inertia(&self, py: Python<'_>) -> PyResult<(usize, usize)> {
        let inertia = with_typed!(self, lu => {
            memory::limit(py, None, size(lu), Reserve::DROP_IN)?;
            call::run(py, |cancel| lu.inertia_with(cancel))?
        });
        Ok((inertia.positive, inertia.negative))
    }

    fn inverse_diagonal<'py>(
        &self,
        allows_slow: bool,
        options: &Bound<'py, PyDict>,
    ) -> PyResult<Bound<'py, PyAny>> {
        let py = options.py();
        with_typed!(self, lu => {
            let options = inversion_options(lu, allows_slow, options)?;
            let diagonal = call::run(py, |cancel| lu.inverse_diagonal_with(options, cancel))?;
            Ok(PyArray1::from_vec(py, diagonal.values).into_any())
        })
    }

    /// Returns the entries of the inverse at the positions `rows` and `cols`.
    fn inverse_entries<'py>(
        &self,
        rows: PyReadonlyArray1<'py, u32>,
        cols: PyReadonlyArray1<'py, u32>,
        allows_slow: bool,
        options: &Bound<'py, PyDict>,
    ) -> PyResult<Bound<'py, PyAny>> {
        let py = options.py();
        memory::require(POSITION_BYTES * rows.len()?)?;
        let rows = arrays::elements(&rows)?;
        let cols = arrays::elements(&cols)?;
        let positions = Vec::from_iter(rows.iter().copied().zip(cols.iter().copied()));

        with_typed!(self, lu => {
            let options = inversion_options(lu, allows_slow, options)?;
            let entries = call::run(py, |cancel| lu.inverse_entries(&positions, options, cancel))?;
            Ok(PyArray1::from_vec(py, entries.values).into_any())
        })
    }

    /// Returns the CSR arrays of the inverse or of its transpose, on the pattern of the matrix.
    fn selected_inverse<'py>(
        &self,
        transposed: bool,
        allows_slow: bool,
        options: &Bound<'py, PyDict>,
    ) -> PyResult<[Bound<'py, PyAny>; 3]> {
        let py = options.py();
        with_typed!(self, lu => {
            let options = inversion_options(lu, allows_slow, options)?;
            let invert = |cancel: &CancelToken| {
                Ok(lu.selected_inverse_with(orientation(transposed), options, cancel)?.to_matrix())
            };
            Ok(compressed_arrays(py, call::run(py, invert)?))
        })
    }
}

fn fallback(allows_slow: bool) -> Fallback {
    if allows_slow { Fallback::AnySolves } else { Fallback::QuickSolves }
}

/// Returns the options of an inversion, whose factor is already in memory.
fn inversion_options<T>(
    lu: &weir_solver::Factorization<T>,
    allows_slow: bool,
    given: &Bound<'_, PyDict>,
) -> PyResult<InversionOptions> {
    // The limit of an inversion includes the factor, which has its memory already.
    let requested = options::requested_memory(given)?;
    let additional = requested.map(|bytes| bytes.saturating_sub(lu.memory_bytes()));
    let additional = memory::limit(given.py(), additional, size(lu), Reserve::DROP_IN)?;
    let total = additional.saturating_add(lu.memory_bytes());

    Ok(InversionOptions {
        fallback: fallback(allows_slow),
        max_memory_bytes: Some(total.min(requested.unwrap_or(u64::MAX))),
    })
}

/// Returns the size of the matrix, or of its real form.
fn size<T>(lu: &weir_solver::Factorization<T>) -> Size {
    let parts = size_of::<T>() / size_of::<f64>();
    Size { order: parts * lu.order(), entries: parts * parts * lu.nonzeros() }
}

fn orientation(transposed: bool) -> Orientation {
    if transposed { Orientation::Transposed } else { Orientation::Normal }
}

/// Returns the values, the indices and the pointers of a CSR or CSC matrix.
fn compressed_arrays<'py, T: Element, P: SpIndex + Element>(
    py: Python<'py>,
    matrix: CsMatI<T, u32, P>,
) -> [Bound<'py, PyAny>; 3] {
    let (pointers, indices, values) = matrix.into_raw_storage();
    [
        PyArray1::from_vec(py, values).into_any(),
        PyArray1::from_vec(py, indices).into_any(),
        PyArray1::from_vec(py, pointers).into_any(),
    ]
}

/// Returns both parts of the sign of the determinant of `a`, and the logarithm of its modulus.
#[pyfunction]
pub(crate) fn slogdet(
    a: &Bound<'_, PyAny>,
    options: &Bound<'_, PyDict>,
) -> PyResult<(f64, f64, f64)> {
    if is_complex(a)? { slogdet_as::<Complex64>(a, options) } else { slogdet_as::<f64>(a, options) }
}

fn slogdet_as<T: Scalar + Element + Into<Complex64>>(
    a: &Bound<'_, PyAny>,
    options: &Bound<'_, PyDict>,
) -> PyResult<(f64, f64, f64)> {
    let options = options::from_dict(options, arrays::size::<T>(a)?, Reserve::DROP_IN)?;
    arrays::with_matrix::<T, _>(a, |matrix| {
        call::run(a.py(), |cancel| weir_solver::slogdet_with(matrix, &options, cancel))
            .map(sign_and_logarithm)
    })
}

fn sign_and_logarithm<T: Into<Complex64>>(determinant: LogDeterminant<T>) -> (f64, f64, f64) {
    let sign = determinant.sign.into();
    (sign.re, sign.im, determinant.log_abs)
}

/// Raises an exception unless a solve with `lu` has room for the right-hand sides `b`.
fn require_workspace<T: Scalar>(
    lu: &weir_solver::Factorization<T>,
    b: &Bound<'_, PyAny>,
) -> PyResult<()> {
    let Size { order, entries } = size(lu);
    if !lu.is_iterative() {
        return memory::require_vectors(order);
    }
    // An iteration collects its solutions, and then copies them.
    let entries = entries + size_of::<T>() / size_of::<f64>() * b.len()? / 2;
    memory::limit(b.py(), None, Size { order, entries }, Reserve::DROP_IN).map(drop)
}

/// Lets `solve` write the solutions for `b` to a new array.
fn solve_into_new<'py, T: Scalar + Element, R: Send>(
    b: &Bound<'py, PyAny>,
    solve: impl FnOnce(&[T], &mut [T], &CancelToken) -> Result<R, Error> + Send,
) -> PyResult<(Bound<'py, PyAny>, R)> {
    let py = b.py();
    let b: PyReadonlyArray1<T> = b.extract()?;
    let b = &*arrays::elements(&b)?;
    memory::require(size_of_val(b))?;
    // SAFETY: any bits are a valid `T`, and `x` is returned only after `solve` has written every entry.
    // Zeros would cost a tenth of a solve for many columns.
    let x = unsafe { PyArray1::<T>::new(py, b.len(), false) };
    // SAFETY: nothing else refers to the new array.
    let entries = unsafe { x.as_slice_mut()? };
    let result = call::run(py, |cancel| solve(b, entries, cancel))?;
    Ok((x.into_any(), result))
}

fn is_complex(a: &Bound<'_, PyAny>) -> PyResult<bool> {
    Ok(a.getattr(intern!(a.py(), "data"))?.is_instance_of::<PyArray1<Complex64>>())
}

fn parse_refine(name: &str) -> PyResult<Refine> {
    match name {
        "auto" => Ok(Refine::Auto),
        "lenient" => Ok(Refine::Lenient),
        "extra" => Ok(Refine::Extra),
        "none" => Ok(Refine::None),
        _ => Err(PyValueError::new_err(format!("unknown refinement `{name}`"))),
    }
}

/// Returns the largest relative error bound of the columns that are not exact.
pub(crate) fn largest_relative_error<T>(solution: &BlockSolution<T>) -> f64 {
    let inexact = solution.error_bounds.iter().filter(|bound| bound.absolute > 0.0);
    inexact.map(|bound| bound.relative.unwrap_or(f64::INFINITY)).fold(0.0, f64::max)
}
