//! The WebAssembly module behind `src/wasm.js`.
//!
//! For each call, JavaScript writes its typed arrays and then a JSON [`Request`] into memory from
//! [`allocate`], invokes [`call`], and reads the JSON at [`reply`]. The reply gives the element
//! size, address and length of each array that it returns; they stay valid until the next call.
//!
//! `wasm-bindgen` is not used, because its glue code cannot replace an instance that has panicked.

#![cfg(target_arch = "wasm32")]

mod arrays;
mod queries;
mod rejection;
mod request;
mod systems;

use std::cell::RefCell;
use std::time::Duration;

use serde_json::json;

use crate::arrays::Arrays;
use crate::request::Request;
use crate::systems::Systems;

#[link(wasm_import_module = "weir")]
unsafe extern "C" {
    /// Returns a monotonic time in milliseconds.
    safe fn now() -> f64;
    /// Passes the message of a panic, which is followed by a trap.
    safe fn panicked(message: *const u8, len: usize);
}

fn clock() -> Duration {
    Duration::from_secs_f64(now() / 1e3)
}

#[derive(Default)]
struct Module {
    systems: Systems,
    input: Arrays,
    output: Arrays,
    reply: String,
}

thread_local!(static MODULE: RefCell<Module> = RefCell::default());

/// Prepares a new instance.
#[unsafe(no_mangle)]
extern "C" fn start() {
    std::panic::set_hook(Box::new(|panic| {
        let message = panic.to_string();
        panicked(message.as_ptr(), message.len());
    }));
}

/// Adds an array of `len` elements of `width` bytes to the next call, and returns its address.
#[unsafe(no_mangle)]
extern "C" fn allocate(width: usize, len: usize) -> *mut u8 {
    MODULE.with_borrow_mut(|module| module.input.allocate(width, len))
}

/// Executes the request, and returns the length of the reply.
#[unsafe(no_mangle)]
extern "C" fn call() -> usize {
    MODULE.with_borrow_mut(|Module { systems, input, output, reply }| {
        let input = std::mem::take(input);
        let request: Request = serde_json::from_slice(&input.text).expect("the request is valid");
        *output = Arrays::default();
        let result = match systems.execute(request, input, output) {
            Ok(value) => json!({"value": value, "arrays": output.describe()}),
            Err(rejection) => json!({"rejected": rejection}),
        };
        *reply = result.to_string();
        reply.len()
    })
}

#[unsafe(no_mangle)]
extern "C" fn reply() -> *const u8 {
    MODULE.with_borrow(|module| module.reply.as_ptr())
}
