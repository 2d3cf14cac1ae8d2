//! The one way in which the module calls the solver.

use std::panic::{AssertUnwindSafe, catch_unwind};

use pyo3::prelude::*;
use weir_solver::{CancelToken, Error};

use crate::interrupt::Interrupt;
use crate::{error, threads};

/// Runs `work` with the GIL released, and passes it a token that Ctrl-C cancels.
///
/// # Errors
/// Raises `KeyboardInterrupt` after Ctrl-C, the typed exception for a solver error, or `WeirError`
/// for a panic.
pub(crate) fn run<T: Send>(
    py: Python<'_>,
    work: impl FnOnce(&CancelToken) -> Result<T, Error> + Send,
) -> PyResult<T> {
    let interrupt = Interrupt::watch(py)?;
    let cancel = interrupt.token();
    let result = threads::run(py, || catch_unwind(AssertUnwindSafe(|| work(cancel))));
    drop(interrupt);
    py.check_signals()?;
    match result {
        Ok(result) => result.map_err(|error| error::exception(py, &error)),
        Err(payload) => Err(error::from_panic(py, &*payload)),
    }
}
