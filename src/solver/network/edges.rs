//! The edges of a network: the system that they define, and the flows and residual of an `x`.

use std::array::from_fn;
use std::cmp::{Ordering, Reverse};
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};
use std::ops::Range;
use std::sync::Arc;

use super::Changes;
use super::islands::Islands;
use super::names::Names;
use crate::accuracy::rounding::{add_up, div_up, sum_slack};
use crate::sparse::csr::CsrMatrix;
use crate::sparse::kernel::error_free::AccurateSum;
use crate::sparse::kernel::vectorized;

/// The adjacency lists are rebuilt when they and their gaps exceed this many items per edge, plus
/// one per node.
const MAX_ITEMS_PER_EDGE: usize = 4;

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

/// The ends and the shift of an edge as they were given.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(super) struct Terminals {
    /// `u32::MAX` is an end without a node.
    pub nodes: [u32; 2],
    pub shift: f64,
}

/// The part of the edges that only structural updates and new shifts change. Ground is node n.
#[derive(Debug, Clone, Default)]
pub(crate) struct Topology {
    pub(super) names: Names,
    /// Ground takes the place of a grounded node here.
    pub ends: Vec<[u32; 2]>,
    pub(super) terminals: Vec<Terminals>,
    /// The grounded nodes.
    pub(super) potentials: BTreeMap<u32, f64>,
    /// For each node, its neighbors with the edges that lead to them, sorted by [`compare_items`].
    /// A list that grows moves to the end, and leaves a gap.
    adjacent: Vec<(u32, u32)>,
    ranges: Vec<Range<u32>>,
    /// For each position and ground, whether it is vacant or grounded, and has a row of the identity.
    pub is_fixed: Vec<bool>,
    max_degree: usize,
}

impl PartialEq for Topology {
    fn eq(&self, other: &Self) -> bool {
        (&self.names, &self.terminals, &self.potentials)
            == (&other.names, &other.terminals, &other.potentials)
    }
}

impl Topology {
    /// Returns the value of `x` at a grounded node.
    pub(crate) fn potential(&self, node: u32) -> Option<f64> {
        self.potentials.get(&node).copied()
    }

    /// Returns the node that stands for `terminal` in `ends`.
    pub(super) fn end(&self, terminal: u32) -> u32 {
        let is_free = self.is_fixed.get(terminal as usize) == Some(&false);
        if is_free { terminal } else { self.is_fixed.len() as u32 - 1 }
    }

    /// Iterates over the edges that were given with one of `nodes` as an end. Some may repeat.
    pub(super) fn incident(&self, nodes: &BTreeSet<u32>) -> impl Iterator<Item = u32> {
        // All grounded nodes share one list, which is scanned only once.
        let ends = BTreeSet::from_iter(nodes.iter().map(|&node| self.end(node)));
        let edges = ends.into_iter().flat_map(|end| self.adjacent(end)).map(|&(_, edge)| edge);
        edges.filter(|&edge| {
            self.terminals[edge as usize].nodes.iter().any(|node| nodes.contains(node))
        })
    }

    /// Iterates over the edges that were given from one of `nodes` to the other. Finding and
    /// counting them takes O(log degree).
    pub(super) fn between(&self, nodes: [u32; 2]) -> impl ExactSizeIterator<Item = u32> {
        let [from, to] = nodes.map(|node| self.end(node));
        let list = self.adjacent(from);
        let key = |&(neighbor, edge): &(u32, u32)| (neighbor, self.terminals[edge as usize].nodes);
        let first = list.partition_point(|item| key(item) < (to, nodes));
        let end = list.partition_point(|item| key(item) <= (to, nodes));
        // A loop is in its list twice.
        let step = if from == to { 2 } else { 1 };
        list[first..end].iter().step_by(step).map(|&(_, edge)| edge)
    }

    /// Builds the lists of all nodes, without gaps.
    pub(super) fn build_lists(&mut self) {
        let ends = |terminals: &Terminals| terminals.nodes.map(|node| self.end(node));
        self.ends = self.terminals.iter().map(ends).collect();
        let mut degrees = vec![0; self.is_fixed.len()];
        self.ends.iter().flatten().for_each(|&node| degrees[node as usize] += 1);
        let mut end = 0;
        let empty_range = |degree: u32| {
            end += degree;
            end - degree..end - degree
        };
        self.ranges = degrees.into_iter().map(empty_range).collect();
        self.adjacent = vec![(0, 0); end as usize];
        for (node, item) in (0..).zip(&self.ends).flat_map(|(edge, &ends)| list_items(edge, ends)) {
            self.adjacent[self.ranges[node as usize].end as usize] = item;
            self.ranges[node as usize].end += 1;
        }
        for range in &self.ranges {
            let list = &mut self.adjacent[range.start as usize..range.end as usize];
            list.sort_unstable_by(|left, right| compare_items(&self.terminals, left, right));
        }
        self.max_degree = self.degrees().max().unwrap_or(0);
    }

    /// Iterates over the degrees of all nodes but ground.
    fn degrees(&self) -> impl Iterator<Item = usize> {
        self.ranges.iter().rev().skip(1).map(Range::len)
    }

    pub(crate) fn adjacent(&self, node: u32) -> &[(u32, u32)] {
        let range = &self.ranges[node as usize];
        &self.adjacent[range.start as usize..range.end as usize]
    }

    /// Calls `edit` with the list of each end of `edges`, the ascending items that they have in it,
    /// and the terminals of all edges.
    fn edit_lists(
        &mut self,
        edges: &[u32],
        edit: impl Fn(&mut Vec<(u32, u32)>, Vec<(u32, u32)>, &[Terminals]),
    ) {
        let items = edges.iter().flat_map(|&edge| list_items(edge, self.ends[edge as usize]));
        let mut items = Vec::from_iter(items);
        items.sort_unstable();
        let mut has_lost_max = false;

        for group in items.chunk_by(|(node, _), (next, _)| node == next) {
            let (node, _) = group[0];
            let mut list = self.adjacent(node).to_vec();
            edit(&mut list, group.iter().map(|&(_, item)| item).collect(), &self.terminals);

            let node = node as usize;
            let mut start = self.ranges[node].start as usize;
            let degree = self.ranges[node].len();
            if list.len() > degree {
                start = self.adjacent.len();
                self.adjacent.resize(start + list.len(), (0, 0));
            }
            self.adjacent[start..][..list.len()].copy_from_slice(&list);
            self.ranges[node] = start as u32..(start + list.len()) as u32;

            if node + 1 < self.ranges.len() {
                has_lost_max |= degree == self.max_degree && list.len() < degree;
                self.max_degree = self.max_degree.max(list.len());
            }
        }

        if has_lost_max && !self.degrees().any(|degree| degree == self.max_degree) {
            self.max_degree = self.degrees().max().unwrap_or(0);
        }
    }

    /// Enters `edges` in the lists of their ends. All other edges must be in them.
    pub(super) fn link(&mut self, edges: &[u32]) {
        self.edit_lists(edges, |list, items, terminals| {
            list.extend(items);
            // The stable sort takes linear time for the part that is already sorted.
            list.sort_by(|left, right| compare_items(terminals, left, right));
        });
        if self.adjacent.len() > MAX_ITEMS_PER_EDGE * self.ends.len() + self.ranges.len() {
            self.build_lists();
        }
    }

    /// Deletes `edges` from the lists of their ends.
    pub(super) fn unlink(&mut self, edges: &[u32]) {
        self.edit_lists(edges, |list, items, _| {
            list.retain(|item| items.binary_search(item).is_err())
        });
    }
}

/// Orders the items of a list by neighbor, then by the ends that the edge was given with, and then
/// by edge.
fn compare_items(
    terminals: &[Terminals],
    &(left_neighbor, left): &(u32, u32),
    &(right_neighbor, right): &(u32, u32),
) -> Ordering {
    let key = |edge: u32| (terminals[edge as usize].nodes, edge);
    left_neighbor.cmp(&right_neighbor).then_with(|| key(left).cmp(&key(right)))
}

/// Returns each end of an edge, with the item that the edge has in its list.
fn list_items(edge: u32, [from, to]: [u32; 2]) -> [(u32, (u32, u32)); 2] {
    [(from, (to, edge)), (to, (from, edge))]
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
            for &(neighbor, edge) in self.topology.adjacent(node) {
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
        let parallel_edges = self.topology.adjacent(node).chunk_by(|(a, _), (b, _)| a == b);
        for edges in parallel_edges.filter(|edges| edges[0].0 != node) {
            let mut coupling = AccurateSum::default();
            for &(_, edge) in edges {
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
            let (neighbor, _) = edges[0];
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
            let edges = self.topology.adjacent(node as u32);
            let values = || edges.iter().map(|&(_, edge)| self.values[edge as usize]);
            let weights: f64 = values().map(|values| values.weight.abs()).sum();
            let sources =
                self.injection[node].abs() + values().map(EdgeValues::offset_scale).sum::<f64>();
            differences.data().iter().all(|value| value.abs() <= sum_slack(edges.len(), weights))
                && (own_b[node] - b[node]).abs() <= sum_slack(edges.len(), sources)
        })
    }

    /// Returns `A` and `b`. The entries of edges that are out of service are explicit zeros.
    pub(crate) fn system(&self) -> (CsrMatrix, Vec<f64>) {
        let n = self.injection.len();
        let unchanged = Changes::default();
        let row = &mut vec![];
        let mut pointers = vec![0];
        let mut entries = (vec![], vec![]);
        let mut b = vec![];
        for node in 0..n as u32 {
            b.push(self.row(&unchanged, node, row));
            entries.extend(row.iter().copied());
            let (indices, _) = &entries;
            pointers.push(indices.len() as u32);
        }
        let (indices, values) = entries;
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

        let degree = self.topology.max_degree;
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
                + 8 * self.topology.adjacent.len()
                + 17 * self.injection.len()) as u64
    }
}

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
