//! Updates: edits of `b` and of entries of `A`, their validation, and how they are merged.

use std::borrow::Cow;
use std::fmt;
use std::sync::Arc;

use crate::types::assignments::Assignments;
use crate::types::network::{
    Coordinate, Edge, EdgeChange, Ground, Id, Limits, NetworkEdits, Output, OutputEdit,
};

/// Maximum number of errors reported for one update. Further errors are omitted.
pub(crate) const MAX_ERRORS: usize = 64;

/// Maximum magnitude of an entry of `A` or `b` in a system that accepts updates.
pub const MAX_VALUE: f64 = 1e100;

/// A sum of at most this fraction of an entry of `A` is taken for a rounding residue.
///
/// A residue is a few ulps of the largest value that the entry has had, so this allows for terms
/// that differ by a factor of several hundred. Switching the lines of the IEEE 118-bus grid 4,000
/// times left at most 28 ε. A larger limit would erase what remains when a penalty is subtracted.
const CANCELLATION: f64 = 1024.0 * f64::EPSILON;

/// Whether an edit replaces an entry of `A` or `b` or adds to it. See [`Update::edit_b`].
#[derive(Debug, Clone, Copy, PartialEq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub enum Change {
    /// Replaces the entry of `A` or `b` with the given number.
    Set(f64),
    /// Adds the given number to the entry of `A` or `b`.
    Add(f64),
}

/// An edit of one entry of `A` or `b`. With `old_value` it is a compare-and-set: it succeeds only
/// if the entry equals `old_value` when the edit is applied.
#[derive(Debug, Clone, Copy, PartialEq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct Edit<Position> {
    /// The entry to edit: an [`EntryIndex`] for `A`, or a [`BIndex`] for `b`.
    pub position: Position,
    /// The value to set, or the amount to add.
    pub change: Change,
    /// The value that the entry must have before the edit. `None` makes the edit unconditional.
    pub old_value: Option<f64>,
}

/// The position of an entry of `A`. An entry that is not stored has the value 0.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct EntryIndex {
    /// The zero-based row, which is the index of the equation.
    pub row: usize,
    /// The zero-based column, which is the index of the unknown.
    pub col: usize,
}

/// The position of an entry of `b`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct BIndex {
    /// The zero-based row, which is the index of the equation.
    pub row: usize,
}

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

/// Which of an [`Update`]'s two lists contains an invalid edit: the edits of `b` or the edits of
/// `A`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub enum UpdateField {
    /// The edits of the right-hand side `b`.
    B,
    /// The edits of the matrix `A`.
    Entries,
}

/// An edit of `A` or `b` that cannot be applied: its position in the update, and the reason.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[error("{field}[{index}]: {error}")]
pub struct UpdateError {
    /// The list of edits that contains the invalid one.
    pub field: UpdateField,
    /// The position of the invalid edit among the update's edits of `b` or of `A`, whichever
    /// `field` names.
    pub index: usize,
    /// Why the edit cannot be applied.
    pub error: EditError,
}

/// Why an edit of an entry of `A` or `b` cannot be applied, such as an index out of range, a value
/// that is not finite, or a failed compare-and-set.
#[derive(Debug, Clone, Copy, PartialEq, thiserror::Error)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub enum EditError {
    /// The row is outside the system.
    #[error("expected a row index less than {order}, found {row}")]
    RowOutOfRange {
        /// The zero-based row that the edit refers to.
        row: usize,
        /// The number of unknowns, which every index must be less than.
        order: usize,
    },
    /// The column is outside the matrix.
    #[error("expected a column index less than {order}, found {col}")]
    ColOutOfRange {
        /// The zero-based column that the edit refers to.
        col: usize,
        /// The number of unknowns, which every index must be less than.
        order: usize,
    },
    /// The value to set or add is NaN or infinite.
    #[error("expected a finite value, found {value}")]
    NotFinite {
        /// The operand of the edit.
        value: f64,
    },
    /// The `old_value` of a compare-and-set is NaN or infinite.
    #[error("expected a finite `old_value`, found {value}")]
    OldValueNotFinite {
        /// The `old_value` of the edit.
        value: f64,
    },
    /// A compare-and-set failed: the entry has changed since the sender read it.
    #[error(
        "stale `old_value`: the current value is {current}, not {expected}; retry with the \
         current value"
    )]
    Stale {
        /// The value of the entry before this edit.
        current: f64,
        /// The `old_value` of the edit.
        expected: f64,
    },
    /// An addition has a result that is not finite.
    #[error("{current} + {added} overflows; add a smaller value")]
    Overflow {
        /// The value of the entry before this edit.
        current: f64,
        /// The amount that the edit adds.
        added: f64,
    },
    /// The value exceeds `MAX_VALUE`. A system with such a value cannot be opened, so it could not
    /// be restored after a restart.
    #[error("expected a resulting magnitude of at most {MAX_VALUE:e}, found {value:e}")]
    TooLarge {
        /// The value that the entry would have after the edit.
        value: f64,
    },
    /// `A` would have more stored entries than the system allows.
    #[error(
        "the matrix has reached its limit of {max_entries} stored entries; open it again with \
         a higher memory limit"
    )]
    TooManyEntries {
        /// The limit on the number of stored entries.
        max_entries: usize,
    },
}

impl UpdateField {
    /// Returns `current + added`, or 0 if an entry of `A` cancels. See [`Update::add_entry`].
    ///
    /// The result must not depend on earlier edits, because a replay starts from a checkpoint.
    fn sum(self, current: f64, added: f64) -> f64 {
        let sum = current + added;
        let cancels = self == Self::Entries && sum.abs() <= CANCELLATION * current.abs();
        if cancels { 0.0 } else { sum }
    }
}

impl fmt::Display for UpdateField {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::B => "b",
            Self::Entries => "entries",
        })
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
    /// An entry that cancels becomes exactly 0: the sum is 0 if its magnitude is at most 2⁻⁴²
    /// (about 2e-13) times that of the entry before the addition. Otherwise, subtracting all edges
    /// of a node would leave it attached by a rounding residue. To remove a term that is over 10¹²
    /// times the rest of the entry, such as a penalty, use [`set_entry`](Self::set_entry).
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

    /// Removes a node with its edges, or with its row and column. No output may refer to it, unless
    /// this update replaces the outputs.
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
        edits.shifts.extend(change.shift.map(|shift| (edits.edges.len() as u32, shift)));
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
            edits.edges.len() + edits.outputs.len() + structure
        });
        self.b.len() + self.entries.len() + network + self.assignments().map_or(0, Assignments::len)
    }

    /// Returns whether this update has no edits.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Combines updates into one with the same effect, up to the rounding of sums in `b`. Only the
    /// first of them may add or remove nodes and edges, because those changes precede all others.
    ///
    /// Edits of the same value are merged where that is possible without knowing the system. The
    /// result is rejected if one of the updates would be, except where only an intermediate value
    /// overflows or exceeds 1e100.
    ///
    /// O(m log m) for m edits. The edits of the result are sorted by position, unless some use
    /// labels.
    pub fn merged(updates: impl IntoIterator<Item = Self>) -> Self {
        let mut merged = Self::default();
        updates.into_iter().for_each(|update| merged.append(update));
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

impl Change {
    fn operand(self) -> f64 {
        match self {
            Self::Set(value) | Self::Add(value) => value,
        }
    }
}

impl Edit<BIndex> {
    /// Returns the result of applying the edit to the value `current`.
    ///
    /// # Errors
    /// Fails if an operand is not finite, `old_value` is stale, or the sum overflows.
    pub fn apply_to(&self, current: f64) -> Result<f64, EditError> {
        self.evaluate(UpdateField::B, current)
    }
}

impl Edit<EntryIndex> {
    /// Returns the result of applying the edit to the value `current`. A sum that cancels is
    /// exactly 0, as [`Update::add_entry`] describes.
    ///
    /// # Errors
    /// Fails if an operand is not finite, `old_value` is stale, or the sum overflows.
    pub fn apply_to(&self, current: f64) -> Result<f64, EditError> {
        self.evaluate(UpdateField::Entries, current)
    }
}

impl<Position> Edit<Position> {
    fn evaluate(&self, field: UpdateField, current: f64) -> Result<f64, EditError> {
        let value = self.change.operand();
        if !value.is_finite() {
            return Err(EditError::NotFinite { value });
        }
        if let Some(expected) = self.old_value {
            if !expected.is_finite() {
                return Err(EditError::OldValueNotFinite { value: expected });
            }
            if expected != current {
                return Err(EditError::Stale { current, expected });
            }
        }
        match self.change {
            Change::Set(value) => Ok(value),
            Change::Add(added) if (current + added).is_finite() => Ok(field.sum(current, added)),
            Change::Add(added) => Err(EditError::Overflow { current, added }),
        }
    }

    /// Returns the value that an entry of `A` or `b` has after this edit, if it can be determined
    /// without knowing the current value.
    fn known_result(&self, field: UpdateField) -> Option<f64> {
        match (self.change, self.old_value) {
            (Change::Set(value), _) => Some(value),
            (Change::Add(added), Some(current)) => Some(field.sum(current, added)),
            (Change::Add(_), None) => None,
        }
    }
}

impl<Position: PartialEq + Copy> Edit<Position> {
    /// Returns a single edit equivalent to `self` followed by `later`, if one exists.
    fn merged_with(&self, field: UpdateField, later: &Self) -> Option<Self> {
        let is_valid = |edit: &Self| {
            edit.change.operand().is_finite() && edit.old_value.is_none_or(f64::is_finite)
        };
        if self.position != later.position || !is_valid(self) || !is_valid(later) {
            return None;
        }
        if later.old_value.is_some() && later.old_value != self.known_result(field) {
            return None;
        }
        let change = match (self.change, later.change) {
            (_, Change::Set(value)) => Change::Set(value),
            (Change::Set(value), Change::Add(added)) => Change::Set(field.sum(value, added)),
            // Whether either addition cancels depends on the stored value.
            (Change::Add(_), Change::Add(_)) if field == UpdateField::Entries => return None,
            (Change::Add(first), Change::Add(second)) => Change::Add(first + second),
        };
        // Do not merge away an overflow: the edits must still fail when they are applied.
        let overflows = !change.operand().is_finite()
            || self.known_result(field).is_some_and(|result| !result.is_finite());
        (!overflows).then_some(Self { position: self.position, change, old_value: self.old_value })
    }
}

fn merge_edits<Position: Ord + Copy>(field: UpdateField, edits: &mut Vec<Edit<Position>>) {
    edits.sort_by_key(|edit| edit.position);
    let mut len = 0_usize;
    for i in 0..edits.len() {
        let edit = edits[i];
        if let Some(last) = len.checked_sub(1)
            && let Some(merged) = edits[last].merged_with(field, &edit)
        {
            edits[last] = merged;
        } else {
            edits[len] = edit;
            len += 1;
        }
    }
    edits.truncate(len);
}

/// The net effect of all edits of one position: its storage slot, its current value and its new
/// value.
#[derive(Debug, Clone)]
pub(crate) struct PlannedEdit<Position, Slot> {
    pub position: Position,
    pub slot: Slot,
    pub current: f64,
    pub value: f64,
}

/// Validates `edits` in a dry run and returns their net effect, one element per position, in
/// ascending order.
///
/// `check` validates a position, and `find` returns the slot and current value of a valid one. The
/// first error of each edit is appended to `errors`, up to [`MAX_ERRORS`] in total.
pub(crate) fn plan_edits<Position: Ord + Copy, Slot>(
    field: UpdateField,
    edits: &[Edit<Position>],
    check: impl Fn(Position) -> Result<(), EditError>,
    find: impl Fn(Position) -> (Slot, f64),
    errors: &mut Vec<UpdateError>,
) -> Vec<PlannedEdit<Position, Slot>> {
    let mut order: Vec<usize> = vec![];
    if !edits.is_sorted_by_key(|edit| edit.position) {
        order.extend(0..edits.len());
        order.sort_by_key(|&i| edits[i].position);
    }

    let mut planned: Vec<PlannedEdit<Position, Slot>> = Vec::with_capacity(edits.len());
    for step in 0..edits.len() {
        let index = order.get(step).copied().unwrap_or(step);
        let edit = &edits[index];
        if planned.last().is_none_or(|last| last.position != edit.position) {
            if let Err(error) = check(edit.position) {
                push_error(errors, UpdateError { field, index, error });
                continue;
            }
            let (slot, current) = find(edit.position);
            planned.push(PlannedEdit { position: edit.position, slot, current, value: current });
        }

        let last = planned.last_mut().expect("the edit's position was just planned");
        match edit.evaluate(field, last.value) {
            Ok(value) if value.abs() <= MAX_VALUE => last.value = value,
            Ok(value) => {
                let error = EditError::TooLarge { value };
                push_error(errors, UpdateError { field, index, error });
            }
            Err(error) => push_error(errors, UpdateError { field, index, error }),
        }
    }
    planned
}

pub(crate) fn push_error(errors: &mut Vec<UpdateError>, error: UpdateError) {
    if errors.len() < MAX_ERRORS {
        errors.push(error);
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

    /// Returns the value of `A[0, 0]` after `update`, on which planning and replay must agree.
    fn entry_after(update: &Update, current: f64) -> f64 {
        let edits = update.entries();
        let find = |_| ((), current);
        let planned = plan_edits(UpdateField::Entries, &edits, |_| Ok(()), find, &mut vec![]);
        let replayed = edits.iter().fold(current, |value, edit| edit.apply_to(value).unwrap());
        assert_eq!(planned[0].value.to_bits(), replayed.to_bits());
        replayed
    }

    fn additions(terms: impl IntoIterator<Item = f64>) -> Update {
        terms
            .into_iter()
            .fold(&mut Update::new(), |update, term| update.add_entry(0, 0, term))
            .clone()
    }

    #[test]
    fn only_entries_of_the_matrix_cancel() {
        assert_eq!(entry_after(&additions([0.2, -0.3]), 0.1), 0.0);
        assert_eq!(edit(Change::Add(-0.3), None).apply_to(0.1 + 0.2), Ok(0.1 + 0.2 - 0.3));
    }

    #[test]
    fn small_values_that_are_no_residue_survive() {
        assert_eq!(entry_after(&additions([1e-90]), 0.0), 1e-90);
        assert_eq!(entry_after(&additions([1e12, -1e12]), 1.0), 1.0);
        assert_eq!(entry_after(&additions([-1.0]), 1.0 + 1e-12), 1.0 + 1e-12 - 1.0);
    }

    #[test]
    fn merged_edits_of_an_entry_cancel_like_sequential_ones() {
        let set = Update::new().set_entry(0, 0, 0.1 + 0.2).add_entry(0, 0, -0.3).clone();
        assert_eq!(entry_after(&Update::merged([set]), 7.0), 0.0);
        assert_eq!(entry_after(&Update::merged([additions([-0.3, 1e-20])]), 0.1 + 0.2), 1e-20);
        let mut checked = Update::new();
        checked.edit_entry(0, 0, Change::Add(-0.3), Some(0.1 + 0.2));
        checked.edit_entry(0, 0, Change::Set(5.0), Some(0.0));
        assert_eq!(entry_after(&Update::merged([checked]), 0.1 + 0.2), 5.0);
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
        fn edges_removed_in_any_order_leave_zero(
            (added, removed) in proptest::collection::vec(1.0..100.0, 1..8)
                .prop_flat_map(|weights| (Just(weights.clone()), Just(weights).prop_shuffle())),
        ) {
            let removals = removed.iter().map(|weight: &f64| -weight);
            let update = additions(added.into_iter().chain(removals));
            prop_assert_eq!(entry_after(&update, 0.0), 0.0);
        }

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
