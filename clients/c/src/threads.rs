//! The thread pool of the library, before and after `fork`.

use std::ptr;
use std::sync::atomic::AtomicPtr;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::sync::{Arc, Mutex, PoisonError};

use rayon::{ThreadPool, ThreadPoolBuilder};

use crate::call::{self, Result, Status, invalid, out_of_resources};

const MAX_THREADS: i32 = 1_024;

type Slot = Mutex<Option<Arc<ThreadPool>>>;

/// Null until the program sets the number of threads. A forked process abandons it, because it inherits the
/// pool without its threads, and perhaps the lock while it is held.
static SLOT: AtomicPtr<Slot> = AtomicPtr::new(ptr::null_mut());

/// Sets the number of threads, from 1 to 1024, on which all later calls run their large parts. The default
/// is 1, with which every call runs on its caller's thread. The count changes no bit of a result. A child of
/// fork() starts with the default. Under `ulimit -v` or `ulimit -d`, each thread needs 512 MiB of room: without
/// that, this call fails, and later ones run on their caller's thread.
#[unsafe(no_mangle)]
pub extern "C" fn weir_set_num_threads(count: i32) -> Status {
    call::run(|| {
        if !(1..=MAX_THREADS).contains(&count) {
            return Err(invalid("count", &format!("a number from 1 to {MAX_THREADS}"), count));
        }

        let pool = (count > 1).then(|| start(count as usize)).transpose()?;
        *create_slot().lock().unwrap_or_else(PoisonError::into_inner) = pool;
        Ok(())
    })
}

/// Returns the pool, unless the address space has no room for the heaps and the buffers of its threads.
pub(crate) fn pool() -> Option<Arc<ThreadPool>> {
    let pool = slot()?.lock().unwrap_or_else(PoisonError::into_inner).clone()?;
    (pool.current_num_threads() <= weir_memory::max_threads()).then_some(pool)
}

fn start(count: usize) -> Result<Arc<ThreadPool>> {
    if count > weir_memory::max_threads() {
        return Err(out_of_resources(format!(
            "the address space has no room for {count} threads\nhint: use fewer, or raise `ulimit -v`"
        )));
    }

    let pool = ThreadPoolBuilder::new()
        .num_threads(count)
        .start_handler(|_| weir_solver::advanced::reset_float_environment())
        .build()
        .map_err(|error| out_of_resources(format!("cannot start {count} threads: {error}")))?;

    // A thread that is still starting takes locks and memory, which a `fork` or a new limit could deny it.
    pool.broadcast(|_| ());
    Ok(Arc::new(pool))
}

fn slot() -> Option<&'static Slot> {
    // SAFETY: the pointer is null, or comes from a box that is never freed.
    unsafe { SLOT.load(Acquire).as_ref() }
}

/// Returns the slot, which it creates if necessary. It takes no lock that `fork` could copy.
fn create_slot() -> &'static Slot {
    if slot().is_none() {
        // If another thread is faster, this one leaks a few bytes.
        let own = Box::into_raw(Box::default());
        let _ = SLOT.compare_exchange(ptr::null_mut(), own, Release, Relaxed);
    }
    slot().expect("only `fork` clears the slot, in a process without this thread")
}

/// Forgets the pool, in a process that has just been forked.
#[cfg(unix)]
pub(crate) fn abandon_pool() {
    SLOT.store(ptr::null_mut(), Relaxed);
}
