//! The boundary of a call: its status, its message, and the pointers that it receives.

use std::cell::{Cell, RefCell};
use std::ffi::{CString, c_char};
use std::panic::{AssertUnwindSafe, catch_unwind};

use weir_solver::{ErrorKind, advanced};

use crate::{memory, threads};

/// The outcome of a call.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq)]
#[expect(clippy::enum_variant_names, reason = "they are global names in C")]
pub enum Status {
    WeirOk = 0,
    /// A pointer, an index, a value or an option is invalid, or the call does not apply to this matrix.
    WeirInvalidArgument = 1,
    /// The matrix is singular to working precision.
    WeirSingular = 2,
    /// The matrix of a Cholesky factor is indefinite, or singular to working precision.
    WeirNotPositiveDefinite = 3,
    /// The result overflows, does not converge, or cannot be verified.
    WeirInaccurate = 4,
    /// The call would exceed `max_memory_bytes` or the free memory, or no threads can be started.
    WeirOutOfResources = 5,
    /// A bug in weir. Free the handle.
    WeirInternalError = 6,
}

#[derive(Clone)]
pub(crate) struct Failure {
    pub status: Status,
    pub message: String,
}

pub(crate) type Result<T> = std::result::Result<T, Failure>;

impl From<weir_solver::Error> for Failure {
    fn from(error: weir_solver::Error) -> Self {
        let status = match error.kind() {
            _ if error.failed_row().is_some() => Status::WeirNotPositiveDefinite,
            ErrorKind::InvalidSystem
            | ErrorKind::InvalidOptions
            | ErrorKind::InvalidUpdate
            | ErrorKind::UnsuitableMethod
            | ErrorKind::UnsuitablePreconditioner => Status::WeirInvalidArgument,
            ErrorKind::Inconsistent | ErrorKind::Singular => Status::WeirSingular,
            ErrorKind::IterationLimit
            | ErrorKind::Breakdown
            | ErrorKind::Indefinite
            | ErrorKind::Diverged
            | ErrorKind::Stagnated
            | ErrorKind::PrecisionLimit => Status::WeirInaccurate,
            ErrorKind::MemoryBudget => Status::WeirOutOfResources,
            ErrorKind::Corrupted | ErrorKind::Cancelled => Status::WeirInternalError,
        };
        Self { status, message: format!("{error:#}") }
    }
}

impl From<weir_memory::Shortage> for Failure {
    fn from(shortage: weir_memory::Shortage) -> Self {
        out_of_resources(shortage.to_string())
    }
}

thread_local! {
    static MESSAGE: RefCell<CString> = RefCell::default();
    /// Whether the last failure had no memory for its message.
    static IS_EXHAUSTED: Cell<bool> = const { Cell::new(false) };
}

/// Returns the UTF-8 message of the last call on this thread that has failed, or "" if there was none. It
/// is valid until another one fails. Rows, columns and positions in a message count from 0.
#[unsafe(no_mangle)]
pub extern "C" fn weir_error_message() -> *const c_char {
    if IS_EXHAUSTED.get() {
        return c"not enough memory: the process cannot allocate any more".as_ptr();
    }
    MESSAGE.try_with(|message| message.borrow().as_ptr()).unwrap_or(c"".as_ptr())
}

/// Runs `work` without floating-point traps, on the threads that the program has allowed. Turns an error or a
/// panic into a status.
pub(crate) fn run(work: impl FnOnce() -> Result<()>) -> Status {
    if !memory::has_room_to_report() {
        IS_EXHAUSTED.set(true);
        return Status::WeirOutOfResources;
    }
    advanced::with_masked_traps(|| run_masked(work))
}

fn run_masked(work: impl FnOnce() -> Result<()>) -> Status {
    let result = catch_unwind(AssertUnwindSafe(|| {
        #[cfg(unix)]
        crate::fork::register_handlers()?;

        advanced::with_thread_pool(threads::pool, work)
    }));

    let Failure { status, message } = match result {
        Ok(Ok(())) => return Status::WeirOk,
        Ok(Err(failure)) => failure,
        Err(_) => Failure {
            status: Status::WeirInternalError,
            message: "the solver panicked; please report this with its standard error output"
                .to_owned(),
        },
    };

    IS_EXHAUSTED.set(false);
    // The message is lost if the thread is already ending.
    let _ = MESSAGE.try_with(|last| last.replace(CString::new(message).unwrap_or_default()));
    status
}

pub(crate) fn invalid(name: &str, expected: &str, found: impl std::fmt::Display) -> Failure {
    let message = format!("`{name}`: expected {expected}, found {found}");
    Failure { status: Status::WeirInvalidArgument, message }
}

pub(crate) fn out_of_resources(message: String) -> Failure {
    Failure { status: Status::WeirOutOfResources, message }
}

/// Converts a length or a count.
pub(crate) fn length(name: &str, value: i64) -> Result<usize> {
    let narrow =
        u32::try_from(value).map_err(|_| invalid(name, "a number from 0 to 2³² − 1", value));
    narrow.map(|value| value as usize)
}

fn check<T>(name: &str, pointer: *const T, len: usize) -> Result<()> {
    if pointer.is_null() {
        return Err(invalid(name, "a pointer", "NULL"));
    }
    if !pointer.is_aligned() {
        return Err(invalid(name, "an aligned pointer", format!("{pointer:p}")));
    }
    if len > isize::MAX as usize / size_of::<T>() {
        return Err(invalid(name, "an array that fits in memory", format!("{len} elements")));
    }
    Ok(())
}

/// # Safety
/// Unless it is null or `len` is 0, `pointer` must have `len` elements that nothing changes meanwhile.
pub(crate) unsafe fn slice<'a, T>(name: &str, pointer: *const T, len: usize) -> Result<&'a [T]> {
    if len == 0 {
        return Ok(&[]);
    }
    // SAFETY: see above.
    check(name, pointer, len).map(|()| unsafe { std::slice::from_raw_parts(pointer, len) })
}

/// # Safety
/// Unless it is null or `len` is 0, `pointer` must have `len` elements that nothing else uses meanwhile.
pub(crate) unsafe fn slice_mut<'a, T>(
    name: &str,
    pointer: *mut T,
    len: usize,
) -> Result<&'a mut [T]> {
    if len == 0 {
        return Ok(&mut []);
    }
    // SAFETY: see above.
    check(name, pointer, len).map(|()| unsafe { std::slice::from_raw_parts_mut(pointer, len) })
}

/// # Safety
/// As for [`slice`], with one element.
pub(crate) unsafe fn reference<'a, T>(name: &str, pointer: *const T) -> Result<&'a T> {
    // SAFETY: see above.
    Ok(unsafe { &slice(name, pointer, 1)?[0] })
}

/// # Safety
/// As for [`slice_mut`], with one element.
pub(crate) unsafe fn reference_mut<'a, T>(name: &str, pointer: *mut T) -> Result<&'a mut T> {
    // SAFETY: see above.
    Ok(unsafe { &mut slice_mut(name, pointer, 1)?[0] })
}

/// Writes a new handle to `target`, or null if `create` fails.
///
/// # Safety
/// As for [`reference_mut`].
pub(crate) unsafe fn create<T>(
    name: &str,
    target: *mut *mut T,
    create: impl FnOnce() -> Result<T>,
) -> Status {
    // `run` can fail before it starts the work.
    if !target.is_null() && target.is_aligned() {
        // SAFETY: see above.
        unsafe { target.write(std::ptr::null_mut()) };
    }

    run(|| {
        // SAFETY: see above.
        let target = unsafe { reference_mut(name, target)? };
        *target = Box::into_raw(Box::new(create()?));
        Ok(())
    })
}

/// # Safety
/// `handle` must be null or come from [`create`], and must not be used afterward.
pub(crate) unsafe fn free<T>(handle: *mut T) {
    if !handle.is_null() {
        // SAFETY: see above.
        drop(unsafe { Box::from_raw(handle) });
    }
}
