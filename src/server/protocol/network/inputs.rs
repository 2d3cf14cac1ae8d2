//! Inputs on the wire: their definitions and their values.

use std::collections::BTreeMap;
use std::fmt;

use schemars::JsonSchema;
use serde::Deserialize;
use serde::de::{Deserializer, Error, MapAccess, Visitor};
use weir_policy::reports::membership::MAX_AGENTS;
use weir_solver::Network;

use crate::network::entries::SparseMatrix;
use crate::parse::Findings;
use crate::parse::limits::MAX_EDITS;
use crate::values::id::{EdgeId, Name};

/// Memory for building one term of an input. Two bytes of text can refer to an edge, and the term then
/// has a copy of that edge's name.
const BYTES_PER_TERM: usize = 384 + Network::MAX_NAME_BYTES;

/// A named number on which the system depends. Entries of `A` and `b` and weights of edges have their
/// own values, which other edits change. Inputs add to those entries, and multiply those weights.
#[derive(Debug, Deserialize, JsonSchema)]
#[schemars(extend("x-bytes-per-value" = BYTES_PER_TERM))]
pub struct Input {
    pub name: Name,
    /// Without it, an existing input keeps its value. A new one is then 1 if it has `matrix` or
    /// `edges`, and otherwise 0.
    pub value: Option<f64>,
    /// Adds the value, times a coefficient, to entries of `b`. Each is given by its label or, without
    /// labels, its index.
    pub b: Option<NamedValues>,
    /// Adds the value, times these coefficients, to entries of `A`, in a system without edges.
    pub matrix: Option<Box<SparseMatrix>>,
    /// Multiplies the weights of these edges by the value.
    #[schemars(length(max = MAX_EDITS))]
    pub edges: Option<Vec<EdgeId>>,
    /// Whether only 0 and 1 are valid, as for a breaker.
    pub binary: Option<bool>,
    /// The value for which the rest of the system was computed. At any other, the input is doubtful.
    pub expected: Option<f64>,
    /// How many active agents must report the input before it follows them. It overrides that of the
    /// session.
    #[schemars(range(min = 1, max = MAX_AGENTS))]
    pub min_reporters: Option<u32>,
}

/// A number for each of some names.
#[derive(Debug, Default, JsonSchema)]
#[schemars(inline)]
pub struct NamedValues(pub BTreeMap<String, f64>);

impl<'de> Deserialize<'de> for NamedValues {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Self::default())
    }
}

impl<'de> Visitor<'de> for NamedValues {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object with a number for each name")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut entries: A) -> Result<Self, A::Error> {
        const MAX_BYTES: usize = Network::MAX_NAME_BYTES;
        while let Some((name, value)) = entries.next_entry::<String, f64>()? {
            if !(1..=MAX_BYTES).contains(&name.len()) {
                return Err(A::Error::custom(format!("names of 1 to {MAX_BYTES} bytes")));
            }
            if self.0.contains_key(&name) {
                return Err(A::Error::custom(format!("an object with `{name}` only once")));
            }
            if self.0.len() == MAX_EDITS {
                return Err(A::Error::custom(format!("at most {MAX_EDITS} values")));
            }
            self.0.insert(name, value);
        }
        Ok(self)
    }
}

/// Converts the list of inputs in `field`.
pub(crate) fn validate_inputs(
    inputs: Vec<Input>,
    field: &str,
    findings: &mut Findings,
) -> Vec<weir_solver::Input> {
    let inputs = inputs.into_iter().enumerate().map(|(index, input)| {
        let Input { name: Name(name), value, b, matrix, edges, binary, expected, min_reporters } =
            input;
        let entries = matrix.map(|matrix| {
            matrix.check(&format!("{field}/{index}/matrix"), findings);
            let positions = matrix.rows.into_ids().zip(matrix.cols.into_ids());
            positions.zip(matrix.values.0).map(|((row, col), value)| (row, col, value)).collect()
        });
        let b = b.unwrap_or_default().0.into_iter();
        weir_solver::Input {
            name,
            value,
            b: b.map(|(row, coefficient)| (row.into(), coefficient)).collect(),
            entries: entries.unwrap_or_default(),
            edges: edges.into_iter().flatten().map(|EdgeId(edge)| edge).collect(),
            binary: binary.unwrap_or_default(),
            expected,
            min_reporters: min_reporters.map(|count| count as u16),
        }
    });
    inputs.collect()
}
