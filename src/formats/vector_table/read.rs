//! Reads a vector from one column, from one row, or from a column beside one of indices or names.

use crate::matrix_market::parse_fortran_real;
use crate::table::{
    self, DecimalMark, MarkEvidence, Row, Rows, TableError, concealed, is_formula_error, is_number,
};

/// Number of rows at the start, of which the last shows the delimiter. A title has fewer.
const SAMPLE_ROWS: usize = 128;

/// Reads a vector of length `order`, below an optional title and header. Comments start with `#` or
/// `%`. Indices start at 0 or 1 and can be in any order, whereas names are ignored. `order` may be
/// untrusted, because allocations grow with the data actually read. O(file).
///
/// # Errors
/// Fails if a value is invalid, their number is not `order`, or the file can be read in two ways.
pub fn read(file: &[u8], order: usize) -> Result<Vec<f64>, TableError> {
    let text = table::decode(file)?;
    let splits = |delimiter: &u8| has_columns(&text, *delimiter);
    let read_with = |delimiter| Layout::find(&text, delimiter)?.read(order);
    if let Some(delimiter) = b"\t;|".iter().copied().find(splits) {
        return read_with(delimiter);
    }

    // A comma or a space can separate cells, or be part of a number.
    let mut reading = read_with(b'\t');
    for delimiter in b", ".iter().copied().filter(splits) {
        let layout = Layout::find(&text, delimiter)?;
        reading = match (reading, layout.read(order)) {
            (Ok(_) | Err(TableError::Ambiguous { .. }), Ok(_))
                if layout.header_width.is_none() || delimiter == b' ' =>
            {
                return Err(TableError::Ambiguous {
                    line: layout.first_line,
                    readings: "each row can be one number, or an index and a number".to_owned(),
                    hint: "add a header, such as `b` or `index,b`",
                });
            }
            // Below a header such as `index,b`, the row `0,5` is not one number.
            (Ok(_), Err(error))
                if delimiter == b',' && Layout::find(&text, b'\t')?.has_comma_above =>
            {
                Err(error)
            }
            (_, Ok(values)) | (Ok(values), Err(_)) => Ok(values),
            (Err(error), Err(split_error)) => {
                let is_one_column = Layout::find(&text, b'\t')?.width > 0;
                let is_table = layout.header_width.is_some_and(|width| width > 1);
                Err(if is_one_column && !is_table { error } else { split_error })
            }
        };
    }
    reading
}

/// Returns whether `delimiter` splits the last of the first rows.
fn has_columns(text: &str, delimiter: u8) -> bool {
    let mut rows = Rows::new(text, delimiter);
    let mut is_split = false;
    for _ in 0..SAMPLE_ROWS {
        let Ok(Some(row)) = rows.next_row() else { break };
        if !row.has_comment_mark() {
            // Spaces around a number are no cells, and neither are tabs.
            let is_blank = delimiter.is_ascii_whitespace();
            is_split = if is_blank { row.filled().count() > 1 } else { row.width() > 1 };
        }
    }
    is_split
}

/// Where the values are, if the text is split at `delimiter`.
struct Layout<'t> {
    text: &'t str,
    delimiter: u8,
    /// The line of the first row that ends with a number.
    first_line: usize,
    /// The number of filled cells of that row, or 0 if there is no such row.
    width: usize,
    /// The number of cells of the row above it.
    header_width: Option<usize>,
    /// Whether a cell of that row has a comma.
    has_comma_above: bool,
}

impl<'t> Layout<'t> {
    fn find(text: &'t str, delimiter: u8) -> Result<Self, TableError> {
        let mut layout = Self {
            text,
            delimiter,
            first_line: 1,
            width: 0,
            header_width: None,
            has_comma_above: false,
        };
        let mut rows = Rows::new(text, delimiter);
        let mut header_end = None;
        while let Some(row) = rows.next_row()? {
            if row.has_comment_mark() {
                continue;
            }
            // pandas writes this header for a series without a name.
            let is_header = layout.header_width.is_none() && row.cells().eq(["", "0"]);
            let is_title = delimiter == b' ' && !row.filled().all(is_value);
            if row.filled().last().is_some_and(is_value) && !is_header && !is_title {
                // If the values are missing, the indices must not take their place.
                if delimiter != b' ' && row.width() > 1 && last_filled(row) < header_end {
                    let expected = "a number in the last column of the header";
                    return Err(TableError::unexpected(row.line, expected, "an empty cell"));
                }
                return Ok(Self { first_line: row.line, width: row.filled().count(), ..layout });
            }
            layout.header_width = Some(row.width());
            layout.has_comma_above = row.cells().any(|cell| cell.contains(','));
            header_end = last_filled(row);
        }
        Ok(layout)
    }

    fn for_each_row(
        &self,
        mut visit: impl FnMut(&Row) -> Result<(), TableError>,
    ) -> Result<(), TableError> {
        let mut rows = Rows::new(self.text, self.delimiter);
        while let Some(row) = rows.next_row()? {
            if row.line >= self.first_line && !row.has_comment_mark() {
                visit(row)?;
            }
        }
        Ok(())
    }

    fn read(&self, order: usize) -> Result<Vec<f64>, TableError> {
        if self.width == 0 {
            let expected = "a column of numbers, alone or after one column of indices or names";
            return Err(TableError::unexpected(1, expected, "no row that ends with a number"));
        }
        let has_labels = self.width == 2 && (order != 2 || self.has_second_row()?);
        let label_count = usize::from(has_labels);
        let mut evidence = MarkEvidence::default();
        self.for_each_row(|row| {
            self.check_width(row)?;
            for cell in row.filled().skip(label_count) {
                evidence.add(row.line, cell);
            }
            Ok(())
        })?;
        // Plain text has a decimal point, like a file with spaces.
        let is_plain = self.width <= 1 && self.delimiter == b'\t';
        let mark = evidence.decide(if is_plain { b' ' } else { self.delimiter })?;

        let values = self.read_values(order, label_count, mark)?;
        if has_labels { self.sort_by_index(values) } else { Ok(values) }
    }

    fn has_second_row(&self) -> Result<bool, TableError> {
        let mut count = 0_usize;
        self.for_each_row(|_| {
            count += 1;
            Ok(())
        })?;
        Ok(count > 1)
    }

    fn check_width(&self, row: &Row) -> Result<(), TableError> {
        let width = row.filled().count();
        let is_first = row.line == self.first_line;
        let is_below_one_name = self.delimiter == b',' && self.header_width == Some(1);
        if width != self.width || (width > 2 && !is_first) || (width > 1 && is_below_one_name) {
            let expected = "one number in every row, or an index and a number in every row";
            return Err(TableError::unexpected(
                row.line,
                expected,
                format!("{width} filled cells"),
            ));
        }
        Ok(())
    }

    fn read_values(
        &self,
        order: usize,
        label_count: usize,
        mark: DecimalMark,
    ) -> Result<Vec<f64>, TableError> {
        let expected = || format!("{order} numbers (one per matrix row)");
        let mut values = vec![];
        let mut last_line = 1;
        self.for_each_row(|row| {
            last_line = row.line;
            for cell in row.filled().skip(label_count) {
                let value = mark.parse(cell).or_else(|| parse_fortran(cell));
                let invalid =
                    || TableError::unexpected(row.line, "a finite number", concealed(cell));
                values.push(value.ok_or_else(invalid)?);
                if values.len() > order {
                    return Err(TableError::unexpected(row.line, expected(), "more"));
                }
            }
            Ok(())
        })?;

        if values.len() < order {
            let found = format!("{}, which start in line {}", values.len(), self.first_line);
            return Err(TableError::unexpected(last_line, expected(), found));
        }
        Ok(values)
    }

    /// Moves each value to the position that the first cell of its row gives, unless that is a name.
    fn sort_by_index(&self, values: Vec<f64>) -> Result<Vec<f64>, TableError> {
        // Of these positions, the first or the last stays empty.
        let mut sorted = vec![None; values.len() + 1];
        let mut remaining = values.iter();
        let mut has_names = None;
        self.for_each_row(|row| {
            let label = row.filled().next().unwrap_or_default();
            let is_name = label.contains(char::is_alphabetic) && !is_value(label);
            if *has_names.get_or_insert(is_name) {
                return Ok(());
            }
            let position = label.parse().ok().and_then(|index: usize| sorted.get_mut(index));
            let is_new =
                position.is_some_and(|slot| std::mem::replace(slot, remaining.next()).is_none());
            if is_new && (sorted[0].is_none() || sorted[values.len()].is_none()) {
                return Ok(());
            }
            let expected = "each index once in the first column, counted from 0 or from 1";
            Err(TableError::unexpected(row.line, expected, concealed(label)))
        })?;
        Ok(if has_names == Some(true) {
            values
        } else {
            sorted.into_iter().flatten().copied().collect()
        })
    }
}

fn last_filled(row: &Row) -> Option<usize> {
    (0..row.width()).rfind(|&column| !row.cell(column).is_empty())
}

fn parse_fortran(cell: &str) -> Option<f64> {
    parse_fortran_real(cell.as_bytes()).filter(|value| value.is_finite())
}

/// Returns whether `cell` is meant as a number. A missing one is, so that it is not skipped as a header.
fn is_value(cell: &str) -> bool {
    is_number(cell)
        || parse_fortran_real(cell.as_bytes()).is_some()
        || is_formula_error(cell)
        || cell.eq_ignore_ascii_case("n/a")
}
