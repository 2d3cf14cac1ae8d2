//! Conversion of the options that `weir._solve.build_options` returns.

use std::fmt::Display;
use std::str::FromStr;

use pyo3::prelude::*;
use pyo3::types::PyDict;
use weir_solver::Options;

use crate::{error, memory};

/// Returns the options for a matrix of this `size`. The solver checks their ranges.
pub(crate) fn from_dict(
    given: &Bound<'_, PyDict>,
    size: memory::Size,
    reserve: memory::Reserve,
) -> PyResult<Options> {
    let default = Options::default();
    Ok(Options {
        method: name(given, "method")?.unwrap_or(default.method),
        preconditioner: name(given, "preconditioner")?,
        tolerance: float(given, "tolerance")?.unwrap_or(default.tolerance),
        update_tolerance: float(given, "update_tolerance")?.unwrap_or(default.update_tolerance),
        max_iterations: count(given, "max_iterations")?.unwrap_or(default.max_iterations),
        damping: float(given, "damping")?.unwrap_or(default.damping),
        restart: count(given, "restart")?.map_or(default.restart, |restart| restart as usize),
        max_memory_bytes: memory::limit(given.py(), requested_memory(given)?, size, reserve)?,
        ..default
    })
}

pub(crate) fn requested_memory(given: &Bound<'_, PyDict>) -> PyResult<Option<u64>> {
    count(given, "max_memory_bytes")
}

fn name<T: FromStr<Err: Display>>(given: &Bound<'_, PyDict>, key: &str) -> PyResult<Option<T>> {
    let Some(value) = given.get_item(key)? else { return Ok(None) };
    value.to_string().parse().map(Some).map_err(|problem| invalid(given.py(), key, problem))
}

fn float(given: &Bound<'_, PyDict>, key: &str) -> PyResult<Option<f64>> {
    given.get_item(key)?.map(|value| value.extract()).transpose()
}

fn count(given: &Bound<'_, PyDict>, key: &str) -> PyResult<Option<u64>> {
    let Some(value) = given.get_item(key)? else { return Ok(None) };
    value.extract().map(Some).map_err(|_| {
        invalid(given.py(), key, format!("expected an integer from 1 to 2⁶⁴ − 1, found {value}"))
    })
}

fn invalid(py: Python<'_>, key: &str, problem: impl Display) -> PyErr {
    error::new(py, "InvalidOption", &format!("{key}: {problem}"), "invalid_request", None)
}
