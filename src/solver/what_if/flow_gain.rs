//! Estimates the error of flows in a network with negative weights.
//!
//! The error of the flows is the flow that the residual causes. For a unit injection, every cut
//! between higher and lower potentials carries at most one unit, and its positive edges all carry
//! their share in one direction. No flow therefore exceeds 1 plus the sum of the magnitudes of the
//! flows in the negative edges.
//!
//! That sum is estimated for an injection at every node at once. The negative edges are combined into a
//! few groups, and the *combined flow* of a group is a linear function `cᵀ x`. Because `A` is symmetric,
//! entry k of the *response* `A⁻¹ c` is that flow for a unit injection at node k.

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
        factorization: &Factorization,
        cancel: &CancelToken,
    ) -> Result<Self, Error> {
        let n = edges.injection.len();
        let coefficients = group_coefficients(edges);
        let solved = factorization.solve_with_bounds(&coefficients, Orientation::Normal, cancel)?;
        let responses = Vec::from_iter(solved.x.chunks(n).map(<[f64]>::to_vec));

        let total_flow =
            |node: usize| responses.iter().map(|response| response[node].abs()).sum::<f64>();
        let largest_flow = (0..n).map(total_flow).fold(0.0, f64::max);
        Ok(Self { value: 1.0 + largest_flow, responses })
    }

    /// Returns the estimate after a change of `A` on `unknowns`. `inverse_capacitance` is the
    /// `(I + Δ Z)⁻¹` of its [compensation](super::compensation), by rows.
    ///
    /// The responses change most at those unknowns, so only they are examined.
    pub(crate) fn after(&self, unknowns: &[u32], inverse_capacitance: &[f64]) -> f64 {
        // The change of one response at `unknowns[col]`.
        let change = |response: &[f64], col: usize| {
            let rows = unknowns.iter().zip(inverse_capacitance.chunks(unknowns.len()));
            let new: f64 = rows.map(|(&node, row)| response[node as usize] * row[col]).sum();
            let old = response[unknowns[col] as usize];
            (new - old).abs()
        };

        let total_change =
            |col: usize| self.responses.iter().map(|response| change(response, col)).sum::<f64>();
        let largest_change = (0..unknowns.len()).map(total_change).fold(0.0, f64::max);
        self.value + largest_change
    }

    pub(crate) fn memory_bytes(&self) -> u64 {
        self.responses.iter().map(|response| size_of_val(&response[..]) as u64).sum()
    }
}

/// Returns the n coefficients `c` of each group, one group after another. The negative edges are dealt
/// to the groups in turn, and each contributes its flow times a multiple from 1 to 2.
fn group_coefficients(edges: &Edges) -> Vec<f64> {
    let n = edges.injection.len();
    let mut coefficients = vec![0.0; n * edges.negative_count().min(GROUPS)];

    let all_edges = edges.values.iter().zip(&edges.topology.ends);
    let negative_edges = all_edges.filter(|(values, _)| values.weight < 0.0);
    for (index, (values, &[from, to])) in negative_edges.enumerate() {
        let group = index % GROUPS;
        let position_in_group = index / GROUPS;
        // Unequal multiples keep the equal flows of edges in series from cancelling.
        let multiple = 1.0 + (MULTIPLE_STEP * position_in_group as f64).fract();
        let weight = values.weight * multiple;

        for (node, term) in [(from as usize, weight), (to as usize, -weight)] {
            let is_ground = node >= n;
            if !is_ground {
                coefficients[group * n + node] += term;
            }
        }
    }
    coefficients
}
