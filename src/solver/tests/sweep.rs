//! The size of randomized sweeps.

/// Returns `full` if `FULL_SWEEPS` is set, as it is in the system jobs, and otherwise `sample`.
pub(crate) fn sample_or_full<T>(sample: T, full: T) -> T {
    if std::env::var_os("FULL_SWEEPS").is_some() { full } else { sample }
}
