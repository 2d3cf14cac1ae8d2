//! The bytes from which digests of requests and updates are computed.
//!
//! Stores and backups contain such digests, so the bytes of an existing request must never change.
//! They are therefore written field by field, and follow neither the layout of a type nor a stored
//! format. Every implementation of [`Digested`] destructures its type, so that a new field does not
//! compile until it is either hashed or left out on purpose.
//!
//! The fields that format 16 had are hashed in a fixed order. A later one is appended with
//! [`DigestInput::add_tagged`], which adds nothing for the value that earlier requests implied.

use std::time::Duration;

use weir_solver::advanced::{Coordinate, InputEdits, OutputEdit, OwnValue, StructureEdits};
use weir_solver::{
    Edge, Ground, Id, Input, Limits, Network, NetworkDefinition, NetworkEdits, Output,
};

/// The input of a digest, which grows by one field at a time.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct DigestInput(Vec<u8>);

/// A value that can be part of a digest.
pub trait Digested {
    fn write(&self, input: &mut DigestInput);
}

impl DigestInput {
    /// Appends a field that is identified by its position.
    pub fn add(&mut self, value: impl Digested) -> &mut Self {
        value.write(self);
        self
    }

    /// Appends a field that is identified by `tag`, unless it is `None`.
    pub fn add_tagged(&mut self, tag: &str, value: Option<impl Digested>) -> &mut Self {
        match value {
            Some(value) => self.add(tag).add(value),
            None => self,
        }
    }

    /// Appends `bytes` without their length.
    pub fn add_bytes(&mut self, bytes: &[u8]) -> &mut Self {
        self.0.extend_from_slice(bytes);
        self
    }

    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }
}

/// Writes integers in LEB128: seven bits per byte, the lowest first.
macro_rules! digested_integers {
    ($($integer:ty),*) => {$(
        impl Digested for $integer {
            fn write(&self, input: &mut DigestInput) {
                let mut rest = *self;
                while rest >= 0x80 {
                    input.0.push(rest as u8 | 0x80);
                    rest >>= 7;
                }
                input.0.push(rest as u8);
            }
        }
    )*};
}

digested_integers!(u32, u64, u128, usize);

impl Digested for bool {
    fn write(&self, input: &mut DigestInput) {
        input.0.push(u8::from(*self));
    }
}

impl Digested for f64 {
    fn write(&self, input: &mut DigestInput) {
        input.add_bytes(&self.to_le_bytes());
    }
}

impl Digested for str {
    fn write(&self, input: &mut DigestInput) {
        input.add(self.len()).add_bytes(self.as_bytes());
    }
}

impl Digested for String {
    fn write(&self, input: &mut DigestInput) {
        input.add(self.as_str());
    }
}

impl Digested for Duration {
    fn write(&self, input: &mut DigestInput) {
        input.add(self.as_secs()).add(self.subsec_nanos());
    }
}

impl<T: Digested + ?Sized> Digested for &T {
    fn write(&self, input: &mut DigestInput) {
        (**self).write(input);
    }
}

impl<T: Digested> Digested for Option<T> {
    fn write(&self, input: &mut DigestInput) {
        input.add(self.is_some());
        if let Some(value) = self {
            input.add(value);
        }
    }
}

impl<T: Digested> Digested for [T] {
    fn write(&self, input: &mut DigestInput) {
        input.add(self.len());
        for item in self {
            item.write(input);
        }
    }
}

impl<T: Digested> Digested for Vec<T> {
    fn write(&self, input: &mut DigestInput) {
        input.add(self.as_slice());
    }
}

impl<A: Digested, B: Digested> Digested for (A, B) {
    fn write(&self, input: &mut DigestInput) {
        input.add(&self.0).add(&self.1);
    }
}

impl<A: Digested, B: Digested, C: Digested> Digested for (A, B, C) {
    fn write(&self, input: &mut DigestInput) {
        input.add(&self.0).add(&self.1).add(&self.2);
    }
}

impl Digested for Network {
    fn write(&self, input: &mut DigestInput) {
        let NetworkDefinition { order, labels, edges, b, ground, outputs, inputs, own_values } =
            self.definition();
        input.add(order).add(labels).add(edges).add(b).add(ground).add(outputs);
        input.add_tagged("inputs", (!inputs.is_empty()).then_some((inputs, own_values)));
    }
}

impl Digested for NetworkEdits {
    fn write(&self, input: &mut DigestInput) {
        let Self { labels, edges, outputs, structure, shifts, inputs } = self;
        let StructureEdits { remove_edges, remove_nodes, add_nodes, ground, add_edges } = structure;
        input.add(labels).add(edges).add(outputs);
        input.add(remove_edges).add(remove_nodes).add(add_nodes).add(ground).add(add_edges);
        if !shifts.is_empty() {
            input.add(shifts);
        }
        // A retry may have a later timestamp.
        let InputEdits { remove, add, set, time: _ } = inputs;
        input.add_tagged("inputs", (!inputs.is_empty()).then_some((remove, add, set)));
    }
}

impl Digested for Input {
    fn write(&self, input: &mut DigestInput) {
        let Self { name, value, b, entries, edges, binary, expected, min_reporters } = self;
        input.add(name).add(value).add(b).add(entries).add(edges);
        input.add(binary).add(min_reporters.map(u32::from));
        input.add_tagged("expected", *expected);
    }
}

impl Digested for OwnValue {
    fn write(&self, input: &mut DigestInput) {
        let Self { row, col, value } = self;
        input.add(row).add(col).add(value);
    }
}

impl Digested for Id {
    fn write(&self, input: &mut DigestInput) {
        match self {
            Self::Index(index) => input.add(0_u32).add(index),
            Self::Name(name) => input.add(1_u32).add(name),
            Self::Pair(ends) => input.add(2_u32).add(&ends[0]).add(&ends[1]),
        };
    }
}

impl Digested for Coordinate {
    fn write(&self, input: &mut DigestInput) {
        input.add(match self {
            Self::B => 0_u32,
            Self::Row => 1,
            Self::Col => 2,
        });
    }
}

impl Digested for OutputEdit {
    fn write(&self, input: &mut DigestInput) {
        match self {
            Self::Replace(outputs) => input.add(0_u32).add(outputs),
            Self::Limits(output, limits) => input.add(1_u32).add(output).add(limits),
        };
    }
}

impl Digested for Edge {
    fn write(&self, input: &mut DigestInput) {
        let Self { name, from, to, weight, shift, offset, limits } = self;
        input.add(name).add(from).add(to).add(weight).add(shift).add(offset).add(limits);
    }
}

impl Digested for Output {
    fn write(&self, input: &mut DigestInput) {
        let Self { name, terms, offset, limits } = self;
        input.add(name).add(terms).add(offset).add(limits);
    }
}

impl Digested for Ground {
    fn write(&self, input: &mut DigestInput) {
        let Self { node, potential } = self;
        input.add(node).add(potential);
    }
}

impl Digested for Limits {
    fn write(&self, input: &mut DigestInput) {
        let Self { min, max } = self;
        input.add(min).add(max);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tagged_field_adds_its_tag_and_value_only_if_it_is_set() {
        let mut input = DigestInput::default();
        input.add(300_u32).add_tagged("unset", None::<bool>).add_tagged("on", Some(true));
        assert_eq!(input.as_bytes(), b"\xac\x02\x02on\x01");
    }
}
