//! The memory that this process can still allocate. A failed allocation aborts a Rust program, so
//! the solver must reject a factorization that would not fit before it starts.

use std::fs;

/// Below this many matrix entries, asking the kernel would be a noticeable part of the solve.
const MIN_ENTRIES: usize = 2_000;
/// Room for the buffer of the dense kernels, and for the stacks and heaps of new threads.
const RESERVED_BYTES: u64 = 192 << 20;
/// Room for the solver's copies of the matrix, per stored entry.
const ENTRY_BYTES: u64 = 48;

/// Returns the most memory that a factorization of a matrix with `entries` entries may use, if the
/// operating system reports a limit.
pub fn limit(entries: usize) -> Option<u64> {
    if entries < MIN_ENTRIES {
        return None;
    }
    let free = free_memory().into_iter().chain(free_address_space()).min()?;
    // The predicted peak is approximate, and a live system may hold two factors for a moment.
    Some((free.saturating_sub(RESERVED_BYTES + ENTRY_BYTES * entries as u64) / 2).max(1))
}

fn free_memory() -> Option<u64> {
    let info = fs::read_to_string("/proc/meminfo").ok()?;
    Some((field(&info, "MemAvailable:")? + field(&info, "SwapFree:")?) << 10)
}

/// Returns how far the process is below its `ulimit -v`.
fn free_address_space() -> Option<u64> {
    let limit = field(&fs::read_to_string("/proc/self/limits").ok()?, "Max address space")?;
    let used = field(&fs::read_to_string("/proc/self/status").ok()?, "VmSize:")? << 10;
    Some(limit.saturating_sub(used))
}

/// Returns the number that follows `label`.
fn field(text: &str, label: &str) -> Option<u64> {
    text.split_once(label)?.1.split_whitespace().next()?.parse().ok()
}
