//! The threads on which the solver runs, before and after `fork`.
//!
//! A call normally runs on its caller's thread, and its parallel parts on rayon's global pool. A
//! child process inherits that pool without its threads, so a parallel part would wait forever. If
//! the parent has called the solver, the child's main thread therefore runs all parts itself, as
//! suits a worker process, and its other threads share a new pool.

use std::ptr;
use std::sync::atomic::Ordering::{AcqRel, Acquire, Relaxed};
use std::sync::atomic::{AtomicBool, AtomicPtr, AtomicUsize};

use pyo3::prelude::*;
use rayon::{ThreadPool, ThreadPoolBuilder};

static MAIN_THREAD: AtomicUsize = AtomicUsize::new(0);
static HAS_RUN: AtomicBool = AtomicBool::new(false);
static IS_GLOBAL_POOL_LOST: AtomicBool = AtomicBool::new(false);
/// The pool that replaces the global one, or null. It has no lock, which `fork` could copy while
/// it is held, and is never freed.
static CHILD_POOL: AtomicPtr<ThreadPool> = AtomicPtr::new(ptr::null_mut());

/// Records Python's main thread, and registers the handler for `fork`.
pub fn initialize(py: Python<'_>) -> PyResult<()> {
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
pub fn is_main_thread() -> bool {
    current_thread() == MAIN_THREAD.load(Relaxed)
}

/// Runs `work` where its parallel parts find a working pool.
pub fn run<T: Send>(work: impl FnOnce() -> T + Send) -> T {
    if !IS_GLOBAL_POOL_LOST.load(Relaxed) {
        HAS_RUN.store(true, Relaxed);
        return work();
    }
    if !is_main_thread() {
        return child_pool().install(work);
    }
    if rayon::current_thread_index().is_none() {
        let pool = ThreadPoolBuilder::new().num_threads(1).use_current_thread().build();
        std::mem::forget(pool.expect("this pool starts no thread"));
    }
    work()
}

fn child_pool() -> &'static ThreadPool {
    if CHILD_POOL.load(Acquire).is_null() {
        let pool = ThreadPoolBuilder::new().build().expect("the process can start threads");
        let pool = Box::into_raw(Box::new(pool));
        if CHILD_POOL.compare_exchange(ptr::null_mut(), pool, AcqRel, Acquire).is_err() {
            // SAFETY: another thread has published its pool first, so this one is not shared.
            drop(unsafe { Box::from_raw(pool) });
        }
    }
    // SAFETY: the pointer is set, and only `fork` clears it, in a process without this thread.
    unsafe { &*CHILD_POOL.load(Acquire) }
}

#[cfg(unix)]
extern "C" fn reset_in_child() {
    MAIN_THREAD.store(current_thread(), Relaxed);
    IS_GLOBAL_POOL_LOST.store(HAS_RUN.load(Relaxed), Relaxed);
    CHILD_POOL.store(ptr::null_mut(), Relaxed);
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
