//! Cancellation of a solver call by Ctrl-C, or by another thread.
//!
//! Python runs signal handlers between bytecodes, so it cannot interrupt a factorization. For the
//! duration of a call on the main thread, SIGINT therefore goes to a handler that cancels the
//! call's token and then passes the signal on to Python. This costs two system calls, and no
//! thread. If the program has its own SIGINT handler, which may not want the call to end, nothing
//! is installed, and that handler runs when the call returns.

use std::cell::RefCell;
use std::sync::OnceLock;

use pyo3::prelude::*;
use pyo3::sync::PyOnceLock;
use weir_solver::CancelToken;

use crate::threads;

/// The token of the main thread's current call.
static MAIN_TOKEN: OnceLock<CancelToken> = OnceLock::new();

thread_local! {
    /// The token of the [`Cancellation`] under which this thread runs.
    static THREAD_TOKEN: RefCell<Option<CancelToken>> = const { RefCell::new(None) };
}

/// Lets one thread cancel the solver calls of another, which Ctrl-C does not reach.
#[pyclass(frozen, module = "weir._native")]
pub struct Cancellation(CancelToken);

#[pymethods]
impl Cancellation {
    #[new]
    fn new() -> Self {
        Self(CancelToken::new())
    }

    /// Calls `action`. Once `cancel` has been called, its solves raise `WeirError`.
    fn run<'py>(&self, action: &Bound<'py, PyAny>) -> PyResult<Bound<'py, PyAny>> {
        let outer = THREAD_TOKEN.replace(Some(self.0.clone()));
        let result = action.call0();
        THREAD_TOKEN.set(outer);
        result
    }

    fn cancel(&self) {
        self.0.cancel();
    }
}

/// The cancel token of one call. Dropping it restores Python's signal handler.
pub(crate) struct Interrupt {
    token: CancelToken,
    replaced: Option<signal::Action>,
}

impl Interrupt {
    /// Starts to watch for Ctrl-C, if it would raise `KeyboardInterrupt` in this thread.
    pub(crate) fn watch(py: Python<'_>) -> PyResult<Self> {
        if !threads::is_main_thread() || !has_default_handler(py)? {
            let token = THREAD_TOKEN.with_borrow(Clone::clone).unwrap_or_default();
            return Ok(Self { token, replaced: None });
        }
        let token = MAIN_TOKEN.get_or_init(CancelToken::new).clone();
        token.reset();
        let interrupt = Self { token, replaced: Some(signal::install_handler()) };
        // A signal that arrived before the handler was installed has not cancelled the token.
        py.check_signals()?;
        Ok(interrupt)
    }

    pub(crate) fn token(&self) -> &CancelToken {
        &self.token
    }
}

impl Drop for Interrupt {
    fn drop(&mut self) {
        if let Some(replaced) = &self.replaced {
            signal::restore(replaced);
        }
    }
}

fn has_default_handler(py: Python<'_>) -> PyResult<bool> {
    // `signal.getsignal` wraps this function in an enum conversion that takes microseconds.
    static GET_HANDLER: PyOnceLock<Py<PyAny>> = PyOnceLock::new();
    static DEFAULT_HANDLER: PyOnceLock<Py<PyAny>> = PyOnceLock::new();
    let handler = GET_HANDLER.import(py, "_signal", "getsignal")?.call1((libc::SIGINT,))?;
    Ok(handler.is(DEFAULT_HANDLER.import(py, "signal", "default_int_handler")?))
}

#[cfg(unix)]
mod signal {
    pub(crate) type Action = libc::sigaction;

    /// Installs [`super::handle_interrupt`], and returns the action that it replaces.
    pub(crate) fn install_handler() -> Action {
        // SAFETY: all zeros is a valid `sigaction`, and the handler is async-signal-safe.
        unsafe {
            let (mut action, mut replaced): (Action, Action) = std::mem::zeroed();
            action.sa_sigaction = super::handle_interrupt as extern "C" fn(libc::c_int) as usize;
            action.sa_flags = libc::SA_ONSTACK;
            libc::sigaction(libc::SIGINT, &action, &mut replaced);
            replaced
        }
    }

    pub(crate) fn restore(replaced: &Action) {
        // SAFETY: `replaced` was returned by `sigaction` for the same signal.
        unsafe { libc::sigaction(libc::SIGINT, replaced, std::ptr::null_mut()) };
    }
}

#[cfg(windows)]
mod signal {
    pub(crate) type Action = libc::sighandler_t;

    /// Installs [`super::handle_interrupt`], and returns the handler that it replaces.
    pub(crate) fn install_handler() -> Action {
        extern "C" fn handle(signal: libc::c_int) {
            // The C runtime has reset the handler, so a second Ctrl-C would end the process.
            install_handler();
            super::handle_interrupt(signal);
        }
        // SAFETY: the handler can run on any thread.
        unsafe { libc::signal(libc::SIGINT, handle as extern "C" fn(libc::c_int) as Action) }
    }

    pub(crate) fn restore(replaced: &Action) {
        // SAFETY: `replaced` was returned by `signal` for the same signal.
        unsafe { libc::signal(libc::SIGINT, *replaced) };
    }
}

extern "C" fn handle_interrupt(_signal: libc::c_int) {
    // SAFETY: Python documents this function as async-signal-safe, and it needs no GIL.
    unsafe { pyo3::ffi::PyErr_SetInterrupt() };
    if let Some(token) = MAIN_TOKEN.get() {
        token.cancel();
    }
}
