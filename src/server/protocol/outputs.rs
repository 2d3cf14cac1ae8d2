//! The values of outputs on the wire, and the reading of IDs: an index, or a label or name.

use schemars::JsonSchema;
use serde::Serialize;
use weir_solver::{Id, Network, OutputValue};

use crate::ids::{SessionName, SystemVersion};
use crate::protocol::json::{JsonReader, SyntaxError, ValueKind};

/// Memory for the value of one output, apart from the text of its name.
pub const BYTES_PER_OUTPUT: u64 = size_of::<OutputValue>() as u64;

/// The values of a session's outputs at one version.
#[derive(Serialize, JsonSchema)]
pub struct OutputsResponse {
    pub session_id: SessionName,
    pub system_version: SystemVersion,
    /// Whether `x` meets the tolerance at `system_version`. The error bounds hold in either case.
    pub converged: bool,
    /// In the order of `names`; without it, the edges and then the other outputs.
    pub outputs: Vec<OutputValue>,
}

/// Reads a number as an index, or a string as a label or name. If the value is invalid, records a
/// field error and returns `None`.
pub fn read_id(reader: &mut JsonReader<'_>) -> Result<Option<Id>, SyntaxError> {
    Ok(match reader.peek()? {
        ValueKind::String => read_name(reader)?.map(Id::Name),
        ValueKind::Number => reader.integer(0..=u32::MAX.into())?.map(|it| Id::Index(it as usize)),
        _ => reader.type_mismatch("an index or a name").map(|()| None)?,
    })
}

/// Returns the memory for `name` in a list, including the allocator's overhead.
pub fn name_bytes(name: &str) -> u64 {
    (size_of::<Id>() + 16 + name.len()) as u64
}

/// Parses an item of a comma-separated list. What looks like a number must be an index.
pub fn parse_id(item: &str) -> Option<Id> {
    match item.trim().chars().all(|c| c.is_ascii_digit() || "+-.".contains(c)) {
        true => item.trim().parse().ok().map(|index: u32| Id::Index(index as usize)),
        false => (item.len() <= Network::MAX_NAME_BYTES).then(|| item.into()),
    }
}

/// Works like [`read_id`], and also accepts the labels of the two ends of an edge.
pub fn read_edge_id(reader: &mut JsonReader<'_>) -> Result<Option<Id>, SyntaxError> {
    if reader.peek()? != ValueKind::Array {
        return read_id(reader);
    }
    let ends =
        reader.items(|reader| Ok(read_name(reader)?.unwrap_or_default()))?.unwrap_or_default();
    if ends.len() != 2 {
        reader.push_error("the labels of two ends", format!("length {}", ends.len()));
    }
    Ok(ends.try_into().ok().map(Id::Pair))
}

/// Reads a label, or the name of an edge or output.
pub fn read_name(reader: &mut JsonReader<'_>) -> Result<Option<String>, SyntaxError> {
    let Some(name) = reader.string("a name")? else { return Ok(None) };
    if (1..=Network::MAX_NAME_BYTES).contains(&name.len()) {
        return Ok(Some(name.into_owned()));
    }
    let expected = format!("a name of 1 to {} bytes", Network::MAX_NAME_BYTES);
    reader.push_error(expected, format!("{} bytes", name.len()));
    Ok(None)
}

/// An array of IDs, which is stored compactly if it has only indices. At most one list is not empty.
#[derive(Debug, Default)]
pub struct Ids {
    indices: Vec<u32>,
    mixed: Vec<Id>,
}

impl Ids {
    /// Reads an array of IDs. Each invalid item is recorded as a field error and read as index 0.
    /// Returns `None` if the value is not an array.
    pub fn read(reader: &mut JsonReader<'_>) -> Result<Option<Self>, SyntaxError> {
        if !reader.is_array_with_string() {
            return Ok(reader.indices()?.map(Self::from));
        }
        let read_item = |reader: &mut JsonReader<'_>| Ok(read_id(reader)?.unwrap_or(Id::Index(0)));
        Ok(reader.items(read_item)?.map(|mixed| Self { mixed, indices: vec![] }))
    }

    pub fn count(&self) -> usize {
        self.indices.len() + self.mixed.len()
    }

    pub fn into_ids(self) -> impl Iterator<Item = Id> {
        self.indices.into_iter().map(|index| Id::Index(index as usize)).chain(self.mixed)
    }
}

impl From<Vec<u32>> for Ids {
    fn from(indices: Vec<u32>) -> Self {
        Self { indices, mixed: vec![] }
    }
}

impl From<Vec<String>> for Ids {
    fn from(labels: Vec<String>) -> Self {
        Self { indices: vec![], mixed: labels.into_iter().map(Id::Name).collect() }
    }
}
