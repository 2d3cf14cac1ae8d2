//! Parsing of the edits in a cost update. Regardless of the field order in the JSON, the additions
//! to `b` or to `A` precede the assignments to it.

use weir_solver::{Change, Id, Update};

use crate::policy::reports::CostReport;
use crate::protocol::fields::{
    MAX_EDITS, read_edits, read_optional_number, reject_unknown_field, report_missing,
};
use crate::protocol::json::{FieldError, JsonReader, SyntaxError};
use crate::protocol::output_fields::read_limit_edit;
use crate::protocol::outputs::{Ids, read_edge_id, read_id, read_name};
use crate::protocol::system_fields::{read_edges, read_ground};

/// The fields of an update or a what-if case that hold edits.
pub const EDIT_FIELDS: [&str; 11] = [
    "delta_costs",
    "b_updates",
    "delta_matrix",
    "matrix_updates",
    "edge_updates",
    "limits",
    "remove_edges",
    "remove_nodes",
    "add_nodes",
    "ground",
    "add_edges",
];
pub const DELTA_FIELDS: [&str; 2] = ["indices", "values"];
pub const DELTA_MATRIX_FIELDS: [&str; 3] = ["rows", "cols", "values"];
pub const B_FIELDS: [&str; 3] = ["index", "old_value", "new_value"];
pub const ENTRY_FIELDS: [&str; 4] = ["row", "col", "old_value", "new_value"];
pub const EDGE_FIELDS: [&str; 3] = ["edge", "weight", "offset"];

const NUMBER_EXPECTED: &str = "a number";

/// Collects the additions and assignments to `b` and `A` while a client's update is being parsed.
#[derive(Default)]
pub struct Edits {
    present: bool,
    /// Rows of `b` to add to; `values` holds the amounts.
    indices: Ids,
    values: Vec<f64>,
    assignments: Vec<(Id, f64, Option<f64>)>,
    /// Additions to `A`, and edits of the network. `into_delta` appends the others.
    delta: Update,
    entry_assignments: Vec<(Id, Id, f64, Option<f64>)>,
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
        self.delta.entries().len()
    }

    /// Makes the values of [`read_additions`](Self::read_additions) those of `report`.
    pub fn into_report(self, mut report: CostReport) -> CostReport {
        for (id, value) in self.indices.into_ids().zip(self.values) {
            report.push(id, value);
        }
        report
    }

    pub fn into_delta(self) -> Update {
        let Self { present: _, indices, values, assignments, mut delta, entry_assignments } = self;
        for (row, value) in indices.into_ids().zip(values) {
            delta.edit_b(row, Change::Add(value), None);
        }
        for (row, value, old_value) in assignments {
            delta.edit_b(row, Change::Set(value), old_value);
        }
        for (row, col, value, old_value) in entry_assignments {
            delta.edit_entry(row, col, Change::Set(value), old_value);
        }
        delta
    }

    /// Reads `delta_costs`, the additions to entries of `b`.
    pub fn read_additions(&mut self, reader: &mut JsonReader<'_>) -> Result<(), SyntaxError> {
        self.present = true;
        ([self.indices], self.values) = read_arrays(reader, &DELTA_FIELDS)?;
        Ok(())
    }

    /// Reads the field `name`, which is one of [`EDIT_FIELDS`].
    pub fn read(&mut self, reader: &mut JsonReader<'_>, name: &str) -> Result<(), SyntaxError> {
        self.present = true;
        match name {
            "delta_costs" => self.read_additions(reader),
            "b_updates" => self.read_b_updates(reader),
            "delta_matrix" => self.read_entry_additions(reader),
            "matrix_updates" => self.read_matrix_updates(reader),
            "edge_updates" => self.read_edge_updates(reader),
            "limits" => read_edits(reader, |reader| read_limit_edit(reader, &mut self.delta)),
            "remove_edges" => self.read_items(reader, read_edge_id, Update::remove_edge),
            "remove_nodes" => self.read_items(reader, read_id, Update::remove_node),
            "add_nodes" => self.read_items(reader, read_name, Update::add_node),
            "ground" => self.read_items(reader, read_ground, Update::ground),
            _ => {
                let edges = read_edges(reader, |_, ends| {
                    ends.map(|end| end.as_ref().map_or("ground".to_owned(), Id::to_string))
                        .join("-")
                })?;
                edges.into_iter().for_each(|edge| _ = self.delta.add_edge(edge));
                Ok(())
            }
        }
    }

    fn read_items<T>(
        &mut self,
        reader: &mut JsonReader<'_>,
        read: fn(&mut JsonReader<'_>) -> Result<Option<T>, SyntaxError>,
        add: fn(&mut Update, T) -> &mut Update,
    ) -> Result<(), SyntaxError> {
        read_edits(reader, |reader| {
            read(reader).map(|item| _ = item.map(|it| add(&mut self.delta, it)))
        })
    }

    /// Reads `edge_updates`, the new weights and offsets of edges.
    fn read_edge_updates(&mut self, reader: &mut JsonReader<'_>) -> Result<(), SyntaxError> {
        read_edits(reader, |reader| {
            let (mut edge, mut weight, mut offset) = (None, None, None);
            let is_object =
                reader.object("an object with `edge` and `weight`", |reader, name| {
                    match name {
                        "edge" => edge = read_edge_id(reader)?,
                        "weight" => weight = read_optional_number(reader)?,
                        "offset" => offset = read_optional_number(reader)?,
                        _ => reject_unknown_field(reader, name, &EDGE_FIELDS)?,
                    }
                    Ok(())
                })?;
            if is_object {
                let no_change = ("weight", weight.or(offset).is_none(), "`weight` or `offset`");
                report_missing(reader, &[("edge", edge.is_none(), "an edge's name"), no_change]);
            }
            edge.into_iter().for_each(|edge| _ = self.delta.edit_edge(edge, weight, offset));
            Ok(())
        })
    }

    /// Reads `delta_matrix`, the additions to entries of `A`.
    fn read_entry_additions(&mut self, reader: &mut JsonReader<'_>) -> Result<(), SyntaxError> {
        let ([rows, cols], values) = read_arrays(reader, &DELTA_MATRIX_FIELDS)?;
        // One edit beyond the limit is enough for the update to be rejected.
        for ((row, col), value) in
            rows.into_ids().zip(cols.into_ids()).zip(values).take(MAX_EDITS + 1)
        {
            self.delta.edit_entry(row, col, Change::Add(value), None);
        }
        Ok(())
    }

    /// Reads `b_updates`, the assignments to entries of `b`.
    fn read_b_updates(&mut self, reader: &mut JsonReader<'_>) -> Result<(), SyntaxError> {
        let assignments = &mut self.assignments;
        read_edits(reader, |reader| {
            let (mut index, mut old, mut new) = (None, None, None);
            reader.object("an object with `index` and `new_value`", |reader, name| {
                match name {
                    "index" => index = read_id(reader)?,
                    "old_value" => old = read_optional_number(reader)?,
                    "new_value" => new = reader.number()?,
                    _ => reject_unknown_field(reader, name, &B_FIELDS)?,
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
    fn read_matrix_updates(&mut self, reader: &mut JsonReader<'_>) -> Result<(), SyntaxError> {
        let assignments = &mut self.entry_assignments;
        read_edits(reader, |reader| {
            let (mut row, mut col, mut old, mut new) = (None, None, None, None);
            reader.object("an object with `row`, `col` and `new_value`", |reader, name| {
                match name {
                    "row" => row = read_id(reader)?,
                    "col" => col = read_id(reader)?,
                    "old_value" => old = read_optional_number(reader)?,
                    "new_value" => new = reader.number()?,
                    _ => reject_unknown_field(reader, name, &ENTRY_FIELDS)?,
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
    fields: &[&'static str],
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
                (indices_seen[axis], indices[axis]) = (true, Ids::read(reader)?)
            }
            Some(_) => (values_seen, values) = (true, reader.numbers()?),
            None => reject_unknown_field(reader, name, fields)?,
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
