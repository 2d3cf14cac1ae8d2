//! Parsing of the edits in a cost update. Regardless of the field order in the JSON, additions to
//! `b` come first, then assignments to `b`, then assignments to entries of `A`.

use weir_solver::{Change, Update};

use crate::protocol::costs::MAX_EDITS;
use crate::protocol::json::{FieldError, JsonReader, SyntaxError};
use crate::protocol::matrix::unknown_field_warning;
use crate::protocol::warning::Warning;

pub const DELTA_FIELDS: [&str; 2] = ["indices", "values"];
pub const RHS_FIELDS: [&str; 3] = ["index", "old_value", "new_value"];
pub const ENTRY_FIELDS: [&str; 4] = ["row", "col", "old_value", "new_value"];

/// Maximum number of warnings, such as for unknown JSON fields, that are returned to the client for
/// one update.
pub const MAX_WARNINGS: usize = 16;
/// Largest valid row or column index. Indices are 32-bit.
const MAX_INDEX: u64 = u32::MAX as u64;

const NUMBER_EXPECTED: &str = "a number";

/// Collects the additions to `b`, assignments to `b` and assignments to `A` while a client's update
/// is being parsed.
#[derive(Default)]
pub struct Edits {
    present: bool,
    /// Rows of `b` to add to; `values` holds the amounts.
    indices: Vec<u32>,
    values: Vec<f64>,
    assignments: Vec<(usize, f64, Option<f64>)>,
    /// Assignments to entries of `A`. The edits of `b` are merged in by `into_delta`.
    delta: Update,
}

impl Edits {
    /// Returns `true` if the update's JSON had `delta_costs`, `rhs_updates` or `matrix_updates` (or
    /// a report's had `local_costs`), even if empty.
    pub fn is_present(&self) -> bool {
        self.present
    }

    pub fn len(&self) -> usize {
        self.indices.len() + self.assignments.len() + self.delta.len()
    }

    /// Returns the number of additions to `b`, which precede all other edits.
    pub fn additions(&self) -> usize {
        self.indices.len()
    }

    /// Returns the `(row of b, value)` pairs parsed by [`read_additions`](Self::read_additions).
    pub fn into_pairs(self) -> Vec<(u32, f64)> {
        self.indices.into_iter().zip(self.values).collect()
    }

    pub fn into_delta(self) -> Update {
        let Self { present: _, indices, values, assignments, mut delta } = self;
        for (index, value) in indices.into_iter().zip(values) {
            delta.edit_rhs(index as usize, Change::Add(value), None);
        }
        for (row, value, old_value) in assignments {
            delta.edit_rhs(row, Change::Set(value), old_value);
        }
        delta
    }

    /// Reads `delta_costs`, the additions to entries of `b`. Also reads a report's `local_costs`,
    /// which has the same form.
    pub fn read_additions(
        &mut self,
        reader: &mut JsonReader<'_>,
        warnings: &mut Vec<Warning>,
    ) -> Result<(), SyntaxError> {
        self.present = true;
        let (mut indices, mut values) = (None, None);
        let (mut indices_seen, mut values_seen) = (false, false);
        let is_object =
            reader.object("an object with `indices` and `values`", |reader, name| {
                match name {
                    "indices" => {
                        indices_seen = true;
                        indices = reader.indices()?;
                    }
                    "values" => {
                        values_seen = true;
                        values = reader.numbers()?;
                    }
                    _ => skip_unknown_field(warnings, reader, name, &DELTA_FIELDS)?,
                }
                Ok(())
            })?;
        if is_object {
            report_missing(
                reader,
                &[
                    ("indices", !indices_seen, "an array of row indices"),
                    ("values", !values_seen, "an array of numbers"),
                ],
            );
        }
        if let (Some(indices), Some(values)) = (&indices, &values)
            && indices.len() != values.len()
        {
            let pointer = format!("{}/values", reader.pointer());
            let expected = format!("length {} (one value per index)", indices.len());
            let found = format!("length {}", values.len());
            reader.errors.push(FieldError { pointer, expected, found });
        }
        self.indices = indices.unwrap_or_default();
        self.values = values.unwrap_or_default();
        Ok(())
    }

    /// Reads `rhs_updates`, the assignments to entries of `b`.
    pub fn read_rhs_updates(
        &mut self,
        reader: &mut JsonReader<'_>,
        warnings: &mut Vec<Warning>,
    ) -> Result<(), SyntaxError> {
        self.present = true;
        let assignments = &mut self.assignments;
        read_edits(reader, |reader| {
            let (mut index, mut old, mut new) = (None, None, None);
            reader.object("an object with `index` and `new_value`", |reader, name| {
                match name {
                    "index" => index = reader.integer(0..=MAX_INDEX)?,
                    "old_value" => old = read_optional_number(reader)?,
                    "new_value" => new = reader.number()?,
                    _ => skip_unknown_field(warnings, reader, name, &RHS_FIELDS)?,
                }
                Ok(())
            })?;
            match (index, new) {
                (Some(index), Some(new)) => assignments.push((index as usize, new, old)),
                (index, new) => report_missing(
                    reader,
                    &[
                        ("index", index.is_none(), "a row index"),
                        ("new_value", new.is_none(), NUMBER_EXPECTED),
                    ],
                ),
            }
            Ok(())
        })
    }

    /// Reads `matrix_updates`, the assignments to entries of `A`.
    pub fn read_matrix_updates(
        &mut self,
        reader: &mut JsonReader<'_>,
        warnings: &mut Vec<Warning>,
    ) -> Result<(), SyntaxError> {
        self.present = true;
        let delta = &mut self.delta;
        read_edits(reader, |reader| {
            let (mut row, mut col, mut old, mut new) = (None, None, None, None);
            reader.object("an object with `row`, `col` and `new_value`", |reader, name| {
                match name {
                    "row" => row = reader.integer(0..=MAX_INDEX)?,
                    "col" => col = reader.integer(0..=MAX_INDEX)?,
                    "old_value" => old = read_optional_number(reader)?,
                    "new_value" => new = reader.number()?,
                    _ => skip_unknown_field(warnings, reader, name, &ENTRY_FIELDS)?,
                }
                Ok(())
            })?;
            match (row, col, new) {
                (Some(row), Some(col), Some(new)) => {
                    delta.edit_entry(row as usize, col as usize, Change::Set(new), old);
                }
                (row, col, new) => report_missing(
                    reader,
                    &[
                        ("row", row.is_none(), "a row index"),
                        ("col", col.is_none(), "a column index"),
                        ("new_value", new.is_none(), NUMBER_EXPECTED),
                    ],
                ),
            }
            Ok(())
        })
    }
}

/// Skips an unknown field and adds a warning, up to `MAX_WARNINGS` in total.
pub fn skip_unknown_field(
    warnings: &mut Vec<Warning>,
    reader: &mut JsonReader<'_>,
    name: &str,
    known: &[&'static str],
) -> Result<(), SyntaxError> {
    if warnings.len() < MAX_WARNINGS {
        warnings.push(unknown_field_warning(reader, name, known));
    }
    reader.skip()
}

/// Reads an array of edits, and records an error if there are more than `MAX_EDITS`.
fn read_edits(
    reader: &mut JsonReader<'_>,
    mut read_edit: impl FnMut(&mut JsonReader<'_>) -> Result<(), SyntaxError>,
) -> Result<(), SyntaxError> {
    let mut excess = 0_usize;
    reader.array("an array of edits", |reader, index| {
        if index < MAX_EDITS {
            return read_edit(reader);
        }
        excess += 1;
        reader.skip()
    })?;
    if excess > 0 {
        reader.push_error(format!("at most {MAX_EDITS} edits"), format!("{excess} more"));
    }
    Ok(())
}

/// Records an error for each missing field. `fields` holds `(name, is_missing, expected)`. Fields
/// that already have an error, because they were present but invalid, are skipped.
pub fn report_missing(reader: &mut JsonReader<'_>, fields: &[(&str, bool, &str)]) {
    for (name, _, expected) in fields.iter().filter(|(_, is_missing, _)| *is_missing) {
        let pointer = format!("{}/{name}", reader.pointer());
        if reader.errors.list().iter().any(|error| error.pointer == pointer) {
            continue;
        }
        let (expected, found) = ((*expected).to_owned(), "nothing".to_owned());
        reader.errors.push(FieldError { pointer, expected, found });
    }
}

fn read_optional_number(reader: &mut JsonReader<'_>) -> Result<Option<f64>, SyntaxError> {
    if reader.null()? { Ok(None) } else { reader.number() }
}
