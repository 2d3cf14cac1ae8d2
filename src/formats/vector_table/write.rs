//! Writes a vector as a CSV table, with a name and a value in each row.

use std::borrow::Cow;
use std::io::{self, Write};

use csv::{QuoteStyle, WriterBuilder};

/// The characters with which a spreadsheet's formula can start, and their full-width forms.
const FORMULA_STARTS: [char; 8] = ['=', '+', '-', '@', '＝', '＋', '－', '＠'];

/// Writes `header` and `rows`. A name that a spreadsheet would evaluate gets the prefix `'`.
/// O(rows).
///
/// # Errors
/// Fails if `output` does.
pub fn write(
    output: impl Write,
    header: [&str; 2],
    rows: impl Iterator<Item = (impl AsRef<str>, f64)> + Clone,
) -> io::Result<()> {
    // Some spreadsheets also split at these, and would find a formula in an unquoted `a;=1+1`.
    let has_other_delimiter = rows.clone().any(|(name, _)| name.as_ref().contains([';', '\t']));
    let quotes = if has_other_delimiter { QuoteStyle::NonNumeric } else { QuoteStyle::Necessary };

    let mut table = WriterBuilder::new().quote_style(quotes).from_writer(output);
    table.write_record(header)?;
    for (name, value) in rows {
        table.write_record([&*text_cell(name.as_ref()), &value.to_string()])?;
    }
    table.flush()
}

/// Returns a cell that is no formula. A number such as `-1` is none.
///
/// The name `'=a` gets a prefix too, because it would otherwise have the same cell as `=a`.
fn text_cell(name: &str) -> Cow<'_, str> {
    let is_skipped = |first: char| first == '\'' || first.is_whitespace() || first.is_control();
    let start = name.trim_start_matches(is_skipped);
    let is_number = start.parse().is_ok_and(f64::is_finite);
    if start.starts_with(FORMULA_STARTS) && !is_number {
        Cow::Owned(format!("'{name}"))
    } else {
        Cow::Borrowed(name)
    }
}

/// Returns the name for which [`write()`] produces `cell`.
pub(crate) fn without_formula_prefix(cell: &str) -> &str {
    cell.strip_prefix('\'').filter(|name| text_cell(name) == cell).unwrap_or(cell)
}
