//! Human-readable formatting of counts, durations and tables.

use std::fmt;
use std::time::Duration;

use comfy_table::{CellAlignment, presets};
use weir_protocol::values::printable::printable;

/// Formats a count with thousands separators: `1,234,567`.
pub(crate) fn format_count(number: usize) -> String {
    let digits = number.to_string();
    let mut text = String::with_capacity(digits.len() + digits.len() / 3);
    for (index, digit) in digits.chars().enumerate() {
        if index > 0 && (digits.len() - index).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

/// Formats a count with its noun: `1 node`, `1,200 votes`.
pub(crate) fn plural(count: usize, noun: &str) -> String {
    format!("{} {noun}{}", format_count(count), if count == 1 { "" } else { "s" })
}

/// Formats a fraction as a percentage.
pub(crate) fn format_share(share: f64) -> String {
    format!("{:.1} %", 100.0 * share)
}

/// Formats a duration in µs, ms or s, with up to two decimals to give three significant digits:
/// `412 µs`, `1.25 ms`, `31.0 s`.
pub(crate) fn format_duration(duration: Duration) -> String {
    let seconds = duration.as_secs_f64();
    let (value, unit) = match seconds {
        magnitude if magnitude < 1e-3 => (seconds * 1e6, "µs"),
        magnitude if magnitude < 1.0 => (seconds * 1e3, "ms"),
        _ => (seconds, "s"),
    };
    let decimals = match value {
        magnitude if magnitude < 10.0 => 2,
        magnitude if magnitude < 100.0 => 1,
        _ => 0,
    };
    format!("{value:.decimals$} {unit}")
}

/// Creates a borderless table in which all columns but the first are right-aligned.
pub(crate) fn table<'t>(header: impl IntoIterator<Item = &'t str>) -> Table {
    let mut table = comfy_table::Table::new();
    table.load_style(presets::NOTHING).set_header(header.into_iter().collect::<Vec<_>>());
    table.column_iter_mut().skip(1).for_each(|column| {
        column.set_cell_alignment(CellAlignment::Right);
    });
    Table(table)
}

/// A table with one line per row, whatever its cells contain.
pub(crate) struct Table(comfy_table::Table);

impl Table {
    pub(crate) fn add_row(&mut self, cells: impl IntoIterator<Item: AsRef<str>>) {
        let cells = cells.into_iter().map(|cell| printable(cell.as_ref()).into_owned());
        self.0.add_row(Vec::from_iter(cells));
    }

    pub(crate) fn add_rows(&mut self, rows: impl Iterator<Item: IntoIterator<Item: AsRef<str>>>) {
        for row in rows {
            self.add_row(row);
        }
    }

    /// Aligns the first `columns` columns to the left.
    pub(crate) fn align_left(&mut self, columns: usize) {
        for column in self.0.column_iter_mut().take(columns) {
            column.set_cell_alignment(CellAlignment::Left);
        }
    }

    /// Renders the table without trailing spaces.
    pub(crate) fn trim_fmt(&self) -> String {
        self.0.trim_fmt()
    }
}

impl fmt::Display for Table {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(formatter)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn digits_are_grouped_by_three() {
        for (number, text) in [(0, "0"), (999, "999"), (1_000, "1,000"), (1_234_567, "1,234,567")] {
            assert_eq!(format_count(number), text);
        }
    }

    #[test]
    fn durations_use_a_suitable_unit() {
        for (nanoseconds, text) in
            [(0, "0.00 µs"), (1_234, "1.23 µs"), (412_000, "412 µs"), (31_000_000_000, "31.0 s")]
        {
            assert_eq!(format_duration(Duration::from_nanos(nanoseconds)), text);
        }
    }
}
