//! The checks that precede allocations, because a failed one would abort the host. `tests/c/memory.c` runs
//! every call under a range of limits.

use weir_memory::{Reserve, Size};

use crate::call::{Result, out_of_resources};

/// [`weir_memory`] does not ask the kernel about smaller requests.
const MAX_PROBED_BYTES: usize = 1 << 20;

/// What the checks themselves and the message of an error allocate.
const REPORT_BYTES: usize = 16 << 10;

/// The room that must remain after a small request. The C library's heap grows by at least 128 KiB.
const MARGIN_BYTES: usize = 256 << 10;

/// An upper bound on what a call with a small matrix allocates, for each entry and each row.
const SMALL_MATRIX_BYTES: usize = 256;

/// The workspace of a solve, for each real unknown.
const WORKSPACE_ROW_BYTES: usize = 256;

/// Checks that so many `bytes` can be allocated.
pub(crate) fn require(bytes: usize) -> Result<()> {
    weir_memory::require(bytes)?;
    probe(bytes)
}

/// Checks that there is room to solve for `len` doubles, in columns of `order` doubles.
pub(crate) fn require_solve(order: usize, len: usize) -> Result<()> {
    // The solver copies the columns to a buffer, which grows by doubling.
    let copy_bytes = len.saturating_mul(2 * size_of::<f64>());
    require(copy_bytes.saturating_add(order.saturating_mul(WORKSPACE_ROW_BYTES)))
}

/// Checks that the `reserve` is free for a matrix of this `size`, and returns the limit of its factor, which is
/// at most what was `requested`.
pub(crate) fn limit(requested: Option<u64>, size: Size, reserve: Reserve) -> Result<u64> {
    // Empty rows take memory too.
    let size = Size { entries: size.entries.max(size.order), ..size };
    let limit = weir_memory::limit(requested, size, reserve)?;

    probe((size.entries + size.order).saturating_mul(SMALL_MATRIX_BYTES))?;
    Ok(limit)
}

/// Checks that the `reserve` is free for a matrix of this `size`.
pub(crate) fn require_reserve(size: Size, reserve: Reserve) -> Result<()> {
    limit(None, size, reserve).map(drop)
}

/// Returns whether there is room to ask the kernel for the free memory, and to word an error.
pub(crate) fn has_room_to_report() -> bool {
    can_allocate(REPORT_BYTES)
}

/// Asks the allocator itself for a small request, which is quicker than asking the kernel.
fn probe(bytes: usize) -> Result<()> {
    let margin = if bytes > REPORT_BYTES { MARGIN_BYTES } else { REPORT_BYTES };
    if bytes <= MAX_PROBED_BYTES && !can_allocate(bytes + margin) {
        return Err(out_of_resources(format!("not enough memory: cannot allocate {bytes} bytes")));
    }
    Ok(())
}

fn can_allocate(bytes: usize) -> bool {
    let mut block = Vec::<u8>::new();
    let is_allocated = block.try_reserve_exact(bytes).is_ok();

    // The compiler may remove an unused allocation.
    std::hint::black_box(block);
    is_allocated
}
