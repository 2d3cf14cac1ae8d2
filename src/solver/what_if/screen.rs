//! [`Screen`]: which outputs of a case need to be compared with their limits.
//!
//! Most flows of a case stay far from their limits. Each edge therefore gets a *quiet range*, inside
//! which its flow is neither reported nor relieves a violation. The pass that measures the residual of a
//! case lists the *suspects*, which are the edges whose flows leave their ranges. The other flows need
//! not be examined.
//!
//! The ranges are fixed before any case is solved, so they leave a margin for the error of its flows. If
//! a case has larger errors than that, all of its outputs are examined.

use super::base::Base;
use super::baseline::{Baseline, Interval};
use crate::network::outputs::{Errors, Reading};

/// The quiet ranges allow for errors up to this multiple of those of the base case. The value affects
/// only the speed: with a larger one, more flows are suspects, and with a smaller one, more cases are
/// examined in full.
const MAX_ERROR_GROWTH: f64 = 256.0;

/// The margin of a quiet range, as a multiple of the largest error bound of the flow.
const SAFETY_FACTOR: f64 = 2.0;

#[derive(Debug)]
pub(super) struct Screen {
    /// `[low, high]` for each edge, which is the form that callers of
    /// [`flows_outside`](super::WhatIf::flows_outside) use for their ranges.
    pub quiet_ranges: Vec<[f64; 2]>,
    /// The error of a flow that the ranges allow for.
    max_flow_error: f64,
    /// The error of an entry of `x` that the ranges allow for.
    max_x_error: f64,
}

impl Screen {
    pub(super) fn new(base: &Base, baseline: &Baseline) -> Self {
        let max_flow_error = MAX_ERROR_GROWTH * base.residual.bound;
        let max_x_error = MAX_ERROR_GROWTH * base.read(|reading| reading.errors.x);

        let mut quiet_ranges = Vec::with_capacity(base.network.edge_count());
        if let Some(edges) = &base.network.edges {
            for (edge, values) in edges.values.iter().enumerate() {
                // The error bound of a flow is either that for all flows, or follows from those of
                // `x` at both ends of the edge. The sum covers both.
                let error_from_x = 2.0 * values.weight.abs() * max_x_error;
                let margin = SAFETY_FACTOR * (max_flow_error + error_from_x);

                let Interval { low, high } = baseline.unchanged_range(edge);
                quiet_ranges.push([low + margin, high - margin]);
            }
        }

        Self { quiet_ranges, max_flow_error, max_x_error }
    }

    /// Returns whether the margins of the quiet ranges allow for the `errors` of a case. If not, its
    /// list of suspects may be incomplete.
    pub(super) fn covers(&self, errors: Errors) -> bool {
        match errors.flow {
            Some(proven_bound) => proven_bound <= self.max_flow_error,
            // A flow then has the smaller of two estimated bounds, so either one suffices.
            None => errors.x <= self.max_x_error || errors.estimated_flow <= self.max_flow_error,
        }
    }
}

/// Returns the outputs of a `case` that must be examined, in ascending order.
///
/// Those are the `suspects`, the outputs whose edges or limits the case edits, and the outputs that are
/// not flows. If there is no list of suspects, they are all outputs.
pub(super) fn candidates(suspects: Option<&[usize]>, case: &Reading) -> Vec<usize> {
    let Reading { network, changes, .. } = case;
    let Some(suspects) = suspects else { return Vec::from_iter(0..network.output_count()) };

    let edited_edges = changes.edges.iter().map(|&(edge, _)| edge as usize);
    let edited_limits = changes.limits.iter().map(|&(output, _)| output as usize);
    let other_outputs = network.edge_count()..network.output_count();
    let unscreened = edited_edges.chain(edited_limits).chain(other_outputs);

    let mut outputs = Vec::from_iter(suspects.iter().copied().chain(unscreened));
    outputs.sort();
    outputs.dedup();
    outputs
}
