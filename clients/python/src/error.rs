//! Conversion of solver errors and panics to the exceptions of `weir._errors`.

use std::any::Any;

use pyo3::prelude::*;
use weir_solver::advanced::Diagnosis;
use weir_solver::{Error, ErrorKind};

/// Returns the exception for a solver error, with its code as `reason` and its `hint`.
pub(crate) fn exception(py: Python<'_>, error: &Error) -> PyErr {
    if let Diagnosis::Network(cause) = error.diagnosis()
        && cause.is_unknown_name
    {
        let exception = new(py, "UnknownName", &error.to_string(), "unknown_name", error.hint());
        let failure = exception.value(py).setattr("closest", cause.closest.as_deref()).err();
        return failure.unwrap_or(exception);
    }

    let (class, reason) = match error.kind() {
        kind if error.failed_row().is_some() => ("NotPositiveDefinite", kind.code()),
        // The reasons of invalid input are those that the server reports.
        ErrorKind::InvalidSystem => ("InvalidSystem", "invalid_system"),
        ErrorKind::InvalidUpdate => ("InvalidSystem", "invalid_costs"),
        ErrorKind::InvalidOptions => ("InvalidOption", "invalid_request"),
        kind @ (ErrorKind::UnsuitableMethod
        | ErrorKind::UnsuitablePreconditioner
        | ErrorKind::Inconsistent
        | ErrorKind::Singular
        | ErrorKind::IterationLimit
        | ErrorKind::Breakdown
        | ErrorKind::Indefinite
        | ErrorKind::Diverged
        | ErrorKind::Stagnated
        | ErrorKind::PrecisionLimit
        | ErrorKind::MemoryBudget) => ("SolveError", kind.code()),
        kind @ (ErrorKind::Corrupted | ErrorKind::Cancelled) => ("WeirError", kind.code()),
    };
    let exception = new(py, class, &error.to_string(), reason, error.hint());
    match error.failed_row().map(|row| exception.value(py).setattr("row", row)) {
        Some(Err(failure)) => failure,
        Some(Ok(())) | None => exception,
    }
}

/// Returns the `WeirError` for the payload of a panic.
pub(crate) fn from_panic(py: Python<'_>, payload: &(dyn Any + Send)) -> PyErr {
    let cause = panic_cause(payload);
    let hint = "this is a bug in weir; please report it with the system that causes it";
    new(py, "WeirError", &format!("the solver panicked: {cause}"), "internal_error", Some(hint))
}

/// Returns the message in the payload of a panic.
pub(crate) fn panic_cause(payload: &(dyn Any + Send)) -> &str {
    (payload.downcast_ref::<String>().map(String::as_str))
        .or_else(|| payload.downcast_ref::<&str>().copied())
        .unwrap_or("unknown cause")
}

/// Creates an exception of `class`, a subclass of `WeirError` in `weir._errors`.
pub(crate) fn new(
    py: Python<'_>,
    class: &str,
    message: &str,
    reason: &str,
    hint: Option<&str>,
) -> PyErr {
    py.import("weir._errors")
        .and_then(|errors| errors.call_method1(class, (message, reason, hint)))
        .map_or_else(|error| error, PyErr::from_value)
}
