//! The request that would send an update again, for backups of feeds and for histories.
//!
//! This is the inverse of `Edits::validate`, through which every update has passed. So its additions precede
//! its assignments and have no old value. An update that replaces outputs becomes an `OutputsRequest`.
//!
//! The request must parse to the same digest, or a retry of the original would be a conflict.

use serde_json::{Map, Value, json};
use weir_policy::ids::{UpdateKey, UpdateSource};
use weir_solver::advanced::{Coordinate, InputEdits, OutputEdit, StructureEdits, UpdateParts};
use weir_solver::{Assignments, Change, Edge, Input, Limits, NetworkEdits, Output, Update};

use crate::network::edges::name_after_ends;

pub(crate) type Request = Map<String, Value>;

/// The index of the first edit of `b` that goes into `set_costs`, and that of `A` for `set_matrix`.
///
/// With labels, these fields become the same edits as `b_updates` and `matrix_updates`. But the digest
/// includes the order of all labels, which is that of the fields: `b_updates`, `matrix_updates`,
/// `set_costs`, `set_matrix`.
struct ArrayStarts {
    b: usize,
    entries: usize,
}

impl ArrayStarts {
    fn new(parts: &UpdateParts<'_>) -> Self {
        let is_assignment_to_matrix = |coordinate: Coordinate, edit: usize| {
            let entry = parts.entries.get(edit).filter(|_| coordinate != Coordinate::B);
            entry.is_some_and(|entry| matches!(entry.change, Change::Set(_)))
        };
        let labels = parts.network.iter().flat_map(|edits| &edits.labels);
        let mut labels =
            labels.skip_while(|(coordinate, edit, _)| !is_assignment_to_matrix(*coordinate, *edit));

        let b = labels.find(|(coordinate, ..)| *coordinate == Coordinate::B);
        let entries = labels.find(|(coordinate, ..)| *coordinate != Coordinate::B);
        let [b, entries] = [b, entries].map(|label| label.map_or(usize::MAX, |(_, edit, _)| *edit));
        Self { b, entries }
    }
}

/// Returns the body of a `cost_update`, without its target. O(edits).
pub(crate) fn to_request(update: &Update, source: Option<UpdateSource>) -> Request {
    let mut request = Request::new();
    if let Some(source) = source {
        add_source(&mut request, source);
    }
    if update.is_empty() {
        // A request must have a field of edits.
        request.insert("b_updates".to_owned(), json!([]));
    }

    let parts = update.parts();
    let starts = ArrayStarts::new(&parts);
    add_edits_of_b(&mut request, &parts, starts.b);
    add_edits_of_matrix(&mut request, &parts, starts.entries);
    if let Some(assignments) = &parts.assignments {
        add_assignments(&mut request, assignments);
    }
    if let Some(edits) = &parts.network {
        add_network_edits(&mut request, edits);
        add_structure_edits(&mut request, &edits.structure);
        add_input_edits(&mut request, &edits.inputs);
    }
    request
}

fn add_source(request: &mut Request, UpdateSource { node, key, sent_at }: UpdateSource) {
    request.insert("source_node".to_owned(), node.into());
    match key {
        UpdateKey::Sequence(sequence) => request.insert("sequence".to_owned(), sequence.into()),
        UpdateKey::Id(id) => request.insert("update_id".to_owned(), json!(id)),
    };
    add_timestamp(request, sent_at);
}

fn add_timestamp(request: &mut Request, time: Option<i64>) {
    if let Some(microseconds) = time {
        let timestamp = match jiff::Timestamp::from_microsecond(microseconds) {
            Ok(time) => json!(time.to_string()),
            // Only a number can have given a time beyond the year 9999.
            Err(_) => json!(microseconds / 1_000),
        };
        request.insert("timestamp".to_owned(), timestamp);
    }
}

fn add_edits_of_b(request: &mut Request, parts: &UpdateParts<'_>, array_start: usize) {
    let rows = positions(parts, Coordinate::B, parts.b.iter().map(|edit| edit.position.row));
    let mut additions = vec![];
    let mut assignments = vec![];
    let mut array = vec![];
    for (index, (edit, row)) in parts.b.iter().zip(rows).enumerate() {
        match edit.change {
            Change::Add(value) => additions.push([row, value.into()]),
            Change::Set(value) if index >= array_start => array.push([row, value.into()]),
            Change::Set(value) => assignments
                .push(json!({ "index": row, "old_value": edit.old_value, "new_value": value })),
        }
    }
    add_columns(request, "delta_costs", ["indices", "values"], additions);
    add_list(request, "b_updates", assignments);
    add_columns(request, "set_costs", ["indices", "values"], array);
}

fn add_edits_of_matrix(request: &mut Request, parts: &UpdateParts<'_>, array_start: usize) {
    let entries = &parts.entries;
    let rows = positions(parts, Coordinate::Row, entries.iter().map(|edit| edit.position.row));
    let cols = positions(parts, Coordinate::Col, entries.iter().map(|edit| edit.position.col));
    let mut additions = vec![];
    let mut assignments = vec![];
    let mut array = vec![];
    for (index, ((edit, row), col)) in entries.iter().zip(rows).zip(cols).enumerate() {
        match edit.change {
            Change::Add(value) => additions.push([row, col, value.into()]),
            Change::Set(value) if index >= array_start => array.push([row, col, value.into()]),
            Change::Set(value) => assignments.push(
                json!({ "row": row, "col": col, "old_value": edit.old_value, "new_value": value }),
            ),
        }
    }
    add_columns(request, "delta_matrix", ["rows", "cols", "values"], additions);
    add_list(request, "matrix_updates", assignments);
    add_columns(request, "set_matrix", ["rows", "cols", "values"], array);
}

/// Returns the label of each edit in `coordinate`, or else its index.
fn positions(
    parts: &UpdateParts<'_>,
    coordinate: Coordinate,
    indices: impl Iterator<Item = usize>,
) -> Vec<Value> {
    // A record turns the largest index of a request into `usize::MAX`.
    let mut positions = Vec::from_iter(indices.map(|index| json!(index.min(u32::MAX as usize))));
    for (labeled, edit, label) in parts.network.iter().flat_map(|edits| &edits.labels) {
        if *labeled == coordinate
            && let Some(position) = positions.get_mut(*edit)
        {
            *position = json!(label);
        }
    }
    positions
}

fn add_assignments(request: &mut Request, assignments: &Assignments) {
    let b = assignments.b().iter().map(|&(row, value)| [row.into(), value.into()]);
    add_columns(request, "set_costs", ["indices", "values"], b);

    let entries = assignments.entries().iter();
    let entries = entries.map(|&(row, col, value)| [row.into(), col.into(), value.into()]);
    add_columns(request, "set_matrix", ["rows", "cols", "values"], entries);
}

fn add_network_edits(request: &mut Request, edits: &NetworkEdits) {
    let mut shifts = edits.shifts.iter().peekable();
    let edge_updates = edits.edges.iter().zip(0..).map(|((edge, weight, offset), index)| {
        let shift = shifts.next_if(|(edit, _)| *edit == index).map(|(_, shift)| shift);
        json!({ "edge": edge, "weight": weight, "shift": shift, "offset": offset })
    });
    add_list(request, "edge_updates", edge_updates);

    let mut limits = vec![];
    for edit in &edits.outputs {
        match edit {
            OutputEdit::Limits(output, Limits { min, max }) => {
                limits.push(json!({ "output": output, "min": min, "max": max }));
            }
            OutputEdit::Replace(outputs) => {
                request
                    .insert("outputs".to_owned(), outputs.iter().map(output_definition).collect());
            }
        }
    }
    add_list(request, "limits", limits);
}

fn output_definition(Output { name, terms, offset, limits }: &Output) -> Value {
    let (indices, values): (Vec<_>, Vec<_>) = terms.iter().cloned().unzip();
    json!({
        "name": name, "indices": indices, "values": values, "offset": offset,
        "min": limits.min, "max": limits.max,
    })
}

fn add_structure_edits(request: &mut Request, edits: &StructureEdits) {
    let StructureEdits { remove_edges, remove_nodes, add_nodes, ground, add_edges } = edits;
    add_list(request, "remove_edges", remove_edges.iter().map(|edge| json!(edge)));
    add_list(request, "remove_nodes", remove_nodes.iter().map(|node| json!(node)));
    add_list(request, "add_nodes", add_nodes.iter().map(|label| json!(label)));
    let ground =
        ground.iter().map(|ground| json!({ "node": ground.node, "potential": ground.potential }));
    add_list(request, "ground", ground);

    let edges = add_edges.iter().map(|Edge { name, from, to, weight, shift, offset, limits }| {
        let [weight, shift, offset] = [weight, shift, offset].map(|value| json!(value));
        let [min, max] = [limits.min, limits.max].map(Value::from);
        [json!(name), json!(from), json!(to), weight, shift, offset, min, max]
    });
    let columns = ["name", "from", "to", "weight", "shift", "offset", "min", "max"];
    add_columns(request, "add_edges", columns, edges);

    // A default name joins two labels, so it can be longer than a request may state it.
    let has_default_name = |edge: &Edge| edge.name == name_after_ends(0, [&edge.from, &edge.to]);
    if add_edges.iter().all(has_default_name)
        && let Some(Value::Object(columns)) = request.get_mut("add_edges")
    {
        columns.shift_remove("name");
    }
}

fn add_input_edits(request: &mut Request, InputEdits { remove, add, set, time }: &InputEdits) {
    add_list(request, "remove_inputs", remove.iter().map(|name| json!(name)));
    add_list(request, "add_inputs", add.iter().map(input_definition));
    if !set.is_empty() {
        let values = set.iter().map(|(name, value)| (name.clone(), json!(value)));
        request.insert("inputs".to_owned(), values.collect());
    }
    add_timestamp(request, *time);
}

fn input_definition(
    Input { name, value, b, entries, edges, binary, expected, min_reporters }: &Input,
) -> Value {
    let b =
        Value::from_iter(b.iter().map(|(row, coefficient)| (row.to_string(), json!(coefficient))));
    let mut definition = Request::new();
    let entries = entries.iter().map(|(row, col, value)| [json!(row), json!(col), json!(value)]);
    add_columns(&mut definition, "matrix", ["rows", "cols", "values"], entries);
    let matrix = definition.remove("matrix");
    json!({
        "name": name, "value": value, "b": b, "matrix": matrix, "edges": edges,
        "binary": binary, "expected": expected, "min_reporters": min_reporters,
    })
}

/// Adds `items` as an array, unless there are none.
fn add_list(request: &mut Request, field: &str, items: impl IntoIterator<Item = Value>) {
    let items = Vec::from_iter(items);
    if !items.is_empty() {
        request.insert(field.to_owned(), items.into());
    }
}

/// Adds `rows` as an object with one array per column, unless there are none.
fn add_columns<const N: usize>(
    request: &mut Request,
    field: &str,
    names: [&str; N],
    rows: impl IntoIterator<Item = [Value; N]>,
) {
    let mut columns = names.map(|_| vec![]);
    for row in rows {
        for (column, value) in columns.iter_mut().zip(row) {
            column.push(value);
        }
    }
    if !columns[0].is_empty() {
        request.insert(field.to_owned(), names.into_iter().zip(columns).collect());
    }
}
