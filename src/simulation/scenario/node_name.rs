//! References to nodes in scenario files: an index such as `1`, or the name `node-1` that traces use.

use std::borrow::Cow;
use std::fmt;

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::de::{Deserializer, Error, Unexpected, Visitor};

/// The schema of a reference to a node, and the visitor that reads one.
pub(crate) struct NodeName;

/// Reads the index of a node, into a `u16` or an `Option<u16>`.
pub(crate) fn deserialize<'de, D: Deserializer<'de>, T: From<u16>>(
    input: D,
) -> Result<T, D::Error> {
    input.deserialize_any(NodeName).map(T::from)
}

impl Visitor<'_> for NodeName {
    type Value = u16;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a node, such as `node-1` or `1`")
    }

    fn visit_u64<E: Error>(self, index: u64) -> Result<u16, E> {
        u16::try_from(index).map_err(|_| E::invalid_value(Unexpected::Unsigned(index), &self))
    }

    fn visit_i64<E: Error>(self, index: i64) -> Result<u16, E> {
        u16::try_from(index).map_err(|_| E::invalid_value(Unexpected::Signed(index), &self))
    }

    fn visit_str<E: Error>(self, name: &str) -> Result<u16, E> {
        let index = name.strip_prefix("node-").and_then(|index| index.parse().ok());
        index.ok_or_else(|| E::invalid_value(Unexpected::Str(name), &self))
    }
}

impl JsonSchema for NodeName {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> Cow<'static, str> {
        "Node".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({
            "title": "node",
            "type": ["integer", "string"],
            "minimum": 0,
            "pattern": "^node-[0-9]+$",
        })
    }
}
