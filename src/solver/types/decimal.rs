//! Formatting of numbers in messages.

use std::fmt;

/// Number of significant digits if the format has no precision.
const DEFAULT_DIGITS: usize = 7;

/// Displays a number in human-readable form: `2.4`, `1.066667`, `2e-9`.
///
/// The number is rounded to seven significant digits, or to the precision of the format (`{:.3}`).
/// Trailing zeros are dropped. Only magnitudes below 10⁻⁴ or at least 10⁹ get an exponent.
#[derive(Debug, Clone, Copy)]
pub struct Decimal(pub f64);

impl fmt::Display for Decimal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let decimals = f.precision().unwrap_or(DEFAULT_DIGITS).saturating_sub(1);
        let rounded: f64 = format!("{:.decimals$e}", self.0).parse().unwrap_or(self.0);
        // Rounding up can overflow.
        let rounded = if rounded.is_finite() { rounded } else { self.0 };
        match rounded.abs() {
            0.0 => f.write_str("0"),
            1e-4..1e9 => write!(f, "{rounded}"),
            _ => write!(f, "{rounded:e}"),
        }
    }
}

/// Displays a number of bytes for people, with four significant digits: `512 B`, `1.5 MiB`.
#[derive(Debug, Clone, Copy)]
pub struct ByteSize(pub u64);

impl fmt::Display for ByteSize {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const UNITS: [&str; 7] = ["B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"];
        let power = self.0.max(1).ilog(1024);
        let value = self.0 as f64 / 1024_u64.pow(power) as f64;
        write!(f, "{:.4} {}", Decimal(value), UNITS[power as usize])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_rounded_to_significant_digits() {
        for (number, text) in [
            (4.3999999999999995, "4.4"),
            (-0.0, "0"),
            (-16.0 / 15.0, "-1.066667"),
            (2e-9, "2e-9"),
            (10_000_000.0, "10000000"),
            (1.0 / 3e12, "3.333333e-13"),
            (f64::NAN, "NaN"),
            (f64::NEG_INFINITY, "-inf"),
        ] {
            assert_eq!(Decimal(number).to_string(), text);
        }
        assert_eq!(format!("{:.12}", Decimal(0.7267999999999302)), "0.7268");
        assert_eq!(format!("{:.3}", Decimal(12_345.0)), "12300");
        assert_eq!(format!("{:.2}", Decimal(f64::MAX)), "1.7976931348623157e308");
    }

    #[test]
    fn byte_sizes_use_binary_units() {
        let texts =
            [0, 1023, 1024, 3 << 19, 123_456_789, u64::MAX].map(|n| ByteSize(n).to_string());
        assert_eq!(texts, ["0 B", "1023 B", "1 KiB", "1.5 MiB", "117.7 MiB", "16 EiB"]);
    }
}
