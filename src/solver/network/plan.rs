//! Applies an update atomically to a network and to its system.
//!
//! 1. Nodes and edges are added and removed in place, and a [`Journal`] records that (`structure.rs`).
//! 2. The other edits are validated against the new structure (`changes.rs`), and become a [`Plan`].
//! 3. Both are translated into edits of `A` and `b`, which the [`Target`] applies.
//! 4. The plan is committed. After an error in any step, the journal is rolled back instead.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use super::edges::{Edges, lookup};
use super::inputs::Place;
use super::limit_changes::{EarlierLimits, LimitChange};
use super::structure::Journal;
use super::target::Target;
use super::{Changes, Network, PlainOutputs, check_limits, check_value};
use crate::error::{Diagnosis, Error};
use crate::types::network::{Limits, NetworkError, NetworkField, OutputEdit};
use crate::types::update::{Change, EntryIndex, Update};

/// What an accepted update has changed.
#[derive(Debug)]
pub struct Applied<'u> {
    /// The edits of `A` and `b` that it amounts to, for a replica that does not know the network. If
    /// n has grown, they apply to the system that is padded with the identity.
    pub edits: Cow<'u, Update>,
    /// The positions that have gained or lost their node, in ascending order.
    pub nodes: Vec<u32>,
    /// The limits that it has set, changed or removed, by name. Those of new outputs are not listed.
    pub limits: Vec<LimitChange>,
}

/// What a validated update changes in the network itself, apart from its structure.
#[derive(Default)]
struct Plan {
    changes: Changes,
    /// The outputs that replace those that are not edges.
    outputs: Option<Arc<PlainOutputs>>,
    /// New limits by the index of their output, in the order in which they are set.
    limits: Vec<(usize, Limits)>,
}

impl Network {
    /// Applies `update` atomically to `target` and to `network`, which it creates if necessary.
    pub(super) fn apply<'u>(
        network: &mut Option<Self>,
        update: &'u Update,
        target: &mut dyn Target,
    ) -> Result<Applied<'u>, Error> {
        let order = target.b().len();
        let is_new = network.is_none();
        if is_new && update.network_edits().is_none() {
            target.apply(update, order).map_err(Diagnosis::Update)?;
            return Ok(Applied { edits: Cow::Borrowed(update), nodes: vec![], limits: vec![] });
        }

        let updated = network.get_or_insert_with(|| Self::empty(order));
        let mut journal = Journal::default();
        let result = updated.apply_journaled(update, target, &mut journal);
        if result.is_err() {
            updated.roll_back(journal);
            if is_new {
                *network = None;
            }
        }
        result
    }

    /// Applies `update`. After an error, the caller must roll back `journal`.
    fn apply_journaled<'u>(
        &mut self,
        update: &'u Update,
        target: &mut dyn Target,
        journal: &mut Journal,
    ) -> Result<Applied<'u>, Error> {
        // The first list of the update that changes the structure, if any does.
        let mut structural_field = None;
        if let Some(edits) = update.network_edits() {
            let keeps_outputs =
                !edits.outputs.iter().any(|edit| matches!(edit, OutputEdit::Replace(_)));
            self.restructure(&edits.structure, keeps_outputs, journal)?;
            structural_field = edits.structure.first_field();
        }

        let mut plan = self.plan_outputs(update)?;
        let nodes = journal.nodes();
        let removed = self.places_with_inputs(&nodes, journal.taken_edges());
        let edits = if let Some(edges) = &self.edges {
            plan.changes = self.changes(update, removed, |row| edges.injection[row], |_| 0.0)?;
            let translated = translate(edges, &plan.changes, journal.pairs(&edges.topology));
            let locate = |error: NetworkError| NetworkError {
                field: structural_field.unwrap_or(error.field),
                ..error
            };
            Cow::Owned(translated.map_err(locate)?)
        } else if structural_field.is_some() || self.involves_inputs(update) {
            plan.changes = self.matrix_changes(update, &nodes, removed, target)?;
            Cow::Owned(self.assignments(&plan.changes, &nodes, target))
        } else {
            // Without edges, this only rejects edits of edges. The target validates the rest.
            self.edge_changes(update)?;
            self.resolve_labels(update)?
        };

        target.apply(&edits, self.order).map_err(Diagnosis::Update)?;
        let earlier_limits = self.limits_before(&plan, journal);
        self.commit(plan);
        Ok(Applied { edits, nodes, limits: self.changes_since(earlier_limits) })
    }

    /// Returns the limits that `journal` has removed, and those that `plan` may change.
    fn limits_before(&self, plan: &Plan, journal: &Journal) -> EarlierLimits {
        let mut earlier = EarlierLimits::new();
        let mut kept_outputs = self.output_count();
        if plan.outputs.is_some() {
            kept_outputs = self.edge_count();
            earlier.extend(self.named_limits(kept_outputs..self.output_count()));
        }
        for &(index, _) in plan.limits.iter().filter(|(index, _)| *index < kept_outputs) {
            earlier.insert(self.output_name(index).to_owned(), self.limits[index]);
        }

        // These come last, because a new edge can have the name of a removed one.
        earlier.extend(journal.taken_limits());
        earlier
    }

    /// Validates the edits of outputs and limits.
    fn plan_outputs(&self, update: &Update) -> Result<Plan, NetworkError> {
        let mut plan = Plan::default();
        let mut limit_edits = 0;
        for edit in update.network_edits().iter().flat_map(|edits| &edits.outputs) {
            match edit {
                OutputEdit::Replace(outputs) => {
                    let plain = self.index_outputs(outputs, NetworkField::NewOutputs)?;
                    let first_plain = self.edge_count();
                    let new_limits = outputs.iter().map(|output| output.limits);
                    plan.limits.retain(|&(index, _)| index < first_plain);
                    plan.limits.extend((first_plain..).zip(new_limits));
                    plan.outputs = Some(Arc::new(plain));
                }
                OutputEdit::Limits(id, limits) => {
                    let locate =
                        |error: NetworkError| error.at(NetworkField::LimitEdits, limit_edits);
                    let plain = plan.outputs.as_ref().unwrap_or(&self.plain);
                    check_limits(*limits).map_err(locate)?;
                    let index = self.output_among(id, plain).map_err(locate)?;
                    plan.limits.push((index, *limits));
                    limit_edits += 1;
                }
            }
        }
        Ok(plan)
    }

    /// Validates the edits of limits in a what-if case.
    pub(crate) fn limit_changes(&self, case: &Update) -> Result<Vec<(u32, Limits)>, NetworkError> {
        let plan = self.plan_outputs(case)?;
        if plan.outputs.is_some() {
            let error = NetworkError::new("edits of the system or of limits", "new outputs");
            return Err(error.at(NetworkField::NewOutputs, 0));
        }

        // The map sorts the outputs, and retains the last edit of each.
        let limits = BTreeMap::from_iter(plan.limits).into_iter();
        Ok(limits.map(|(output, limits)| (output as u32, limits)).collect())
    }

    /// Validates `update` for a system without edges, in which the positions `nodes` have gained or lost
    /// their node. A new node starts with zeros in its row and column.
    fn matrix_changes(
        &self,
        update: &Update,
        nodes: &[u32],
        removed: Vec<Place>,
        target: &dyn Target,
    ) -> Result<Changes, Error> {
        let is_reset = |node: usize| nodes.binary_search(&(node as u32)).is_ok();
        let current_entry = |EntryIndex { row, col }| {
            if is_reset(row) || is_reset(col) { 0.0 } else { target.entry(row, col).unwrap_or(0.0) }
        };
        let current_b = |row| if is_reset(row) { 0.0 } else { target.b()[row] };
        self.changes(update, removed, current_b, current_entry)
    }

    /// Returns the assignments that reset the positions `nodes` of a system without edges, followed by
    /// those of `changes`. A vacant position gets the row and the column of the identity.
    fn assignments(&self, changes: &Changes, nodes: &[u32], target: &mut dyn Target) -> Update {
        let mut edits = Update::new();
        let removed =
            Vec::from_iter(nodes.iter().copied().filter(|&node| self.is_vacant(node as usize)));
        if !removed.is_empty() {
            for EntryIndex { row, col } in target.incident_entries(&removed) {
                edits.set_entry(row, col, 0.0);
            }
        }
        for node in removed {
            edits.set_b(node as usize, 0.0);
        }
        for &node in nodes {
            let row = node as usize;
            let diagonal = if self.is_vacant(row) { 1.0 } else { 0.0 };
            edits.set_entry(row, row, diagonal);
        }

        for &(EntryIndex { row, col }, value) in &changes.entries {
            edits.set_entry(row, col, value);
        }
        for &(row, value) in &changes.b {
            edits.set_b(row as usize, value);
        }
        edits
    }

    fn commit(&mut self, plan: Plan) {
        self.commit_changes(plan.changes);
        if let Some(plain) = plan.outputs {
            self.limits.resize(self.edge_count() + plain.forms.len(), Limits::default());
            self.plain = plain;
        }
        for (index, limits) in plan.limits {
            self.limits[index] = limits;
        }
    }

    /// Works like [`assign`](Self::assign), and also applies the changes of inputs.
    pub(super) fn commit_changes(&mut self, changes: Changes) {
        self.assign(&changes);
        if !changes.inputs.is_empty() {
            Arc::make_mut(&mut self.inputs).commit(changes.inputs);
        }
    }

    /// Applies `changes` to the limits, the edges and the injection.
    pub(crate) fn assign(&mut self, changes: &Changes) {
        for &(output, limits) in &changes.limits {
            self.limits[output as usize] = limits;
        }

        let Some(edges) = &mut self.edges else { return };
        for &(edge, values) in &changes.edges {
            edges.values[edge as usize] = values;
        }
        for &(edge, shift) in &changes.shifts {
            Arc::make_mut(&mut edges.topology).terminals[edge as usize].shift = shift;
        }
        for &(node, value) in &changes.b {
            edges.injection[node as usize] = value;
        }
    }
}

/// Returns the assignments to `A` and `b` that follow from `changes`, and from a change of the structure
/// between the `restructured` pairs of nodes. Each affected row is summed again from its edges, in
/// O(degree).
fn translate(
    edges: &Edges,
    changes: &Changes,
    restructured: Vec<[u32; 2]>,
) -> Result<Update, NetworkError> {
    let is_structural = !restructured.is_empty();
    let nodes = affected_nodes(edges, changes, &restructured);
    let mut positions = affected_entries(edges, changes, restructured).into_iter().peekable();

    let field =
        if changes.edges.is_empty() { NetworkField::BEdits } else { NetworkField::EdgeEdits };
    let assignment =
        |value| check_value(value).map(Change::Set).map_err(|error| error.at(field, 0));

    let mut update = Update::new();
    let mut row = vec![];
    let unchanged = Changes::default();
    for node in nodes {
        let old_b = edges.row(&unchanged, node, &mut row);
        let new_b = edges.row(changes, node, &mut row);
        if new_b != old_b || is_structural || lookup(&changes.b, node).is_some() {
            update.edit_b(node as usize, assignment(new_b)?, None);
        }

        while let Some((_, col)) = positions.next_if(|&(i, _)| i == node) {
            let value = lookup(&row, col).unwrap_or(0.0);
            update.edit_entry(node as usize, col as usize, assignment(value)?, None);
        }
    }
    Ok(update)
}

/// Returns the nodes whose row of `A` or `b` may have changed, in ascending order.
fn affected_nodes(edges: &Edges, changes: &Changes, restructured: &[[u32; 2]]) -> Vec<u32> {
    let mut nodes: Vec<u32> = restructured.concat();
    nodes.extend(changes.b.iter().map(|&(node, _)| node));
    for &(edge, _) in &changes.edges {
        nodes.extend(edges.topology.ends[edge as usize]);
    }

    nodes.retain(|&node| node != edges.ground());
    nodes.sort_unstable();
    nodes.dedup();
    nodes
}

/// Returns the positions in `A` that may have changed, in row-major order: the four entries of each of
/// the restructured `pairs`, and of each edge with a new weight.
fn affected_entries(edges: &Edges, changes: &Changes, mut pairs: Vec<[u32; 2]>) -> Vec<(u32, u32)> {
    for &(edge, values) in &changes.edges {
        if values.weight != edges.values[edge as usize].weight {
            pairs.push(edges.topology.ends[edge as usize]);
        }
    }

    let positions = pairs.iter().flat_map(|&[i, j]| [(i, i), (i, j), (j, i), (j, j)]);
    let mut positions = Vec::from_iter(positions.filter(|&(i, j)| i.max(j) != edges.ground()));
    positions.sort_unstable();
    positions.dedup();
    positions
}
