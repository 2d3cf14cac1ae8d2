//! Sensitivities on the wire: the derivatives of one output with respect to the system.

use schemars::JsonSchema;
use serde::Serialize;
use weir_solver::{CancelToken, Id, Network, Sensitivities, WhatIf};

use crate::ids::{SessionName, SystemVersion};
use crate::protocol::fields::{reject_unknown_field, report_missing};
use crate::protocol::json::JsonReader;
use crate::protocol::outputs::read_edge_id;
use crate::protocol::problem::{Problem, ProblemKind, decode_utf8};
use crate::protocol::what_if::query_problem;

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
                "output" => output = read_edge_id(reader)?,
                "largest" if reader.null()? => {}
                "largest" => largest = reader.integer(1..=MAX_LARGEST as u64)?,
                _ => reject_unknown_field(reader, name, &FIELDS)?,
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
        let sensitivities = what_if
            .sensitivities(&self.output, self.largest, cancel)
            .map_err(|error| query_problem(&error, "/output"))?;
        Ok(SensitivitiesResponse { session_id, system_version, sensitivities })
    }
}

/// The derivatives of one output. Each list has those of the largest magnitude, largest first.
#[derive(Serialize, JsonSchema)]
pub struct SensitivitiesResponse {
    pub session_id: SessionName,
    pub system_version: SystemVersion,
    #[serde(flatten)]
    pub sensitivities: Sensitivities,
}
