//! The thread pool of the library.

use std::sync::{Arc, Mutex, PoisonError};

use rayon::{ThreadPool, ThreadPoolBuilder};

use crate::call::{self, Failure, Status, invalid};

const MAX_THREADS: i32 = 1_024;

static POOL: Mutex<Option<Arc<ThreadPool>>> = Mutex::new(None);

/// Sets the number of threads, from 1 to 1024, on which all later calls run their large parts. The default
/// is 1, with which every call runs on its caller's thread. The count changes no bit of a result. Set it to
/// 1 before `fork`, because a child process has no pool.
#[unsafe(no_mangle)]
pub extern "C" fn weir_set_num_threads(count: i32) -> Status {
    call::run(|| {
        if !(1..=MAX_THREADS).contains(&count) {
            return Err(invalid("count", &format!("a number from 1 to {MAX_THREADS}"), count));
        }
        let start = || ThreadPoolBuilder::new().num_threads(count as usize).build().map(Arc::new);
        let pool = (count > 1).then(start).transpose().map_err(|error| Failure {
            status: Status::WeirOutOfResources,
            message: format!("cannot start {count} threads: {error}"),
        })?;
        *POOL.lock().unwrap_or_else(PoisonError::into_inner) = pool;
        Ok(())
    })
}

pub(crate) fn pool() -> Option<Arc<ThreadPool>> {
    POOL.lock().unwrap_or_else(PoisonError::into_inner).clone()
}
