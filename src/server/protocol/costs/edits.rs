//! The edits in an update or a what-if case. Regardless of the order of the fields, the additions to
//! `b` or to `A` precede the assignments to it.

use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::Deserialize;
use serde_json::json;
use weir_solver::{Assignments, Change, EdgeChange, Update};

use crate::network::edges::{Edges, GroundedNode, name_after_ends};
use crate::network::entries::SparseMatrix;
use crate::network::inputs::{Input, NamedValues, validate_inputs};
use crate::network::outputs::{LimitUpdate, add_limits};
use crate::parse::limits::MAX_EDITS;
use crate::parse::{Findings, Numbers};
use crate::values::id::{EdgeId, Id, Ids, Name};

// An object with edits, and with the fields of `Header`. serde buffers a flattened field, so that is
// the header and not the edits. It also moves the struct several times, so rare fields are boxed.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct Edits<Header> {
    #[serde(flatten)]
    pub header: Header,
    /// Values to add to entries of `b`. They are applied before `b_updates`.
    pub delta_costs: Option<SparseVector>,
    /// New values for entries of `b`.
    #[schemars(length(max = MAX_EDITS))]
    pub b_updates: Option<Vec<BUpdate>>,
    /// New values for entries of `b`, as arrays. They are applied after `b_updates`.
    pub set_costs: Option<Box<SparseVector>>,
    /// Values to add to entries of `A`, which need not be stored yet. They are applied before
    /// `matrix_updates`.
    pub delta_matrix: Option<SparseMatrix>,
    /// New values for entries of `A`, which need not be stored yet. A value of 0 removes the entry.
    #[schemars(length(max = MAX_EDITS))]
    pub matrix_updates: Option<Vec<MatrixUpdate>>,
    /// New values for entries of `A`, as arrays. They are applied after `matrix_updates`. An update
    /// with only this field and `set_costs` is the fastest way to change many values.
    pub set_matrix: Option<Box<SparseMatrix>>,
    /// New weights and offsets, for a system that is built from edges. Such a system takes no edits
    /// of `A`.
    #[schemars(length(max = MAX_EDITS))]
    pub edge_updates: Option<Vec<EdgeUpdate>>,
    /// New limits for edges and outputs.
    #[schemars(length(max = MAX_EDITS))]
    pub limits: Option<Vec<LimitUpdate>>,
    /// Edges to remove. This field and the next four are applied first, in this order.
    #[schemars(length(max = MAX_EDITS))]
    pub remove_edges: Option<Vec<EdgeId>>,
    /// Nodes to remove, with their edges or else their rows and columns.
    #[schemars(length(max = MAX_EDITS))]
    pub remove_nodes: Option<Vec<Id>>,
    /// The labels of new nodes. Their rows, columns and entries of `b` are 0.
    #[schemars(length(max = MAX_EDITS))]
    pub add_nodes: Option<Vec<Name>>,
    /// The grounded nodes among `add_nodes`.
    #[schemars(length(max = MAX_EDITS))]
    pub ground: Option<Vec<GroundedNode>>,
    pub add_edges: Option<Box<Edges>>,
    /// Inputs to remove. This field and the next two are applied in this order.
    #[schemars(length(max = MAX_EDITS))]
    pub remove_inputs: Option<Vec<Name>>,
    /// New inputs, and new definitions of existing ones.
    #[schemars(length(max = MAX_EDITS))]
    pub add_inputs: Option<Vec<Input>>,
    /// New values of inputs, by name. With a `timestamp`, a value is skipped if its input has a
    /// newer one, from any sender.
    pub inputs: Option<NamedValues>,
}

/// Indices or labels of entries of `b`, and one value for each.
#[derive(Debug, Deserialize, JsonSchema)]
pub struct SparseVector {
    pub indices: Ids,
    pub values: Numbers<f64>,
}

/// Sets one entry of `b`.
#[derive(Debug, Deserialize, JsonSchema)]
pub struct BUpdate {
    pub index: Id,
    /// The value that the client expects this entry of `b` to have now. The update is rejected if
    /// it differs.
    pub old_value: Option<f64>,
    pub new_value: f64,
}

/// Sets one entry of `A`.
#[derive(Debug, Deserialize, JsonSchema)]
pub struct MatrixUpdate {
    pub row: Id,
    pub col: Id,
    /// The value that the client expects this entry of `A` to have now. The update is rejected if
    /// it differs.
    pub old_value: Option<f64>,
    pub new_value: f64,
}

/// Sets the weight, the shift or the offset of an edge. Weight 0 takes the edge out of service.
#[derive(Debug, Deserialize, JsonSchema)]
#[schemars(extend("anyOf" = [{ "required": ["weight"] }, { "required": ["shift"] }, { "required": ["offset"] }]))]
pub struct EdgeUpdate {
    pub edge: EdgeId,
    pub weight: Option<f64>,
    pub shift: Option<f64>,
    pub offset: Option<f64>,
}

/// How many of an update's edits came from each field, by which errors are located in the request.
/// The edits of `set_costs` and `set_matrix` follow.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct EditCounts {
    pub delta_costs: usize,
    pub b_updates: usize,
    pub delta_matrix: usize,
    pub matrix_updates: usize,
}

/// Makes the schema of [`Edits`] require a field other than those of its header.
pub(crate) fn require_an_edit(schema: &mut Schema) {
    let edits = Edits::<()>::json_schema(&mut SchemaGenerator::default());
    let fields = edits.as_value()["properties"].as_object().into_iter().flatten();
    let choices = fields.map(|(name, _)| json!({ "required": [name] }));
    schema.insert("anyOf".into(), choices.collect());
}

impl<Header> Edits<Header> {
    /// Returns the header, and the edits as an update of at most `max_edits` edits.
    pub fn validate(
        mut self,
        max_edits: usize,
        findings: &mut Findings,
    ) -> (Header, Update, EditCounts) {
        let mut update = Update::new();
        let mut counts = EditCounts::default();
        let array_edits = self.check_arrays(findings);
        // Arrays have no limit of their own, and grow fourfold as edits.
        if array_edits <= max_edits {
            counts = self.add_values(&mut update);
            self.add_network_edits(&mut update, findings);
            self.add_input_edits(&mut update, findings);
            update = self.add_assignments(update);
        }
        let edits = array_edits.max(update.len());
        if edits > max_edits {
            findings.reject("", format!("at most {max_edits} edits"), edits.to_string());
        }
        (self.header, update, counts)
    }

    /// Checks the lengths of the fields that hold arrays, and returns their number of edits.
    fn check_arrays(&self, findings: &mut Findings) -> usize {
        let lengths = [
            self.delta_costs.as_ref().map(|vector| vector.check("delta_costs", findings)),
            self.set_costs.as_ref().map(|vector| vector.check("set_costs", findings)),
            self.delta_matrix.as_ref().map(|matrix| matrix.check("delta_matrix", findings)),
            self.set_matrix.as_ref().map(|matrix| matrix.check("set_matrix", findings)),
            self.add_edges.as_ref().map(|edges| edges.from.len()),
        ];
        lengths.into_iter().flatten().sum()
    }

    fn add_values(&mut self, update: &mut Update) -> EditCounts {
        let counts = EditCounts {
            delta_costs: self.delta_costs.as_ref().map_or(0, |vector| vector.values.0.len()),
            b_updates: self.b_updates.as_ref().map_or(0, Vec::len),
            delta_matrix: self.delta_matrix.as_ref().map_or(0, |matrix| matrix.values.0.len()),
            matrix_updates: self.matrix_updates.as_ref().map_or(0, Vec::len),
        };
        // The order of the labels is part of an update's digest, which backups contain.
        if let Some(matrix) = self.delta_matrix.take() {
            matrix.add_edits(Change::Add, update);
        }
        if let Some(vector) = self.delta_costs.take() {
            vector.add_edits(Change::Add, update);
        }
        for BUpdate { index, old_value, new_value } in take_items(&mut self.b_updates) {
            update.edit_b(index.0, Change::Set(new_value), old_value);
        }
        for MatrixUpdate { row, col, old_value, new_value } in take_items(&mut self.matrix_updates)
        {
            update.edit_entry(row.0, col.0, Change::Set(new_value), old_value);
        }
        counts
    }

    fn add_network_edits(&mut self, update: &mut Update, findings: &mut Findings) {
        for EdgeUpdate { edge, weight, shift, offset } in take_items(&mut self.edge_updates) {
            update.edit_edge(edge.0, EdgeChange { weight, shift, offset });
        }
        add_limits(take_items(&mut self.limits), update, findings);
        for EdgeId(edge) in take_items(&mut self.remove_edges) {
            update.remove_edge(edge);
        }
        for Id(node) in take_items(&mut self.remove_nodes) {
            update.remove_node(node);
        }
        for Name(label) in take_items(&mut self.add_nodes) {
            update.add_node(label);
        }
        for node in take_items(&mut self.ground) {
            update.ground(node);
        }
        let edges = self.add_edges.take();
        let edges = edges.map(|edges| edges.validate("/add_edges", name_after_ends, findings));
        for edge in edges.unwrap_or_default() {
            update.add_edge(edge);
        }
    }

    fn add_input_edits(&mut self, update: &mut Update, findings: &mut Findings) {
        for Name(name) in take_items(&mut self.remove_inputs) {
            update.remove_input(name);
        }
        for input in validate_inputs(take_items(&mut self.add_inputs), "add_inputs", findings) {
            update.add_input(input);
        }
        for (name, value) in self.inputs.take().unwrap_or_default().0 {
            update.set_input(name, value);
        }
    }

    /// Adds `set_costs` and `set_matrix`, which stay flat unless they have labels.
    fn add_assignments(&mut self, mut update: Update) -> Update {
        let b = self.set_costs.as_deref().and_then(SparseVector::to_pairs);
        let entries = self.set_matrix.as_deref().and_then(SparseMatrix::to_triplets);
        if let Some(vector) = self.set_costs.take().filter(|_| b.is_none()) {
            vector.add_edits(Change::Set, &mut update);
        }
        if let Some(matrix) = self.set_matrix.take().filter(|_| entries.is_none()) {
            matrix.add_edits(Change::Set, &mut update);
        }
        update
            .with_assignments(Assignments::new(b.unwrap_or_default(), entries.unwrap_or_default()))
    }
}

fn take_items<T>(field: &mut Option<Vec<T>>) -> Vec<T> {
    field.take().unwrap_or_default()
}

impl SparseVector {
    /// Checks that the arrays of `field` have one length, and returns it.
    pub fn check(&self, field: &str, findings: &mut Findings) -> usize {
        let length = self.values.0.len();
        findings.check_length(
            format_args!("/{field}/values"),
            length,
            self.indices.count(),
            "index",
        );
        length
    }

    fn to_pairs(&self) -> Option<Vec<(u32, f64)>> {
        let pairs = self.indices.as_indices()?.iter().zip(&self.values.0);
        Some(pairs.map(|(&row, &value)| (row, value)).collect())
    }

    fn add_edits(self, change: impl Fn(f64) -> Change, update: &mut Update) {
        for (row, value) in self.indices.into_ids().zip(self.values.0) {
            update.edit_b(row, change(value), None);
        }
    }
}
