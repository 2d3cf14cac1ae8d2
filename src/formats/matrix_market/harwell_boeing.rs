//! Reads Harwell-Boeing and Rutherford-Boeing files (Duff, Grimes, Lewis 1992 and 1997): compressed
//! columns with 1-based indices, laid out according to Fortran formats.
//!
//! Supports assembled real, integer and pattern (all ones) matrices. If the file has dense
//! right-hand sides, the first is read. Numbers are taken literally, as in the NIST and SciPy
//! readers. A fixed-point number that Fortran would read otherwise is an error.

use std::io::BufRead;

use super::header::{COMPLEX_HINT, Field, Symmetry};
use super::lines::{Line, LineReader, parse_unsigned};
use super::{MatrixMarketError, RawMatrix, ReadLimits, Triplets};

/// What the header of a Harwell-Boeing file declares: the matrix's symmetry and size,
/// and the Fortran formats of the data.
struct Header {
    symmetry: Symmetry,
    rows: usize,
    cols: usize,
    entries: usize,
    formats: SectionFormats,
}

/// The format of each section of the data, in the order of the file.
struct SectionFormats {
    pointers: FortranFormat,
    indices: FortranFormat,
    /// `None` for a pattern matrix, which has no values.
    values: Option<FortranFormat>,
    /// `None` if the file has no right-hand side.
    b: Option<FortranFormat>,
}

/// Reads a Harwell-Boeing matrix and its right-hand side, if any, in time linear in the input.
///
/// # Errors
/// Returns the first error in the input, with its line number. This reader is the fallback for
/// files without a `%%MatrixMarket` header, so input that is not Harwell-Boeing is reported as
/// missing that header.
pub(super) fn read<R: BufRead>(
    lines: &mut LineReader<R>,
    limits: ReadLimits,
) -> Result<RawMatrix, MatrixMarketError> {
    let expected = "`%%MatrixMarket`";
    let unknown_format = match lines.next_raw()? {
        Some(title) => title.unquoted_error(expected),
        None => return Err(lines.eof_error(expected.to_owned(), "an empty file")),
    };
    let Header { symmetry, rows, cols, entries: count, formats } =
        read_header(lines, limits)?.ok_or(unknown_format)?;

    let pointers = read_pointers(lines, formats.pointers, cols, count)?;
    let mut row_indices: Vec<u32> = vec![];
    read_numbers(lines, formats.indices, "row indices", count, |line| {
        row_indices.push(line.index("row", rows)?);
        Ok(())
    })?;

    let mut entries = Triplets::default();
    let mut position: usize = 0;
    let mut col = 0;
    let mut consume = |value: f64, line: &Line<'_>| {
        while pointers[col + 1] <= position {
            col += 1;
        }
        let row = row_indices[position];
        position += 1;
        entries.add_entry(symmetry, (row, col as u32, value), line)
    };
    if let Some(format) = formats.values {
        read_numbers(lines, format, "values", count, |line| consume(format.real(line)?, line))?;
    } else {
        for _ in 0..count {
            consume(1.0, &lines.line())?;
        }
    }

    let b = formats.b.map(|format| read_b(lines, format, rows)).transpose()?;
    let arrays = entries.merge_triangles(symmetry)?.into_arrays();
    Ok(RawMatrix { rows, cols, arrays, b })
}

/// Returns the declared number of entries plus columns, which bounds the memory needed, or `None`
/// if `text` is not a Harwell-Boeing file.
pub fn declared_entries(text: &[u8]) -> Option<usize> {
    let mut lines = LineReader::new(text);
    if lines.starts_with_banner().ok()? {
        return None;
    }
    lines.next_raw().ok()?;
    let header = read_header(&mut lines, ReadLimits::default()).ok()??;
    Some(header.cols + header.entries)
}

/// Parses the header lines after the title. Returns `None` if the third line has no matrix type
/// code, so the file is not Harwell-Boeing.
fn read_header<R: BufRead>(
    lines: &mut LineReader<R>,
    limits: ReadLimits,
) -> Result<Option<Header>, MatrixMarketError> {
    // Line counts: total, pointers, indices, values and, optionally, right-hand sides.
    let Some(counts) = lines.next_raw()? else { return Ok(None) };
    let has_b = counts.tokens().nth(4).is_some_and(|count| count != b"0");
    let Some(mut line) = lines.next_raw()? else { return Ok(None) };
    let Some((field, symmetry)) = read_type(&mut line)? else { return Ok(None) };

    let rows = line.size("rows", limits.max_order)?;
    let cols = line.size("columns", limits.max_order)?;
    if symmetry != Symmetry::General && rows != cols {
        let expected = format!("as many columns as rows ({rows}) in a symmetric matrix");
        return Err(line.syntax_error(expected));
    }
    let entries = line.size("entries", limits.max_entries / symmetry.entries_per_line())?;

    let Some(line) = lines.next_raw()? else {
        return Err(lines.eof_error("a line of Fortran formats".to_owned(), "the end of the file"));
    };
    // One format each for pointers and indices, plus those for values and right-hand sides if
    // present.
    let has_values = field != Field::Pattern;
    let needed = 2 + usize::from(has_values) + usize::from(has_b);
    let formats = FortranFormat::parse_all(&line).filter(|formats| formats.len() >= needed);
    let Some(formats) = formats else {
        let expected = "Fortran formats such as `(10I8) (10I8) (4E20.12)`";
        return Err(line.whole_line().syntax_error(expected.to_owned()));
    };
    let formats = SectionFormats {
        pointers: formats[0],
        indices: formats[1],
        values: has_values.then(|| FortranFormat {
            implies_point: formats[2].implies_point && field == Field::Real,
            ..formats[2]
        }),
        b: has_b.then(|| formats[formats.len() - 1]),
    };

    if has_b {
        let Some(line) = lines.next_raw()? else {
            return Err(
                lines.eof_error("the right-hand side type".to_owned(), "the end of the file")
            );
        };
        let is_full = line.tokens().next().is_some_and(|kind| kind[0].eq_ignore_ascii_case(&b'F'));
        if !is_full {
            let hint = "move it to a separate file, with one number per line";
            return Err(line.unsupported("a sparse right-hand side", hint));
        }
    }
    Ok(Some(Header { symmetry, rows, cols, entries, formats }))
}

/// Parses the three-letter matrix type: value type, symmetry, and assembled or elemental. Returns
/// `None` if the next token is not such a code, and an error if the type is unsupported.
fn read_type(line: &mut Line<'_>) -> Result<Option<(Field, Symmetry)>, MatrixMarketError> {
    let &[values, symmetry_code, storage] = line.next_token() else { return Ok(None) };
    let [values, symmetry_code, storage] =
        [values, symmetry_code, storage].map(|letter| letter.to_ascii_uppercase());
    let is_type_code =
        b"RIPQC".contains(&values) && b"SURZH".contains(&symmetry_code) && b"AE".contains(&storage);
    if !is_type_code {
        return Ok(None);
    }

    let field = match values {
        b'C' => return Err(line.unsupported("a complex matrix", COMPLEX_HINT)),
        b'Q' => {
            let hint = "combine the pattern and the values into one Matrix Market file";
            return Err(line.unsupported("storing the values in a separate file", hint));
        }
        b'P' => Field::Pattern,
        b'I' => Field::Integer,
        _ => Field::Real,
    };
    if storage == b'E' {
        let hint = "sum the element matrices and save the result as Matrix Market";
        return Err(line.unsupported("an elemental (unassembled) matrix", hint));
    }

    let symmetry = match symmetry_code {
        b'S' | b'H' => Symmetry::Symmetric,
        b'Z' => Symmetry::Skew,
        _ => Symmetry::General,
    };
    Ok(Some((field, symmetry)))
}

/// Reads the `cols + 1` column pointers and converts them to 0-based offsets.
fn read_pointers<R: BufRead>(
    lines: &mut LineReader<R>,
    format: FortranFormat,
    cols: usize,
    entries: usize,
) -> Result<Vec<usize>, MatrixMarketError> {
    let mut pointers: Vec<usize> = vec![];
    read_numbers(lines, format, "column pointers", cols + 1, |line| {
        // The offsets start at 0, never decrease, and end at `entries`.
        let min =
            if pointers.len() == cols { entries } else { pointers.last().copied().unwrap_or(0) };
        let max = if pointers.is_empty() { 0 } else { entries };
        match parse_unsigned(line.next_token()) {
            Some(pointer) if (min + 1..=max + 1).contains(&(pointer as usize)) => {
                pointers.push(pointer as usize - 1);
                Ok(())
            }
            _ => {
                let expected = format!("a column pointer from {} to {}", min + 1, max + 1);
                Err(line.syntax_error(expected))
            }
        }
    })?;
    Ok(pointers)
}

/// Reads the first right-hand side vector stored in a Harwell-Boeing file, which has `rows` values.
fn read_b<R: BufRead>(
    lines: &mut LineReader<R>,
    format: FortranFormat,
    rows: usize,
) -> Result<Vec<f64>, MatrixMarketError> {
    let mut b = vec![];
    read_numbers(lines, format, "right-hand side values", rows, |line| {
        b.push(format.real(line)?);
        Ok(())
    })?;
    Ok(b)
}

/// Reads `count` numbers, `per_line` to a line.
///
/// Whitespace-separated numbers need not be aligned to the field width, because SciPy writes
/// narrower fields than it declares.
fn read_numbers<R: BufRead>(
    lines: &mut LineReader<R>,
    FortranFormat { per_line, width, .. }: FortranFormat,
    quantity: &'static str,
    count: usize,
    mut consume: impl FnMut(&mut Line<'_>) -> Result<(), MatrixMarketError>,
) -> Result<(), MatrixMarketError> {
    let mut read = 0;
    while read < count {
        let Some(mut line) = lines.next_raw()? else {
            return Err(lines.truncated(quantity, count, read));
        };
        let expected = per_line.min(count - read);
        let is_delimited = line.tokens().count() == expected;
        for index in 0..expected {
            if is_delimited {
                consume(&mut line)?;
            } else {
                consume(&mut line.columns(index.saturating_mul(width), width))?;
            }
        }
        read += expected;
    }
    Ok(())
}

/// A Fortran format, reduced to the number of fields per line and their width.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct FortranFormat {
    per_line: usize,
    width: usize,
    /// Whether the last digits of a field without a point are decimals, as in `F8.2`.
    implies_point: bool,
}

impl FortranFormat {
    /// Parses the next token as a real number. In the format `F8.2`, Fortran reads `200` as 2.00,
    /// and other readers as 200, so that is an error.
    fn real(self, line: &mut Line<'_>) -> Result<f64, MatrixMarketError> {
        let value = line.real()?;
        if self.implies_point && value != 0.0 && !line.last_token().contains(&b'.') {
            let expected = "a number with a decimal point, because the `F` format implies one";
            return Err(line.syntax_error(expected.to_owned()));
        }
        Ok(value)
    }

    /// Parses all parenthesized formats on a line.
    fn parse_all(line: &Line<'_>) -> Option<Vec<Self>> {
        let text: String = line.tokens().flatten().map(|&byte| char::from(byte)).collect();
        let inner = text.strip_prefix('(')?.strip_suffix(')')?;
        inner.split(")(").map(Self::parse).collect()
    }

    /// Parses a format such as `10I8`, `4E20.12` or `1P,5D16.9`.
    fn parse(text: &str) -> Option<Self> {
        let text = text.to_ascii_uppercase();
        let (scale, text) = match text.split_once('P') {
            Some((scale, rest)) => (scale, rest.trim_start_matches(',')),
            None => ("0", text.as_str()),
        };
        let letter_offset = text.find(|letter: char| letter.is_ascii_alphabetic())?;
        let (repeat, rest) = text.split_at(letter_offset);
        let letter = ["I", "F", "ES", "EN", "E", "D", "G"]
            .into_iter()
            .find(|letter| rest.starts_with(letter))?;
        // Without an exponent, a scale factor would shift the decimal point.
        if scale.parse::<i8>().ok()? != 0 && letter == "F" {
            return None;
        }
        let size = &rest[letter.len()..];
        let (width, decimals) = size.split_once('.').unwrap_or((size, "0"));
        let width = width.parse().ok()?;
        let implies_point = letter == "F" && decimals != "0";
        let per_line = if repeat.is_empty() { 1 } else { repeat.parse().ok()? };
        (width > 0 && per_line > 0).then_some(Self { per_line, width, implies_point })
    }
}

#[cfg(test)]
mod tests {
    use super::FortranFormat;

    #[test]
    fn parses_fortran_repeat_count_and_width() {
        for (text, per_line, width) in [
            ("10I8", 10, 8),
            ("I4", 1, 4),
            ("5f8.2", 5, 8),
            ("3E25.16E3", 3, 25),
            ("1P,4D20.12", 4, 20),
            ("1P5E16.8", 5, 16),
            ("2ES24.15", 2, 24),
        ] {
            let format = FortranFormat::parse(text).unwrap();
            assert_eq!((format.per_line, format.width), (per_line, width), "{text}");
        }
        for text in ["", "8", "0I8", "4I0", "2X,4I8", "4(E20.12", "1P,4F8.2", "*"] {
            assert_eq!(FortranFormat::parse(text), None, "{text}");
        }
    }
}
