//! Kubernetes resource quantities, such as `500m` or `4Gi`.

use crate::cli::memory::MIN_LIMIT_BYTES;

/// Parses an amount of CPU, and returns the number of threads that can use it.
pub(crate) fn parse_cores(text: &str) -> Result<u16, String> {
    let cores = scale(text, &[("m", 1e-3)]).filter(|cores| (0.001..=256.0).contains(cores));
    let expected = "expected at most 256 cores, such as 2, or thousandths of one, such as 500m";
    cores.map(|cores| cores.ceil() as u16).ok_or_else(|| expected.to_owned())
}

/// Parses an amount of memory, in bytes.
pub(crate) fn parse_memory(text: &str) -> Result<u64, String> {
    let binary = [("Ki", 1), ("Mi", 2), ("Gi", 3), ("Ti", 4)];
    let binary = binary.map(|(suffix, power)| (suffix, 1_024f64.powi(power)));
    let units = [binary, [("k", 1e3), ("M", 1e6), ("G", 1e9), ("T", 1e12)]];
    let bytes = scale(text, units.as_flattened())
        .filter(|bytes| (MIN_LIMIT_BYTES as f64..1e15).contains(bytes));
    let expected = "expected at least 128Mi, in the units of Kubernetes, such as 512Mi or 4Gi";
    bytes.map(|bytes| bytes as u64).ok_or_else(|| expected.to_owned())
}

/// Parses a decimal number that may be followed by one of `units`.
fn scale(text: &str, units: &[(&str, f64)]) -> Option<f64> {
    let number = text.trim_end_matches(|c: char| c.is_ascii_alphabetic());
    let (_, factor) =
        units.iter().chain(&[("", 1.0)]).find(|(unit, _)| *unit == &text[number.len()..])?;
    let is_decimal = number.chars().all(|c| c.is_ascii_digit() || c == '.');
    number.parse::<f64>().ok().filter(|_| is_decimal).map(|number| number * factor)
}
