//! Estimates the error of flows in a network with negative weights.
//!
//! The error of the flows is the flow that the residual causes. For a unit injection, every cut
//! between higher and lower potentials carries at most one unit, and its positive edges all carry
//! their share in one direction. No flow therefore exceeds 1 plus the sum of the magnitudes of the
//! flows in the negative edges.

use crate::error::Error;
use crate::factorization::Factorization;
use crate::network::edges::Edges;
use crate::types::cancel::CancelToken;
use crate::types::orientation::Orientation;

/// The negative edges are combined into this many groups, which take one block solve.
const GROUPS: usize = 8;
/// The multiples of successive edges in a group differ by this step, modulo 1.
const MULTIPLE_STEP: f64 = 0.618;

#[derive(Debug, Default)]
pub(super) struct FlowGain {
    /// For each group, its combined flow for a unit injection at each of the n nodes.
    responses: Vec<Vec<f64>>,
    /// The estimate of the largest flow for any unit injection.
    pub value: f64,
}

impl FlowGain {
    pub(crate) fn new(
        edges: &Edges,
        inverse: &Factorization,
        cancel: &CancelToken,
    ) -> Result<Self, Error> {
        let n = edges.injection.len();
        let mut gradients = vec![0.0; n * edges.negative_count().min(GROUPS)];
        let all = edges.values.iter().zip(&edges.topology.ends);
        let negative = all.filter(|(values, _)| values.weight < 0.0);
        for (index, (values, ends)) in negative.enumerate() {
            // Unequal multiples keep the equal flows of edges in series from cancelling.
            let weight = values.weight * (1.0 + (MULTIPLE_STEP * (index / GROUPS) as f64).fract());
            for (node, term) in ends.map(|end| end as usize).into_iter().zip([weight, -weight]) {
                if node < n {
                    gradients[index % GROUPS * n + node] += term;
                }
            }
        }
        let solutions = inverse.solve_with_bounds(&gradients, Orientation::Normal, cancel)?.x;
        let responses = Vec::from_iter(solutions.chunks(n).map(<[f64]>::to_vec));
        let total = |node: usize| responses.iter().map(|response| response[node].abs()).sum();
        Ok(Self { value: 1.0 + (0..n).map(total).fold(0.0, f64::max), responses })
    }

    /// Returns the estimate after a change of `A` on `unknowns`, given its `(I + Δ Z)⁻¹` by rows. The
    /// responses change most at those unknowns.
    pub(crate) fn after(&self, unknowns: &[u32], inverse: &[f64]) -> f64 {
        let change = |response: &[f64], col: usize| {
            let rows = unknowns.iter().zip(inverse.chunks(unknowns.len()));
            let new: f64 = rows.map(|(&node, row)| response[node as usize] * row[col]).sum();
            (new - response[unknowns[col] as usize]).abs()
        };
        let total = |col| self.responses.iter().map(|response| change(response, col)).sum();
        self.value + (0..unknowns.len()).map(total).fold(0.0, f64::max)
    }

    pub(crate) fn memory_bytes(&self) -> u64 {
        self.responses.iter().map(|response| size_of_val(&response[..]) as u64).sum()
    }
}
