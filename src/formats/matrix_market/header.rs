//! The two lines that precede the data of a Matrix Market file: the header, such as
//! `%%MatrixMarket matrix coordinate real general`, and the size line.

use std::io::BufRead;

use super::lines::{Line, LineReader};
use super::{MatrixMarketError, ReadLimits};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Layout {
    Coordinate,
    Array,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Field {
    Real,
    Integer,
    Pattern,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Symmetry {
    General,
    Symmetric,
    Skew,
}

impl Symmetry {
    /// Returns the maximum number of matrix entries that one stored entry expands to.
    pub(super) fn entries_per_line(self) -> usize {
        if self == Self::General { 1 } else { 2 }
    }
}

pub(super) const COMPLEX_HINT: &str =
    "use the equivalent real system [Re A, -Im A; Im A, Re A] of twice the size";

#[derive(Debug, Clone, Copy)]
pub(super) struct Header {
    pub layout: Layout,
    pub field: Field,
    pub symmetry: Symmetry,
}

/// Parses the `%%MatrixMarket` header line, which must have been peeked.
pub(super) fn read_header<R: BufRead>(
    lines: &mut LineReader<R>,
) -> Result<Header, MatrixMarketError> {
    let mut line = lines.next_raw()?.expect("the header line has been peeked");
    line.next_token();
    line.keyword(&[("matrix", ())])?;

    let layout = line.keyword(&[("coordinate", Layout::Coordinate), ("array", Layout::Array)])?;
    let field = line.keyword(&[
        ("real", Some(Field::Real)),
        ("integer", Some(Field::Integer)),
        ("pattern", Some(Field::Pattern)),
        ("double", Some(Field::Real)),
        ("unsigned-integer", Some(Field::Integer)),
        ("complex", None),
    ])?;
    let Some(field) = field else {
        return Err(line.unsupported("a complex matrix", COMPLEX_HINT));
    };
    let symmetry = line.keyword(&[
        ("general", Symmetry::General),
        ("symmetric", Symmetry::Symmetric),
        ("skew-symmetric", Symmetry::Skew),
        // A real Hermitian matrix is symmetric.
        ("hermitian", Symmetry::Symmetric),
    ])?;

    line.expect_end()?;
    if (layout, field) == (Layout::Array, Field::Pattern) {
        return Err(line.unsupported("`array pattern`", "change the header to `array real`"));
    }
    Ok(Header { layout, field, symmetry })
}

/// The line after a Matrix Market header that declares the numbers of rows and columns and how many
/// data lines follow.
#[derive(Debug, Clone, Copy)]
pub(super) struct SizeLine {
    pub rows: usize,
    pub cols: usize,
    /// Number of data lines, one per stored entry, that follow the size line of a Matrix Market
    /// file.
    pub data_lines: usize,
}

pub(super) fn read_size_line<R: BufRead>(
    lines: &mut LineReader<R>,
    header: Header,
    limits: ReadLimits,
) -> Result<SizeLine, MatrixMarketError> {
    let expected = match header.layout {
        Layout::Coordinate => "a size line (rows, columns, entries)",
        Layout::Array => "a size line (rows, columns)",
    };
    let Some(mut line) = lines.next_line()? else {
        return Err(lines.eof_error(expected.to_owned(), "the end of the file"));
    };
    check_size_count(&line, header.layout)?;

    let rows = line.size("rows", limits.max_order)?;
    let cols = line.size("columns", limits.max_order)?;
    if header.symmetry != Symmetry::General && rows != cols {
        let expected = format!("as many columns as rows ({rows}) in a symmetric matrix");
        return Err(line.syntax_error(expected));
    }

    let data_lines = match header.layout {
        Layout::Coordinate => {
            line.size("entries", limits.max_entries / header.symmetry.entries_per_line())?
        }
        Layout::Array => {
            let total = rows as u128 * cols as u128;
            if total > limits.max_entries as u128 {
                let found = u64::try_from(total).unwrap_or(u64::MAX);
                return Err(line.too_large("entries", found, limits.max_entries));
            }
            match header.symmetry {
                Symmetry::General => rows * cols,
                Symmetry::Symmetric => rows * (rows + 1) / 2,
                Symmetry::Skew => rows * rows.saturating_sub(1) / 2,
            }
        }
    };

    line.expect_end()?;
    Ok(SizeLine { rows, cols, data_lines })
}

/// Checks that a size line has as many sizes as `layout` requires, separated by spaces.
fn check_size_count(line: &Line<'_>, layout: Layout) -> Result<(), MatrixMarketError> {
    let (sizes, declared, hint) = match layout {
        Layout::Coordinate => (
            3,
            "three sizes (rows, columns, entries) in a `coordinate` file",
            "add the number of entries if it is missing, and remove anything else",
        ),
        Layout::Array => {
            let hint =
                "change the header to `coordinate` if each line has a row, a column and a value";
            (2, "two sizes (rows, columns) in an `array` file", hint)
        }
    };

    if line.tokens().any(|word| word.contains(&b',')) {
        let expected = "sizes separated by spaces instead of commas";
        return Err(line.whole_line().syntax_error(expected.to_owned()));
    }
    if line.tokens().count() != sizes {
        return Err(line.whole_line().header_mismatch(declared, hint));
    }
    Ok(())
}
