//! The buffer into which faer's dense product packs its operands.
//!
//! On x86-64, each thread allocates twice the size of the last cache level at its first product. It
//! touches little of that, so only a limit on the address space refuses it. That would abort the process.

use crate::direct::KernelError;

/// Fails unless this thread has its buffer, or can allocate it and as much again.
#[cfg(target_arch = "x86_64")]
pub(super) fn check_buffer() -> Result<(), KernelError> {
    use std::cell::Cell;

    thread_local! {
        static HAS_BUFFER: Cell<bool> = const { Cell::new(false) };
    }
    if !HAS_BUFFER.get() {
        let caches = raw_cpuid::CpuId::new().get_cache_parameters().into_iter().flatten();
        let sizes = caches.map(|cache| {
            let set_bytes = cache.associativity() * cache.coherency_line_size();
            cache.sets() * cache.physical_line_partitions() * set_bytes
        });
        let buffer_bytes = 2 * sizes.max().unwrap_or(0);
        let mut probe = Vec::<u8>::new();
        probe.try_reserve_exact(2 * buffer_bytes).map_err(|_| KernelError::OutOfMemory)?;
        // The compiler may remove an unused allocation.
        std::hint::black_box(probe);
        HAS_BUFFER.set(true);
    }
    Ok(())
}

#[cfg(not(target_arch = "x86_64"))]
pub(super) fn check_buffer() -> Result<(), KernelError> {
    Ok(())
}
