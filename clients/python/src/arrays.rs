//! Conversion of NumPy arrays and SciPy matrices to the solver's input types.

use std::borrow::Cow;

use numpy::{Element, PyArray1, PyArrayMethods, PyReadonlyArray1, PyUntypedArrayMethods};
use pyo3::exceptions::PyTypeError;
use pyo3::intern;
use pyo3::prelude::*;
use weir_solver::{Matrix, MatrixRef, Scalar};

use crate::memory::Size;

/// The arrays of a square SciPy matrix in CSR or CSC format. The solver validates their contents.
struct Compressed<'py, T: Element> {
    n: usize,
    layout: Layout,
    /// The pointers and the indices.
    structure: Structure<'py>,
    values: PyReadonlyArray1<'py, T>,
}

enum Layout {
    Rows,
    Columns,
}

enum Structure<'py> {
    Narrow([PyReadonlyArray1<'py, i32>; 2]),
    Wide([PyReadonlyArray1<'py, i64>; 2]),
}

/// Evaluates `$body` with the `$pointers` and the `$indices` of a matrix as slices.
macro_rules! with_structure {
    ($matrix:expr, $pointers:ident, $indices:ident => $body:expr) => {
        match &$matrix.structure {
            Structure::Narrow([pointers, indices]) => {
                let $pointers = &*elements(pointers)?;
                let $indices = &*elements(indices)?;
                $body
            }
            Structure::Wide([pointers, indices]) => {
                let $pointers = &*elements(pointers)?;
                let $indices = &*elements(indices)?;
                $body
            }
        }
    };
}

impl<'py, T: Element> Compressed<'py, T> {
    fn of(a: &Bound<'py, PyAny>) -> PyResult<Self> {
        let py = a.py();
        let (n, _): (usize, usize) = a.getattr(intern!(py, "shape"))?.extract()?;
        let format = a.getattr(intern!(py, "format"))?;
        let layout = match format.extract()? {
            "csr" => Layout::Rows,
            "csc" => Layout::Columns,
            other => {
                return Err(PyTypeError::new_err(format!("expected CSR or CSC, found {other}")));
            }
        };
        let pointers = a.getattr(intern!(py, "indptr"))?;
        let indices = a.getattr(intern!(py, "indices"))?;
        let structure = match (pointers.cast::<PyArray1<i32>>(), indices.cast::<PyArray1<i32>>()) {
            (Ok(pointers), Ok(indices)) => {
                Structure::Narrow([pointers.try_readonly()?, indices.try_readonly()?])
            }
            _ => Structure::Wide([as_int64(&pointers)?, as_int64(&indices)?]),
        };
        Ok(Self { n, layout, structure, values: a.getattr(intern!(py, "data"))?.extract()? })
    }
}

/// Copies a square SciPy matrix in CSR or CSC format with `float64` values.
pub(crate) fn matrix(a: &Bound<'_, PyAny>) -> PyResult<Matrix> {
    let a = Compressed::of(a)?;
    let values = vector(&a.values)?;
    with_structure!(a, pointers, indices => {
        let pointers = pointers.iter().copied();
        let indices = indices.iter().copied();
        Ok(match a.layout {
            Layout::Rows => Matrix::from_csr(a.n, pointers, indices, values),
            Layout::Columns => Matrix::from_csc(a.n, pointers, indices, values),
        })
    })
}

/// Returns the size of such a matrix, or of its real form if `T` is complex. An iteration needs that.
pub(crate) fn size<T>(a: &Bound<'_, PyAny>) -> PyResult<Size> {
    let parts = size_of::<T>() / size_of::<f64>();
    let pointers = a.getattr(intern!(a.py(), "indptr"))?.len()?;
    let entries = a.getattr(intern!(a.py(), "data"))?.len()?;
    Ok(Size { order: parts * pointers.saturating_sub(1), entries: parts * parts * entries })
}

/// Calls `borrow` with the arrays of such a matrix, whose values have the type `T`.
pub(crate) fn with_matrix<T: Scalar + Element, R>(
    a: &Bound<'_, PyAny>,
    borrow: impl FnOnce(MatrixRef<T>) -> PyResult<R>,
) -> PyResult<R> {
    let a = Compressed::of(a)?;
    let values = &*elements(&a.values)?;
    with_structure!(a, pointers, indices => borrow(match a.layout {
        Layout::Rows => MatrixRef::from_csr(a.n, pointers, indices, values),
        Layout::Columns => MatrixRef::from_csc(a.n, pointers, indices, values),
    }))
}

/// Returns the elements of an array, which are copied unless they are contiguous and aligned.
///
/// Use this instead of `as_array`, which misreads an array whose stride is not a multiple of its
/// item size, such as a field of a structured array.
pub(crate) fn elements<'a, T: Element + Copy>(
    array: &'a PyReadonlyArray1<'_, T>,
) -> PyResult<Cow<'a, [T]>> {
    if let Ok(elements) = array.as_slice() {
        return Ok(Cow::Borrowed(elements));
    }
    let copy = PyArray1::<T>::zeros(array.py(), array.len(), false);
    array.copy_to(&copy)?;
    Ok(Cow::Owned(copy.to_vec()?))
}

/// Copies a one-dimensional array.
pub(crate) fn vector(array: &PyReadonlyArray1<'_, f64>) -> PyResult<Vec<f64>> {
    Ok(elements(array)?.into_owned())
}

/// Copies indices that are known to be non-negative.
pub(crate) fn indices(array: &PyReadonlyArray1<'_, i64>) -> PyResult<Vec<usize>> {
    Ok(elements(array)?.iter().map(|&index| index as usize).collect())
}

fn as_int64<'py>(array: &Bound<'py, PyAny>) -> PyResult<PyReadonlyArray1<'py, i64>> {
    match array.extract() {
        Ok(array) => Ok(array),
        Err(_) => Ok(array.call_method1("astype", ("int64",))?.extract()?),
    }
}
