//! How requests refer to unknowns, edges and outputs: by index, or by label or name.

use std::borrow::Cow;
use std::fmt;

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::Deserialize;
use serde::de::{DeserializeSeed, Deserializer, SeqAccess, Visitor};
use weir_solver::Network;

/// A label, or the name of an edge or output.
#[derive(Debug, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct Name(#[schemars(length(min = 1, max = Network::MAX_NAME_BYTES))] pub String);

/// An index or a name.
#[derive(Debug, Deserialize)]
#[serde(transparent)]
pub struct Id(pub weir_solver::Id);

impl JsonSchema for Id {
    fn schema_name() -> Cow<'static, str> {
        "Id".into()
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        let choices = [generator.subschema_for::<u32>(), generator.subschema_for::<Name>()];
        json_schema!({ "description": "A zero-based index, or a label or name.", "anyOf": choices })
    }
}

/// An [`Id`], or the labels of the two ends of an edge.
#[derive(Debug, Deserialize)]
#[serde(transparent)]
pub struct EdgeId(pub weir_solver::Id);

impl JsonSchema for EdgeId {
    fn schema_name() -> Cow<'static, str> {
        "EdgeId".into()
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        let choices = [generator.subschema_for::<Id>(), generator.subschema_for::<[Name; 2]>()];
        let description = "An index or a name, or the labels of the two ends of an edge.";
        json_schema!({ "description": description, "anyOf": choices })
    }
}

/// Converts IDs to those of the solver.
pub(crate) fn solver_ids(ids: Vec<Id>) -> Vec<weir_solver::Id> {
    ids.into_iter().map(|Id(id)| id).collect()
}

// An array of IDs. Its leading indices take 4 bytes each.
#[derive(Debug, Default, JsonSchema)]
#[schemars(inline, with = "Vec<Id>")]
pub struct Ids {
    indices: Vec<u32>,
    rest: Vec<weir_solver::Id>,
}

impl Ids {
    pub fn count(&self) -> usize {
        self.indices.len() + self.rest.len()
    }

    /// Returns the IDs if all are indices.
    pub(crate) fn as_indices(&self) -> Option<&[u32]> {
        self.rest.is_empty().then_some(&self.indices)
    }

    pub(crate) fn into_ids(self) -> impl Iterator<Item = weir_solver::Id> {
        self.indices.into_iter().map(|index| (index as usize).into()).chain(self.rest)
    }
}

impl From<Vec<u32>> for Ids {
    fn from(indices: Vec<u32>) -> Self {
        Self { indices, rest: vec![] }
    }
}

impl From<Vec<String>> for Ids {
    fn from(labels: Vec<String>) -> Self {
        Self { indices: vec![], rest: labels.into_iter().map(Into::into).collect() }
    }
}

impl<'de> Deserialize<'de> for Ids {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_seq(Self::default())
    }
}

impl<'de> Visitor<'de> for Ids {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an array of indices or labels")
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut items: A) -> Result<Self, A::Error> {
        self.indices.reserve_exact(items.size_hint().unwrap_or(0));
        while items.next_element_seed(NextId(&mut self))?.is_some() {}
        Ok(self)
    }
}

/// Appends an item to [`Ids`].
struct NextId<'a>(&'a mut Ids);

impl<'de> DeserializeSeed<'de> for NextId<'_> {
    type Value = ();

    #[inline]
    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl Visitor<'_> for NextId<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an index or a label")
    }

    #[inline]
    fn visit_u64<E>(self, index: u64) -> Result<(), E> {
        if self.0.rest.is_empty() {
            self.0.indices.push(index as u32);
        } else {
            self.0.rest.push((index as usize).into());
        }
        Ok(())
    }

    fn visit_str<E>(self, label: &str) -> Result<(), E> {
        self.0.rest.push(label.into());
        Ok(())
    }
}

/// Returns the memory for `name` in a list, including the allocator's overhead.
pub fn name_bytes(name: &str) -> u64 {
    (size_of::<Id>() + 16 + name.len()) as u64
}

/// Parses an item of a comma-separated list. What looks like a number must be an index.
pub fn parse_id(item: &str) -> Option<weir_solver::Id> {
    if item.trim().chars().all(|symbol| symbol.is_ascii_digit() || "+-.".contains(symbol)) {
        item.trim().parse().ok().map(|index: u32| (index as usize).into())
    } else {
        (item.len() <= Network::MAX_NAME_BYTES).then(|| item.into())
    }
}
