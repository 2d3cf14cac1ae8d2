//! The threads on which the solver runs, before and after `fork`.
//!
//! A call runs on its caller's thread, and its parallel parts on a pool that starts when one is first
//! needed. If no thread can start, the caller runs those too.

use std::num::NonZero;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::sync::atomic::{AtomicBool, AtomicPtr, AtomicUsize};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::{env, ptr, thread};

use pyo3::prelude::*;
use rayon::{ThreadPool, ThreadPoolBuilder};
use weir_solver::advanced;

use crate::memory;

/// The environment variables that set the number of threads. The first takes precedence.
const VARIABLES: [&str; 2] = ["RAYON_NUM_THREADS", "OMP_NUM_THREADS"];

const MAX_THREADS: usize = 1_024;

static MAIN_THREAD: AtomicUsize = AtomicUsize::new(0);
static IS_FORKED: AtomicBool = AtomicBool::new(false);
/// The number of threads that the program has set, or 0.
static REQUESTED_COUNT: AtomicUsize = AtomicUsize::new(0);
/// The number of threads otherwise. It is 0 until the first call, so that a program can still set a variable.
static DEFAULT_COUNT: AtomicUsize = AtomicUsize::new(0);
/// Whether the next call from Python determines that number again. Until then, XLA's calls use the old one.
static IS_DEFAULT_STALE: AtomicBool = AtomicBool::new(false);
/// A forked process would inherit the pool without its threads.
static POOL: ProcessLocal<Option<Arc<ThreadPool>>> = ProcessLocal::new();

/// A static value behind a lock. A forked process abandons it, because it may inherit the lock while it is held.
pub(crate) struct ProcessLocal<T>(AtomicPtr<Mutex<T>>);

impl<T: Default + Send> ProcessLocal<T> {
    pub(crate) const fn new() -> Self {
        Self(AtomicPtr::new(ptr::null_mut()))
    }

    /// Locks the value, which is the default on the first use in a process.
    pub(crate) fn lock(&self) -> MutexGuard<'_, T> {
        if self.0.load(Acquire).is_null() {
            // If another thread is faster, this one leaks a few bytes.
            let created = Box::into_raw(Box::default());
            let _ = self.0.compare_exchange(ptr::null_mut(), created, Release, Relaxed);
        }

        // SAFETY: the pointer is set and never freed. Only `fork` clears it, in a process without this thread.
        unsafe { &*self.0.load(Acquire) }.lock().unwrap_or_else(PoisonError::into_inner)
    }

    #[cfg(unix)]
    fn abandon(&self) {
        self.0.store(ptr::null_mut(), Relaxed);
    }
}

/// Records Python's main thread, and registers the handler for `fork`.
pub(crate) fn initialize(py: Python<'_>) -> PyResult<()> {
    let main_thread = py.import("threading")?.call_method0("main_thread")?;
    MAIN_THREAD.store(main_thread.getattr("ident")?.extract()?, Relaxed);
    // SAFETY: the handler only stores to atomics.
    #[cfg(unix)]
    if let code @ 1.. = unsafe { libc::pthread_atfork(None, None, Some(reset_in_child)) } {
        return Err(std::io::Error::from_raw_os_error(code).into());
    }
    Ok(())
}

/// Returns whether this is the thread in which Python runs signal handlers.
pub(crate) fn is_main_thread() -> bool {
    current_thread() == MAIN_THREAD.load(Relaxed)
}

/// Sets the number of threads. 0 restores the default.
#[pyfunction]
pub(crate) fn set_num_threads(count: usize) {
    REQUESTED_COUNT.store(count, Relaxed);
    IS_DEFAULT_STALE.store(true, Relaxed);
}

/// Returns the number of threads.
#[pyfunction]
pub(crate) fn get_num_threads(py: Python<'_>) -> usize {
    refresh_default_count(py);
    count()
}

/// Determines the default number of threads if it is unknown or stale. It needs the GIL, so that Python does not
/// change the environment meanwhile.
fn refresh_default_count(_py: Python<'_>) {
    if IS_DEFAULT_STALE.swap(false, Relaxed) || DEFAULT_COUNT.load(Relaxed) == 0 {
        DEFAULT_COUNT.store(default_count(), Relaxed);
    }
}

/// Runs `work` without the GIL and without floating-point traps, and its parallel parts on the pool.
pub(crate) fn run<T: Send>(py: Python<'_>, work: impl FnOnce() -> T + Send) -> T {
    refresh_default_count(py);
    py.detach(|| run_detached(work))
}

/// Works like [`run`] on a thread that does not hold the GIL. It uses one thread if Python has never called
/// [`run`], [`get_num_threads`] or [`set_num_threads`] in this process.
pub(crate) fn run_detached<T>(work: impl FnOnce() -> T) -> T {
    advanced::with_masked_traps(|| advanced::with_thread_pool(pool, work))
}

fn count() -> usize {
    match REQUESTED_COUNT.load(Relaxed) {
        0 => DEFAULT_COUNT.load(Relaxed).min(MAX_THREADS),
        count => count.min(MAX_THREADS),
    }
}

fn default_count() -> usize {
    if let Some(count) = VARIABLES.into_iter().find_map(count_in_variable) {
        return count.get();
    }
    // A forked process is typically one of many workers.
    if IS_FORKED.load(Relaxed) {
        return 1;
    }
    thread::available_parallelism().map_or(1, NonZero::get)
}

fn count_in_variable(name: &str) -> Option<NonZero<usize>> {
    let value = env::var(name).ok()?;
    // OpenMP takes a list, with a number for each level of nesting.
    let outermost = value.split(',').next()?;
    outermost.trim().parse().ok()
}

fn pool() -> Option<Arc<ThreadPool>> {
    let count = count().min(memory::max_threads());
    if count <= 1 {
        return None;
    }
    let mut pool = POOL.lock();
    if pool.as_ref().is_none_or(|pool| pool.current_num_threads() != count) {
        *pool = ThreadPoolBuilder::new()
            .num_threads(count)
            .start_handler(|_| advanced::reset_float_environment())
            .build()
            .ok()
            .map(Arc::new);
    }
    pool.clone()
}

#[cfg(unix)]
extern "C" fn reset_in_child() {
    MAIN_THREAD.store(current_thread(), Relaxed);
    IS_FORKED.store(true, Relaxed);
    DEFAULT_COUNT.store(0, Relaxed);
    POOL.abandon();
    crate::factorization::CURRENT_CACHE.abandon();
}

/// Returns the value of Python's `threading.get_ident()`.
#[cfg(unix)]
fn current_thread() -> usize {
    // SAFETY: `pthread_self` has no preconditions.
    unsafe { libc::pthread_self() as usize }
}

#[cfg(windows)]
fn current_thread() -> usize {
    #[link(name = "kernel32")]
    unsafe extern "system" {
        safe fn GetCurrentThreadId() -> u32;
    }
    GetCurrentThreadId() as usize
}
