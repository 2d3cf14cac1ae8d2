//! An update with the fields of the HTTP API, as the Python and JavaScript packages send it to a
//! solver in their own process. They have validated it: the arrays of a field have equal lengths.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::network::Network;
use crate::types::input::Input;
use crate::types::network::{Edge, EdgeChange, Ground, Id, Limits, Output};
use crate::types::update::{Change, Update};

/// The edits of an update or a what-if case. Additions precede assignments, whatever the order of
/// the fields.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct UpdateDocument {
    /// The name of a what-if case.
    pub name: Option<String>,
    remove_edges: Vec<Id>,
    remove_nodes: Vec<Id>,
    add_nodes: Vec<String>,
    ground: Vec<Ground>,
    add_edges: Option<EdgeColumns>,
    edge_updates: Vec<EdgeUpdate>,
    delta_costs: SparseVector,
    b_updates: Vec<BUpdate>,
    set_costs: SparseVector,
    delta_matrix: SparseMatrix,
    matrix_updates: Vec<MatrixUpdate>,
    set_matrix: SparseMatrix,
    outputs: Option<Vec<OutputDocument>>,
    limits: Vec<LimitUpdate>,
    remove_inputs: Vec<String>,
    add_inputs: Vec<InputDocument>,
    inputs: BTreeMap<String, f64>,
}

/// A named number on which the system depends, with its current value.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct InputDocument {
    name: String,
    value: Option<f64>,
    /// The coefficient for each entry of `b`, by its label or, without labels, its index.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    b: BTreeMap<String, f64>,
    /// The coefficients for entries of `A`.
    #[serde(skip_serializing_if = "Option::is_none")]
    matrix: Option<SparseMatrix>,
    /// The edges whose weights the value multiplies.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    edges: Vec<Id>,
    /// Whether only 0 and 1 are valid.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    binary: bool,
    /// The value for which the rest of the system was computed.
    #[serde(skip_serializing_if = "Option::is_none")]
    expected: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    min_reporters: Option<u16>,
}

/// Edges as columns of equal length.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct EdgeColumns {
    name: Vec<String>,
    from: Vec<Option<Id>>,
    to: Vec<Option<Id>>,
    weight: Vec<f64>,
    /// Empty if all are 0.
    #[serde(default)]
    shift: Vec<f64>,
    offset: Vec<f64>,
    min: Vec<Option<f64>>,
    max: Vec<Option<f64>>,
}

/// An [`Output`] whose terms are two arrays of equal length.
#[derive(Debug, Serialize, Deserialize)]
pub struct OutputDocument {
    name: String,
    indices: Vec<Id>,
    values: Vec<f64>,
    offset: f64,
    min: Option<f64>,
    max: Option<f64>,
}

#[derive(Debug, Deserialize)]
struct EdgeUpdate {
    edge: Id,
    weight: Option<f64>,
    shift: Option<f64>,
    offset: Option<f64>,
}

#[derive(Debug, Default, Deserialize)]
struct SparseVector {
    indices: Vec<Id>,
    values: Vec<f64>,
}

#[derive(Debug, Deserialize)]
struct BUpdate {
    index: Id,
    new_value: f64,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema), schemars(inline))]
struct SparseMatrix {
    rows: Vec<Id>,
    cols: Vec<Id>,
    values: Vec<f64>,
}

#[derive(Debug, Deserialize)]
struct MatrixUpdate {
    row: Id,
    col: Id,
    new_value: f64,
}

#[derive(Debug, Deserialize)]
struct LimitUpdate {
    output: Id,
    min: Option<f64>,
    max: Option<f64>,
}

impl From<UpdateDocument> for Update {
    fn from(document: UpdateDocument) -> Self {
        let mut update = Self::new();
        for edge in document.remove_edges {
            update.remove_edge(edge);
        }
        for node in document.remove_nodes {
            update.remove_node(node);
        }
        for label in document.add_nodes {
            update.add_node(label);
        }
        for node in document.ground {
            update.ground(node);
        }
        for edge in document.add_edges.unwrap_or_default().into_edges() {
            update.add_edge(edge);
        }
        for EdgeUpdate { edge, weight, shift, offset } in document.edge_updates {
            update.edit_edge(edge, EdgeChange { weight, shift, offset });
        }

        document.delta_costs.append_to(&mut update, Change::Add);
        for BUpdate { index, new_value } in document.b_updates {
            update.set_b(index, new_value);
        }
        document.set_costs.append_to(&mut update, Change::Set);

        document.delta_matrix.append_to(&mut update, Change::Add);
        for MatrixUpdate { row, col, new_value } in document.matrix_updates {
            update.set_entry(row, col, new_value);
        }
        document.set_matrix.append_to(&mut update, Change::Set);

        if let Some(outputs) = document.outputs {
            update.replace_outputs(outputs.into_iter().map(Output::from).collect());
        }
        for LimitUpdate { output, min, max } in document.limits {
            update.set_limits(output, Limits { min, max });
        }

        for name in document.remove_inputs {
            update.remove_input(name);
        }
        for input in document.add_inputs {
            update.add_input(input.into());
        }
        for (name, value) in document.inputs {
            update.set_input(name, value);
        }
        update
    }
}

impl SparseVector {
    fn append_to(self, update: &mut Update, change: fn(f64) -> Change) {
        for (row, value) in self.indices.into_iter().zip(self.values) {
            update.edit_b(row, change(value), None);
        }
    }
}

impl SparseMatrix {
    fn append_to(self, update: &mut Update, change: fn(f64) -> Change) {
        let positions = self.rows.into_iter().zip(self.cols);
        for ((row, col), value) in positions.zip(self.values) {
            update.edit_entry(row, col, change(value), None);
        }
    }
}

impl EdgeColumns {
    /// Returns the number of edges.
    pub fn count(&self) -> usize {
        self.name.len()
    }

    /// Returns the rows of the table.
    ///
    /// # Panics
    /// Panics if a column of numbers is too short.
    pub fn into_edges(self) -> Vec<Edge> {
        let ends = self.from.into_iter().zip(self.to);
        let rows = self.name.into_iter().zip(ends).enumerate();
        rows.map(|(row, (name, (from, to)))| Edge {
            name,
            from,
            to,
            weight: self.weight[row],
            shift: if self.shift.is_empty() { 0.0 } else { self.shift[row] },
            offset: self.offset[row],
            limits: Limits { min: self.min[row], max: self.max[row] },
        })
        .collect()
    }
}

impl FromIterator<Edge> for EdgeColumns {
    fn from_iter<Edges: IntoIterator<Item = Edge>>(edges: Edges) -> Self {
        let mut columns = Self::default();
        for edge in edges {
            columns.name.push(edge.name);
            columns.from.push(edge.from);
            columns.to.push(edge.to);
            columns.weight.push(edge.weight);
            columns.shift.push(edge.shift);
            columns.offset.push(edge.offset);
            columns.min.push(edge.limits.min);
            columns.max.push(edge.limits.max);
        }
        columns
    }
}

impl From<OutputDocument> for Output {
    fn from(OutputDocument { name, indices, values, offset, min, max }: OutputDocument) -> Self {
        let terms = indices.into_iter().zip(values).collect();
        Self { name, terms, offset, limits: Limits { min, max } }
    }
}

impl From<Output> for OutputDocument {
    fn from(Output { name, terms, offset, limits: Limits { min, max } }: Output) -> Self {
        let (indices, values) = terms.into_iter().unzip();
        Self { name, indices, values, offset, min, max }
    }
}

impl From<InputDocument> for Input {
    fn from(
        InputDocument { name, value, b, matrix, edges, binary, expected, min_reporters }: InputDocument,
    ) -> Self {
        let b = b.into_iter().map(|(row, coefficient)| (row.into(), coefficient)).collect();
        let SparseMatrix { rows, cols, values } = matrix.unwrap_or_default();
        let positions = rows.into_iter().zip(cols);
        let entries = positions.zip(values).map(|((row, col), value)| (row, col, value)).collect();
        Self { name, value, b, entries, edges, binary, expected, min_reporters }
    }
}

impl InputDocument {
    /// Lists the inputs of `network` by name. They refer to nodes and edges by name too, if they can.
    pub fn list(network: &Network) -> Vec<Self> {
        let index = |id: Id| match id {
            Id::Index(index) => index,
            Id::Name(_) | Id::Pair(_) => unreachable!("a network's definition has only indices"),
        };
        let label = |id: Id| network.label(index(id));

        let document =
            |Input { name, value, b, entries, edges, binary, expected, min_reporters }| {
                let b =
                    b.into_iter().map(|(row, coefficient)| (label(row).to_string(), coefficient));
                let edges = edges.into_iter().map(|edge| network.output_name(index(edge)).into());
                let mut matrix = SparseMatrix::default();
                for (row, col, coefficient) in entries {
                    matrix.rows.push(label(row));
                    matrix.cols.push(label(col));
                    matrix.values.push(coefficient);
                }
                let matrix = (!matrix.values.is_empty()).then_some(matrix);
                Self {
                    name,
                    value,
                    b: b.collect(),
                    matrix,
                    edges: edges.collect(),
                    binary,
                    expected,
                    min_reporters,
                }
            };
        network.input_definitions().into_iter().map(document).collect()
    }
}
