//! Parsing of the edits in a cost update. Regardless of the field order in the JSON, the additions
//! to `b` or to `A` precede the assignments to it.

use weir_solver::{Change, Id, Update};

use crate::protocol::costs::MAX_EDITS;
use crate::protocol::json::{FieldError, JsonReader, SyntaxError};
use crate::protocol::matrix::unknown_field_warning;
use crate::protocol::outputs::{Ids, read_id};
use crate::protocol::warning::Warning;

pub const DELTA_FIELDS: [&str; 2] = ["indices", "values"];
pub const DELTA_MATRIX_FIELDS: [&str; 3] = ["rows", "cols", "values"];
pub const RHS_FIELDS: [&str; 3] = ["index", "old_value", "new_value"];
pub const ENTRY_FIELDS: [&str; 4] = ["row", "col", "old_value", "new_value"];
pub const EDGE_FIELDS: [&str; 3] = ["edge", "weight", "offset"];

/// Maximum number of warnings, such as for unknown JSON fields, that are returned to the client for
/// one update.
pub const MAX_WARNINGS: usize = 16;

const NUMBER_EXPECTED: &str = "a number";

/// Collects the additions and assignments to `b` and `A` while a client's update is being parsed.
#[derive(Default)]
pub struct Edits {
    present: bool,
    /// Rows of `b` to add to; `values` holds the amounts.
    indices: Ids,
    values: Vec<f64>,
    assignments: Vec<(Id, f64, Option<f64>)>,
    /// Additions to entries of `A`. The other edits are appended by `into_delta`.
    delta: Update,
    entry_assignments: Vec<(Id, Id, f64, Option<f64>)>,
    /// The edge, weight and offset of each edge update.
    edges: Vec<(Id, Option<f64>, Option<f64>)>,
}

impl Edits {
    /// Returns `true` if the update's JSON had a field with edits (or a report's had
    /// `local_costs`), even if empty.
    pub fn is_present(&self) -> bool {
        self.present
    }

    pub fn len(&self) -> usize {
        self.indices.count()
            + self.assignments.len()
            + self.delta.len()
            + self.entry_assignments.len()
            + self.edges.len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the number of additions to `b`, which precede all other edits.
    pub fn additions(&self) -> usize {
        self.indices.count()
    }

    /// Returns the number of additions to `A`, which precede the assignments to `A`.
    pub fn entry_additions(&self) -> usize {
        self.delta.len()
    }

    /// Returns the `(row of b, value)` pairs parsed by [`read_costs`](Self::read_costs).
    pub fn into_pairs(self) -> Vec<(u32, f64)> {
        self.indices.into_indices().into_iter().zip(self.values).collect()
    }

    pub fn into_delta(self) -> Update {
        let Self { present: _, indices, values, assignments, mut delta, entry_assignments, edges } =
            self;
        for (row, value) in indices.into_ids().zip(values) {
            delta.edit_rhs_at(row, Change::Add(value), None);
        }
        for (row, value, old_value) in assignments {
            delta.edit_rhs_at(row, Change::Set(value), old_value);
        }
        for (row, col, value, old_value) in entry_assignments {
            delta.edit_entry_at(row, col, Change::Set(value), old_value);
        }
        for (edge, weight, offset) in edges {
            delta.edit_edge(edge, weight, offset);
        }
        delta
    }

    /// Reads `delta_costs`, the additions to entries of `b`.
    pub fn read_additions(
        &mut self,
        reader: &mut JsonReader<'_>,
        warnings: &mut Vec<Warning>,
    ) -> Result<(), SyntaxError> {
        self.present = true;
        ([self.indices], self.values) = read_arrays(reader, warnings, &DELTA_FIELDS, Ids::read)?;
        Ok(())
    }

    /// Reads a report's `local_costs`. It takes no labels, because a signature covers indices.
    pub fn read_costs(
        &mut self,
        reader: &mut JsonReader<'_>,
        warnings: &mut Vec<Warning>,
    ) -> Result<(), SyntaxError> {
        self.present = true;
        ([self.indices], self.values) =
            read_arrays(reader, warnings, &DELTA_FIELDS, Ids::read_indices)?;
        Ok(())
    }

    /// Reads `edge_updates`, the new weights and offsets of edges.
    pub fn read_edge_updates(
        &mut self,
        reader: &mut JsonReader<'_>,
        warnings: &mut Vec<Warning>,
    ) -> Result<(), SyntaxError> {
        self.present = true;
        read_edits(reader, |reader| {
            let (mut edge, mut weight, mut offset) = (None, None, None);
            let is_object =
                reader.object("an object with `edge` and `weight`", |reader, name| {
                    match name {
                        "edge" => edge = read_id(reader)?,
                        "weight" => weight = read_optional_number(reader)?,
                        "offset" => offset = read_optional_number(reader)?,
                        _ => skip_unknown_field(warnings, reader, name, &EDGE_FIELDS)?,
                    }
                    Ok(())
                })?;
            if is_object {
                let no_change = ("weight", weight.or(offset).is_none(), "`weight` or `offset`");
                report_missing(reader, &[("edge", edge.is_none(), "an edge's name"), no_change]);
            }
            self.edges.extend(edge.map(|edge| (edge, weight, offset)));
            Ok(())
        })
    }

    /// Reads `delta_matrix`, the additions to entries of `A`.
    pub fn read_entry_additions(
        &mut self,
        reader: &mut JsonReader<'_>,
        warnings: &mut Vec<Warning>,
    ) -> Result<(), SyntaxError> {
        self.present = true;
        let ([rows, cols], values) =
            read_arrays(reader, warnings, &DELTA_MATRIX_FIELDS, Ids::read)?;
        // One edit beyond the limit is enough for the update to be rejected.
        for ((row, col), value) in
            rows.into_ids().zip(cols.into_ids()).zip(values).take(MAX_EDITS + 1)
        {
            self.delta.edit_entry_at(row, col, Change::Add(value), None);
        }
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
                    "index" => index = read_id(reader)?,
                    "old_value" => old = read_optional_number(reader)?,
                    "new_value" => new = reader.number()?,
                    _ => skip_unknown_field(warnings, reader, name, &RHS_FIELDS)?,
                }
                Ok(())
            })?;
            match (index, new) {
                (Some(index), Some(new)) => assignments.push((index, new, old)),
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
        let assignments = &mut self.entry_assignments;
        read_edits(reader, |reader| {
            let (mut row, mut col, mut old, mut new) = (None, None, None, None);
            reader.object("an object with `row`, `col` and `new_value`", |reader, name| {
                match name {
                    "row" => row = read_id(reader)?,
                    "col" => col = read_id(reader)?,
                    "old_value" => old = read_optional_number(reader)?,
                    "new_value" => new = reader.number()?,
                    _ => skip_unknown_field(warnings, reader, name, &ENTRY_FIELDS)?,
                }
                Ok(())
            })?;
            match (row, col, new) {
                (Some(row), Some(col), Some(new)) => {
                    assignments.push((row, col, new, old));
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

/// Reads an object with `N` arrays of indices and the array `values`, all of one length. `fields`
/// has their names, with `values` last.
fn read_arrays<const N: usize>(
    reader: &mut JsonReader<'_>,
    warnings: &mut Vec<Warning>,
    fields: &[&'static str],
    read_ids: fn(&mut JsonReader<'_>) -> Result<Option<Ids>, SyntaxError>,
) -> Result<([Ids; N], Vec<f64>), SyntaxError> {
    let (mut indices, mut values) = ([const { None::<Ids> }; N], None);
    let (mut indices_seen, mut values_seen) = ([false; N], false);
    let expected = if N == 1 {
        "an object with `indices` and `values`"
    } else {
        "an object with `rows`, `cols` and `values`"
    };
    let is_object = reader.object(expected, |reader, name| {
        match fields.iter().position(|field| *field == name) {
            Some(axis) if axis < N => {
                (indices_seen[axis], indices[axis]) = (true, read_ids(reader)?)
            }
            Some(_) => (values_seen, values) = (true, reader.numbers()?),
            None => skip_unknown_field(warnings, reader, name, fields)?,
        }
        Ok(())
    })?;
    if is_object {
        for (name, is_seen) in fields.iter().zip(indices_seen) {
            report_missing(reader, &[(name, !is_seen, "an array of indices")]);
        }
        report_missing(reader, &[("values", !values_seen, "an array of numbers")]);
    }
    if let Some(values) = &values
        && let Some(other) = indices.iter().flatten().find(|it| it.count() != values.len())
    {
        let pointer = format!("{}/values", reader.pointer());
        let expected = format!("length {} (one value per index)", other.count());
        let found = format!("length {}", values.len());
        reader.errors.push(FieldError { pointer, expected, found });
    }
    Ok((indices.map(Option::unwrap_or_default), values.unwrap_or_default()))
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
pub fn read_edits(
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

pub fn read_optional_number(reader: &mut JsonReader<'_>) -> Result<Option<f64>, SyntaxError> {
    if reader.null()? { Ok(None) } else { reader.number() }
}
