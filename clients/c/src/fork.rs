//! The handlers for `fork`, after which a child has the locks of its parent, but only one of its threads.
//!
//! The solver and its dense kernel initialize a few statics at their first use, under locks. If another thread
//! is doing that, the child would wait for it forever. The first `fork` therefore uses them itself.

use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::{Acquire, Release};

use weir_solver::{Factorization, Matrix, advanced};

use crate::call::{Result, out_of_resources};
use crate::{memory, threads};

/// The order of a dense matrix that reaches the dense kernel, which 240 does not, and the memory that it needs.
/// `tests/c/first_fork.c` fails if the order is too small.
const ORDER: usize = 320;
const BYTES: usize = 16 << 20;

/// Registers the handlers, without a lock. If two threads both do so, that does no harm.
pub(crate) fn register_handlers() -> Result<()> {
    static IS_REGISTERED: AtomicBool = AtomicBool::new(false);
    if IS_REGISTERED.load(Acquire) {
        return Ok(());
    }

    // SAFETY: the first handler runs before the allocator is locked, and the second only stores to an atomic.
    let code = unsafe { libc::pthread_atfork(Some(before_fork), None, Some(in_child)) };
    if code != 0 {
        let error = std::io::Error::from_raw_os_error(code);
        return Err(out_of_resources(format!("cannot register the handlers for fork: {error}")));
    }

    IS_REGISTERED.store(true, Release);
    Ok(())
}

extern "C" fn before_fork() {
    static IS_INITIALIZED: AtomicBool = AtomicBool::new(false);
    if IS_INITIALIZED.load(Acquire) || memory::require(BYTES).is_err() {
        return;
    }

    let has_factor =
        advanced::with_masked_traps(|| advanced::with_thread_pool(|| None, factorize_dense));
    IS_INITIALIZED.store(has_factor, Release);
}

extern "C" fn in_child() {
    threads::abandon_pool();
}

/// Factorizes a dense matrix, and returns whether there was memory for that.
fn factorize_dense() -> bool {
    let entry = |position: usize| {
        let row = position / ORDER;
        let col = position % ORDER;
        (row, col, if row == col { 2.0 } else { 1.0 })
    };
    let matrix = Matrix::from_triplets(ORDER, (0..ORDER * ORDER).map(entry));
    Factorization::<f64>::new(matrix).is_ok_and(|lu| !lu.is_iterative())
}
