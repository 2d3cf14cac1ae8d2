//! The part of XLA's C interface that the handlers use, so that building weir needs no JAX.
//!
//! Each struct starts with its size. A minor version of the interface may append fields, so the declarations
//! end with the last field that is used. All of them exist since version 0.1.
//!
//! Source: `xla/ffi/api/c_api.h`, in the directory `jax.ffi.include_dir()`.

use std::ffi::{c_char, c_int, c_void};

/// Another major version may rearrange the structs. `weir/jax.py` checks it on import.
pub(super) const MAJOR_VERSION: c_int = 0;
pub(super) const FIRST_MINOR_VERSION: c_int = 1;

pub(super) const EXTENSION_METADATA: c_int = 1;
pub(super) const STAGE_EXECUTE: c_int = 3;
pub(super) const OPERAND_BUFFER: c_int = 1;

pub(super) const TYPE_S32: c_int = 4;
pub(super) const TYPE_F32: c_int = 11;
pub(super) const TYPE_F64: c_int = 12;
pub(super) const TYPE_C64: c_int = 15;
pub(super) const TYPE_C128: c_int = 18;

/// `XLA_FFI_Handler`. It returns an error, or null.
pub(super) type Handler = unsafe extern "C" fn(*const CallFrame) -> *mut c_void;

/// `XLA_FFI_Error_Code`.
#[repr(C)]
#[derive(Clone, Copy)]
pub(super) enum ErrorCode {
    InvalidArgument = 3,
    ResourceExhausted = 8,
    FailedPrecondition = 9,
    Internal = 13,
}

/// `XLA_FFI_Extension_Base`.
#[repr(C)]
pub(super) struct Extension {
    pub struct_size: usize,
    pub kind: c_int,
    pub next: *const Extension,
}

/// `XLA_FFI_Metadata_Extension`.
#[repr(C)]
pub(super) struct MetadataExtension {
    pub base: Extension,
    pub metadata: *mut Metadata,
}

/// `XLA_FFI_Metadata`. XLA initializes the fields that follow to those of a handler without traits and state.
#[repr(C)]
pub(super) struct Metadata {
    pub struct_size: usize,
    pub api_version: Version,
}

/// `XLA_FFI_Api_Version`.
#[repr(C)]
pub(super) struct Version {
    pub struct_size: usize,
    pub extension_start: *const Extension,
    pub major: c_int,
    pub minor: c_int,
}

/// `XLA_FFI_Api`.
#[repr(C)]
pub(super) struct Api {
    pub struct_size: usize,
    pub extension_start: *const Extension,
    pub api_version: Version,
    pub internal_api: *const c_void,
    pub create_error: unsafe extern "C" fn(*mut ErrorArguments) -> *mut c_void,
}

/// `XLA_FFI_Error_Create_Args`.
#[repr(C)]
pub(super) struct ErrorArguments {
    pub struct_size: usize,
    pub extension_start: *const Extension,
    pub message: *const c_char,
    pub code: ErrorCode,
}

/// `XLA_FFI_Buffer`.
#[repr(C)]
pub(super) struct Buffer {
    pub struct_size: usize,
    pub extension_start: *const Extension,
    pub dtype: c_int,
    pub data: *mut c_void,
    pub rank: i64,
    pub dims: *const i64,
}

/// `XLA_FFI_Args` and `XLA_FFI_Rets`.
#[repr(C)]
pub(super) struct Operands {
    pub struct_size: usize,
    pub extension_start: *const Extension,
    pub size: i64,
    pub kinds: *const c_int,
    pub buffers: *const *const Buffer,
}

/// `XLA_FFI_CallFrame`.
#[repr(C)]
pub(super) struct CallFrame {
    pub struct_size: usize,
    pub extension_start: *const Extension,
    pub api: *const Api,
    pub context: *const c_void,
    pub stage: c_int,
    pub arguments: Operands,
    pub results: Operands,
}
