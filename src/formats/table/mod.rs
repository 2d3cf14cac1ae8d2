//! Reads CSV tables as people and spreadsheets save them: with any delimiter, encoding and decimal
//! mark, with a title and with empty rows. Other modules say what the columns mean.

mod error;
mod header;
mod numbers;
mod rows;

use std::borrow::Cow;

pub use error::TableError;
pub(crate) use error::{concealed, quoted};
pub(crate) use header::{column_key, column_unit, column_words};
pub(crate) use numbers::{
    DecimalMark, MarkEvidence, is_formula_error, is_missing, is_number, parse_with_either_mark,
};
pub use rows::{MAX_ROW_BYTES, count_line_ends};
pub(crate) use rows::{Row, Rows};

use crate::{signatures, text};

/// The delimiters between cells. The comma is last, because it is also a decimal mark.
const DELIMITERS: [u8; 4] = *b"\t;|,";

/// Maximum number of rows above the header.
const MAX_TITLE_ROWS: usize = 100;

/// Returns the text of a table.
///
/// # Errors
/// Fails for a file of another kind, such as a workbook.
pub(crate) fn decode(file: &[u8]) -> Result<Cow<'_, str>, TableError> {
    if let Some((found, hint)) = signatures::recognize(file) {
        return Err(TableError::WrongFormat { found, hint });
    }
    let text = text::decode(file);
    if text.contains('\0') {
        let hint = "save a table as CSV in UTF-8, or a vector as Matrix Market or with NumPy";
        return Err(TableError::WrongFormat { found: "a binary file", hint });
    }
    Ok(text)
}

/// A table whose header has been found.
pub(crate) struct Table<'t> {
    text: &'t str,
    delimiter: u8,
    pub header: Row,
}

impl<'t> Table<'t> {
    /// Finds the first row for which `is_header` holds with some delimiter. The rows above it are
    /// the title.
    pub(crate) fn find(text: &'t str, is_header: impl Fn(&Row) -> bool) -> Option<Self> {
        let with_delimiter = |delimiter| {
            let mut rows = Rows::new(text, delimiter);
            for _ in 0..=MAX_TITLE_ROWS {
                let row = rows.next_row().ok()??;
                if is_header(row) {
                    return Some(Self { text, delimiter, header: row.clone() });
                }
            }
            None
        };
        DELIMITERS.into_iter().filter_map(with_delimiter).min_by_key(|table| table.header.line)
    }

    /// Returns the error for a `text` in which [`find`](Self::find) has found no header, which is
    /// `expected`. It quotes the first row that has `width` cells.
    pub(crate) fn header_error(text: &str, width: usize, expected: &str) -> TableError {
        if let Some(Table { header, .. }) = Table::find(text, |row| row.filled().count() >= width) {
            let names = header.list_columns(|_| true).unwrap_or_default();
            return TableError::unexpected(header.line, expected, names);
        }
        let mut rows = Rows::new(text, b',');
        (0..=MAX_TITLE_ROWS).find_map(|_| rows.next_row().err()).unwrap_or_else(|| {
            let found = format!("no row with {width} cells within {MAX_TITLE_ROWS} rows of title");
            TableError::unexpected(1, expected, found)
        })
    }

    /// Calls `visit` for each row from the line `first_line` on, with the decimal mark that the
    /// `numeric` columns have. Skips comments. O(text).
    ///
    /// # Errors
    /// Fails if `visit` does, a row has too many cells, or the decimal mark is unclear.
    pub(crate) fn read_rows(
        &self,
        first_line: usize,
        numeric: &[usize],
        mut visit: impl FnMut(&Row, DecimalMark) -> Result<(), TableError>,
    ) -> Result<(), TableError> {
        let (mark, _) = self.scan(first_line, numeric)?;
        self.for_each_row(first_line, |row| visit(row, mark))
    }

    /// Returns the decimal mark and the number of rows: the first pass of [`read_rows`](Self::read_rows).
    pub(crate) fn scan(
        &self,
        first_line: usize,
        numeric: &[usize],
    ) -> Result<(DecimalMark, usize), TableError> {
        let mut evidence = MarkEvidence::default();
        let mut row_count = 0;
        let mut first_width = None;
        self.for_each_row(first_line, |row| {
            self.check_width(row, *first_width.get_or_insert(row.width()))?;
            self.check_quotes(row)?;
            row_count += 1;
            for &column in numeric {
                evidence.add(row.line, row.cell(column));
            }
            Ok(())
        })?;
        Ok((evidence.decide(self.delimiter)?, row_count))
    }

    pub(crate) fn for_each_row(
        &self,
        first_line: usize,
        mut visit: impl FnMut(&Row) -> Result<(), TableError>,
    ) -> Result<(), TableError> {
        let mut rows = Rows::new(self.text, self.delimiter);
        while let Some(row) = rows.next_row()? {
            if row.line >= first_line && !is_comment(row) {
                visit(row)?;
            }
        }
        Ok(())
    }

    /// Rejects a cell of several lines if one of them looks like a row. Two stray quotes, such as
    /// ditto marks, make one cell of the rows between them.
    fn check_quotes(&self, row: &Row) -> Result<(), TableError> {
        let is_row = |line: &str| {
            let cells = || line.split(char::from(self.delimiter));
            cells().count() >= self.header.width() && cells().any(|cell| is_number(cell.trim()))
        };
        if row.multiline_cells().flat_map(|cell| cell.split(['\n', '\r'])).any(is_row) {
            return Err(TableError::Ambiguous {
                line: row.line,
                readings: "the lines between two quotes can be one cell, or rows".to_owned(),
                hint: "remove the stray quotes, or the line break in the cell",
            });
        }
        Ok(())
    }

    /// Rejects cells beyond the header. Even an empty one can mean that a comma has split a number,
    /// unless the first row has it too.
    fn check_width(&self, row: &Row, first_width: usize) -> Result<(), TableError> {
        let width = self.header.width();
        let has_surplus = row.cells().skip(width).any(|cell| !cell.is_empty());
        if has_surplus || (self.delimiter == b',' && row.width() > width.max(first_width)) {
            let expected = format!("{width} fields as in line {}", self.header.line);
            let found = format!(
                "{}; put quotes around a name or number that contains the delimiter",
                row.width()
            );
            return Err(TableError::unexpected(row.line, expected, found));
        }
        Ok(())
    }
}

/// Returns whether a row is a comment. `#1,0,2` is data, because a name can start with `#`.
fn is_comment(row: &Row) -> bool {
    let mut cells = row.filled();
    let first = cells.next().unwrap_or_default();
    if first.starts_with("# ") || first.starts_with("% ") {
        !cells.any(is_number)
    } else {
        row.has_comment_mark() && cells.next().is_none()
    }
}
