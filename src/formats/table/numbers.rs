//! Numbers with a decimal point or a decimal comma, and perhaps with thousands separators.
//!
//! All numbers of a file have the same decimal mark. A number such as `0,5` or `1,200.5` shows it,
//! whereas `1,200` can be read in both ways.

use super::{TableError, quoted};

/// The thousands separators that are never a decimal mark.
const GROUP_SEPARATORS: [char; 6] = [' ', '\u{a0}', '\u{2009}', '\u{202f}', '\'', '’'];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DecimalMark {
    Point,
    Comma,
}

impl DecimalMark {
    /// Parses a finite number.
    pub(crate) fn parse(self, cell: &str) -> Option<f64> {
        let is_plain = self == Self::Point || !cell.contains('.');
        let plain = if is_plain { cell.parse().ok() } else { None };
        plain.or_else(|| self.parse_formatted(cell)).filter(|number| number.is_finite())
    }

    fn parse_formatted(self, cell: &str) -> Option<f64> {
        let (mark, other_mark) = match self {
            Self::Point => ('.', ','),
            Self::Comma => (',', '.'),
        };
        let (sign, unsigned) = match cell.strip_prefix(['-', '−']) {
            Some(unsigned) => ("-", unsigned),
            None => ("", cell.strip_prefix('+').unwrap_or(cell)),
        };
        let (whole, fraction) = match unsigned.split_once(mark) {
            Some((whole, fraction)) => (whole, Some(fraction)),
            None => (unsigned, None),
        };

        let is_separator = |c: char| c == other_mark || GROUP_SEPARATORS.contains(&c);
        if whole.starts_with(['+', '-']) || !has_valid_groups(whole, is_separator) {
            return None;
        }
        let whole = whole.replace(is_separator, "");
        let fraction = fraction.map(|digits| format!(".{digits}")).unwrap_or_default();
        format!("{sign}{whole}{fraction}").parse().ok()
    }
}

/// Returns whether `whole` has no separator, or has one between each group of three digits.
fn has_valid_groups(whole: &str, is_separator: impl Fn(char) -> bool + Copy) -> bool {
    let Some((first, rest)) = whole.split_once(is_separator) else { return true };
    let is_digits = |group: &str| group.bytes().all(|byte| byte.is_ascii_digit());
    (1..=3).contains(&first.len())
        && is_digits(first)
        && !first.starts_with('0')
        && rest.split(is_separator).all(|group| group.len() == 3 && is_digits(group))
}

/// Returns whether `cell` is a number with either decimal mark.
pub(crate) fn is_number(cell: &str) -> bool {
    parse_with_either_mark(cell).is_some()
}

/// Parses a number that is only compared with others, so that its decimal mark need not be known.
pub(crate) fn parse_with_either_mark(cell: &str) -> Option<f64> {
    DecimalMark::Point.parse(cell).or_else(|| DecimalMark::Comma.parse(cell))
}

/// Returns whether `cell` is what pandas writes for a missing value.
pub(crate) fn is_missing(cell: &str) -> bool {
    matches!(cell, "nan" | "NaN" | "<NA>")
}

/// Returns whether `cell` is the error of a formula in a spreadsheet.
pub(crate) fn is_formula_error(cell: &str) -> bool {
    matches!(cell, "#N/A" | "#DIV/0!" | "#NAME?" | "#NULL!" | "#NUM!" | "#REF!" | "#VALUE!")
}

/// What the numbers of a file show about its decimal mark. Each field has the first such cell, and
/// its line.
#[derive(Debug, Default)]
pub(crate) struct MarkEvidence {
    point: Option<(usize, String)>,
    comma: Option<(usize, String)>,
    /// A number such as `1.200`.
    unclear_point: Option<(usize, String)>,
    /// A number such as `1,200`.
    unclear_comma: Option<(usize, String)>,
}

impl MarkEvidence {
    pub(crate) fn add(&mut self, line: usize, cell: &str) {
        if !cell.contains(['.', ',']) {
            return;
        }
        let first = match (DecimalMark::Point.parse(cell), DecimalMark::Comma.parse(cell)) {
            (Some(_), None) => &mut self.point,
            (None, Some(_)) => &mut self.comma,
            (Some(_), Some(_)) if cell.contains('.') => &mut self.unclear_point,
            (Some(_), Some(_)) => &mut self.unclear_comma,
            (None, None) => return,
        };
        first.get_or_insert_with(|| (line, cell.to_owned()));
    }

    /// Decides the mark of a file with this `delimiter`. Commas or spaces between the cells imply a
    /// decimal point, unless a number shows otherwise.
    ///
    /// # Errors
    /// Fails if the numbers have both marks, or one has two readings and no other shows the mark.
    pub(crate) fn decide(self, delimiter: u8) -> Result<DecimalMark, TableError> {
        let implies_point = matches!(delimiter, b',' | b' ');
        let unclear = self.unclear_comma.or(self.unclear_point.filter(|_| !implies_point));
        match (self.point, self.comma, unclear) {
            (Some((point_line, point)), Some((comma_line, comma)), _) => {
                Err(TableError::Ambiguous {
                    line: point_line.max(comma_line),
                    readings: format!(
                        "{} in line {point_line} has a decimal point, but {} in line {comma_line} has \
                     a decimal comma",
                        quoted(&point),
                        quoted(&comma)
                    ),
                    hint: "use one decimal mark in the whole file",
                })
            }
            (None, Some(_), _) => Ok(DecimalMark::Comma),
            (Some(_), None, _) | (None, None, None) => Ok(DecimalMark::Point),
            (None, None, Some((line, cell))) => Err(TableError::Ambiguous {
                line,
                readings: format!(
                    "`{cell}` can mean {} or {}, and no other number shows the decimal mark",
                    cell.replace(',', "."),
                    cell.replace(['.', ','], "")
                ),
                hint: "remove the thousands separator, or add a fourth decimal such as 0",
            }),
        }
    }
}
