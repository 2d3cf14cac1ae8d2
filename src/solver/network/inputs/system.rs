//! Converts between a system with its inputs, which the solver has, and one with only its own values,
//! which the user gives and reads.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use super::{Declared, Place};
use crate::error::Error;
use crate::network::{Changes, Network, check_length, check_value};
use crate::sparse::csr::LinearSystem;
use crate::system::Storage;
use crate::types::input::{Input, InputEdits, OwnValue};
use crate::types::network::{Id, NetworkEdits, NetworkError, NetworkField};

impl Network {
    /// Takes the own values from `system`, and returns it with the inputs added. Pass the result to the
    /// solver, and then this network to [`Solver::set_network`](crate::Solver::set_network). O(nnz).
    ///
    /// If edges define the system, [`system`](Self::system) has the inputs already, and this changes
    /// nothing.
    ///
    /// # Errors
    /// Fails if `system` has another number of unknowns, or a resulting value exceeds 1e100.
    pub fn include_inputs(&mut self, system: LinearSystem) -> Result<LinearSystem, Error> {
        if self.has_edges() || !self.has_inputs() {
            return Ok(system);
        }
        check_length(NetworkField::Labels, self.order, system.order())?;

        let mut inputs = (*self.inputs).clone();
        let mut storage = Storage::new(system);
        for (place, dependent) in &mut inputs.dependents {
            dependent.own = read(&storage, place);
            let combined = check_value(dependent.combined(place));
            write(
                &mut storage,
                place,
                combined.map_err(|error| error.at(NetworkField::Inputs, 0))?,
            );
        }
        self.inputs = Arc::new(inputs);
        Ok(storage.into_system())
    }

    /// Reverses [`include_inputs`](Self::include_inputs), for the `system` of this network. O(nnz).
    pub fn exclude_inputs(&self, system: LinearSystem) -> LinearSystem {
        if self.has_edges() || !self.has_inputs() {
            return system;
        }
        let mut storage = Storage::new(system);
        for (place, dependent) in &self.inputs.dependents {
            write(&mut storage, place, dependent.own);
        }
        storage.into_system()
    }

    /// Returns `b` without what the inputs add to it. O(1) if they add nothing, and otherwise O(n).
    pub fn own_b<'b>(&self, b: &'b [f64]) -> Cow<'b, [f64]> {
        let mut own = Cow::Borrowed(b);
        for (place, dependent) in &self.inputs.dependents {
            let Place::B(row) = place else { break };
            own.to_mut()[*row as usize] = dependent.own;
        }
        own
    }

    /// Checks that a system without edges, whose values `current` returns, includes the inputs.
    pub(crate) fn check_included(
        &self,
        current: impl Fn(u32, Option<u32>) -> f64,
    ) -> Result<(), NetworkError> {
        let is_included = self.inputs.dependents.iter().all(|(place, dependent)| match *place {
            Place::B(row) => self.has_edges() || current(row, None) == dependent.combined(place),
            Place::Entry(row, col) => current(row, Some(col)) == dependent.combined(place),
            Place::Edge(_) => true,
        });
        let error = || NetworkError::new("a system from `Network::include_inputs`", "another one");
        if is_included { Ok(()) } else { Err(error().at(NetworkField::Inputs, 0)) }
    }

    /// Adds the `inputs` of a definition to a network that has its edges, but no inputs yet.
    pub(in crate::network) fn set_inputs(
        &mut self,
        inputs: Vec<Input>,
        own_values: &[OwnValue],
    ) -> Result<(), NetworkError> {
        let own = own_values.iter().map(|&OwnValue { row, col, value }| {
            (col.map_or(Place::B(row), |col| Place::Entry(row, col)), value)
        });
        let own = BTreeMap::from_iter(own);
        let current = |place: &Place| match (place, &self.edges) {
            (Place::B(row), Some(edges)) => edges.injection[*row as usize],
            _ => own.get(place).copied().unwrap_or(0.0),
        };

        let inputs = InputEdits { add: inputs, ..InputEdits::default() };
        let edits = NetworkEdits { inputs, ..NetworkEdits::default() };
        let mut changes = Changes::default();
        self.combine_with_inputs(&edits, vec![], current, &mut changes)
            .map_err(|error| NetworkError { field: NetworkField::Inputs, ..error })?;
        self.commit_changes(changes);
        Ok(())
    }

    /// Returns the definitions of the inputs, in which all references are indices.
    pub fn input_definitions(&self) -> Vec<Input> {
        let index = |index: u32| Id::Index(index as usize);
        let define = |(name, declared): (&str, &Declared)| {
            let mut input = Input::new(name).with_value(declared.value);
            input.binary = declared.is_binary;
            input.expected = declared.expected;
            input.min_reporters = declared.min_reporters;
            for (place, coefficient) in declared.terms.iter() {
                match *place {
                    Place::B(row) => input.b.push((index(row), *coefficient)),
                    Place::Entry(row, col) => {
                        input.entries.push((index(row), index(col), *coefficient))
                    }
                    Place::Edge(ref name) => {
                        input.edges.extend(self.find_output(name).map(Id::Index))
                    }
                }
            }
            input
        };
        self.inputs.iter().map(define).collect()
    }

    /// Returns the own values for the definition of a network without edges.
    pub(in crate::network) fn own_values(&self) -> Vec<OwnValue> {
        let dependents = self.inputs.dependents.iter().filter(|_| !self.has_edges());
        let own_values = dependents.filter_map(|(place, dependent)| match *place {
            Place::B(row) => Some(OwnValue { row, col: None, value: dependent.own }),
            Place::Entry(row, col) => Some(OwnValue { row, col: Some(col), value: dependent.own }),
            Place::Edge(_) => None,
        });
        own_values.filter(|own| own.value != 0.0).collect()
    }
}

fn read(storage: &Storage, place: &Place) -> f64 {
    match *place {
        Place::B(row) => storage.b()[row as usize],
        Place::Entry(row, col) => storage.get(row as usize, col as usize).unwrap_or(0.0),
        Place::Edge(_) => unreachable!("the system has no edges"),
    }
}

fn write(storage: &mut Storage, place: &Place, value: f64) {
    match *place {
        Place::B(row) => storage.b_mut()[row as usize] = value,
        Place::Entry(row, col) => _ = storage.set(row as usize, col as usize, value),
        Place::Edge(_) => unreachable!("the system has no edges"),
    }
}
