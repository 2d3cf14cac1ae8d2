//! Parser for byte sizes in flags and settings, such as `512KiB`, `50MiB`, `8GiB` or `1GB`.

/// Parses an integer or decimal number with one of the units `B`, `kB`, `MB`, `GB`, `KiB`, `MiB` or
/// `GiB`.
///
/// # Errors
/// Returns a description of the expected form.
pub fn parse_bytes(text: &str) -> Result<u64, String> {
    let unit_start = text.find(|c: char| c.is_ascii_alphabetic()).unwrap_or(text.len());
    let (number, unit) = text.split_at(unit_start);
    let factor = match unit.to_ascii_lowercase().as_str() {
        // A bare number is ambiguous: `8` could mean GiB or MiB.
        "" => return Err("expected a size with a unit, such as 512MiB or 8GiB".to_owned()),
        "b" => 1.0,
        "kb" => 1e3,
        "mb" => 1e6,
        "gb" => 1e9,
        "kib" | "k" => 1_024.0,
        "mib" | "m" => 1_048_576.0,
        "gib" | "g" => 1_073_741_824.0,
        _ => return Err(format!("unknown unit `{unit}`; expected B, KiB, MiB, GiB, kB, MB or GB")),
    };

    let number: f64 = number
        .trim()
        .parse()
        .map_err(|_| format!("expected a number before the unit, found `{number}`"))?;
    let bytes = number * factor;
    if (1.0..9e15).contains(&bytes) {
        Ok(bytes as u64)
    } else {
        Err("expected a size of at least 1 byte and less than 9 petabytes".to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::parse_bytes;

    #[test]
    fn size_requires_a_number_and_a_unit() {
        for (text, bytes) in [("50MiB", 50 << 20), ("8g", 8 << 30), ("1.5kB", 1_500), ("77B", 77)] {
            assert_eq!(parse_bytes(text), Ok(bytes));
        }
        for text in ["", "MiB", "0", "-1k", "1 parsec", "infB", "NaNk", "8"] {
            assert!(parse_bytes(text).is_err(), "{text}");
        }
    }
}
