//! [`Update`]: a list of edits of `A`, `b` and the network, and the methods that build and merge it.

mod edit;
mod error;

use std::borrow::Cow;
use std::sync::Arc;

use crate::types::assignments::Assignments;
use crate::types::input::{Input, InputEdits};
use crate::types::network::{
    Coordinate, Edge, EdgeChange, Ground, Id, Limits, NetworkEdits, Output, OutputEdit,
};

use edit::merge_edits;
pub use edit::{BIndex, Change, Edit, EntryIndex, MAX_VALUE};
pub(crate) use edit::{PlannedEdit, plan_edits};
pub(crate) use error::push_error;
pub use error::{EditError, UpdateError, UpdateField};

/// Edits of `b` and of entries of `A` that are applied atomically. Indices count from 0.
///
/// Every method that adds an edit takes indices or labels, and returns `&mut Self` for chaining.
///
/// Edits of the same value take effect in order. Setting an entry of `A` to 0 deletes it, and
/// editing one that is not stored creates it. To keep `A` symmetric, edit both `(i, j)` and
/// `(j, i)` in one update.
///
/// Changes of the structure take effect first, regardless of the order of the calls: edges and nodes
/// are removed, and then nodes and edges are added. See [`add_node`](Self::add_node).
///
/// With the feature `serde`, an update needs a self-describing format such as JSON or MessagePack.
/// For other formats, serialize its [`parts`](Self::parts).
///
/// ```
/// use weir_solver::Update;
///
/// let mut update = Update::new();
/// update.set_entry(2, 3, -1.0).set_entry(3, 2, -1.0);
/// for row in 0..100 {
///     update.add_b(row, 0.5);
/// }
/// assert_eq!(update.len(), 102);
/// ```
#[derive(Debug, Clone, Default, PartialEq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct Update {
    b: Vec<Edit<BIndex>>,
    entries: Vec<Edit<EntryIndex>>,
    #[cfg_attr(feature = "serde", serde(default, skip_serializing_if = "Option::is_none"))]
    network: Option<Box<NetworkEdits>>,
    /// They follow the edits in `b` and `entries`.
    #[cfg_attr(feature = "serde", serde(default, skip_serializing_if = "Option::is_none"))]
    assignments: Option<Arc<Assignments>>,
}

/// The contents of an [`Update`], in a form that any serde format can encode.
#[derive(Debug)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct UpdateParts<'a> {
    /// The edits of `b` that precede `assignments`.
    pub b: Cow<'a, [Edit<BIndex>]>,
    /// The edits of `A` that precede `assignments`.
    pub entries: Cow<'a, [Edit<EntryIndex>]>,
    /// The edits that refer to labels, edges and outputs, if there are any.
    pub network: Option<Cow<'a, NetworkEdits>>,
    /// The bulk assignments of values, if there are any. They are applied after `b` and `entries`.
    pub assignments: Option<Cow<'a, Assignments>>,
}

impl From<UpdateParts<'_>> for Update {
    fn from(parts: UpdateParts<'_>) -> Self {
        Self {
            b: parts.b.into_owned(),
            entries: parts.entries.into_owned(),
            network: parts.network.map(|edits| Box::new(edits.into_owned())),
            assignments: parts.assignments.map(|assignments| Arc::new(assignments.into_owned())),
        }
    }
}

impl Update {
    /// Creates an empty update, to which edits of `A` and `b` can be added.
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets `b[row]` to `value`.
    pub fn set_b(&mut self, row: impl Into<Id>, value: f64) -> &mut Self {
        self.edit_b(row, Change::Set(value), None)
    }

    /// Adds `value` to `b[row]`.
    pub fn add_b(&mut self, row: impl Into<Id>, value: f64) -> &mut Self {
        self.edit_b(row, Change::Add(value), None)
    }

    /// Sets consecutive entries: `b[first_row + i]` becomes `values[i]`.
    pub fn set_b_range(&mut self, first_row: usize, values: &[f64]) -> &mut Self {
        for (i, value) in values.iter().enumerate() {
            self.edit_b(first_row.saturating_add(i), Change::Set(*value), None);
        }
        self
    }

    /// Sets `A[row, col]` to `value`. The entry need not be stored yet.
    pub fn set_entry(&mut self, row: impl Into<Id>, col: impl Into<Id>, value: f64) -> &mut Self {
        self.edit_entry(row, col, Change::Set(value), None)
    }

    /// Adds `value` to `A[row, col]`. The entry need not be stored yet.
    ///
    /// The entry becomes exactly 0 if only rounding error remains of it. Otherwise, subtracting all
    /// edges of a node would leave it attached by a residue. The errors of the additions are tracked,
    /// and a value that was given counts as accurate to 4 ε. Any other result is the rounded sum, so
    /// `2 + 1e13 − 1e13` is 2.
    pub fn add_entry(&mut self, row: impl Into<Id>, col: impl Into<Id>, value: f64) -> &mut Self {
        self.edit_entry(row, col, Change::Add(value), None)
    }

    /// Appends an edit of `b[row]`. With `old_value` it is a compare-and-set: the update is
    /// rejected unless the entry has exactly that value.
    #[inline]
    pub fn edit_b(
        &mut self,
        row: impl Into<Id>,
        change: Change,
        old_value: Option<f64>,
    ) -> &mut Self {
        self.expand_assignments();
        let row = self.index_of(row.into(), Coordinate::B, self.b.len());
        self.b.push(Edit { position: BIndex { row }, change, old_value });
        self
    }

    /// Appends an edit of `A[row, col]`. `old_value` is as in [`edit_b`](Self::edit_b).
    #[inline]
    pub fn edit_entry(
        &mut self,
        row: impl Into<Id>,
        col: impl Into<Id>,
        change: Change,
        old_value: Option<f64>,
    ) -> &mut Self {
        self.expand_assignments();
        let row = self.index_of(row.into(), Coordinate::Row, self.entries.len());
        let col = self.index_of(col.into(), Coordinate::Col, self.entries.len());
        self.entries.push(Edit { position: EntryIndex { row, col }, change, old_value });
        self
    }

    /// Sets the weight of an edge. A weight of 0 takes it out of service.
    pub fn set_edge(&mut self, edge: impl Into<Id>, weight: f64) -> &mut Self {
        self.edit_edge(edge, EdgeChange { weight: Some(weight), ..EdgeChange::default() })
    }

    /// Adds a node to a system with labels. Its row, its column and its entry of `b` are 0, so
    /// connect it with edges or entries, in this update or a later one.
    ///
    /// A node keeps its position for as long as it exists. A new one takes the lowest vacant
    /// position, and if there is none, n grows by at least a sixteenth. A vacant position has an empty
    /// label and the equation `x[i] = 0`.
    ///
    /// ```
    /// use weir_solver::{Edge, Network, NetworkDefinition, Options, Solver, Update};
    ///
    /// let network = Network::new(NetworkDefinition {
    ///     order: 1,
    ///     labels: Some(vec!["a".into()]),
    ///     edges: Some(vec![Edge::to_ground("earth", "a", 1.0)]),
    ///     b: vec![0.0],
    ///     ..Default::default()
    /// })?;
    /// let mut solver = Solver::from_network(network, Options::default())?;
    /// let edge = Edge::new("a-z", "a", "z", 1.0);
    /// solver.apply(Update::new().add_node("z").add_edge(edge).set_b("z", 1.0))?;
    /// solver.settle()?;
    /// let (value, bound) = solver.entry("z").unwrap();
    /// assert!((value - 2.0).abs() <= bound.absolute);
    /// # Ok::<(), weir_solver::Error>(())
    /// ```
    pub fn add_node(&mut self, label: impl Into<String>) -> &mut Self {
        self.network.get_or_insert_default().structure.add_nodes.push(label.into());
        self
    }

    /// Grounds a node that this update adds.
    pub fn ground(&mut self, node: impl Into<Ground>) -> &mut Self {
        self.network.get_or_insert_default().structure.ground.push(node.into());
        self
    }

    /// Removes a node with its edges, or with its row and column. No input or output may refer to
    /// it, unless this update replaces or removes that.
    pub fn remove_node(&mut self, node: impl Into<Id>) -> &mut Self {
        self.network.get_or_insert_default().structure.remove_nodes.push(node.into());
        self
    }

    /// Adds an edge to a system that edges define. Both of its ends must exist.
    pub fn add_edge(&mut self, edge: Edge) -> &mut Self {
        self.network.get_or_insert_default().structure.add_edges.push(edge);
        self
    }

    /// Removes an edge. Its index passes to another edge, so refer to edges and outputs by name.
    pub fn remove_edge(&mut self, edge: impl Into<Id>) -> &mut Self {
        self.network.get_or_insert_default().structure.remove_edges.push(edge.into());
        self
    }

    /// Appends an edit of the weight, the shift or the offset of an edge.
    pub fn edit_edge(&mut self, edge: impl Into<Id>, change: EdgeChange) -> &mut Self {
        let edits = self.network.get_or_insert_default();
        if let Some(shift) = change.shift {
            edits.shifts.push((edits.edges.len() as u32, shift));
        }
        edits.edges.push((edge.into(), change.weight, change.offset));
        self
    }

    /// Returns the index of `id`, or records its label and returns a placeholder.
    #[inline]
    fn index_of(&mut self, id: Id, coordinate: Coordinate, edit: usize) -> usize {
        let label = match id {
            Id::Index(index) => return index,
            Id::Name(label) => label,
            Id::Pair(_) => id.to_string(),
        };
        self.network.get_or_insert_default().labels.push((coordinate, edit, label));
        usize::MAX
    }

    /// Sets the value of an [`Input`]. It is absolute, so repeating it changes nothing.
    pub fn set_input(&mut self, name: impl Into<String>, value: f64) -> &mut Self {
        self.input_edits_mut().set.push((name.into(), value));
        self
    }

    /// Adds an input, or replaces the definition of the one that has its name.
    pub fn add_input(&mut self, input: Input) -> &mut Self {
        self.input_edits_mut().add.push(input);
        self
    }

    /// Removes an input. What has depended on it returns to its own value.
    pub fn remove_input(&mut self, name: impl Into<String>) -> &mut Self {
        self.input_edits_mut().remove.push(name.into());
        self
    }

    /// Returns the edits of inputs, if there are any.
    pub fn input_edits(&self) -> Option<&InputEdits> {
        self.network_edits().map(|edits| &edits.inputs).filter(|edits| !edits.is_empty())
    }

    /// Returns the edits of inputs for modification.
    pub fn input_edits_mut(&mut self) -> &mut InputEdits {
        &mut self.network.get_or_insert_default().inputs
    }

    /// Replaces all outputs that are not edges.
    pub fn replace_outputs(&mut self, outputs: Vec<Output>) -> &mut Self {
        self.network.get_or_insert_default().outputs.push(OutputEdit::Replace(outputs));
        self
    }

    /// Replaces both limits of an edge or another output.
    pub fn set_limits(&mut self, output: impl Into<Id>, limits: Limits) -> &mut Self {
        self.network
            .get_or_insert_default()
            .outputs
            .push(OutputEdit::Limits(output.into(), limits));
        self
    }

    /// Appends `assignments`, which have the same effect as calls of [`set_b`](Self::set_b) and
    /// [`set_entry`](Self::set_entry), in a third of the memory.
    ///
    /// An update that has nothing else, changes more than about 3% of the values and adds no entry
    /// is written in bulk, in O(nnz + n) if the entries are in row-major order.
    ///
    /// ```
    /// use weir_solver::{Assignments, Matrix, Options, Solver, Update};
    ///
    /// let a = Matrix::from_triplets(2, [(0, 0, 1.0), (1, 1, 1.0)]);
    /// let mut solver = Solver::new(a, [8.0, 8.0], Options::default())?;
    /// let diagonal = Assignments::new(vec![], vec![(0, 0, 2.0), (1, 1, 4.0)]);
    /// solver.apply(&Update::new().with_assignments(diagonal))?;
    /// assert!((solver.x()?[1] - 2.0).abs() < 1e-6);
    /// # Ok::<(), weir_solver::Error>(())
    /// ```
    #[must_use]
    pub fn with_assignments(mut self, assignments: Assignments) -> Self {
        if assignments.len() > 0 {
            self.expand_assignments();
            self.assignments = Some(Arc::new(assignments));
        }
        self
    }

    fn assignments(&self) -> Option<&Assignments> {
        self.assignments.as_deref()
    }

    /// Returns the assignments, if they are all that this update has.
    pub(crate) fn as_assignments(&self) -> Option<&Assignments> {
        let is_alone = self.b.is_empty() && self.entries.is_empty() && self.network.is_none();
        self.assignments().filter(|_| is_alone)
    }

    /// Turns the assignments into edits, so that other edits can follow them.
    #[inline]
    fn expand_assignments(&mut self) {
        if let Some(assignments) = self.assignments.take() {
            self.b.extend(assignments.b_edits());
            self.entries.extend(assignments.entry_edits());
        }
    }

    pub(crate) fn from_edits(b: Vec<Edit<BIndex>>, entries: Vec<Edit<EntryIndex>>) -> Self {
        Self { b, entries, ..Self::default() }
    }

    /// Returns the contents without copying them. `Update::from` is the inverse.
    pub fn parts(&self) -> UpdateParts<'_> {
        UpdateParts {
            b: Cow::Borrowed(&self.b),
            entries: Cow::Borrowed(&self.entries),
            network: self.network_edits().map(Cow::Borrowed),
            assignments: self.assignments().map(Cow::Borrowed),
        }
    }

    /// Returns the labels and the edits of edges, outputs and limits, if there are any. A position
    /// that was given by label is `usize::MAX` in [`b`](Self::b) and
    /// [`entries`](Self::entries).
    pub fn network_edits(&self) -> Option<&NetworkEdits> {
        self.network.as_deref()
    }

    /// Appends all edits of `later`.
    pub fn append(&mut self, mut later: Self) {
        self.expand_assignments();
        later.expand_assignments();
        if let Some(edits) = later.network {
            let own = self.network.get_or_insert_default();
            for (coordinate, edit, label) in edits.labels {
                let first =
                    if coordinate == Coordinate::B { self.b.len() } else { self.entries.len() };
                own.labels.push((coordinate, first + edit, label));
            }
            let first = own.edges.len() as u32;
            own.shifts.extend(edits.shifts.into_iter().map(|(edit, shift)| (first + edit, shift)));
            own.edges.extend(edits.edges);
            own.outputs.extend(edits.outputs);
            own.structure.append(edits.structure);
            own.inputs.append(edits.inputs);
        }
        self.b.extend(later.b);
        self.entries.extend(later.entries);
    }

    /// Returns the edits of `b`, in order. O(1), or O(edits) with assignments.
    pub fn b(&self) -> Cow<'_, [Edit<BIndex>]> {
        match self.assignments() {
            None => Cow::Borrowed(&self.b),
            Some(assignments) => self.b.iter().copied().chain(assignments.b_edits()).collect(),
        }
    }

    /// Returns the edits of `A`, in order. O(1), or O(edits) with assignments.
    pub fn entries(&self) -> Cow<'_, [Edit<EntryIndex>]> {
        match self.assignments() {
            None => Cow::Borrowed(&self.entries),
            Some(assignments) => {
                self.entries.iter().copied().chain(assignments.entry_edits()).collect()
            }
        }
    }

    /// Returns whether this update has an edit of `A`. O(1).
    pub fn edits_matrix(&self) -> bool {
        let assigned = self.assignments().map_or(&[][..], Assignments::entries);
        !self.entries.is_empty() || !assigned.is_empty()
    }

    /// Returns the number of edits.
    pub fn len(&self) -> usize {
        let network = self.network_edits().map_or(0, |edits| {
            let structure: usize = edits.structure.counts().iter().map(|(_, count)| count).sum();
            edits.edges.len() + edits.outputs.len() + edits.inputs.len() + structure
        });
        self.b.len() + self.entries.len() + network + self.assignments().map_or(0, Assignments::len)
    }

    /// Returns whether this update has no edits.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Replaces what the edit of `A` at `index` does, which is not one of the assignments.
    pub(crate) fn replace_entry_change(&mut self, index: usize, change: Change) {
        self.entries[index].change = change;
    }

    pub(crate) fn adds_to_matrix(&self) -> bool {
        self.entries.iter().any(|edit| matches!(edit.change, Change::Add(_)))
    }

    /// Combines updates into one with the same effect, up to the rounding of sums in `b`. Only the
    /// first of them may add or remove nodes, edges and inputs, because those changes precede all others.
    ///
    /// Edits of the same value are merged where that is possible without knowing the system. The
    /// result is rejected if one of the updates would be, except where only an intermediate value
    /// overflows or exceeds 1e100.
    ///
    /// O(m log m) for m edits. The edits of the result are sorted by position, unless some use
    /// labels.
    pub fn merged(updates: impl IntoIterator<Item = Self>) -> Self {
        let mut merged = Self::default();
        for update in updates {
            merged.append(update);
        }
        if merged.network_edits().is_none_or(|edits| edits.labels.is_empty()) {
            merge_edits(UpdateField::B, &mut merged.b);
            merge_edits(UpdateField::Entries, &mut merged.entries);
        }
        merged
    }

    /// Merges the edits of `later` into this update, to take effect after its own. See
    /// [`merged`](Self::merged).
    pub fn merge(&mut self, later: Self) {
        *self = Self::merged([std::mem::take(self), later]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn edit(change: Change, old_value: Option<f64>) -> Edit<BIndex> {
        Edit { position: BIndex { row: 3 }, change, old_value }
    }

    fn check(edits: &[(Change, Option<f64>)], expected: &[(Change, Option<f64>)]) {
        let to_update = |(change, old_value): &(Change, Option<f64>)| {
            let mut update = Update::default();
            update.edit_b(3, *change, *old_value);
            update
        };
        let merged = Update::merged(edits.iter().map(to_update));
        let expected: Vec<_> =
            expected.iter().map(|(change, old_value)| edit(*change, *old_value)).collect();
        assert_eq!(*merged.b(), expected);
    }

    #[test]
    fn merge_keeps_last_set_and_sums_adds() {
        use Change::{Add, Set};
        check(&[(Set(1.0), None), (Set(2.0), None)], &[(Set(2.0), None)]);
        check(&[(Add(1.0), None), (Add(2.0), None), (Add(4.0), None)], &[(Add(7.0), None)]);
        check(&[(Set(1.0), Some(9.0)), (Add(2.0), None)], &[(Set(3.0), Some(9.0))]);
        check(&[(Add(1.0), None), (Set(5.0), None)], &[(Set(5.0), None)]);
    }

    #[test]
    fn merge_resolves_old_value_only_when_known() {
        use Change::{Add, Set};
        check(&[(Set(1.0), None), (Set(2.0), Some(1.0))], &[(Set(2.0), None)]);
        check(&[(Add(1.0), Some(4.0)), (Set(2.0), Some(5.0))], &[(Set(2.0), Some(4.0))]);
        let unknown = [(Add(1.0), None), (Set(2.0), Some(5.0))];
        check(&unknown, &unknown);
        let conflicting = [(Set(1.0), None), (Set(2.0), Some(7.0))];
        check(&conflicting, &conflicting);
    }

    #[test]
    fn merge_preserves_non_finite_edits() {
        use Change::{Add, Set};
        let infinite = [(Set(f64::INFINITY), None), (Set(1.0), None)];
        check(&infinite, &infinite);
        let overflowing = [(Add(f64::MAX), None), (Add(f64::MAX), None)];
        check(&overflowing, &overflowing);
        let known = [(Add(f64::MAX), Some(f64::MAX)), (Set(1.0), None)];
        check(&known, &known);
    }

    #[test]
    fn errors_identify_their_edit() {
        let edits = [
            edit(Change::Set(f64::NAN), None),
            edit(Change::Set(2.0), Some(1.5)),
            edit(Change::Add(f64::MAX), None),
            edit(Change::Set(0.0), Some(f64::INFINITY)),
        ];
        let mut errors = vec![];
        let current = f64::MAX;
        plan_edits(UpdateField::B, &edits, |_| Ok(()), |_| ((), current), &mut errors);
        let messages: Vec<_> = errors.iter().map(ToString::to_string).collect();
        assert_eq!(messages.len(), 4);
        assert_eq!(messages[0], "b[0]: expected a finite value, found NaN");
        assert_eq!(errors[1].error, EditError::Stale { current, expected: 1.5 });
        assert_eq!(errors[2].error, EditError::Overflow { current, added: f64::MAX });
        assert_eq!(errors[3].index, 3);
    }

    fn changes() -> impl Strategy<Value = Vec<(usize, Change, Option<f64>)>> {
        let operand = || (-3i32..=3).prop_map(f64::from);
        let change = prop_oneof![operand().prop_map(Change::Set), operand().prop_map(Change::Add)];
        let old_value = prop_oneof![3 => Just(None), 1 => operand().prop_map(Some)];
        proptest::collection::vec((0..3usize, change, old_value), 0..24)
    }

    /// Applies the edits sequentially. Returns `None` if any of them fails.
    fn apply_in_order(update: &Update, mut current: [f64; 3]) -> Option<[f64; 3]> {
        for edit in update.b().iter() {
            current[edit.position.row] = edit.apply_to(current[edit.position.row]).ok()?;
        }
        Some(current)
    }

    proptest! {
        #[test]
        fn merged_update_matches_sequential_updates(edits in changes(), start in -2i32..2) {
            let mut combined = Update::default();
            let mut incremental = Update::default();
            for (row, change, old_value) in edits {
                combined.edit_b(row, change, old_value);
                let mut single = Update::default();
                single.edit_b(row, change, old_value);
                incremental.merge(single);
            }
            let current = [f64::from(start); 3];
            let expected = apply_in_order(&combined, current);
            // Sums of small integers are exact in any order.
            prop_assert_eq!(apply_in_order(&Update::merged([combined.clone()]), current), expected);
            prop_assert_eq!(apply_in_order(&incremental, current), expected);
            let mut errors = vec![];
            let planned = plan_edits(
                UpdateField::B, &combined.b(), |_| Ok(()), |position| ((), current[position.row]), &mut errors,
            );
            prop_assert_eq!(errors.is_empty(), expected.is_some());
            if let Some(expected) = expected {
                for edit in planned {
                    prop_assert_eq!(edit.value, expected[edit.position.row]);
                }
            }
        }
    }
}
