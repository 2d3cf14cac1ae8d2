//! Validates an update against a network, and translates it into edits of `A` and `b`.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use super::edges::{EdgeValues, Edges, lookup};
use super::{Network, PlainOutputs, check_limits, check_value, names};
use crate::error::{Diagnosis, Error};
use crate::sparse::system::LinearSystem;
use crate::system::{Edits, MAX_ENTRIES, Storage};
use crate::types::network::{Coordinate, Id, Limits, NetworkError, NetworkField, OutputEdit};
use crate::types::update::{
    Change, Edit, EditError, EntryIndex, RhsIndex, Update, UpdateField, plan_edits,
};

/// The new values that an update assigns. Each list is sorted by position.
#[derive(Debug, Default)]
pub(crate) struct Changes {
    pub edges: Vec<(u32, EdgeValues)>,
    /// Entries of the injection or, without edges, of `b`.
    pub rhs: Vec<(u32, f64)>,
    pub entries: Vec<(EntryIndex, f64)>,
}

/// What a validated update changes in the network itself.
#[derive(Default)]
pub(crate) struct Plan {
    changes: Changes,
    outputs: Option<Arc<PlainOutputs>>,
    limits: Vec<(usize, Limits)>,
}

impl Network {
    /// Validates `update`. Returns the edits of `A` and `b` that it amounts to, and the plan to
    /// [`commit`](Self::commit) once those have been applied.
    pub(crate) fn plan<'u>(&self, update: &'u Update) -> Result<(Cow<'u, Update>, Plan), Error> {
        let mut plan = self.plan_outputs(update)?;
        let Some(edges) = &self.edges else {
            self.edge_changes(update)?;
            return Ok((self.resolve_labels(update)?, plan));
        };
        plan.changes = self.changes(update, &edges.injection, |_| 0.0)?;
        Ok((Cow::Owned(translate(edges, &plan.changes)?), plan))
    }

    pub(crate) fn commit(&mut self, plan: Plan) {
        self.assign(&plan.changes);
        if let Some(plain) = plan.outputs {
            self.limits.resize(self.edge_count() + plain.forms.len(), Limits::default());
            self.plain = plain;
        }
        plan.limits.into_iter().for_each(|(index, limits)| self.limits[index] = limits);
    }

    /// Applies `changes` to the edges and the injection, if there are any.
    pub(crate) fn assign(&mut self, changes: &Changes) {
        if let Some(edges) = &mut self.edges {
            changes.edges.iter().for_each(|&(edge, values)| edges.values[edge as usize] = values);
            changes.rhs.iter().for_each(|&(node, value)| edges.injection[node as usize] = value);
        }
    }

    /// Validates the edits of edges, `b` and `A` against the current `rhs` and `entry` values.
    pub(crate) fn changes(
        &self,
        update: &Update,
        rhs: &[f64],
        entry: impl Fn(EntryIndex) -> f64,
    ) -> Result<Changes, Error> {
        if self.has_edges() && !update.entries().is_empty() {
            return Err(matrix_edit_error().into());
        }
        let (edges, update) = (self.edge_changes(update)?, self.resolve_labels(update)?);
        let (order, mut errors) = (self.order, vec![]);
        let check_row =
            |row| (row < order).then_some(()).ok_or(EditError::RowOutOfRange { row, order });
        let check_entry = |EntryIndex { row, col }| {
            check_row(row)?;
            (col < order).then_some(()).ok_or(EditError::ColOutOfRange { col, order })
        };
        let (check, find) = (|it: RhsIndex| check_row(it.row), |it: RhsIndex| ((), rhs[it.row]));
        let rhs = plan_edits(UpdateField::Rhs, update.rhs(), check, find, &mut errors);
        let (field, find) = (UpdateField::Entries, |position| ((), entry(position)));
        let entries = plan_edits(field, update.entries(), check_entry, find, &mut errors);
        if !errors.is_empty() {
            return Err(Diagnosis::Update(errors).into());
        }
        let rhs = rhs.iter().map(|edit| (edit.position.row as u32, edit.value)).collect();
        let entries = entries.iter().map(|edit| (edit.position, edit.value)).collect();
        Ok(Changes { edges, rhs, entries })
    }

    fn edge_changes(&self, update: &Update) -> Result<Vec<(u32, EdgeValues)>, NetworkError> {
        let (mut changed, lists) = (BTreeMap::new(), self.edge_names());
        let mut edit = |(id, weight, offset): &(Id, Option<f64>, Option<f64>)| {
            let edges = self.edges.as_ref().ok_or_else(|| {
                NetworkError::new("a system that is defined by edges", "one defined by a matrix")
            })?;
            let edge = names::resolve(id, edges.values.len(), lists.as_slice(), "an edge's name")?;
            let values: &mut EdgeValues = changed.entry(edge as u32).or_insert(edges.values[edge]);
            values.weight = weight.map_or(Ok(values.weight), check_value)?;
            values.offset = offset.map_or(Ok(values.offset), check_value)?;
            Ok(())
        };
        for (index, it) in update.network_edits().iter().flat_map(|it| &it.edges).enumerate() {
            edit(it).map_err(|error: NetworkError| error.at(NetworkField::EdgeEdits, index))?;
        }
        Ok(changed.into_iter().collect())
    }

    /// Returns the edits of `A` and `b`, with indices in place of labels.
    ///
    /// # Errors
    /// Fails if a label does not exist.
    pub fn resolve_labels<'u>(&self, update: &'u Update) -> Result<Cow<'u, Update>, NetworkError> {
        let Some(edits) = update.network_edits() else { return Ok(Cow::Borrowed(update)) };
        let (mut rhs, mut entries) = (update.rhs().to_vec(), update.entries().to_vec());
        for (coordinate, index, label) in &edits.labels {
            let entry = entries.get_mut(*index).map(|Edit { position, .. }| position);
            let (field, target) = match coordinate {
                Coordinate::Rhs => {
                    (NetworkField::Rhs, rhs.get_mut(*index).map(|it| &mut it.position.row))
                }
                Coordinate::Row => (NetworkField::Entries, entry.map(|it| &mut it.row)),
                Coordinate::Col => (NetworkField::Entries, entry.map(|it| &mut it.col)),
            };
            let locate = |error: NetworkError| error.at(field, *index);
            *target.ok_or_else(|| locate(NetworkError::new("an edit", "only its label")))? =
                self.unknown(&label.as_str().into()).map_err(locate)?;
        }
        Ok(Cow::Owned(Update::from_edits(rhs, entries)))
    }

    fn plan_outputs(&self, update: &Update) -> Result<Plan, NetworkError> {
        let (mut plan, mut limit_edits) = (Plan::default(), 0);
        for edit in update.network_edits().iter().flat_map(|edits| &edits.outputs) {
            match edit {
                OutputEdit::Replace(outputs) => {
                    let plain = self.index_outputs(outputs, NetworkField::NewOutputs)?;
                    let first = self.edge_count();
                    plan.limits.retain(|&(index, _)| index < first);
                    plan.limits.extend((first..).zip(outputs.iter().map(|it| it.limits)));
                    plan.outputs = Some(Arc::new(plain));
                }
                OutputEdit::Limits(id, limits) => {
                    let plain = plan.outputs.as_ref().unwrap_or(&self.plain);
                    let index = check_limits(*limits).and_then(|()| self.output_among(id, plain));
                    let index = index.map_err(|it| it.at(NetworkField::LimitEdits, limit_edits))?;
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

/// Returns the assignments to `A` and `b` that `changes` cause. O(degree) per affected node.
fn translate(edges: &Edges, changes: &Changes) -> Result<Update, NetworkError> {
    let (mut positions, mut nodes) = (vec![], Vec::from_iter(changes.rhs.iter().map(|it| it.0)));
    for &(edge, values) in &changes.edges {
        let ([from, to], old) = (edges.topology.ends[edge as usize], edges.values[edge as usize]);
        nodes.extend([from, to]);
        if values.weight != old.weight {
            positions.extend([(from, from), (from, to), (to, from), (to, to)]);
        }
    }
    nodes.sort_unstable();
    nodes.dedup();
    positions.sort_unstable();
    let field = if changes.edges.is_empty() { NetworkField::Rhs } else { NetworkField::EdgeEdits };
    let assignment = |value| check_value(value).map(Change::Set).map_err(|it| it.at(field, 0));
    let (mut update, row, unchanged) = (Update::new(), &mut vec![], Changes::default());
    for node in nodes.into_iter().filter(|&node| node != edges.ground()) {
        let (old, new) = (edges.row(&unchanged, node, row), edges.row(changes, node, row));
        if new != old || lookup(&changes.rhs, node).is_some() {
            update.edit_rhs(node as usize, assignment(new)?, None);
        }
        for &(col, value) in row.iter().filter(|it| positions.binary_search(&(node, it.0)).is_ok())
        {
            update.edit_entry(node as usize, col as usize, assignment(value)?, None);
        }
    }
    Ok(update)
}

/// Why a sequence of updates cannot be replayed on a system.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub enum ReplayError {
    #[error("logged update {index} (counting from 0) cannot be replayed: {error}")]
    Rejected { index: usize, error: Error },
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
    let (order, mut storage) = (system.order(), Storage::new(system));
    for (index, update) in updates.into_iter().enumerate() {
        let apply = |edits: &Update| {
            let (entry, capacity) =
                (|row, col| storage.get(row, col), (storage.nonzeros(), MAX_ENTRIES));
            let edits =
                Edits::plan(edits, storage.rhs(), entry, capacity).map_err(Diagnosis::Update)?;
            edits.rhs.iter().for_each(|it| storage.rhs_mut()[it.position.row] = it.value);
            for edit in &edits.entries {
                storage.set(edit.position.row, edit.position.col, edit.value);
            }
            Ok(())
        };
        Network::apply(network, order, update, apply)
            .map_err(|error| ReplayError::Rejected { index, error })?;
    }
    Ok(storage.into_system())
}

impl Network {
    /// Applies `update` atomically to `network`, which it creates if necessary, and through `apply`
    /// to the system. Returns the edits that `apply` received.
    pub(crate) fn apply<'u, T>(
        network: &mut Option<Self>,
        order: usize,
        update: &'u Update,
        apply: impl FnOnce(&Update) -> Result<T, Error>,
    ) -> Result<Cow<'u, Update>, Error> {
        if update.network_edits().is_none() && !network.as_ref().is_some_and(Self::has_edges) {
            return apply(update).map(|_| Cow::Borrowed(update));
        }
        let (edits, plan) = match network {
            Some(network) => network.plan(update)?,
            None => Self::empty(order).plan(update)?,
        };
        apply(&edits)?;
        network.get_or_insert_with(|| Self::empty(order)).commit(plan);
        Ok(edits)
    }
}
