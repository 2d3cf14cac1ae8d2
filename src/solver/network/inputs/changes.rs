//! What an update changes in the inputs, and in the values that depend on them.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{Declared, Dependent, Place};
use crate::network::edges::lookup;
use crate::network::{Changes, Direction, Network, check_value, names};
use crate::types::input::{Input, InputEdits};
use crate::types::network::{Id, NetworkEdits, NetworkError, NetworkField};
use crate::types::update::EntryIndex;

#[derive(Debug, Default)]
pub(crate) struct InputChanges {
    /// `None` removes an input.
    pub(super) declared: BTreeMap<Arc<str>, Option<Declared>>,
    /// One without parts is removed.
    pub(super) dependents: Vec<(Place, Dependent)>,
}

impl InputChanges {
    pub(crate) fn is_empty(&self) -> bool {
        self.declared.is_empty() && self.dependents.is_empty()
    }
}

/// What an update changes at one place.
#[derive(Default)]
struct PlaceEdit {
    own: Option<f64>,
    /// The new part of each changed input, in the order of their names. `None` removes one.
    parts: Vec<(Arc<str>, Option<f64>)>,
}

impl Network {
    /// Adds the edits of inputs to `changes`, and turns its own values into combined ones.
    ///
    /// `current` returns the value of an entry of `A` or `b` before the update. `removed` has the places
    /// that the update may have removed with their node or edge.
    pub(in crate::network) fn combine_with_inputs(
        &self,
        edits: &NetworkEdits,
        removed: Vec<Place>,
        current: impl Fn(&Place) -> f64,
        changes: &mut Changes,
    ) -> Result<(), NetworkError> {
        let declared = self.declared_after(&edits.inputs)?;

        let mut places =
            BTreeMap::from_iter(removed.into_iter().map(|place| (place, PlaceEdit::default())));
        for (name, new) in &declared {
            for (place, part) in changed_parts(self.inputs.declared.get(name), new.as_ref()) {
                places.entry(place).or_default().parts.push((Arc::clone(name), part));
            }
        }
        for (place, value) in self.own_edits(edits, changes) {
            if places.contains_key(&place) || self.inputs.dependents.contains_key(&place) {
                places.entry(place).or_default().own = Some(value);
            }
        }

        let mut dependents = Vec::with_capacity(places.len());
        for (place, edit) in places {
            let dependent = self.dependent_after(&place, edit, &current);
            self.check_dependent(&place, &dependent, &edits.inputs)?;
            dependents.push((place, dependent));
        }

        self.write_combined(&dependents, changes);
        changes.inputs = InputChanges { declared, dependents };
        Ok(())
    }

    /// Validates `edits`, and returns the inputs that they change.
    fn declared_after(
        &self,
        edits: &InputEdits,
    ) -> Result<BTreeMap<Arc<str>, Option<Declared>>, NetworkError> {
        let mut changed = BTreeMap::<Arc<str>, Option<Declared>>::new();
        let find = |changed: &BTreeMap<Arc<str>, Option<Declared>>, name: &str| {
            let found = match changed.get_key_value(name) {
                Some((name, declared)) => declared.as_ref().map(|declared| (name, declared)),
                None => self.inputs.declared.get_key_value(name),
            };
            found.map(|(name, declared)| (Arc::clone(name), declared.clone()))
        };
        let unknown = |name: &str, field, index| self.inputs.unknown_name(name).at(field, index);

        for (index, name) in edits.remove.iter().enumerate() {
            let found = find(&changed, name);
            let (name, _) =
                found.ok_or_else(|| unknown(name, NetworkField::RemoveInputs, index))?;
            changed.insert(name, None);
        }

        for (index, input) in edits.add.iter().enumerate() {
            let locate = |error: NetworkError| error.at(NetworkField::AddInputs, index);
            let earlier = find(&changed, &input.name).map(|(_, declared)| declared.value);
            let declared = self.declare(input, earlier).map_err(locate)?;
            if let Some(Some(_)) = changed.insert(input.name.as_str().into(), Some(declared)) {
                return Err(locate(names::repeated(&input.name, index)));
            }
        }

        for (index, (name, value)) in edits.set.iter().enumerate() {
            let field = NetworkField::InputValues;
            let (name, declared) =
                find(&changed, name).ok_or_else(|| unknown(name, field, index))?;
            let value = declared.check(&name, *value).map_err(|error| error.at(field, index))?;
            changed.insert(name, Some(Declared { value, ..declared }));
        }

        changed.retain(|name, new| new.as_ref() != self.inputs.declared.get(name));
        Ok(changed)
    }

    /// Validates `input`, which may have had an `earlier` value.
    fn declare(&self, input: &Input, earlier: Option<f64>) -> Result<Declared, NetworkError> {
        names::check_names(&[&input.name])?;
        if input.min_reporters == Some(0) {
            return Err(NetworkError::new("a `min_reporters` of at least 1", 0));
        }
        if self.has_edges() && !input.entries.is_empty() {
            let expected = "`edges`, because they define this system's matrix";
            return Err(NetworkError::new(expected, "entries of the matrix"));
        }

        let mut terms = BTreeMap::<Place, f64>::new();
        for (row, coefficient) in &input.b {
            *terms.entry(Place::B(self.node_of(row)?)).or_default() += coefficient;
        }
        for (row, col, coefficient) in &input.entries {
            let place = Place::Entry(self.node_of(row)?, self.node_of(col)?);
            *terms.entry(place).or_default() += coefficient;
        }
        for edge in &input.edges {
            terms.insert(self.weight_of(edge)?, 1.0);
        }

        // Repeated places have been summed, and the definition must be valid again when it is restored.
        for &coefficient in terms.values() {
            check_value(coefficient)?;
        }

        let is_factor = !input.entries.is_empty() || !input.edges.is_empty();
        let value = input.value.or(earlier).unwrap_or(if is_factor { 1.0 } else { 0.0 });
        let declared = Declared {
            value,
            is_binary: input.binary,
            expected: input.expected,
            min_reporters: input.min_reporters,
            terms: terms.into_iter().collect(),
        };
        declared.check(&input.name, value)?;
        if let Some(expected) = input.expected {
            declared.check(&input.name, expected)?;
        }
        Ok(declared)
    }

    fn node_of(&self, id: &Id) -> Result<u32, NetworkError> {
        let node = match id {
            Id::Name(text) => self.unknown_from_text(text),
            Id::Index(_) | Id::Pair(_) => self.unknown(id),
        };
        node.map(|node| node as u32)
    }

    fn weight_of(&self, edge: &Id) -> Result<Place, NetworkError> {
        Ok(Place::Edge(self.output_name(self.edge(edge, Direction::Either)?).into()))
    }

    /// Iterates over the own values that an update sets, in order. `changes` has those of `A` and `b`.
    fn own_edits<'a>(
        &'a self,
        edits: &'a NetworkEdits,
        changes: &'a Changes,
    ) -> impl Iterator<Item = (Place, f64)> {
        let added = edits.structure.add_edges.iter();
        let added = added.map(|edge| (Place::Edge(edge.name.as_str().into()), edge.weight));
        let weights = edits.edges.iter();
        let weights =
            weights.filter_map(|(edge, weight, _)| self.weight_of(edge).ok().zip(*weight));

        let b = changes.b.iter().map(|&(row, value)| (Place::B(row), value));
        let entries = changes.entries.iter();
        let entries = entries.map(|&(position, value)| (Place::from(position), value));
        added.chain(weights).chain(b).chain(entries)
    }

    fn dependent_after(
        &self,
        place: &Place,
        edit: PlaceEdit,
        current: impl Fn(&Place) -> f64,
    ) -> Dependent {
        let old = self.inputs.dependents.get(place);
        let own = edit.own.or(old.map(|old| old.own)).unwrap_or_else(|| match place {
            Place::B(_) | Place::Entry(..) => current(place),
            Place::Edge(name) => {
                let edges = self.edges.as_ref().expect("a new term has an existing edge");
                edges.values[self.find_output(name).expect("so has this")].weight
            }
        });

        let is_edited = |name| edit.parts.binary_search_by(|(edited, _)| edited.cmp(name)).is_ok();
        let old_parts = old.iter().flat_map(|old| &old.parts);
        let mut parts = Vec::from_iter(old_parts.filter(|(name, _)| !is_edited(name)).cloned());
        parts.extend(edit.parts.into_iter().filter_map(|(name, part)| Some((name, part?))));
        // The stable sort merges the two runs in linear time.
        parts.sort_by(|(name, _), (other, _)| name.cmp(other));
        parts.shrink_to_fit();
        Dependent { own, parts }
    }

    /// Checks that no input uses a place that is gone, and that the combined value is in range.
    fn check_dependent(
        &self,
        place: &Place,
        dependent: &Dependent,
        edits: &InputEdits,
    ) -> Result<(), NetworkError> {
        let Some((input, _)) = dependent.parts.first() else { return Ok(()) };
        if !self.has_place(place) {
            let (field, expected, used) = match place {
                Place::Edge(name) => (NetworkField::RemoveEdges, "edges", format!("`{name}`")),
                Place::B(_) | Place::Entry(..) => {
                    (NetworkField::RemoveNodes, "nodes", "one".into())
                }
            };
            let expected = format!("{expected} that no input uses (remove or redefine it too)");
            let error =
                NetworkError::new(expected, format!("{used}, which the input `{input}` uses"));
            return Err(error.at(field, 0));
        }

        check_value(dependent.combined(place)).map(drop).map_err(|error| {
            let is_part = |name: &str| dependent.parts.iter().any(|(input, _)| &**input == name);
            let index = edits.set.iter().position(|(name, _)| is_part(name));
            let found = format!("{} as a result of `{input}`", error.found);
            NetworkError { found, ..error.at(NetworkField::InputValues, index.unwrap_or(0)) }
        })
    }

    fn has_place(&self, place: &Place) -> bool {
        match place {
            Place::B(row) => !self.is_vacant(*row as usize),
            Place::Entry(row, col) => {
                !self.is_vacant(*row as usize) && !self.is_vacant(*col as usize)
            }
            Place::Edge(name) => self.has_edge(name),
        }
    }

    /// Replaces the values in `changes` by the combined ones of `dependents`.
    fn write_combined(&self, dependents: &[(Place, Dependent)], changes: &mut Changes) {
        let mut b = vec![];
        let mut entries = vec![];
        let mut edges = vec![];
        for (place, dependent) in dependents.iter().filter(|(place, _)| self.has_place(place)) {
            let value = dependent.combined(place);
            match *place {
                // A grounded node absorbs any flow.
                Place::B(row) if self.potential(row).is_some() => {}
                Place::B(row) => b.push((row, value)),
                Place::Entry(row, col) => {
                    entries.push((EntryIndex { row: row as usize, col: col as usize }, value));
                }
                Place::Edge(ref name) => {
                    let edge = self.find_output(name).expect("the place exists");
                    let current = self.edges.as_ref().expect("so do the edges").values[edge];
                    let mut values = lookup(&changes.edges, edge as u32).unwrap_or(current);
                    values.weight = value;
                    edges.push((edge as u32, values));
                }
            }
        }
        overwrite(&mut changes.b, b);
        overwrite(&mut changes.entries, entries);
        overwrite(&mut changes.edges, edges);
    }

    /// Returns the places with inputs that an update may have removed with these `nodes` and `edges`.
    /// O(entries of `A` that have inputs), if there are nodes.
    pub(in crate::network) fn places_with_inputs<'a>(
        &self,
        nodes: &[u32],
        edges: impl Iterator<Item = &'a str>,
    ) -> Vec<Place> {
        let dependents = &self.inputs.dependents;
        if dependents.is_empty() {
            return vec![];
        }
        let named = nodes.iter().map(|&node| Place::B(node));
        let named = named.chain(edges.map(|name| Place::Edge(name.into())));
        let mut places = Vec::from_iter(named.filter(|place| dependents.contains_key(place)));

        if !nodes.is_empty() {
            let entries = dependents.range(Place::Entry(0, 0)..=Place::Entry(u32::MAX, u32::MAX));
            places.extend(
                entries.map(|(place, _)| place).filter(|place| !self.has_place(place)).cloned(),
            );
        }
        places
    }
}

impl From<EntryIndex> for Place {
    fn from(EntryIndex { row, col }: EntryIndex) -> Self {
        Self::Entry(row as u32, col as u32)
    }
}

/// Returns the new part of an input at each place that it has had or now has.
fn changed_parts(old: Option<&Declared>, new: Option<&Declared>) -> BTreeMap<Place, Option<f64>> {
    let old_terms = old.iter().flat_map(|old| old.terms.iter());
    let mut parts = BTreeMap::from_iter(old_terms.map(|(place, _)| (place.clone(), None)));
    if let Some(Declared { value, terms, .. }) = new {
        parts.extend(terms.iter().map(|(place, factor)| (place.clone(), Some(factor * value))));
    }
    parts
}

/// Merges `new` into a list that is sorted by its distinct keys.
fn overwrite<Key: Ord + Copy, Value>(sorted: &mut Vec<(Key, Value)>, mut new: Vec<(Key, Value)>) {
    if new.is_empty() {
        return;
    }
    new.append(sorted);
    new.sort_by_key(|(key, _)| *key);
    new.dedup_by_key(|(key, _)| *key);
    *sorted = new;
}
