//! Networks and what-if queries, compared with systems that are rebuilt from the edge table.

mod bounds;
mod definition;
mod explanation;
mod general;
mod ground;
mod high_degree;
mod inputs;
mod screening;
mod structure;
mod what_if;

use super::error_bounds::exact::{self, Exact};
use super::oracle::TestRng;
use crate::*;

/// An edge table that the tests edit themselves. The n nodes are named `n0`, `n1`, …, and the edges
/// `e0`, `e1`, …. Ground is node n. An edge with the weight 0 is out of service. Otherwise its flow
/// is `weight · (x[from] − x[to]) + offset`.
#[derive(Debug, Clone)]
struct Table {
    ends: Vec<[usize; 2]>,
    weights: Vec<f64>,
    offsets: Vec<f64>,
    limits: Vec<Limits>,
    injection: Vec<f64>,
}

/// A connected part of a [`Table`] that has no path to ground.
#[derive(Debug, PartialEq)]
struct TableIsland {
    nodes: Vec<usize>,
    /// The sum of the injections.
    imbalance: f64,
}

impl Table {
    fn new(injection: &[f64], edges: &[(usize, usize, f64)]) -> Self {
        Self {
            ends: edges.iter().map(|&(from, to, _)| [from, to]).collect(),
            weights: edges.iter().map(|&(.., weight)| weight).collect(),
            offsets: vec![0.0; edges.len()],
            limits: vec![Limits::default(); edges.len()],
            injection: injection.to_vec(),
        }
    }

    /// Has parallel edges, offsets, edges out of service, and islands with and without balance.
    /// The weights span `decades` orders of magnitude.
    fn random(random: &mut TestRng, decades: f64) -> Self {
        let n = 1 + random.below(7);
        let injection = Vec::from_iter((0..n).map(|_| random.integer(1) * 0.7));
        let mut table = Self::new(&injection, &[]);
        for _ in 0..n + random.below(n + 2) {
            let from = random.below(n + 1);
            table.ends.push([from, (from + 1 + random.below(n)) % (n + 1)]);
            table.weights.push(random_weight(random, decades));
            table.offsets.push(if random.below(4) == 0 { random.number() } else { 0.0 });
            table.limits.push(Limits::symmetric(0.1 + random.number().abs()));
        }
        table
    }

    /// Edits up to three edges and two injections, and returns the same edits as an update.
    fn edit(&mut self, random: &mut TestRng, decades: f64) -> Update {
        let mut update = Update::new();
        for _ in 0..random.below(4) {
            let edge = random.below(self.ends.len());
            self.weights[edge] = random_weight(random, decades) * random.below(2) as f64;
            let offset = (random.below(4) == 0).then(|| random.number());
            self.offsets[edge] = offset.unwrap_or(self.offsets[edge]);
            let weight = Some(self.weights[edge]);
            update.edit_edge(format!("e{edge}"), EdgeChange { weight, shift: None, offset });
        }
        for _ in 0..random.below(3) {
            let node = random.below(self.injection.len());
            self.injection[node] = random.integer(1) * 0.7;
            update.edit_b(format!("n{node}"), Change::Set(self.injection[node]), None);
        }
        update
    }

    fn definition(&self) -> NetworkDefinition {
        let order = self.injection.len();
        let edge = |index: usize| {
            let [from, to] = self.ends[index].map(|node| (node < order).then_some(node.into()));
            let weight = self.weights[index];
            let offset = self.offsets[index];
            Edge {
                name: format!("e{index}"),
                from,
                to,
                weight,
                shift: 0.0,
                offset,
                limits: self.limits[index],
            }
        };
        NetworkDefinition {
            order,
            labels: Some((0..order).map(|node| format!("n{node}")).collect()),
            edges: Some((0..self.ends.len()).map(edge).collect()),
            b: self.injection.clone(),
            ..Default::default()
        }
    }

    fn solver(&self) -> Solver {
        Solver::from_network(Network::new(self.definition()).unwrap(), Options::default()).unwrap()
    }

    /// Returns the largest node of each node's component, which is n for the grounded part.
    fn components(&self) -> Vec<usize> {
        let mut parents = Vec::from_iter(0..=self.injection.len());
        let root = |parents: &mut Vec<usize>, mut node: usize| {
            while parents[node] != node {
                parents[node] = parents[parents[node]];
                node = parents[node];
            }
            node
        };
        for (ends, _) in self.ends.iter().zip(&self.weights).filter(|&(_, &weight)| weight != 0.0) {
            let [a, b] = ends.map(|node| root(&mut parents, node));
            parents[a.min(b)] = a.max(b);
        }
        (0..parents.len()).map(|node| root(&mut parents, node)).collect()
    }

    fn islands(&self) -> Vec<TableIsland> {
        let components = self.components();
        let n = self.injection.len();
        let island = |root| {
            let nodes = Vec::from_iter((0..n).filter(|&node| components[node] == root));
            let imbalance = nodes.iter().map(|&node| self.injection[node]).sum();
            TableIsland { nodes, imbalance }
        };
        (0..n).filter(|&node| components[node] == node).map(island).collect()
    }

    /// Returns for each edge whether it is in service in an unbalanced island.
    fn undetermined(&self) -> Vec<bool> {
        let mut is_unbalanced = vec![false; self.injection.len() + 1];
        for island in self.islands() {
            for node in island.nodes {
                is_unbalanced[node] = island.imbalance.abs() > 1e-13;
            }
        }
        self.ends
            .iter()
            .zip(&self.weights)
            .map(|(ends, weight)| *weight != 0.0 && is_unbalanced[ends[0]])
            .collect()
    }

    fn exact_flows(&self) -> Option<Vec<Exact>> {
        Some(self.exact_solution()?.split_off(self.injection.len()))
    }

    /// Solves for `x` and the flows together, so that no sum of weights is rounded. The first n
    /// rows balance the flows at each node, and each further row defines the flow of one edge.
    fn exact_solution(&self) -> Option<Vec<Exact>> {
        let n = self.injection.len();
        let components = self.components();
        let size = n + self.ends.len();
        let mut a = vec![0.0; size * size];
        let mut b = self.injection.clone();

        for (edge, (ends, &weight)) in self.ends.iter().zip(&self.weights).enumerate() {
            let flow = n + edge;
            a[flow * size + flow] = 1.0;
            b.push(if weight == 0.0 { 0.0 } else { self.offsets[edge] });
            let signed_ends = [(ends[0], 1.0), (ends[1], -1.0)];
            for (node, sign) in signed_ends.into_iter().filter(|&(node, _)| node < n) {
                a[node * size + flow] = sign;
                a[flow * size + node] = -sign * weight;
            }
        }

        // Grounding one node of each island makes the matrix nonsingular.
        for root in (0..n).filter(|&node| components[node] == node) {
            a[root * size + root] = 1.0;
        }
        exact::solution(&a, &b)
    }

    /// Asserts that `values`, the flows of all edges, are within their bounds of the exact flows.
    #[track_caller]
    fn check(&self, values: &[OutputValue]) {
        let flows = self.exact_flows().unwrap();
        let undetermined = self.undetermined();
        assert_eq!(values.len(), flows.len());
        for ((output, flow), is_undetermined) in values.iter().zip(flows).zip(undetermined) {
            assert_eq!(output.value.is_none(), is_undetermined, "{output:?} of {self:?}");
            let Some(value) = output.value else { continue };
            exact::assert_within(&exact::error(&flow, value), output.error_bound, (output, self));
            let is_provable = self.weights.iter().all(|weight| *weight >= 0.0)
                || self.weights[number(&output.name)] == 0.0;
            assert_eq!(output.error_bound_kind == BoundKind::Proven, is_provable, "{self:?}");
        }
    }
}

fn random_weight(random: &mut TestRng, decades: f64) -> f64 {
    if random.below(8) == 0 { 0.0 } else { 10_f64.powf(0.5 * decades * random.number()) }
}

const ALL: Report = Report::Outputs(OutputSelection::All);

fn evaluate(what_if: &WhatIf, cases: &[Update], report: &Report) -> Vec<CaseResult> {
    let results = what_if.evaluate(cases, report, &CancelToken::new()).unwrap();
    results.into_iter().map(Result::unwrap).collect()
}

fn network_error<T: std::fmt::Debug>(result: Result<T, Error>) -> NetworkError {
    match result.unwrap_err().diagnosis() {
        advanced::Diagnosis::Network(error) => error.clone(),
        other => panic!("{other:?}"),
    }
}

/// Returns the index in a name such as `n3` or `e3`.
fn number(name: &impl ToString) -> usize {
    name.to_string().trim_start_matches(char::is_alphabetic).parse().unwrap()
}
