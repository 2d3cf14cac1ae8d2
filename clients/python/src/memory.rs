//! The memory that this process can still allocate. A failed allocation aborts a Rust program, so
//! the solver must reject a factorization that would not fit before it starts.

use std::fs;
use std::path::Path;
use std::sync::LazyLock;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use pyo3::PyResult;
use pyo3::exceptions::PyMemoryError;

/// Below this many matrix entries, asking the kernel would be a noticeable part of the solve.
const MIN_ENTRIES: usize = 2_000;
/// Room for the buffer of the dense kernels, and for the stacks and heaps of new threads.
const RESERVED_BYTES: u64 = 192 << 20;
/// Room for the solver's copies of the matrix, per stored entry.
const ENTRY_BYTES: u64 = 48;

/// How long a reading of the free physical memory is reused. It takes as long as a small solve, and a
/// process fills far less than [`RESERVED_BYTES`] in this time.
const MAX_READING_AGE: Duration = Duration::from_millis(20);

/// Returns the most memory that a factorization of a matrix with `entries` entries may use, if the
/// operating system reports a limit.
pub fn limit(entries: usize) -> Option<u64> {
    if entries < MIN_ENTRIES {
        return None;
    }
    let free = free_bytes()?;
    // The predicted peak is approximate, and a live system may hold two factors for a moment.
    Some((free.saturating_sub(RESERVED_BYTES + ENTRY_BYTES * entries as u64) / 2).max(1))
}

/// Raises `MemoryError` unless a result of so many `bytes` can be allocated. Small ones are not checked.
pub fn require(bytes: usize) -> PyResult<()> {
    match (bytes > 16 << 20).then(free_bytes).flatten().filter(|free| *free < bytes as u64 / 4 * 5)
    {
        Some(free) => Err(PyMemoryError::new_err(format!(
            "the result needs {} MiB, but only {} MiB are free; split the call into several",
            bytes >> 20,
            free >> 20
        ))),
        None => Ok(()),
    }
}

fn free_bytes() -> Option<u64> {
    [free_physical_memory(), free_address_space()].into_iter().flatten().min()
}

/// Returns a recent reading. There is no lock, which `fork` could copy while it is held.
#[expect(clippy::disallowed_methods, reason = "the binding is never simulated")]
fn free_physical_memory() -> Option<u64> {
    static START: LazyLock<Instant> = LazyLock::new(Instant::now);
    static EXPIRY_MICROSECONDS: AtomicU64 = AtomicU64::new(0);
    static FREE_BYTES: AtomicU64 = AtomicU64::new(u64::MAX);
    let now = START.elapsed();
    if now >= Duration::from_micros(EXPIRY_MICROSECONDS.load(Relaxed)) {
        let free = [free_memory(), free_in_cgroup()].into_iter().flatten().min();
        FREE_BYTES.store(free.unwrap_or(u64::MAX), Relaxed);
        EXPIRY_MICROSECONDS.store((now + MAX_READING_AGE).as_micros() as u64, Relaxed);
    }
    Some(FREE_BYTES.load(Relaxed)).filter(|free| *free < u64::MAX)
}

/// Returns how far the process is below the limits of its cgroup (v2 or v1) and its ancestors.
fn free_in_cgroup() -> Option<u64> {
    static LIMIT: LazyLock<Option<u64>> = LazyLock::new(|| {
        let groups = fs::read_to_string("/proc/self/cgroup").ok()?;
        let paths =
            groups.lines().filter_map(|line| line.split_once("::").or(line.split_once(":memory:")));
        let files = paths
            .flat_map(|(_, path)| Path::new(path).ancestors().map(Path::display))
            .flat_map(|path| {
                [format!("{path}/memory.max"), format!("/memory{path}/memory.limit_in_bytes")]
            });
        let limits = files.filter_map(|file| {
            field(&fs::read_to_string(format!("/sys/fs/cgroup{file}")).ok()?, "")
        });
        limits.min().filter(|limit| *limit < 1 << 60)
    });
    Some(
        (*LIMIT)?.saturating_sub(
            field(&fs::read_to_string("/proc/self/status").ok()?, "RssAnon:")? << 10,
        ),
    )
}

fn free_memory() -> Option<u64> {
    let info = fs::read_to_string("/proc/meminfo").ok()?;
    Some((field(&info, "MemAvailable:")? + field(&info, "SwapFree:")?) << 10)
}

/// Returns how far the process is below its `ulimit -v`.
#[cfg(target_os = "linux")]
fn free_address_space() -> Option<u64> {
    let mut limits = libc::rlimit64 { rlim_cur: libc::RLIM64_INFINITY, rlim_max: 0 };
    // SAFETY: `limits` is valid for writing, and is left unchanged on failure.
    unsafe { libc::getrlimit64(libc::RLIMIT_AS, &mut limits) };
    let limit = Some(limits.rlim_cur).filter(|limit| *limit != libc::RLIM64_INFINITY)?;
    let used = field(&fs::read_to_string("/proc/self/status").ok()?, "VmSize:")? << 10;
    Some(limit.saturating_sub(used))
}

#[cfg(not(target_os = "linux"))]
fn free_address_space() -> Option<u64> {
    None
}

/// Returns the number that follows `label`.
fn field(text: &str, label: &str) -> Option<u64> {
    text.split_once(label)?.1.split_whitespace().next()?.parse().ok()
}
