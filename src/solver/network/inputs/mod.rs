//! [`Inputs`]: the inputs of a network, and the values of the system that depend on them.
//!
//! The solver sees only the combined values. Each is computed again from its own value and its inputs
//! whenever one of them changes, so it does not depend on their history. `changes.rs` does that for an
//! update, and `system.rs` for a whole system.

mod changes;
mod system;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

pub(crate) use changes::InputChanges;

use super::{Network, check_value, names};
use crate::sparse::kernel::error_free::AccurateSum;
use crate::types::input::{BYTES_PER_INPUT, BYTES_PER_INPUT_TERM};
use crate::types::network::NetworkError;

/// A value of the system that can depend on inputs.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Place {
    B(u32),
    Entry(u32, u32),
    /// The weight of an edge. Unlike its index, the name of an edge is permanent.
    Edge(Arc<str>),
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Declared {
    pub value: f64,
    pub is_binary: bool,
    pub expected: Option<f64>,
    pub min_reporters: Option<u16>,
    /// Distinct places in ascending order, each with its coefficient. That of an edge is 1.
    pub terms: Arc<[(Place, f64)]>,
}

impl Declared {
    /// Checks that `value` is valid for this input, which has the `name`.
    fn check(&self, name: &str, value: f64) -> Result<f64, NetworkError> {
        if self.is_binary && value != 0.0 && value != 1.0 {
            let expected = "0 (off, open) or 1 (on, closed)";
            return Err(NetworkError::new(expected, format!("{value} for `{name}`")));
        }
        check_value(value).map_err(|error| NetworkError {
            found: format!("{} for `{name}`", error.found),
            ..error
        })
    }

    fn is_unexpected(&self) -> bool {
        self.expected.is_some_and(|expected| expected != self.value)
    }

    fn memory_bytes(&self) -> usize {
        let edge_names = self.terms.iter().map(|(place, _)| match place {
            Place::Edge(name) => name.len(),
            Place::B(_) | Place::Entry(..) => 0,
        });
        BYTES_PER_INPUT + BYTES_PER_INPUT_TERM * self.terms.len() + edge_names.sum::<usize>()
    }
}

/// What makes up the value at one place.
#[derive(Debug, Clone, PartialEq)]
struct Dependent {
    own: f64,
    /// `coefficient · value` for each input, in the order of their names.
    parts: Vec<(Arc<str>, f64)>,
}

impl Dependent {
    fn combined(&self, place: &Place) -> f64 {
        let parts = self.parts.iter().map(|(_, part)| *part);
        match place {
            // The other factors may overflow before they meet the 0.
            Place::Edge(_) if parts.clone().any(|factor| factor == 0.0) => 0.0,
            Place::Edge(_) => parts.fold(self.own, |weight, factor| weight * factor),
            Place::B(_) | Place::Entry(..) => {
                let mut sum = AccurateSum::default();
                sum.add(self.own);
                parts.for_each(|part| sum.add(part));
                sum.value()
            }
        }
    }
}

#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Inputs {
    declared: BTreeMap<Arc<str>, Declared>,
    /// Each has at least one part.
    dependents: BTreeMap<Place, Dependent>,
    /// The inputs that differ from their expected values.
    unexpected: BTreeSet<Arc<str>>,
    bytes: usize,
}

impl Inputs {
    pub(crate) fn is_empty(&self) -> bool {
        self.declared.is_empty()
    }

    /// Iterates over the inputs in the order of their names.
    pub(crate) fn iter(&self) -> impl ExactSizeIterator<Item = (&str, &Declared)> {
        self.declared.iter().map(|(name, declared)| (&**name, declared))
    }

    pub(crate) fn get(&self, name: &str) -> Option<&Declared> {
        self.declared.get(name)
    }

    /// Returns the own value at `place`, if it depends on an input.
    pub(crate) fn own(&self, place: &Place) -> Option<f64> {
        self.dependents.get(place).map(|dependent| dependent.own)
    }

    /// Returns the derivative of the weight of `edge` with respect to the input `name`, which scales it.
    pub(crate) fn weight_derivative(&self, edge: &Place, name: &str) -> f64 {
        let Dependent { own, parts } = &self.dependents[edge];
        let others = parts.iter().filter(|(input, _)| &**input != name);
        others.fold(*own, |weight, (_, factor)| weight * factor)
    }

    pub(super) fn memory_bytes(&self) -> u64 {
        self.bytes as u64
    }

    pub(super) fn commit(&mut self, changes: InputChanges) {
        for (name, new) in changes.declared {
            if new.as_ref().is_some_and(Declared::is_unexpected) {
                self.unexpected.insert(Arc::clone(&name));
            } else {
                self.unexpected.remove(&name);
            }

            let bytes = |declared: &Declared| name.len() + declared.memory_bytes();
            self.bytes += new.as_ref().map_or(0, bytes);
            let old = match new {
                Some(declared) => self.declared.insert(Arc::clone(&name), declared),
                None => self.declared.remove(&name),
            };
            self.bytes -= old.as_ref().map_or(0, bytes);
        }

        for (place, dependent) in changes.dependents {
            if dependent.parts.is_empty() {
                self.dependents.remove(&place);
            } else {
                self.dependents.insert(place, dependent);
            }
        }
    }

    fn unknown_name(&self, name: &str) -> NetworkError {
        let after = self.declared.range::<str, _>((Bound::Included(name), Bound::Unbounded));
        let before = self.declared.range::<str, _>((Bound::Unbounded, Bound::Excluded(name)));
        let neighbors = names::alternate(after, before.rev()).map(|(known, _)| &**known);
        names::unknown_name(name, "the name of an input", self.declared.len(), [neighbors])
    }
}

impl Network {
    /// Returns the value of an input. O(log inputs).
    ///
    /// # Errors
    /// Fails if there is no such input.
    pub fn input(&self, name: &str) -> Result<f64, NetworkError> {
        let declared = self.inputs.declared.get(name);
        declared.map(|declared| declared.value).ok_or_else(|| self.inputs.unknown_name(name))
    }

    /// Checks that an input exists, and that `value` is valid for it. Returns the largest magnitude
    /// of what the value would add to an entry, or make of an own weight. O(terms · log inputs).
    ///
    /// # Errors
    /// Says which of the two fails.
    pub fn check_input(&self, name: &str, value: f64) -> Result<f64, NetworkError> {
        let declared =
            self.inputs.declared.get(name).ok_or_else(|| self.inputs.unknown_name(name))?;
        declared.check(name, value)?;

        let factors = declared.terms.iter().map(|(place, coefficient)| match place {
            Place::B(_) | Place::Entry(..) => coefficient.abs(),
            Place::Edge(_) => self.inputs.dependents[place].own.abs(),
        });
        Ok(value.abs() * factors.fold(0.0, f64::max))
    }

    /// Iterates over the names and values of the inputs, in the order of their names.
    pub fn inputs(&self) -> impl ExactSizeIterator<Item = (&str, f64)> {
        self.inputs.iter().map(|(name, declared)| (name, declared.value))
    }

    /// Iterates over the inputs that have [`min_reporters`](crate::Input::min_reporters).
    pub fn input_quorums(&self) -> impl Iterator<Item = (&str, u16)> {
        self.inputs.iter().filter_map(|(name, declared)| Some((name, declared.min_reporters?)))
    }

    /// Returns the inputs that differ from their [`expected`](crate::Input::expected) values. While
    /// there are any, the system may not describe what it models. O(1).
    pub fn unexpected_inputs(&self) -> &BTreeSet<Arc<str>> {
        &self.inputs.unexpected
    }

    /// Returns whether the system has any inputs.
    pub fn has_inputs(&self) -> bool {
        !self.inputs.is_empty()
    }
}
