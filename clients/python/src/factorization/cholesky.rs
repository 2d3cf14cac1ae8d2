//! The factorization behind `cholesky`.

use numpy::{PyArray1, PyReadonlyArray1};
use pyo3::prelude::*;
use weir_solver::EliminationOrder;

use super::{Factorization, Typed, compressed_arrays, orientation, solve_into_new};
use crate::{arrays, call, memory};

/// A Cholesky factorization. It is immutable, so threads share it without a lock.
#[pyclass(frozen, module = "weir._native")]
pub struct Cholesky(pub(super) weir_solver::Cholesky);

#[pymethods]
impl Cholesky {
    /// Returns the object that solves with `A` and inverts it. It shares the factor.
    fn factorization(&self) -> Factorization {
        Factorization(Typed::Real(weir_solver::Factorization::clone(&self.0)))
    }

    fn permutation<'py>(&self, py: Python<'py>) -> Bound<'py, PyArray1<u32>> {
        PyArray1::from_slice(py, self.0.permutation())
    }

    /// Returns the CSC arrays of `L`.
    fn lower_arrays<'py>(&self, py: Python<'py>) -> PyResult<[Bound<'py, PyAny>; 3]> {
        // The factor has at least 8 bytes per entry, and its copy 16 until the indices are converted.
        memory::require(2 * self.0.memory_bytes() as usize)?;
        Ok(compressed_arrays(py, call::run(py, |_| self.0.to_lower())?))
    }

    fn logdet(&self, py: Python<'_>) -> PyResult<f64> {
        call::run(py, |_| self.0.logdet())
    }

    /// Solves with `L` or `Lᵀ` for the columns that `b` holds one after another.
    fn solve_lower<'py>(
        &self,
        b: &Bound<'py, PyAny>,
        transposed: bool,
    ) -> PyResult<Bound<'py, PyAny>> {
        memory::require_vectors(self.0.order())?;
        let orientation = orientation(transposed);
        let (x, ()) =
            solve_into_new(b, |b, x, cancel| self.0.solve_lower(b, x, orientation, cancel))?;
        Ok(x)
    }

    fn sample<'py>(&self, z: &Bound<'py, PyAny>) -> PyResult<Bound<'py, PyAny>> {
        memory::require_vectors(self.0.order())?;
        let (x, ()) = solve_into_new(z, |z, x, cancel| self.0.sample(z, x, cancel))?;
        Ok(x)
    }
}

/// Converts "auto", "natural", or an array of `uint32`.
pub(super) fn elimination_order(ordering: &Bound<'_, PyAny>) -> PyResult<EliminationOrder> {
    Ok(match ordering.extract::<&str>() {
        Ok("auto") => EliminationOrder::Auto,
        Ok("natural") => EliminationOrder::Natural,
        _ => {
            let permutation: PyReadonlyArray1<u32> = ordering.extract()?;
            EliminationOrder::Given(arrays::elements(&permutation)?.into())
        }
    })
}
