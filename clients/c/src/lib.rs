//! The C interface of weir-solver. cbindgen turns the public items and their comments into `include/weir.h`.

#![expect(unreachable_pub, reason = "cbindgen omits items that are not `pub` from the header")]

mod call;
mod factor;
#[cfg(unix)]
mod fork;
mod input;
mod live;
mod memory;
mod threads;

use std::ffi::c_char;

/// Returns the version of the library, such as "0.1.0".
#[unsafe(no_mangle)]
pub extern "C" fn weir_version() -> *const c_char {
    concat!(env!("CARGO_PKG_VERSION"), "\0").as_ptr().cast()
}
