//! The `weir` binary.

use std::process::ExitCode;

/// mimalloc reuses the vectors of a finished solve instead of returning them to the kernel, and frees
/// across threads cheaply. That saves a fifth of a short solve, and raises the peak memory for a 50 MB
/// request body by up to half its size.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    weir::cli::main()
}
