//! The `weir` binary.

use std::process::ExitCode;

/// The global allocator. mimalloc reuses the vectors of a finished solve instead of returning them
/// to the kernel, and makes cross-thread frees cheap. This saves 20% of a short solve, but raises
/// the peak memory for a 50 MB request body by up to half the body's size.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    weir::cli::main()
}
