//! The memory policy of the command and the bindings: how much of the free memory a factor, a result or a
//! cache may use. The solver does no I/O, so it gets each limit as a number.
//!
//! A failed allocation aborts a Rust program, and a container that exceeds its limit is killed. Work that
//! would not fit is therefore rejected before it starts. The free memory is known only on Linux.

mod cgroup;

use std::fs;
use std::sync::LazyLock;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use weir_solver::Options;
use weir_solver::advanced::ByteSize;

/// Below this many matrix entries, asking the kernel would be a noticeable part of the solve.
const MIN_ENTRIES: usize = 2_000;
const MAX_UNCHECKED_BYTES: usize = 1 << 20;

/// The cache may hold `1 / CACHE_DIVISOR` of the memory that would be free without it.
const CACHE_DIVISOR: u64 = 4;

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
pub struct Size {
    /// The number of rows.
    pub order: usize,
    /// The number of stored entries.
    pub entries: usize,
}

/// Room for what no memory limit of the solver covers: its copies of the matrix, the ordering and the
/// vectors. The Python package's `test_memory.py` checks these figures.
#[derive(Clone, Copy)]
pub struct Reserve {
    entry_bytes: u64,
    row_bytes: u64,
    /// The share of the remaining memory that one factor may take. Its predicted peak is approximate.
    factor_share: f64,
}

impl Reserve {
    /// A live system may hold two factors for a moment.
    pub const SYSTEM: Self = Self { entry_bytes: 48, row_bytes: 128, factor_share: 0.5 };
    /// A drop-in that iterates holds a system beside its own copy of the matrix.
    pub const DROP_IN: Self = Self { entry_bytes: 96, row_bytes: 256, factor_share: 0.9 };

    fn bytes(self, size: Size) -> u64 {
        self.entry_bytes * size.entries as u64 + self.row_bytes * size.order as u64
    }
}

/// Too little memory is free for a call.
#[derive(Debug, Clone, Copy, thiserror::Error)]
#[error(
    "not enough memory: the call needs at least {}, but only {} are free",
    ByteSize(*needed_bytes),
    ByteSize(*free_bytes)
)]
pub struct Shortage {
    needed_bytes: u64,
    free_bytes: u64,
}

/// Returns the most memory that a factor or a preconditioner of a matrix of this `size` may use. That is at
/// most what was `requested`. Without a request, it is the solver's default if the matrix is small or the
/// free memory is unknown.
///
/// # Errors
/// Fails if there is not even room to iterate.
pub fn limit(requested: Option<u64>, size: Size, reserve: Reserve) -> Result<u64, Shortage> {
    let Some(free_bytes) = (size.entries >= MIN_ENTRIES).then(free_bytes).flatten() else {
        return Ok(requested.unwrap_or(Options::default().max_memory_bytes));
    };

    let needed_bytes = reserve.bytes(size) + 2 * KRYLOV_ROW_BYTES * size.order as u64;
    if free_bytes <= needed_bytes {
        return Err(Shortage { needed_bytes, free_bytes });
    }

    let share = (reserve.factor_share * (free_bytes - reserve.bytes(size)) as f64) as u64;
    Ok(requested.map_or(share, |requested| requested.min(share)))
}

/// Checks that there is room for the workspace of a solve with so many unknowns.
///
/// # Errors
/// Fails like [`require`].
pub fn require_vectors(order: usize) -> Result<(), Shortage> {
    require(Reserve::DROP_IN.row_bytes as usize * order)
}

/// Returns the most memory that a cache may retain, which now holds `held_bytes`. The program may need the rest.
pub fn cache_limit(size: Size, held_bytes: impl FnOnce() -> u64) -> Option<u64> {
    let free = (size.entries >= MIN_ENTRIES).then(free_bytes).flatten()?;
    Some(free.saturating_add(held_bytes()) / CACHE_DIVISOR)
}

/// Returns the limit of an empty cache, in bytes.
pub fn default_cache_limit() -> u64 {
    free_bytes().unwrap_or(Options::default().max_memory_bytes) / CACHE_DIVISOR
}

/// Returns the number of threads for which the address space has room.
pub fn max_threads() -> usize {
    free_address_space().map_or(usize::MAX, |free| (free / THREAD_ADDRESS_BYTES) as usize)
}

/// Checks that a result of so many `bytes` can be allocated. Small ones are not checked.
///
/// # Errors
/// Fails unless that much is free, and a quarter more.
pub fn require(bytes: usize) -> Result<(), Shortage> {
    let needed_bytes = (bytes as u64).saturating_add(bytes as u64 / 4);
    match (bytes > MAX_UNCHECKED_BYTES).then(free_bytes).flatten() {
        Some(free_bytes) if free_bytes < needed_bytes => Err(Shortage { needed_bytes, free_bytes }),
        Some(_) | None => Ok(()),
    }
}

/// Returns the memory that is left in the container of this process, if that has a limit. The memory of its
/// other processes counts as used.
pub fn free_in_container() -> Option<u64> {
    cgroup::free_bytes()
}

/// Returns the memory that this process can still allocate, if that is known.
pub(crate) fn free_bytes() -> Option<u64> {
    [free_physical_memory(), free_address_space()].into_iter().flatten().min()
}

/// Returns a recent reading. There is no lock, which `fork` could copy while it is held.
#[expect(clippy::disallowed_methods, reason = "no actor uses this crate")]
fn free_physical_memory() -> Option<u64> {
    static START: LazyLock<Instant> = LazyLock::new(Instant::now);
    static EXPIRY_MICROSECONDS: AtomicU64 = AtomicU64::new(0);
    static FREE_BYTES: AtomicU64 = AtomicU64::new(u64::MAX);
    let now = START.elapsed();
    let is_old = now >= Duration::from_micros(EXPIRY_MICROSECONDS.load(Relaxed));
    if is_old || FREE_BYTES.load(Relaxed) < MIN_REUSED_READING {
        let free = [free_memory(), cgroup::free_bytes()].into_iter().flatten().min();
        FREE_BYTES.store(free.unwrap_or(u64::MAX), Relaxed);
        EXPIRY_MICROSECONDS.store((now + MAX_READING_AGE).as_micros() as u64, Relaxed);
    }
    Some(FREE_BYTES.load(Relaxed)).filter(|free| *free < u64::MAX)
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

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    const SIZE: Size = Size { order: 1_000, entries: 5_000 };

    #[test]
    fn limit_is_the_lower_of_the_request_and_a_share_of_the_machine() {
        let total_kilobytes =
            |label| field(&fs::read_to_string("/proc/meminfo").unwrap(), label).unwrap();
        let total_bytes = (total_kilobytes("MemTotal:") + total_kilobytes("SwapTotal:")) << 10;

        assert_eq!(limit(Some(1_000), SIZE, Reserve::SYSTEM).unwrap(), 1_000);
        for requested in [None, Some(u64::MAX)] {
            assert!(limit(requested, SIZE, Reserve::SYSTEM).unwrap() <= total_bytes / 2);
        }
    }

    #[test]
    fn work_that_no_machine_could_hold_is_a_shortage() {
        let size = Size { order: 1 << 48, entries: 1 << 48 };
        assert!(limit(None, size, Reserve::DROP_IN).is_err());
        assert!(require(usize::MAX).is_err());
    }
}
