//! The errors that a handler reports to XLA, which JAX raises as `JaxRuntimeError`.

use std::ffi::{CString, c_void};
use std::ptr;

use weir_memory::Shortage;
use weir_solver::{Error, ErrorKind};

use super::abi::{Api, ErrorArguments, ErrorCode};

pub(super) struct Failure {
    code: ErrorCode,
    message: String,
}

impl Failure {
    pub(super) fn invalid(message: impl Into<String>) -> Self {
        Self { code: ErrorCode::InvalidArgument, message: message.into() }
    }

    pub(super) fn unsupported_version() -> Self {
        let message = "this version of JAX has an unknown foreign function interface; upgrade weir";
        Self { code: ErrorCode::FailedPrecondition, message: message.into() }
    }

    pub(super) fn panic(cause: &str) -> Self {
        let message = format!("the solver panicked: {cause}; this is a bug, please report it");
        Self { code: ErrorCode::Internal, message }
    }

    /// Returns an `XLA_FFI_Error`, which XLA owns.
    pub(super) fn into_xla_error(self, api: &Api) -> *mut c_void {
        let message = format!("weir.jax: {}", self.message).replace('\0', " ");
        let message = CString::new(message).unwrap_or_default();
        let mut arguments = ErrorArguments {
            struct_size: size_of::<ErrorArguments>(),
            extension_start: ptr::null(),
            message: message.as_ptr(),
            code: self.code,
        };

        // SAFETY: the arguments are complete, and XLA copies the message.
        unsafe { (api.create_error)(&raw mut arguments) }
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        let code = if error.kind() == ErrorKind::InvalidSystem {
            ErrorCode::InvalidArgument
        } else if error.kind() == ErrorKind::MemoryBudget {
            ErrorCode::ResourceExhausted
        } else {
            ErrorCode::FailedPrecondition
        };
        let hint = error.hint().map(|hint| format!("; {hint}")).unwrap_or_default();
        Self { code, message: format!("{error}{hint}") }
    }
}

impl From<Shortage> for Failure {
    fn from(shortage: Shortage) -> Self {
        let hint = "free some memory, for example with weir.config.clear_cache()";
        Self { code: ErrorCode::ResourceExhausted, message: format!("{shortage}; {hint}") }
    }
}
