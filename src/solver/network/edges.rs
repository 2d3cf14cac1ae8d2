//! The edges of a network: the system that they define, and the flows and residual of an `x`.
//!
//! An edge carries the flow `weight · (x[from] − x[to] − shift) + offset`. The equation of a node says that
//! the flows that leave it sum to its *injection*. `A` is therefore a weighted Laplacian, and `b` is the
//! injection less the constant parts of the flows.

use std::array::from_fn;
use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::sync::Arc;

use super::Changes;
use super::islands::Islands;
use super::topology::{Link, Topology};
use crate::accuracy::rounding::{add_up, div_up, sum_slack};
use crate::sparse::csr::CsrMatrix;
use crate::sparse::kernel::error_free::AccurateSum;
use crate::sparse::kernel::vectorized;

/// The parameters of an edge's flow.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(crate) struct EdgeValues {
    pub weight: f64,
    pub offset: f64,
    /// Includes the potentials of grounded ends.
    pub shift: f64,
}

impl EdgeValues {
    #[inline(always)]
    pub(crate) fn is_in_service(self) -> bool {
        self.weight != 0.0
    }

    /// Returns the part of the flow that does not depend on `x`.
    #[inline(always)]
    pub(crate) fn active_offset(self) -> f64 {
        if self.is_in_service() { self.offset - self.weight * self.shift } else { 0.0 }
    }

    /// Returns the magnitude of the terms of the offset, for bounds on rounding errors.
    #[inline(always)]
    pub(crate) fn offset_scale(self) -> f64 {
        self.active_offset().abs() + (self.weight * self.shift).abs()
    }

    #[inline(always)]
    fn terms(self) -> FlowTerms {
        FlowTerms {
            weight: self.weight,
            offset: self.active_offset(),
            offset_scale: self.offset_scale(),
        }
    }

    #[inline(always)]
    pub(crate) fn flow(self, from: f64, to: f64) -> f64 {
        self.weight * (from - to) + self.active_offset()
    }
}

/// What a measurement reads of an edge.
#[derive(Clone, Copy)]
struct FlowTerms {
    weight: f64,
    offset: f64,
    offset_scale: f64,
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Edges {
    pub topology: Arc<Topology>,
    pub values: Vec<EdgeValues>,
    pub injection: Vec<f64>,
}

/// The size of the residual of an `x`.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Residual {
    /// The computed `‖r‖₁`.
    pub norm: f64,
    /// The sum of the magnitudes of the terms of `r`.
    pub scale: f64,
    /// A bound on the exact `‖r‖₁`. With edges, it includes the rounding error of any one flow.
    pub bound: f64,
}

impl Edges {
    pub(crate) fn ground(&self) -> u32 {
        self.injection.len() as u32
    }

    /// Returns the values of `edge` after `changes`.
    pub(crate) fn values_after(&self, changes: &Changes, edge: u32) -> EdgeValues {
        lookup(&changes.edges, edge).unwrap_or(self.values[edge as usize])
    }

    pub(crate) fn injection_after(&self, changes: &Changes, node: u32) -> f64 {
        lookup(&changes.b, node).unwrap_or(self.injection[node as usize])
    }

    pub(crate) fn negative_count(&self) -> usize {
        self.values.iter().filter(|values| values.weight < 0.0).count()
    }

    /// Returns the resistance `Σ 1/|weight|` of the best path to ground from the most remote node.
    /// Without negative weights, no entry of `A⁻¹` is larger. Dijkstra's algorithm.
    pub(crate) fn max_resistance(&self) -> f64 {
        let initial = |&is_fixed: &bool| if is_fixed { 0.0 } else { f64::INFINITY };
        let mut resistances = Vec::from_iter(self.topology.is_fixed.iter().map(initial));
        resistances[self.injection.len()] = 0.0;
        // The bits of non-negative numbers have the same order as their values.
        let mut queue = BinaryHeap::from([Reverse((0, self.ground()))]);
        while let Some(Reverse((bits, node))) = queue.pop() {
            if f64::from_bits(bits) > resistances[node as usize] {
                continue;
            }
            for &Link { neighbor, edge } in self.topology.adjacent(node) {
                let weight = self.values[edge as usize].weight.abs();
                let total = add_up(f64::from_bits(bits), div_up(1.0, weight));
                if total < resistances[neighbor as usize] {
                    resistances[neighbor as usize] = total;
                    queue.push(Reverse((total.to_bits(), neighbor)));
                }
            }
        }
        resistances.into_iter().fold(0.0, f64::max)
    }

    /// Writes row `node` of `A` after `changes` to `row`, and returns `b[node]`.
    ///
    /// Each value is summed from its edges in a fixed order. Subtracting the old weight instead
    /// would leave a remainder on the diagonal, which would hide islands. Each sum is rounded only once,
    /// however much its terms cancel, so error bounds can treat it like any other entry.
    pub(crate) fn row(&self, changes: &Changes, node: u32, row: &mut Vec<(u32, f64)>) -> f64 {
        row.clear();
        if self.topology.is_fixed[node as usize] {
            row.push((node, 1.0));
            return self.topology.potential(node).unwrap_or(0.0);
        }

        let mut diagonal = AccurateSum::default();
        let mut b = AccurateSum::default();
        b.add(self.injection_after(changes, node));
        let links = self.topology.adjacent(node);
        for parallel in links.chunk_by(|link, next| link.neighbor == next.neighbor) {
            let neighbor = parallel[0].neighbor;
            if neighbor == node {
                continue;
            }

            let mut coupling = AccurateSum::default();
            for &Link { edge, .. } in parallel {
                let values = self.values_after(changes, edge);
                diagonal.add(values.weight);
                coupling.add(-values.weight);
                if values.is_in_service() {
                    let sign =
                        if self.topology.ends[edge as usize][0] == node { -1.0 } else { 1.0 };
                    b.add(sign * values.offset);
                    b.add_product(-sign * values.weight, values.shift);
                }
            }
            if neighbor != self.ground() {
                row.push((neighbor, coupling.value()));
            }
        }

        row.insert(row.partition_point(|&(col, _)| col < node), (node, diagonal.value()));
        b.value()
    }

    /// Returns whether these edges define the system `A x = b`, up to the rounding errors of plain sums. A
    /// backup may hold such sums.
    pub(crate) fn define(&self, a: &CsrMatrix, b: &[f64]) -> bool {
        let (own_a, own_b) = self.system();
        let difference = &own_a - a;
        difference.outer_iterator().enumerate().all(|(node, differences)| {
            let links = self.topology.adjacent(node as u32);
            let values = || links.iter().map(|link| self.values[link.edge as usize]);
            let weights: f64 = values().map(|values| values.weight.abs()).sum();
            let sources =
                self.injection[node].abs() + values().map(EdgeValues::offset_scale).sum::<f64>();
            differences.data().iter().all(|value| value.abs() <= sum_slack(links.len(), weights))
                && (own_b[node] - b[node]).abs() <= sum_slack(links.len(), sources)
        })
    }

    /// Returns `A` and `b`. The entries of edges that are out of service are explicit zeros.
    pub(crate) fn system(&self) -> (CsrMatrix, Vec<f64>) {
        let n = self.injection.len();
        let unchanged = Changes::default();
        let mut row = vec![];
        let max_entries = n + 2 * self.values.len();
        let mut pointers = Vec::with_capacity(n + 1);
        let mut indices = Vec::with_capacity(max_entries);
        let mut values = Vec::with_capacity(max_entries);
        let mut b = Vec::with_capacity(n);

        pointers.push(0);
        for node in 0..n as u32 {
            b.push(self.row(&unchanged, node, &mut row));
            indices.extend(row.iter().map(|&(col, _)| col));
            values.extend(row.iter().map(|&(_, value)| value));
            pointers.push(indices.len() as u32);
        }
        // Parallel and grounded edges have fewer entries.
        indices.shrink_to_fit();
        values.shrink_to_fit();
        (CsrMatrix::new((n, n), pointers, indices, values), b)
    }

    /// Computes the residuals `r` of `K` cases from their flows, which avoids the rounding errors
    /// in `A`. `x` and `r` have a last row for ground. The pin of an island absorbs its residual.
    ///
    /// `visit` receives the flows of each edge. Lanes do not influence each other.
    pub(crate) fn measure<const K: usize>(
        &self,
        cases: [(&Changes, &Islands); K],
        x: &[[f64; K]],
        r: &mut [[f64; K]],
        mut visit: impl FnMut(usize, &[f64; K]),
    ) -> [Residual; K] {
        let n = self.injection.len();
        let count = self.values.len();

        // Between the edges that some case changes, all lanes have the same values. `count` ends the
        // last such run.
        let changed = cases.iter().flat_map(|(changes, _)| &changes.edges);
        let mut changed = Vec::from_iter(changed.map(|&(edge, _)| edge as usize).chain([count]));
        changed.sort_unstable();
        changed.dedup();

        let (norm, scale) = vectorized(
            #[inline(always)]
            || {
                r.iter_mut().zip(&self.injection).for_each(|(r, &value)| *r = [value; K]);
                for (lane, (changes, _)) in cases.iter().enumerate() {
                    changes.b.iter().for_each(|&(node, value)| r[node as usize][lane] = value);
                }

                let ends = &self.topology.ends;
                let mut scale = [0.0; K];
                let mut start = 0;
                for &stop in &changed {
                    let unchanged = ends[start..stop].iter().zip(&self.values[start..stop]);
                    for (edge, (&ends, &values)) in (start..).zip(unchanged) {
                        visit(edge, &subtract_flows(ends, [values.terms(); K], x, r, &mut scale));
                    }
                    if let Some(&ends) = ends.get(stop) {
                        let values = cases
                            .map(|(changes, _)| self.values_after(changes, stop as u32).terms());
                        visit(stop, &subtract_flows(ends, values, x, r, &mut scale));
                    }
                    start = stop + 1;
                }

                for (lane, (_, islands)) in cases.iter().enumerate() {
                    islands.pins().for_each(|pin| r[pin as usize][lane] = 0.0);
                }
                let mut norm = [0.0; K];
                r[..n].iter().for_each(|r| (0..K).for_each(|lane| norm[lane] += r[lane].abs()));
                (norm, scale)
            },
        );

        let degree = self.topology.max_degree();
        from_fn(|lane| {
            // Each flow enters two sums of at most `degree` terms.
            let norm = norm[lane];
            let scale = 2.0 * scale[lane];
            let bound = norm + sum_slack(n + degree, norm) + sum_slack(degree + 4, scale);
            Residual { norm, scale, bound: if bound.is_nan() { f64::INFINITY } else { bound } }
        })
    }

    pub(crate) fn memory_bytes(&self) -> u64 {
        self.topology.names.memory_bytes()
            + (48 * self.values.len()
                + 24 * self.topology.potentials.len()
                + 8 * self.topology.stored_links()
                + 17 * self.injection.len()) as u64
    }
}

/// Moves the flow of one edge from `r[from]` to `r[to]` in each lane, adds its magnitude to `scale`, and
/// returns it.
#[inline(always)]
fn subtract_flows<const K: usize>(
    [from, to]: [u32; 2],
    terms: [FlowTerms; K],
    x: &[[f64; K]],
    r: &mut [[f64; K]],
    scale: &mut [f64; K],
) -> [f64; K] {
    let from = from as usize;
    let to = to as usize;
    let x_from = x[from];
    let x_to = x[to];
    let mut flows = [0.0; K];
    for lane in 0..K {
        let FlowTerms { weight, offset, offset_scale } = terms[lane];
        flows[lane] = weight * (x_from[lane] - x_to[lane]) + offset;
        scale[lane] += flows[lane].abs() + offset_scale;
    }
    let old = r[from];
    r[from] = from_fn(|lane| old[lane] - flows[lane]);
    let old = r[to];
    r[to] = from_fn(|lane| old[lane] + flows[lane]);
    flows
}

/// Returns the value of `key` in a list that is sorted by key.
pub(crate) fn lookup<T: Copy>(sorted: &[(u32, T)], key: u32) -> Option<T> {
    let index = sorted.binary_search_by_key(&key, |&(key, _)| key).ok()?;
    let (_, value) = sorted[index];
    Some(value)
}
