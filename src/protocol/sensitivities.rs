//! Sensitivities on the wire: the derivatives of one output with respect to the system.

use schemars::JsonSchema;
use serde::Serialize;
use weir_solver::{CancelToken, Id, Network, Sensitivities, WhatIf};

use crate::ids::{SessionName, SystemVersion};
use crate::protocol::costs::report_missing;
use crate::protocol::json::{JsonReader, finite};
use crate::protocol::outputs::{OutputJson, read_id};
use crate::protocol::problem::{Problem, ProblemKind, decode_utf8};
use crate::protocol::what_if::{Unknown, query_problem, reject_unknown_field};

pub const DEFAULT_LARGEST: usize = 10;
/// Maximum length of each list of derivatives.
pub const MAX_LARGEST: usize = 1 << 16;

pub(super) const FIELDS: [&str; 2] = ["output", "largest"];

#[derive(Debug)]
pub struct SensitivitiesRequest {
    output: Id,
    largest: usize,
}

impl SensitivitiesRequest {
    /// Parses a JSON body.
    ///
    /// # Errors
    /// Returns a problem that lists the invalid fields by JSON pointer.
    pub fn from_json(body: &[u8]) -> Result<Self, Problem> {
        let mut reader = JsonReader::new(decode_utf8(body)?, "");
        let (mut output, mut largest) = (None, None);
        let is_object = reader.object("an object with `output`", |reader, name| {
            match name {
                "output" => output = read_id(reader)?,
                "largest" if reader.null()? => {}
                "largest" => largest = reader.integer(1..=MAX_LARGEST as u64)?,
                _ => reject_unknown_field(reader, &FIELDS)?,
            }
            Ok(())
        })?;
        reader.finish()?;
        let expected = "the name or index of an edge or output";
        report_missing(&mut reader, &[("output", is_object && output.is_none(), expected)]);
        let output = output.filter(|_| reader.errors.is_empty()).ok_or_else(|| {
            Problem::from_field_errors(ProblemKind::InvalidRequest, &reader.errors)
        })?;
        Ok(Self { output, largest: largest.map_or(DEFAULT_LARGEST, |count| count as usize) })
    }

    /// Returns an upper bound on the memory for the response, without its text.
    pub fn memory_bytes(&self, network: &Network) -> u64 {
        let order = network.order();
        let others =
            if network.has_edges() { network.edge_count() } else { order.saturating_mul(order) };
        let names = self.largest.min(order) + 2 * self.largest.min(others);
        (names * (64 + Network::MAX_NAME_BYTES)) as u64
    }

    /// Computes the response for a system that is version `system_version` of `session_id`.
    ///
    /// # Errors
    /// Fails if the output is unknown or the solver fails.
    pub fn evaluate(
        &self,
        what_if: &WhatIf,
        session_id: SessionName,
        system_version: SystemVersion,
        cancel: &CancelToken,
    ) -> Result<SensitivitiesResponse, Problem> {
        let Sensitivities { output, rhs, edges, entries } = what_if
            .sensitivities(&self.output, self.largest, cancel)
            .map_err(|error| query_problem(&error, "/output"))?;
        let unknown = |index| Unknown::new(index, what_if.network().labels());
        let rhs = rhs
            .into_iter()
            .map(|it| RhsSensitivity { unknown: unknown(it.index), derivative: it.derivative });
        let edges = edges
            .into_iter()
            .map(|it| EdgeSensitivity { edge: it.name, derivative: it.derivative });
        let entries = entries.into_iter().map(|it| EntrySensitivity {
            row: unknown(it.row),
            col: unknown(it.col),
            derivative: it.derivative,
        });
        Ok(SensitivitiesResponse {
            session_id,
            system_version,
            output: output.into(),
            rhs: rhs.collect(),
            edges: edges.collect(),
            entries: entries.collect(),
        })
    }
}

/// The derivatives of one output. Each list has those of the largest magnitude, largest first.
#[derive(Serialize, JsonSchema)]
pub struct SensitivitiesResponse {
    pub session_id: SessionName,
    pub system_version: SystemVersion,
    pub output: OutputJson,
    pub rhs: Vec<RhsSensitivity>,
    pub edges: Vec<EdgeSensitivity>,
    /// Empty for a system that is built from edges.
    pub entries: Vec<EntrySensitivity>,
}

/// The derivative with respect to one entry of `b`, or to one injection.
#[derive(Serialize, JsonSchema)]
pub struct RhsSensitivity {
    pub unknown: Unknown,
    #[serde(serialize_with = "finite")]
    pub derivative: f64,
}

/// The derivative with respect to `t`, if the weight and offset of an edge are scaled by `1 + t`.
#[derive(Serialize, JsonSchema)]
pub struct EdgeSensitivity {
    pub edge: String,
    #[serde(serialize_with = "finite")]
    pub derivative: f64,
}

/// The derivative with respect to one stored entry of `A`.
#[derive(Serialize, JsonSchema)]
pub struct EntrySensitivity {
    pub row: Unknown,
    pub col: Unknown,
    #[serde(serialize_with = "finite")]
    pub derivative: f64,
}
