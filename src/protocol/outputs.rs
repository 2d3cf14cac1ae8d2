//! The values of outputs on the wire, and the reading of IDs: an index, or a label or name.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use weir_solver::{BoundKind, Id, LimitState, Network, OutputValue};

use crate::ids::{SessionName, SystemVersion};
use crate::protocol::json::{JsonReader, SyntaxError, ValueKind, finite};

/// Memory for the value of one output, apart from the text of its name.
pub const BYTES_PER_OUTPUT: u64 = size_of::<OutputJson>() as u64;

/// The value of an output, such as the flow on an edge, with its error bound and limits.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "OutputValue")]
pub struct OutputJson {
    pub name: String,
    /// `null` if the output depends on an island whose injections do not balance.
    #[serde(serialize_with = "finite")]
    pub value: Option<f64>,
    /// Bound on the absolute error of `value`; `null` if there is none.
    pub error_bound: Option<f64>,
    pub error_bound_kind: BoundKind,
    pub state: LimitState,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub min: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max: Option<f64>,
    /// `value` divided by the limit on its side of 0.
    #[serde(default, skip_serializing_if = "Option::is_none", serialize_with = "finite")]
    pub loading: Option<f64>,
    /// In a what-if case: the value without the case.
    #[serde(default, skip_serializing_if = "Option::is_none", serialize_with = "finite")]
    pub base: Option<f64>,
}

impl From<OutputValue> for OutputJson {
    fn from(output: OutputValue) -> Self {
        let loading = output.loading();
        let OutputValue { name, value, error_bound, error_bound_kind, limits, state, base, .. } =
            output;
        let error_bound = error_bound.is_finite().then_some(error_bound);
        let (min, max) = (limits.min, limits.max);
        Self { name, value, error_bound, error_bound_kind, state, min, max, loading, base }
    }
}

/// The values of a session's outputs at one version.
#[derive(Serialize, JsonSchema)]
pub struct OutputsResponse {
    pub session_id: SessionName,
    pub system_version: SystemVersion,
    /// Whether `x` meets the tolerance at `system_version`. The error bounds hold in either case.
    pub converged: bool,
    /// In the order of `names`; without it, the edges and then the other outputs.
    pub outputs: Vec<OutputJson>,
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
            return Self::read_indices(reader);
        }
        let read_item = |reader: &mut JsonReader<'_>| Ok(read_id(reader)?.unwrap_or(Id::Index(0)));
        Ok(reader.items(read_item)?.map(|mixed| Self { mixed, indices: vec![] }))
    }

    /// Reads an array that may hold only indices.
    pub fn read_indices(reader: &mut JsonReader<'_>) -> Result<Option<Self>, SyntaxError> {
        Ok(reader.indices()?.map(|indices| Self { indices, mixed: vec![] }))
    }

    pub fn count(&self) -> usize {
        self.indices.len() + self.mixed.len()
    }

    pub fn into_ids(self) -> impl Iterator<Item = Id> {
        self.indices.into_iter().map(|index| Id::Index(index as usize)).chain(self.mixed)
    }

    /// Returns the array that [`read_indices`](Self::read_indices) read.
    pub fn into_indices(self) -> Vec<u32> {
        self.indices
    }
}
