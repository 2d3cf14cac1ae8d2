//! Conversion of NumPy arrays and SciPy matrices to the solver's input types.

use std::borrow::Cow;
use std::fmt::Display;

use numpy::{Element, PyArray1, PyArrayMethods, PyReadonlyArray1, PyUntypedArrayMethods};
use pyo3::exceptions::PyTypeError;
use pyo3::intern;
use pyo3::prelude::*;
use weir_solver::Matrix;

/// Copies a square SciPy matrix in CSR or CSC format with `float64` values. The solver validates
/// its indices and values.
pub fn matrix(a: &Bound<'_, PyAny>) -> PyResult<Matrix> {
    with_values(a, &a.getattr(intern!(a.py(), "data"))?)
}

/// Copies the part `real` or `imag` of such a matrix with `complex128` values.
pub fn part(a: &Bound<'_, PyAny>, name: &str) -> PyResult<Matrix> {
    with_values(a, &a.getattr(intern!(a.py(), "data"))?.getattr(name)?)
}

fn with_values(a: &Bound<'_, PyAny>, values: &Bound<'_, PyAny>) -> PyResult<Matrix> {
    let py = a.py();
    let (n, _): (usize, usize) = a.getattr(intern!(py, "shape"))?.extract()?;
    let format = a.getattr(intern!(py, "format"))?;
    let layout = match format.extract()? {
        "csr" => Layout::Rows,
        "csc" => Layout::Columns,
        other => return Err(PyTypeError::new_err(format!("expected CSR or CSC, found {other}"))),
    };
    let pointers = a.getattr(intern!(py, "indptr"))?;
    let indices = a.getattr(intern!(py, "indices"))?;
    let values = vector(&values.extract()?)?;
    match (pointers.cast::<PyArray1<i32>>(), indices.cast::<PyArray1<i32>>()) {
        (Ok(pointers), Ok(indices)) => {
            compressed(layout, n, &pointers.try_readonly()?, &indices.try_readonly()?, values)
        }
        _ => compressed(layout, n, &as_int64(&pointers)?, &as_int64(&indices)?, values),
    }
}

/// Returns the elements of an array, which are copied unless they are contiguous and aligned.
///
/// Use this instead of `as_array`, which misreads an array whose stride is not a multiple of its
/// item size, such as a field of a structured array.
pub fn elements<'a, T: Element + Copy>(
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
pub fn vector(array: &PyReadonlyArray1<'_, f64>) -> PyResult<Vec<f64>> {
    Ok(elements(array)?.into_owned())
}

/// Copies indices that are known to be non-negative.
pub fn indices(array: &PyReadonlyArray1<'_, i64>) -> PyResult<Vec<usize>> {
    Ok(elements(array)?.iter().map(|&index| index as usize).collect())
}

#[derive(Clone, Copy)]
enum Layout {
    Rows,
    Columns,
}

fn compressed<I: Element + TryInto<u32> + Copy + Display>(
    layout: Layout,
    n: usize,
    pointers: &PyReadonlyArray1<'_, I>,
    indices: &PyReadonlyArray1<'_, I>,
    values: Vec<f64>,
) -> PyResult<Matrix> {
    let (pointers, indices) = (elements(pointers)?, elements(indices)?);
    let (pointers, indices) = (pointers.iter().copied(), indices.iter().copied());
    Ok(match layout {
        Layout::Rows => Matrix::from_csr(n, pointers, indices, values),
        Layout::Columns => Matrix::from_csc(n, pointers, indices, values),
    })
}

fn as_int64<'py>(array: &Bound<'py, PyAny>) -> PyResult<PyReadonlyArray1<'py, i64>> {
    match array.extract() {
        Ok(array) => Ok(array),
        Err(_) => Ok(array.call_method1("astype", ("int64",))?.extract()?),
    }
}
