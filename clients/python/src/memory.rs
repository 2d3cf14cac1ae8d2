//! The memory policy of [`weir_memory`], with Python's exceptions.

use pyo3::exceptions::PyMemoryError;
use pyo3::prelude::*;
use weir_memory::Shortage;
use weir_solver::ErrorKind;

pub(crate) use weir_memory::{Reserve, Size, cache_limit, max_threads};

use crate::error;

/// Works like [`weir_memory::limit`], and raises `SolveError`.
pub(crate) fn limit(
    py: Python<'_>,
    requested: Option<u64>,
    size: Size,
    reserve: Reserve,
) -> PyResult<u64> {
    let hint = "free some memory, for example with weir.config.clear_cache(), or raise the limit of the process";
    weir_memory::limit(requested, size, reserve).map_err(|shortage| {
        error::new(
            py,
            "SolveError",
            &shortage.to_string(),
            ErrorKind::MemoryBudget.code(),
            Some(hint),
        )
    })
}

/// Raises `MemoryError` unless there is room for the workspace of a solve with so many unknowns.
pub(crate) fn require_vectors(order: usize) -> PyResult<()> {
    weir_memory::require_vectors(order).map_err(memory_error)
}

/// Raises `MemoryError` unless a result of so many `bytes` can be allocated.
pub(crate) fn require(bytes: usize) -> PyResult<()> {
    weir_memory::require(bytes).map_err(memory_error)
}

/// Returns the limit of an empty cache, in bytes.
#[pyfunction]
pub(crate) fn default_cache_limit() -> u64 {
    weir_memory::default_cache_limit()
}

fn memory_error(shortage: Shortage) -> PyErr {
    PyMemoryError::new_err(format!("{shortage}; free some memory, or split the call into several"))
}
