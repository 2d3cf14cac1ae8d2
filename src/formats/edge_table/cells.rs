//! Turns the cells of one row into an edge.

use weir_solver::Limits;

use super::columns::{Columns, Quantity};
use crate::table::{
    DecimalMark, Row, TableError, column_key, is_formula_error, is_missing, quoted,
};

const TRUE: [&str; 12] =
    ["true", "t", "yes", "y", "on", "in", "inservice", "closed", "active", "wahr", "vrai", "ja"];
const FALSE: [&str; 12] = [
    "false",
    "f",
    "no",
    "n",
    "off",
    "out",
    "outofservice",
    "open",
    "inactive",
    "falsch",
    "faux",
    "nein",
];

/// Parses a cell such as `1`, `False` or `open`.
pub(super) fn parse_flag(cell: &str) -> Option<bool> {
    let number = cell.replace(',', ".").parse::<f64>().ok();
    let word = column_key(cell);
    if number == Some(1.0) || TRUE.contains(&&*word) {
        Some(true)
    } else if number == Some(0.0) || FALSE.contains(&&*word) {
        Some(false)
    } else {
        None
    }
}

/// What a row says about its edge, apart from the ends.
#[derive(Debug, Clone)]
pub(super) struct EdgeCells {
    pub name: Option<Box<str>>,
    pub weight: f64,
    pub offset: f64,
    pub limits: Limits,
}

/// A row, with all that is needed to read its cells.
pub(super) struct Cells<'r> {
    pub header: &'r Row,
    pub row: &'r Row,
    pub mark: DecimalMark,
}

impl Cells<'_> {
    pub(super) fn edge(&self, columns: &Columns) -> Result<EdgeCells, TableError> {
        self.reject_unsupported(columns)?;
        let lines = self.factor(columns.parallel)?;
        let weight = self.weight(columns, lines)?;
        let offset = lines * self.number(columns.offset)?.unwrap_or_default();
        let limits = self.limits(columns, lines)?;
        Ok(EdgeCells { name: self.text(columns.name).map(Box::from), weight, offset, limits })
    }

    /// Reads the name of a node. A marker of a missing value would join all edges that have it.
    pub(super) fn node(&self, column: usize) -> Result<&str, TableError> {
        match self.text(Some(column)).filter(|name| !is_formula_error(name)) {
            Some(name) if name.contains(char::REPLACEMENT_CHARACTER) => {
                Err(self.invalid(column, "a name in the same encoding as the rest of the file"))
            }
            name => name.ok_or_else(|| self.invalid(column, "the names of two nodes")),
        }
    }

    /// Reads a [flag](parse_flag), if the table has the `column`.
    fn flag(&self, column: Option<usize>) -> Result<Option<bool>, TableError> {
        let Some(column) = column else { return Ok(None) };
        let flag = parse_flag(self.row.cell(column));
        flag.map(Some).ok_or_else(|| self.invalid(column, "1, 0, true or false"))
    }

    /// Returns whether neither the column `status` nor its opposite, `outage`, switches the row off.
    pub(super) fn is_in_service(
        &self,
        status: Option<usize>,
        outage: Option<usize>,
    ) -> Result<bool, TableError> {
        Ok(self.flag(status)? != Some(false) && self.flag(outage)? != Some(true))
    }

    /// Reads a number, or `None` if the cell is empty or the table lacks the `column`.
    pub(super) fn number(&self, column: Option<usize>) -> Result<Option<f64>, TableError> {
        let (Some(column), Some(cell)) = (column, self.text(column)) else { return Ok(None) };
        let number = self.mark.parse(cell);
        number.map(Some).ok_or_else(|| self.invalid(column, "a finite number or an empty cell"))
    }

    pub(super) fn text(&self, column: Option<usize>) -> Option<&str> {
        Some(self.row.cell(column?)).filter(|cell| !cell.is_empty() && !is_missing(cell))
    }

    /// Reads a positive number, which is 1 if there is none.
    fn factor(&self, column: Option<usize>) -> Result<f64, TableError> {
        match (column, self.number(column)?) {
            (Some(column), Some(factor)) if factor <= 0.0 => {
                Err(self.invalid(column, "a number above 0"))
            }
            (_, factor) => Ok(factor.unwrap_or(1.0)),
        }
    }

    /// Reads a positive number that must be there if the table has the `column`.
    fn required_factor(&self, column: Option<usize>) -> Result<f64, TableError> {
        let Some(column) = column else { return Ok(1.0) };
        let factor = self.mark.parse(self.row.cell(column)).filter(|factor| *factor > 0.0);
        factor.ok_or_else(|| self.invalid(column, "a number above 0"))
    }

    /// Reads the conductance, resistance or reactance of one whole line.
    pub(super) fn whole_value(&self, columns: &Columns) -> Result<f64, TableError> {
        let value = self.mark.parse(self.row.cell(columns.value));
        let value = value.ok_or_else(|| self.invalid(columns.value, "a finite number"))?;
        Ok(value * self.required_factor(columns.length)?)
    }

    fn weight(&self, columns: &Columns, lines: f64) -> Result<f64, TableError> {
        // MATPOWER gives a line the tap ratio 0.
        let is_line = self.number(columns.tap)? == Some(0.0);
        let tap = if is_line { 1.0 } else { self.factor(columns.tap)? };
        let scale = lines * self.required_factor(columns.voltage.applied)?.powi(2) / tap;

        let value = self.whole_value(columns)?;
        let weight = match columns.quantity {
            Quantity::Conductance => (value >= 0.0).then_some(scale * value),
            Quantity::Resistance => (value > 0.0).then_some(scale / value),
            Quantity::Reactance => Some(scale / value),
        };
        weight.filter(|weight| weight.is_finite()).ok_or_else(|| self.invalid_value(columns))
    }

    fn invalid_value(&self, columns: &Columns) -> TableError {
        let expected = match columns.quantity {
            Quantity::Conductance => "a conductance of 0 or more",
            Quantity::Resistance => {
                "a resistance above 0 (for a short circuit, give both nodes the same name)"
            }
            Quantity::Reactance if self.header.has_column(&["xpueff"]) => {
                "a reactance other than 0 (call `calculate_dependent_values()` before the export)"
            }
            Quantity::Reactance => {
                "a reactance other than 0 (for a short circuit, give both nodes the same name)"
            }
        };
        self.invalid(columns.value, expected)
    }

    fn limits(&self, columns: &Columns, lines: f64) -> Result<Limits, TableError> {
        let bound = |column: Option<usize>, unbounded: f64| {
            let is_bounded =
                self.text(column).and_then(|cell| cell.parse().ok()) != Some(unbounded);
            Ok(self.number(column.filter(|_| is_bounded))?.map(|bound| lines * bound))
        };
        let min = bound(columns.min, f64::NEG_INFINITY)?;
        let max = bound(columns.max, f64::INFINITY)?;
        let rating: Option<f64> = bound(columns.limit, f64::INFINITY)?;
        if let Some(limit) = columns.limit.filter(|_| rating.is_some_and(|rating| rating < 0.0)) {
            return Err(self.invalid(limit, "a limit of 0 or more"));
        }

        match (min, max, rating.filter(|rating| *rating != 0.0)) {
            (min, max, None) => Ok(Limits { min, max }),
            (None, None, Some(rating)) => {
                Ok(Limits::symmetric(rating * self.factor(columns.limit_factor)?))
            }
            (.., Some(_)) => {
                let expected = "no `limit` together with `min` or `max`";
                Err(TableError::unexpected(self.row.line, expected, "both"))
            }
        }
    }

    fn reject_unsupported(&self, columns: &Columns) -> Result<(), TableError> {
        let refusals = [
            (
                columns.carrier.filter(|_| self.text(columns.carrier) == Some("DC")),
                "PyPSA weighs a DC line by `r`; put that in place of its reactance, and remove the \
                 column",
            ),
            (
                self.text(columns.line_type).and(columns.line_type),
                "PyPSA replaces `x` with that of the standard type; call \
                 `calculate_dependent_values()` before the export, and remove the column",
            ),
        ];
        let refusal = refusals.into_iter().find_map(|(column, reason)| {
            let column = format!("{:.40}", self.header.cell(column?));
            Some(TableError::Unsupported { line: self.row.line, column, reason })
        });
        refusal.map_or(Ok(()), Err)
    }

    pub(super) fn invalid(&self, column: usize, expected: &str) -> TableError {
        let cell = quoted(self.row.cell(column));
        let found = format!("{cell} in the column {}", quoted(self.header.cell(column)));
        TableError::unexpected(self.row.line, expected, found)
    }
}
