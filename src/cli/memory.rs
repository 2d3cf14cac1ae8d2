//! The memory that this process may use, and how it is divided by default.

use sysinfo::System;
use weir_protocol::values::byte_size::parse_bytes;

/// The least limit that may be requested.
pub(crate) const MIN_LIMIT_BYTES: u64 = 128 << 20;

/// Memory for the program, its threads and its connections.
const RESERVED_BYTES: u64 = 64 << 20;

/// The limit that is assumed if none can be read. The server logs the limit at startup.
const FALLBACK_BYTES: u64 = 1 << 30;

/// The memory limit of the whole process, from which the defaults of the other limits follow.
#[derive(Debug, Clone, Copy)]
pub(crate) struct MemoryLimit(pub u64);

impl MemoryLimit {
    /// Returns the least of the machine's memory, what other processes have left of the container's, and
    /// `requested`.
    pub(crate) fn detect(requested: Option<u64>) -> Self {
        let known =
            [machine_bytes(), weir_memory::free_in_container(), requested].into_iter().flatten();
        Self(known.min().unwrap_or(FALLBACK_BYTES))
    }

    /// Makes the allocator return freed memory at once, if there is less than 1 GiB per core. By
    /// default it waits a second, in which each busy core can free several hundred megabytes.
    ///
    /// That also disables transparent huge pages, because they keep freed memory resident. They raised
    /// the peak of one direct solve with 200,000 unknowns from 160 to 200 MiB.
    pub(crate) fn tune_allocator(self, cores: usize) {
        if self.0 >> 30 >= cores as u64 {
            return;
        }

        // SAFETY: the option exists, and mimalloc allows it to change at any time.
        unsafe { libmimalloc_sys::mi_option_set(libmimalloc_sys::mi_option_purge_delay, 0) };

        #[cfg(target_os = "linux")]
        if let Err(error) = rustix::thread::disable_transparent_huge_pages(true) {
            tracing::warn!(
                event = "configuration",
                "cannot disable transparent huge pages: {error}"
            );
        }
    }

    /// Returns the limit for sessions and a validator's replicas together. The rest is for requests,
    /// streams and backups, and for the solvers of sessions that have yet to be admitted.
    pub(crate) fn systems(self) -> u64 {
        (self.0.saturating_sub(RESERVED_BYTES) / 8 * 3).max(self.0 / 8)
    }

    /// Returns the limit for one request body. Its decoded form can be eight times as large.
    pub(crate) fn body(self) -> u64 {
        (self.0 / 32).min(50 << 20)
    }

    /// Returns the limit for all request bodies, which is also that for feeds held in memory.
    pub(crate) fn buffers(self) -> u64 {
        (self.0 / 16).min(512 << 20)
    }

    /// Returns the limit for decoded requests and for responses.
    pub(crate) fn requests(self) -> u64 {
        self.0 / 4
    }

    /// Returns the limit on the number of streams. A compressed one takes about 0.5 MiB.
    pub(crate) fn streams(self) -> usize {
        (self.0 >> 21).clamp(1, 1_000) as usize
    }
}

/// Parses a size of at least [`MIN_LIMIT_BYTES`].
pub(crate) fn parse_memory_limit(text: &str) -> Result<u64, String> {
    let bytes = Some(parse_bytes(text)?).filter(|bytes| *bytes >= MIN_LIMIT_BYTES);
    bytes.ok_or_else(|| "expected at least 128MiB".to_owned())
}

fn machine_bytes() -> Option<u64> {
    let mut system = System::new().ok()?;
    system.refresh_memory();
    Some(system.total_memory()).filter(|bytes| *bytes > 0)
}
