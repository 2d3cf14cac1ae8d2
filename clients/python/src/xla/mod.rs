//! The handlers that `weir.jax` registers with XLA's foreign function interface (FFI).
//!
//! XLA calls them on its own threads, several at once, and they use neither Python nor the GIL.
//!
//! ```text
//! mod          the entry points, and the protocol of a call
//! operations   solve, log-determinant and its gradient
//! matrices     the loop over a batch
//! array        XLA's buffers as slices
//! abi          the C declarations
//! ```

mod abi;
mod array;
mod failure;
mod matrices;
mod operations;
mod warning;

use std::ffi::c_void;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::ptr::{self, NonNull};

use pyo3::prelude::*;
use pyo3::types::{PyCapsule, PyDict};
use weir_solver::Orientation;

use crate::{error, threads};
use abi::{Api, CallFrame, Handler, Metadata, MetadataExtension, Version};
use array::Buffers;
use failure::Failure;
use operations::Operation;

const HANDLERS: [(&str, Handler); 4] = [
    ("weir_solve", solve),
    ("weir_solve_transposed", solve_transposed),
    ("weir_logdet", logdet),
    ("weir_logdet_gradient", logdet_gradient),
];

/// Returns a capsule for `jax.ffi.register_ffi_target` under the name of each handler.
#[pyfunction]
pub(crate) fn xla_handlers(py: Python<'_>) -> PyResult<Bound<'_, PyDict>> {
    let capsules = PyDict::new(py);
    for (name, handler) in HANDLERS {
        let pointer = NonNull::new(handler as *mut c_void).expect("a function is not null");
        // SAFETY: Python never unloads an extension module, so the function stays valid.
        let capsule = unsafe { PyCapsule::new_with_pointer(py, pointer, c"weir.xla_handler") }?;
        capsules.set_item(name, capsule)?;
    }
    Ok(capsules)
}

unsafe extern "C" fn solve(frame: *const CallFrame) -> *mut c_void {
    // SAFETY: only XLA calls a handler.
    unsafe { handle(frame, Operation::Solve(Orientation::Normal)) }
}

unsafe extern "C" fn solve_transposed(frame: *const CallFrame) -> *mut c_void {
    // SAFETY: only XLA calls a handler.
    unsafe { handle(frame, Operation::Solve(Orientation::Transposed)) }
}

unsafe extern "C" fn logdet(frame: *const CallFrame) -> *mut c_void {
    // SAFETY: only XLA calls a handler.
    unsafe { handle(frame, Operation::Logdet) }
}

unsafe extern "C" fn logdet_gradient(frame: *const CallFrame) -> *mut c_void {
    // SAFETY: only XLA calls a handler.
    unsafe { handle(frame, Operation::LogdetGradient) }
}

/// Serves one call, and returns null or an error. No panic reaches XLA.
///
/// # Safety
/// `frame` must come from XLA, with the major version [`abi::MAJOR_VERSION`].
unsafe fn handle(frame: *const CallFrame, operation: Operation) -> *mut c_void {
    // SAFETY: every frame has this pointer. Older versions of XLA leave it null in a query for metadata.
    let api = unsafe { (*frame).api.as_ref() };
    // SAFETY: the caller guarantees it.
    let outcome = catch_unwind(AssertUnwindSafe(|| unsafe { dispatch(frame, api, operation) }));

    let failure = match outcome {
        Ok(Ok(())) => return ptr::null_mut(),
        Ok(Err(failure)) => failure,
        Err(payload) => Failure::panic(error::panic_cause(&*payload)),
    };
    // Without the API, XLA rejects the handler because its metadata has no version.
    api.map_or(ptr::null_mut(), |api| failure.into_xla_error(api))
}

/// # Safety
/// The same as for [`handle`].
unsafe fn dispatch(
    frame: *const CallFrame,
    api: Option<&Api>,
    operation: Operation,
) -> Result<(), Failure> {
    // SAFETY: every struct starts with its size.
    if unsafe { (*frame).struct_size } < size_of::<CallFrame>() {
        return Err(Failure::unsupported_version());
    }
    // SAFETY: the frame has all declared fields.
    let frame = unsafe { &*frame };

    // SAFETY: the pointer is null or valid.
    let extension = unsafe { frame.extension_start.as_ref() };
    if extension.is_some_and(|extension| extension.kind == abi::EXTENSION_METADATA) {
        // SAFETY: the kind gives the type of the extension.
        return unsafe { write_metadata(frame.extension_start.cast(), api) };
    }
    if frame.stage != abi::STAGE_EXECUTE {
        return Err(Failure::invalid("the handler is only for the stage of execution"));
    }

    // SAFETY: XLA is executing the call, and `weir.jax` declares no aliases.
    let buffers = unsafe { Buffers::new(&frame.arguments, &frame.results) }?;
    threads::run_detached(|| operation.run(buffers))
}

/// Answers XLA's query for the version of the interface that the handler implements.
///
/// XLA rejects a minor version that is newer than its own, and may reject one that is a year older. The handlers use only
/// what all minor versions have in common, so they report XLA's own.
///
/// # Safety
/// `extension` must be that of such a query.
unsafe fn write_metadata(
    extension: *const MetadataExtension,
    api: Option<&Api>,
) -> Result<(), Failure> {
    // SAFETY: each field is read only after the size of its struct is checked.
    unsafe {
        if (*extension).base.struct_size < size_of::<MetadataExtension>()
            || (*(*extension).metadata).struct_size < size_of::<Metadata>()
        {
            return Err(Failure::unsupported_version());
        }

        (*(*extension).metadata).api_version = Version {
            struct_size: size_of::<Version>(),
            extension_start: ptr::null(),
            major: abi::MAJOR_VERSION,
            minor: api.map_or(abi::FIRST_MINOR_VERSION, |api| api.api_version.minor),
        };
    }
    Ok(())
}
