//! Transparent huge pages for large arrays. A product with a matrix that has poor locality misses
//! the TLB on every entry: 2 MiB pages made it 1.8 times as fast on a random matrix with 10⁶ rows.
//!
//! This is only advice to the kernel (`madvise`). If it is ignored, or on systems other than Linux,
//! only performance is affected.

/// Minimum array size for huge pages. The TLB covers smaller arrays with ordinary pages.
#[cfg(any(target_os = "linux", test))]
const MIN_BYTES: usize = 4 << 20;

/// Returns a vector of `n` zeros, on huge pages if it is large.
pub(crate) fn zeros(n: usize) -> Vec<f64> {
    let values = vec![0.0; n];
    advise(&values, Advice::HugePage);
    values
}

/// Works like [`zeros`], but returns `None` if the system refuses the memory.
pub(crate) fn try_zeros(n: usize) -> Option<Vec<f64>> {
    let values = bytemuck::allocation::try_zeroed_vec(n).ok()?;
    advise(&values, Advice::HugePage);
    Some(values)
}

/// Returns a vector of `n` copies of `value`, on huge pages if it is large.
pub(crate) fn filled<T: Copy>(value: T, n: usize) -> Vec<T> {
    let mut values = with_capacity(n);
    values.resize(n, value);
    values
}

/// Returns an empty vector with capacity `n`, on huge pages if it is large.
pub(crate) fn with_capacity<T>(n: usize) -> Vec<T> {
    let mut values = Vec::with_capacity(n);
    advise(values.spare_capacity_mut(), Advice::HugePage);
    values
}

/// Moves an initialized array onto huge pages if it is large. Costs about as much as a copy.
pub(crate) fn collapse<T>(values: &[T]) {
    advise(values, Advice::Collapse);
}

#[derive(Debug, Clone, Copy)]
enum Advice {
    HugePage,
    Collapse,
}

#[cfg(target_os = "linux")]
fn advise<T>(values: &[T], advice: Advice) {
    use std::ffi::{c_int, c_void};
    unsafe extern "C" {
        fn madvise(start: *mut c_void, bytes: usize, advice: c_int) -> c_int;
    }
    const PAGE_SIZE: usize = 4_096;
    const MADV_HUGEPAGE: c_int = 14;
    const MADV_COLLAPSE: c_int = 25;
    let bytes = size_of_val(values);
    if bytes < MIN_BYTES {
        return;
    }
    let start = values.as_ptr() as usize;
    let first = start.next_multiple_of(PAGE_SIZE);
    let end = (start + bytes) / PAGE_SIZE * PAGE_SIZE;
    let advice = match advice {
        Advice::HugePage => MADV_HUGEPAGE,
        Advice::Collapse => MADV_COLLAPSE,
    };
    // SAFETY: the range consists of whole pages inside one live allocation, and neither
    // MADV_HUGEPAGE nor MADV_COLLAPSE changes the contents of memory. Failure has no effect, so the
    // result is ignored.
    unsafe { madvise(first as *mut c_void, end - first, advice) };
}

#[cfg(not(target_os = "linux"))]
fn advise<T>(_: &[T], _: Advice) {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn madvise_preserves_values() {
        let mut values = zeros(1 << 20);
        assert!(values.iter().all(|value| *value == 0.0));
        values.iter_mut().enumerate().for_each(|(i, value)| *value = i as f64);
        collapse(&values[3..]);
        assert!(values.iter().enumerate().all(|(i, value)| *value == i as f64));
    }
}
