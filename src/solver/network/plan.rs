//! Validates an update against a network, and translates it into edits of `A` and `b`.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use super::edges::{EdgeValues, Edges, Terminals, lookup};
use super::structure::Journal;
use super::target::Target;
use super::{Direction, Network, PlainOutputs, check_limits, check_value};
use crate::error::{Diagnosis, Error};
use crate::sparse::csr::LinearSystem;
use crate::system::Storage;
use crate::types::network::{
    Coordinate, EdgeChange, Id, Limits, NetworkError, NetworkField, OutputEdit,
};
use crate::types::update::{
    BIndex, Change, Edit, EditError, EntryIndex, Update, UpdateField, plan_edits,
};

/// The new values that an update assigns. Each list is sorted by position.
#[derive(Debug, Default)]
pub(crate) struct Changes {
    pub edges: Vec<(u32, EdgeValues)>,
    /// The shifts of edges as they were given.
    pub shifts: Vec<(u32, f64)>,
    /// Entries of the injection or, without edges, of `b`.
    pub b: Vec<(u32, f64)>,
    pub entries: Vec<(EntryIndex, f64)>,
    /// The limits of outputs, in a what-if case.
    pub limits: Vec<(u32, Limits)>,
}

/// What an accepted update has changed.
#[derive(Debug)]
pub struct Applied<'u> {
    /// The edits of `A` and `b` that it amounts to, for a replica that does not know the network. If
    /// n has grown, they apply to the system that is padded with the identity.
    pub edits: Cow<'u, Update>,
    /// The positions that have gained or lost their node, in ascending order.
    pub nodes: Vec<u32>,
}

/// What a validated update changes in the network itself.
#[derive(Default)]
struct Plan {
    changes: Changes,
    outputs: Option<Arc<PlainOutputs>>,
    limits: Vec<(usize, Limits)>,
}

impl Network {
    /// Changes the structure, and validates the rest of `update`. Returns the edits of `A` and `b`
    /// that it amounts to, and the plan to [`commit`](Self::commit) once those have been applied.
    fn plan<'u>(
        &mut self,
        update: &'u Update,
        target: &mut dyn Target,
        journal: &mut Journal,
    ) -> Result<(Cow<'u, Update>, Plan), Error> {
        let mut field = None;
        if let Some(edits) = update.network_edits() {
            let keeps_outputs =
                !edits.outputs.iter().any(|edit| matches!(edit, OutputEdit::Replace(_)));
            self.restructure(&edits.structure, keeps_outputs, journal)?;
            field = edits.structure.first_field();
        }

        let mut plan = self.plan_outputs(update)?;
        let edits = match &self.edges {
            Some(edges) => {
                plan.changes = self.changes(update, |row| edges.injection[row], |_| 0.0)?;
                let edits = translate(edges, &plan.changes, journal.pairs(&edges.topology));
                let locate = |error: NetworkError| NetworkError {
                    field: field.unwrap_or(error.field),
                    ..error
                };
                Cow::Owned(edits.map_err(locate)?)
            }
            None if field.is_some() => {
                Cow::Owned(self.reset_nodes(update, &journal.nodes(), target)?)
            }
            None => self.edge_changes(update).and_then(|_| self.resolve_labels(update))?,
        };
        Ok((edits, plan))
    }

    /// Returns the assignments that clear the rows and columns `nodes` of a system without edges,
    /// followed by those of `update`.
    fn reset_nodes(
        &self,
        update: &Update,
        nodes: &[u32],
        target: &mut dyn Target,
    ) -> Result<Update, Error> {
        let is_new = |node: usize| nodes.binary_search(&(node as u32)).is_ok();
        let entry = |EntryIndex { row, col }| {
            if is_new(row) || is_new(col) { 0.0 } else { target.entry(row, col).unwrap_or(0.0) }
        };
        let b = |row| if is_new(row) { 0.0 } else { target.b()[row] };
        let changes = self.changes(update, b, entry)?;

        let mut edits = Update::new();
        let removed =
            Vec::from_iter(nodes.iter().copied().filter(|&node| self.is_vacant(node as usize)));
        let cleared = if removed.is_empty() { vec![] } else { target.incident_entries(&removed) };
        let diagonal = |&node: &u32| {
            let row = node as usize;
            (EntryIndex { row, col: row }, f64::from(self.is_vacant(row)))
        };

        let entries =
            cleared.into_iter().map(|position| (position, 0.0)).chain(nodes.iter().map(diagonal));
        for (EntryIndex { row, col }, value) in entries.chain(changes.entries) {
            edits.edit_entry(row, col, Change::Set(value), None);
        }

        let b = removed.into_iter().map(|node| (node, 0.0)).chain(changes.b);
        for (row, value) in b {
            edits.set_b(row as usize, value);
        }
        Ok(edits)
    }

    fn commit(&mut self, plan: Plan) {
        self.assign(&plan.changes);
        if let Some(plain) = plan.outputs {
            self.limits.resize(self.edge_count() + plain.forms.len(), Limits::default());
            self.plain = plain;
        }
        plan.limits.into_iter().for_each(|(index, limits)| self.limits[index] = limits);
    }

    /// Applies `changes` to the limits, the edges and the injection.
    pub(crate) fn assign(&mut self, changes: &Changes) {
        changes.limits.iter().for_each(|&(output, limits)| self.limits[output as usize] = limits);
        if let Some(edges) = &mut self.edges {
            changes.edges.iter().for_each(|&(edge, values)| edges.values[edge as usize] = values);
            for &(edge, shift) in &changes.shifts {
                Arc::make_mut(&mut edges.topology).terminals[edge as usize].shift = shift;
            }
            changes.b.iter().for_each(|&(node, value)| edges.injection[node as usize] = value);
        }
    }

    /// Validates the edits of edges, `b` and `A` against the current `b` and `entry` values.
    pub(crate) fn changes(
        &self,
        update: &Update,
        b: impl Fn(usize) -> f64,
        entry: impl Fn(EntryIndex) -> f64,
    ) -> Result<Changes, Error> {
        if self.has_edges() && update.edits_matrix() {
            return Err(matrix_edit_error().into());
        }
        let edge_changes = self.edge_changes(update)?;
        let update = self.resolve_labels(update)?;
        let order = self.order;
        let mut errors = vec![];

        let check_row =
            |row| if row < order { Ok(()) } else { Err(EditError::RowOutOfRange { row, order }) };
        let check_entry = |EntryIndex { row, col }| {
            check_row(row)?;
            if col < order { Ok(()) } else { Err(EditError::ColOutOfRange { col, order }) }
        };
        let check_b = |BIndex { row }| check_row(row);
        let find_b = |BIndex { row }| ((), b(row));

        let b = plan_edits(UpdateField::B, &update.b(), check_b, find_b, &mut errors);
        let find_entry = |position| ((), entry(position));
        let entries = plan_edits(
            UpdateField::Entries,
            &update.entries(),
            check_entry,
            find_entry,
            &mut errors,
        );
        if !errors.is_empty() {
            return Err(Diagnosis::Update(errors).into());
        }

        let b = b.iter().map(|edit| (edit.position.row as u32, edit.value));
        let b = b.filter(|&(node, _)| self.potential(node).is_none()).collect();
        let entries = entries.iter().map(|edit| (edit.position, edit.value)).collect();
        Ok(Changes { b, entries, ..edge_changes })
    }

    /// Validates the edits of limits in a what-if case.
    pub(crate) fn limit_changes(&self, case: &Update) -> Result<Vec<(u32, Limits)>, NetworkError> {
        let Plan { outputs: None, limits, .. } = self.plan_outputs(case)? else {
            let error = NetworkError::new("edits of the system or of limits", "new outputs");
            return Err(error.at(NetworkField::NewOutputs, 0));
        };
        let limits = BTreeMap::from_iter(limits).into_iter();
        Ok(limits.map(|(output, limits)| (output as u32, limits)).collect())
    }

    fn edge_changes(&self, update: &Update) -> Result<Changes, NetworkError> {
        let Some(edits) = update.network_edits() else { return Ok(Changes::default()) };
        let mut changed = BTreeMap::new();
        let mut shifts = BTreeMap::new();

        let mut apply = |id: &Id, EdgeChange { weight, shift, offset }| {
            let direction = offset.or(shift).map_or(Direction::Either, |_| Direction::Given);
            let edges = self.require_edges()?;
            let edge = self.edge(id, direction)?;
            let values: &mut EdgeValues = changed.entry(edge as u32).or_insert(edges.values[edge]);
            values.weight = weight.map_or(Ok(values.weight), check_value)?;
            values.offset = offset.map_or(Ok(values.offset), check_value)?;
            if let Some(shift) = shift {
                shifts.insert(edge as u32, check_value(shift)?);
                values.shift =
                    self.total_shift(Terminals { shift, ..edges.topology.terminals[edge] });
            }
            Ok(())
        };

        for (index, &(ref id, weight, offset)) in edits.edges.iter().enumerate() {
            let shift = lookup(&edits.shifts, index as u32);
            apply(id, EdgeChange { weight, shift, offset })
                .map_err(|error: NetworkError| error.at(NetworkField::EdgeEdits, index))?;
        }

        Ok(Changes {
            edges: Vec::from_iter(changed),
            shifts: Vec::from_iter(shifts),
            ..Changes::default()
        })
    }

    /// Returns the edits of `A` and `b`, with indices in place of labels.
    ///
    /// # Errors
    /// Fails if a label does not exist, or a position is vacant.
    fn resolve_labels<'u>(&self, update: &'u Update) -> Result<Cow<'u, Update>, NetworkError> {
        if self.has_vacancies() {
            let b = update.b();
            let edits = b.iter().enumerate();
            let nonzero = edits
                .filter(|(_, edit)| !matches!(edit.change, Change::Set(0.0) | Change::Add(0.0)));
            for (index, Edit { position, .. }) in nonzero {
                self.check_occupied(position.row)
                    .map_err(|error| error.at(NetworkField::BEdits, index))?;
            }
            for (index, Edit { position, .. }) in update.entries().iter().enumerate() {
                let checked =
                    self.check_occupied(position.row).and(self.check_occupied(position.col));
                checked.map_err(|error| error.at(NetworkField::Entries, index))?;
            }
        }
        Self::map_labels(update, |label| self.unknown(&label.into()))
    }

    /// Returns the edits of `A` and `b` without validating them. A label that does not exist yet gets
    /// an index that is out of range.
    pub fn index_edits<'u>(&self, update: &'u Update) -> Cow<'u, Update> {
        let find = |label: &str| self.labels.as_ref().and_then(|labels| labels.find(label));
        let indexed = Self::map_labels(update, |label| Ok(find(label).unwrap_or(usize::MAX)));
        indexed.unwrap_or(Cow::Borrowed(update))
    }

    fn map_labels(
        update: &Update,
        find: impl Fn(&str) -> Result<usize, NetworkError>,
    ) -> Result<Cow<'_, Update>, NetworkError> {
        let Some(edits) = update.network_edits() else { return Ok(Cow::Borrowed(update)) };
        let mut b = update.b().into_owned();
        let mut entries = update.entries().into_owned();
        for (coordinate, index, label) in &edits.labels {
            let entry = entries.get_mut(*index).map(|Edit { position, .. }| position);
            let (field, target) = match coordinate {
                Coordinate::B => {
                    (NetworkField::BEdits, b.get_mut(*index).map(|edit| &mut edit.position.row))
                }
                Coordinate::Row => (NetworkField::Entries, entry.map(|position| &mut position.row)),
                Coordinate::Col => (NetworkField::Entries, entry.map(|position| &mut position.col)),
            };
            let locate = |error: NetworkError| error.at(field, *index);
            let unknown = find(label).map_err(locate)?;
            let missing = || locate(NetworkError::new("an edit", "only its label"));
            *target.ok_or_else(missing)? = unknown;
        }
        Ok(Cow::Owned(Update::from_edits(b, entries)))
    }

    fn plan_outputs(&self, update: &Update) -> Result<Plan, NetworkError> {
        let mut plan = Plan::default();
        let mut limit_edits = 0;
        for edit in update.network_edits().iter().flat_map(|edits| &edits.outputs) {
            match edit {
                OutputEdit::Replace(outputs) => {
                    let plain = self.index_outputs(outputs, NetworkField::NewOutputs)?;
                    let first = self.edge_count();
                    plan.limits.retain(|&(index, _)| index < first);
                    plan.limits.extend((first..).zip(outputs.iter().map(|output| output.limits)));
                    plan.outputs = Some(Arc::new(plain));
                }
                OutputEdit::Limits(id, limits) => {
                    let plain = plan.outputs.as_ref().unwrap_or(&self.plain);
                    let index = check_limits(*limits).and_then(|()| self.output_among(id, plain));
                    let index =
                        index.map_err(|error| error.at(NetworkField::LimitEdits, limit_edits))?;
                    plan.limits.push((index, *limits));
                    limit_edits += 1;
                }
            }
        }
        Ok(plan)
    }
}

pub(crate) fn matrix_edit_error() -> NetworkError {
    let expected = "edits of edges, because they define this system's matrix";
    NetworkError::new(expected, "an edit of the matrix").at(NetworkField::Entries, 0)
}

/// Returns the assignments to `A` and `b` that `changes` cause, and a change of the structure between
/// the `pairs` of nodes. O(degree) per affected node.
fn translate(
    edges: &Edges,
    changes: &Changes,
    mut pairs: Vec<[u32; 2]>,
) -> Result<Update, NetworkError> {
    let is_structural = !pairs.is_empty();
    let mut nodes = Vec::from_iter(changes.b.iter().map(|&(node, _)| node).chain(pairs.concat()));
    for &(edge, values) in &changes.edges {
        let ends = edges.topology.ends[edge as usize];
        nodes.extend(ends);
        if values.weight != edges.values[edge as usize].weight {
            pairs.push(ends);
        }
    }
    nodes.sort_unstable();
    nodes.dedup();

    let positions = pairs.iter().flat_map(|&[i, j]| [(i, i), (i, j), (j, i), (j, j)]);
    let mut positions = Vec::from_iter(positions.filter(|&(i, j)| i.max(j) != edges.ground()));
    positions.sort_unstable();
    positions.dedup();
    let mut positions = positions.into_iter().peekable();

    let field =
        if changes.edges.is_empty() { NetworkField::BEdits } else { NetworkField::EdgeEdits };
    let assignment =
        |value| check_value(value).map(Change::Set).map_err(|error| error.at(field, 0));
    let mut update = Update::new();
    let row = &mut vec![];
    let unchanged = Changes::default();

    for node in nodes.into_iter().filter(|&node| node != edges.ground()) {
        let old = edges.row(&unchanged, node, row);
        let new = edges.row(changes, node, row);
        if new != old || is_structural || lookup(&changes.b, node).is_some() {
            update.edit_b(node as usize, assignment(new)?, None);
        }
        while let Some((_, col)) = positions.next_if(|&(i, _)| i == node) {
            let value = lookup(row, col).unwrap_or(0.0);
            update.edit_entry(node as usize, col as usize, assignment(value)?, None);
        }
    }
    Ok(update)
}

/// Why a sequence of updates cannot be replayed on a system.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub enum ReplayError {
    /// An update is invalid for the system that the earlier updates produced.
    #[error("logged update {index} (counting from 0) cannot be replayed: {error}")]
    Rejected {
        /// The zero-based position of the update in the sequence.
        index: usize,
        /// Why the update cannot be applied.
        error: Error,
    },
}

/// Returns the system after `updates`, applied in order, and applies them to `network` too. O(nnz),
/// plus O(1) per edit.
///
/// # Errors
/// An update is invalid for the system that the earlier updates produced. `network` is then in an
/// unspecified state.
pub fn replay<'a>(
    system: LinearSystem,
    network: &mut Option<Network>,
    updates: impl IntoIterator<Item = &'a Update>,
) -> Result<LinearSystem, ReplayError> {
    let mut storage = Storage::new(system);
    for (index, update) in updates.into_iter().enumerate() {
        Network::apply(network, update, &mut storage)
            .map_err(|error| ReplayError::Rejected { index, error })?;
    }
    Ok(storage.into_system())
}

impl Network {
    /// Applies `update` atomically to `target` and to `network`, which it creates if necessary.
    pub(crate) fn apply<'u>(
        network: &mut Option<Self>,
        update: &'u Update,
        target: &mut dyn Target,
    ) -> Result<Applied<'u>, Error> {
        let order = target.b().len();
        let is_new = network.is_none();
        if is_new && update.network_edits().is_none() {
            target.apply(update, order).map_err(Diagnosis::Update)?;
            return Ok(Applied { edits: Cow::Borrowed(update), nodes: vec![] });
        }
        let this = network.get_or_insert_with(|| Self::empty(order));
        let mut journal = Journal::default();
        let result = this.plan(update, target, &mut journal).and_then(|(edits, plan)| {
            target.apply(&edits, this.order).map_err(Diagnosis::Update)?;
            this.commit(plan);
            Ok(Applied { edits, nodes: journal.nodes() })
        });
        if result.is_err() {
            this.roll_back(journal);
            network.take_if(|_| is_new);
        }
        result
    }
}
