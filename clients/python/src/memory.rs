//! The memory that this process can still allocate. A failed allocation aborts a Rust program, so
//! the solver must reject a factorization that would not fit before it starts.

use std::fs;
use std::path::Path;
use std::sync::LazyLock;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use pyo3::exceptions::PyMemoryError;
use pyo3::prelude::*;
use weir_solver::ErrorKind;
use weir_solver::advanced::ByteSize;

use crate::error;

/// Below this many matrix entries, asking the kernel would be a noticeable part of the solve.
const MIN_ENTRIES: usize = 2_000;
const MAX_UNCHECKED_BYTES: usize = 1 << 20;

/// The room for the vectors of a Krylov method, for each row.
const KRYLOV_ROW_BYTES: u64 = 80;

/// The address space for a thread: its heap, its stack and the buffer of the dense kernel, with a margin.
const THREAD_ADDRESS_BYTES: u64 = 512 << 20;

/// How long a reading of the free physical memory is reused, because it takes as long as a small solve. A
/// process fills far less than [`MIN_REUSED_READING`] in this time.
const MAX_READING_AGE: Duration = Duration::from_millis(20);
const MIN_REUSED_READING: u64 = 192 << 20;

/// The numbers of rows and of stored entries of a real matrix.
#[derive(Clone, Copy)]
pub(crate) struct Size {
    pub order: usize,
    pub entries: usize,
}

/// Room for what no memory limit of the solver covers: its copies of the matrix, the ordering and the
/// vectors. `tests/test_memory.py` checks these figures.
#[derive(Clone, Copy)]
pub(crate) struct Reserve {
    entry_bytes: u64,
    row_bytes: u64,
}

impl Reserve {
    pub(crate) const SYSTEM: Self = Self { entry_bytes: 48, row_bytes: 128 };
    /// A drop-in that iterates holds a system beside its own copy of the matrix.
    pub(crate) const DROP_IN: Self = Self { entry_bytes: 96, row_bytes: 256 };

    fn bytes(self, size: Size) -> u64 {
        self.entry_bytes * size.entries as u64 + self.row_bytes * size.order as u64
    }
}

/// Returns the most memory that a factor or a preconditioner of a matrix of this `size` may use.
///
/// # Errors
/// Raises `SolveError` if there is not even room to iterate.
pub(crate) fn limit(py: Python<'_>, size: Size, reserve: Reserve) -> PyResult<u64> {
    let Some(free) = (size.entries >= MIN_ENTRIES).then(free_bytes).flatten() else {
        return Ok(u64::MAX);
    };
    // The predicted peak is approximate, and a live system may hold two factors for a moment.
    let least = reserve.bytes(size) + 2 * KRYLOV_ROW_BYTES * size.order as u64;
    if free > least {
        return Ok((free - reserve.bytes(size)).div_ceil(2));
    }
    let message = format!(
        "not enough memory: the solve needs at least {}, but only {} are free",
        ByteSize(least),
        ByteSize(free)
    );
    let hint = "free some memory, for example with weir.config.clear_cache(), or raise the limit of the process";
    Err(error::new(py, "SolveError", &message, ErrorKind::MemoryBudget.code(), Some(hint)))
}

/// Raises `MemoryError` unless there is room for the workspace of a solve with so many unknowns.
pub(crate) fn require_vectors(order: usize) -> PyResult<()> {
    require(Reserve::DROP_IN.row_bytes as usize * order)
}

/// Returns the most memory that a cache may retain, which now holds `held_bytes`. The program may need the rest.
pub(crate) fn cache_limit(size: Size, held_bytes: impl FnOnce() -> u64) -> Option<u64> {
    let free = (size.entries >= MIN_ENTRIES).then(free_bytes).flatten()?;
    Some(free.saturating_add(held_bytes()) / 4)
}

/// Returns the number of threads for which the address space has room.
pub(crate) fn max_threads() -> usize {
    free_address_space().map_or(usize::MAX, |free| (free / THREAD_ADDRESS_BYTES) as usize)
}

/// Raises `MemoryError` unless a result of so many `bytes` can be allocated. Small ones are not checked.
pub(crate) fn require(bytes: usize) -> PyResult<()> {
    match (bytes > MAX_UNCHECKED_BYTES)
        .then(free_bytes)
        .flatten()
        .filter(|free| *free < bytes as u64 / 4 * 5)
    {
        Some(free) => Err(PyMemoryError::new_err(format!(
            "the call needs {}, but only {} are free; free some memory, or split the call into several",
            ByteSize(bytes as u64),
            ByteSize(free)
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
    let is_old = now >= Duration::from_micros(EXPIRY_MICROSECONDS.load(Relaxed));
    if is_old || FREE_BYTES.load(Relaxed) < MIN_REUSED_READING {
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

/// Returns how far the process is below its `ulimit -v` and `ulimit -d`.
#[cfg(target_os = "linux")]
fn free_address_space() -> Option<u64> {
    let free = |(resource, label)| {
        let mut limits = libc::rlimit64 { rlim_cur: libc::RLIM64_INFINITY, rlim_max: 0 };
        // SAFETY: `limits` is valid for writing, and is left unchanged on failure.
        unsafe { libc::getrlimit64(resource, &mut limits) };
        let limit = Some(limits.rlim_cur).filter(|limit| *limit != libc::RLIM64_INFINITY)?;
        let used = field(&fs::read_to_string("/proc/self/status").ok()?, label)? << 10;
        Some(limit.saturating_sub(used))
    };
    [(libc::RLIMIT_AS, "VmSize:"), (libc::RLIMIT_DATA, "VmData:")]
        .into_iter()
        .filter_map(free)
        .min()
}

#[cfg(not(target_os = "linux"))]
fn free_address_space() -> Option<u64> {
    None
}

/// Returns the number that follows `label`.
fn field(text: &str, label: &str) -> Option<u64> {
    text.split_once(label)?.1.split_whitespace().next()?.parse().ok()
}
