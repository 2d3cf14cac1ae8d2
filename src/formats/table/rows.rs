//! Splits text into rows and cells, and counts the lines as an editor does.

use std::io::{Read, Take};

use csv::{Reader, ReaderBuilder, StringRecord};

use super::{TableError, is_formula_error};

/// Maximum length of a row, which bounds the memory for its cells.
pub const MAX_ROW_BYTES: usize = 1 << 18;

/// A row with at least one cell that is not empty.
#[derive(Debug, Clone, Default)]
pub(crate) struct Row {
    record: StringRecord,
    /// The 1-based line at which the row starts.
    pub line: usize,
}

impl Row {
    /// Returns the number of cells, including empty ones.
    pub(crate) fn width(&self) -> usize {
        self.record.len()
    }

    /// Returns a cell without the whitespace around it. A cell that is left out is empty.
    pub(crate) fn cell(&self, column: usize) -> &str {
        let raw = self.record.get(column).unwrap_or_default();
        let cell = raw.trim();
        // In `a, "b"`, the space hides the quotes from the CSV parser.
        let unquoted = cell.strip_prefix('"').and_then(|rest| rest.strip_suffix('"'));
        unquoted.filter(|_| raw.starts_with(' ')).map_or(cell, str::trim)
    }

    pub(crate) fn cells(&self) -> impl Iterator<Item = &str> {
        (0..self.width()).map(|column| self.cell(column))
    }

    /// Iterates over the cells that are not empty.
    pub(crate) fn filled(&self) -> impl Iterator<Item = &str> {
        self.cells().filter(|cell| !cell.is_empty())
    }

    pub(crate) fn multiline_cells(&self) -> impl Iterator<Item = &str> {
        let has_line_end = |text: &str| memchr::memchr2(b'\n', b'\r', text.as_bytes()).is_some();
        let record = Some(&self.record).filter(|record| has_line_end(record.as_slice()));
        record.into_iter().flatten().filter(move |cell| has_line_end(cell))
    }

    /// Returns whether the row starts like a comment.
    pub(crate) fn has_comment_mark(&self) -> bool {
        self.filled()
            .next()
            .is_some_and(|cell| cell.starts_with(['#', '%']) && !is_formula_error(cell))
    }
}

/// A reader of the rows that are not empty. It reuses one buffer.
pub(crate) struct Rows<'t> {
    text: &'t [u8],
    reader: Reader<Take<&'t [u8]>>,
    row: Row,
    /// The position in `text` of the start of `row`.
    start: usize,
}

impl<'t> Rows<'t> {
    pub(crate) fn new(text: &'t str, delimiter: u8) -> Self {
        let text = text.as_bytes();
        let mut builder = ReaderBuilder::new();
        builder.has_headers(false).flexible(true).delimiter(delimiter).buffer_capacity(1 << 10);
        let reader = builder.from_reader(text.take(0));
        Self { text, reader, row: Row { line: 1, ..Row::default() }, start: 0 }
    }

    /// Returns the next row, or `None` at the end.
    ///
    /// # Errors
    /// Fails if the row is too long, or has a quote that is never closed.
    pub(crate) fn next_row(&mut self) -> Result<Option<&Row>, TableError> {
        while self.read_record()? {
            if self.row.filled().next().is_some() {
                return Ok(Some(&self.row));
            }
        }
        Ok(None)
    }

    fn read_record(&mut self) -> Result<bool, TableError> {
        // The parser's position is before the empty lines that it skips, and inside a CRLF.
        let position = self.reader.position().byte() as usize;
        let skipped = self.text[position..].iter().take_while(|byte| is_line_end(**byte)).count();
        let start = position + skipped;
        self.row.line += count_line_ends(&self.text[self.start..start]);
        self.start = start;

        self.reader.get_mut().set_limit((skipped + MAX_ROW_BYTES) as u64);
        let read = self.reader.read_record(&mut self.row.record);
        let end = self.reader.position().byte() as usize;
        let raw = self.text.get(start..end).unwrap_or_default().trim_ascii_end();
        let invalid = |expected, found| TableError::unexpected(self.row.line, expected, found);

        // Such a quote would swallow the rows after it.
        let is_multiline = raw.iter().any(|byte| is_line_end(*byte));
        if is_multiline && !memchr::memchr_iter(b'"', raw).count().is_multiple_of(2) {
            return Err(invalid("a closing quote", "none"));
        }
        match read {
            Ok(has_record) if end.saturating_sub(start) < MAX_ROW_BYTES => Ok(has_record),
            // The text is valid UTF-8, so the parser fails only if the limit splits a character.
            _ => Err(invalid("a row of less than 256 KiB", "a longer one")),
        }
    }
}

fn is_line_end(byte: u8) -> bool {
    matches!(byte, b'\n' | b'\r')
}

/// Counts the line ends, each of which is LF, CRLF or CR.
pub fn count_line_ends(text: &[u8]) -> usize {
    let ends = memchr::memchr2_iter(b'\n', b'\r', text);
    ends.filter(|&end| !text[end..].starts_with(b"\r\n")).count()
}
