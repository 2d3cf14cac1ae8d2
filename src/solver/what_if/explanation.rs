//! Splits the change of an output between two versions of a system among the changes of the system.
//!
//! Let `x₀` solve the earlier system, and let `z` solve `A₁ᵀ z = c` for the later one and its output
//! `y = cᵀx + d`. Then `y₁ = y₁(x₀) + zᵀ(b₁ − A₁ x₀)`, and `b₀ − A₀ x₀ = 0`. Both residuals are sums with
//! one term for each input, edge and entry, so `y₁ − y₀` is the sum of the differences of those terms.
//! This is exact, and not a linearization, however large the changes are.
//!
//! If several things change, the split is a convention: changes of `b` act on the later `A`, and changes
//! of `A` on the earlier `x`.

use std::collections::BTreeMap;

use super::WhatIf;
use super::base::Base;
use crate::error::Error;
use crate::network::inputs::Place;
use crate::network::outputs::OutputValue;
use crate::network::{Network, Subject, SubjectKind};
use crate::types::cancel::CancelToken;
use crate::types::error_bound::BoundKind;
use crate::types::network::Id;

/// The relative rounding error that is assumed of a term.
const TERM_ERROR: f64 = 64.0 * f64::EPSILON;

/// Why an output has changed.
#[derive(Debug, Clone, PartialEq)]
pub struct Explanation {
    /// The output in the earlier system.
    pub before: OutputValue,
    /// The output in the later system.
    pub after: OutputValue,
    /// In descending order of magnitude. Empty if either value is undetermined.
    pub contributions: Vec<Contribution>,
    /// The contributions add up to the change of the value, within this bound.
    pub error_bound: f64,
}

/// What one change has added to an output.
#[derive(Debug, Clone, PartialEq)]
pub struct Contribution {
    /// What has changed.
    pub subject: Subject,
    /// Its earlier value, if it had one. That of an edge is its weight.
    pub before: Option<f64>,
    /// Its later value, if it still has one.
    pub after: Option<f64>,
    /// In the units of the output.
    pub amount: f64,
}

/// A subject, with the nodes numbered as in the later system.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Key<'a> {
    Input(&'a str),
    B(usize),
    Edge(&'a str),
    Entry(usize, usize),
}

/// One term of `zᵀ(b − A x₀)`. That of the earlier system is negated.
struct Term<'a> {
    key: Key<'a>,
    /// The values of the subject in the earlier and the later system, as far as this term knows them.
    values: [Option<f64>; 2],
    amount: f64,
    /// What `amount` would be if nothing in it cancelled, as `x` does at both ends of a heavy edge.
    scale: f64,
}

/// One of the two systems. The vectors are indexed by its own nodes, followed by ground.
struct Side<'a> {
    base: &'a Base,
    is_later: bool,
    /// The position of each node in the later system, unless it was removed.
    positions: Vec<Option<usize>>,
    x: Vec<f64>,
    z: Vec<f64>,
}

/// Explains how the `output` of the `earlier` system has become that of the `later` one. Nodes are matched
/// by their labels, and edges and inputs by their names. Costs one solve and O(nnz log nnz).
///
/// # Errors
/// Fails if either system lacks the output and it is not an edge of the other, if an iterative solve fails,
/// or if `cancel` is triggered.
pub fn explain(
    earlier: &WhatIf,
    later: &WhatIf,
    output: &str,
    cancel: &CancelToken,
) -> Result<Explanation, Error> {
    let (_, before) = read_output(earlier, later.network(), output)?;
    let (index, after) = read_output(later, earlier.network(), output)?;
    let mut error_bound = before.error_bound + after.error_bound;
    let Some((old_value, new_value)) = before.value.zip(after.value) else {
        return Ok(Explanation { before, after, contributions: vec![], error_bound });
    };

    let z = match index {
        Some(index) => later.adjoint(index, cancel)?,
        None => vec![0.0; later.base.x.len()],
    };
    let sides = Side::pair(&earlier.base, &later.base, z);
    let mut terms = all_terms(&sides, output);
    terms.sort_by_key(|term| term.key);

    let mut contributions = vec![];
    for same in terms.chunk_by(|term, next| term.key == next.key) {
        let amount = same.iter().map(|term| term.amount).sum::<f64>() + 0.0;
        let [before, after] = [0, 1].map(|side| same.iter().find_map(|term| term.values[side]));
        if amount != 0.0 || before.unwrap_or(0.0) != after.unwrap_or(0.0) {
            error_bound += TERM_ERROR * same.iter().map(|term| term.amount.abs()).sum::<f64>();
            let subject = same[0].key.subject(later.network());
            contributions.push(Contribution { subject, before, after, amount });
        }
    }

    let explained: f64 = contributions.iter().map(|contribution| contribution.amount).sum();
    let amount = new_value - old_value - explained;
    let rounding = TERM_ERROR * terms.iter().map(|term| term.scale).sum::<f64>();
    if amount.abs() > error_bound + rounding {
        let subject = Subject::new(SubjectKind::Other, "other changes");
        contributions.push(Contribution { subject, before: None, after: None, amount });
    } else if amount.abs() > error_bound {
        error_bound += amount.abs();
    }
    contributions.sort_by(|one, other| other.amount.abs().total_cmp(&one.amount.abs()));
    Ok(Explanation { before, after, contributions, error_bound })
}

/// Returns the index and the value of an output. An edge that only the `other` network has carries no flow.
fn read_output(
    system: &WhatIf,
    other: &Network,
    name: &str,
) -> Result<(Option<usize>, OutputValue), Error> {
    let is_edge_of_other = other.find_output(name).is_some_and(|index| index < other.edge_count());
    if is_edge_of_other && system.network().find_output(name).is_none() {
        let no_flow = OutputValue {
            value: Some(0.0),
            error_bound: 0.0,
            error_bound_kind: BoundKind::Proven,
            ..OutputValue::cleared(name.to_owned())
        };
        return Ok((None, no_flow));
    }

    let index = system.network().output(&Id::from(name))?;
    Ok((Some(index), system.base.read(|reading| reading.value(index))))
}

/// Returns the terms of both systems.
fn all_terms<'a>([earlier, later]: &[Side<'a>; 2], output: &str) -> Vec<Term<'a>> {
    let mut terms = vec![];
    for side in [earlier, later] {
        side.add_inputs(&mut terms);
        side.add_b(&mut terms);
        side.add_entries(&mut terms);
        side.add_edges(output, &mut terms);
    }
    add_reconnections(earlier, later, &mut terms);

    let switches = switching_inputs(&earlier.base.network, &later.base.network);
    for term in &mut terms {
        if let Key::Edge(edge) = term.key
            && let Some(input) = switches.get(edge)
        {
            *term = Term { key: Key::Input(input), values: [None; 2], ..*term };
        }
    }
    terms
}

/// `x₀` leaves the imbalance of an earlier island in the residual of its pin. That now flows through an
/// edge that reconnects the island, so it is that edge's contribution.
fn add_reconnections<'a>(earlier: &Side<'a>, later: &Side<'a>, terms: &mut Vec<Term<'a>>) {
    let network = &later.base.network;
    let islands = &earlier.base.islands;
    let Some(edges) = network.edges.as_ref().filter(|_| !islands.groups.is_empty()) else { return };

    let mut island_of = vec![None; later.positions.len()];
    for (node, position) in earlier.positions.iter().enumerate() {
        if let Some(position) = position {
            island_of[*position] = islands.of(node as u32);
        }
    }

    let mut reconnecting = BTreeMap::new();
    for (edge, ends) in edges.topology.ends.iter().enumerate() {
        let [from, to] = ends.map(|node| island_of[node as usize]);
        if from != to && edges.values[edge].is_in_service() {
            reconnecting.extend(from.into_iter().chain(to).map(|island| (island, edge)));
        }
    }
    for (island, edge) in reconnecting {
        let group = &islands.groups[island];
        let amount = earlier.z[group.pin as usize] * group.island.imbalance;
        let key = Key::Edge(network.output_name(edge));
        terms.push(Term { key, values: [None; 2], amount, scale: amount.abs() });
    }
}

/// Returns the input, such as a breaker, for each edge that has changed only through inputs.
fn switching_inputs<'a>(earlier: &Network, later: &'a Network) -> BTreeMap<&'a str, &'a str> {
    let old_values = BTreeMap::from_iter(earlier.inputs());
    let mut switches = BTreeMap::new();
    for (name, declared) in later.inputs.iter() {
        if old_values.get(name).is_none_or(|old| *old == declared.value) {
            continue;
        }
        for (place, _) in declared.terms.iter() {
            if let Place::Edge(edge) = place
                && earlier.inputs.own(place) == later.inputs.own(place)
                && earlier.has_same_edge_but_for_weight(later, edge)
            {
                switches.insert(&**edge, name);
            }
        }
    }
    switches
}

impl Key<'_> {
    fn subject(self, network: &Network) -> Subject {
        match self {
            Self::Input(name) => Subject::new(SubjectKind::Input, name),
            Self::Edge(name) => Subject::new(SubjectKind::Edge, name),
            Self::B(row) => Subject::of_b(network, row),
            Self::Entry(row, col) => Subject::of_entry(network, row, col),
        }
    }
}

impl<'a> Side<'a> {
    /// Matches the nodes of both systems. `z` belongs to the later one.
    fn pair(earlier: &'a Base, later: &'a Base, z: Vec<f64>) -> [Self; 2] {
        let find = |node: usize| earlier.network.position_in(&later.network, node);
        let ground = later.network.order();
        let positions =
            Vec::from_iter((0..earlier.network.order()).map(find).chain([Some(ground)]));

        // The identity holds for any `x₀` at a new node. Its later value keeps the terms small.
        let mut x = later.x.clone();
        for (node, position) in positions.iter().enumerate() {
            if let Some(position) = position {
                x[*position] = earlier.x[node];
            }
        }

        let old_z = positions.iter().map(|position| position.map_or(0.0, |node| z[node])).collect();
        [
            Self { base: earlier, is_later: false, positions, x: earlier.x.clone(), z: old_z },
            Self { base: later, is_later: true, positions: (0..=ground).map(Some).collect(), x, z },
        ]
    }

    fn term(&self, key: Key<'a>, value: f64, amount: f64) -> Term<'a> {
        let scale = amount.abs();
        if self.is_later {
            Term { key, values: [None, Some(value)], amount, scale }
        } else {
            Term { key, values: [Some(value), None], amount: -amount, scale }
        }
    }

    /// Iterates over the nodes that the later system has, each with its position there.
    fn nodes(&self) -> impl Iterator<Item = (usize, usize)> {
        let network = &self.base.network;
        let occupied = (0..network.order()).filter(|&node| !network.is_vacant(node));
        occupied.filter_map(|node| Some((node, self.positions[node]?)))
    }

    fn add_inputs(&self, terms: &mut Vec<Term<'a>>) {
        let effect = |(place, coefficient): &(Place, f64)| match *place {
            Place::B(row) => coefficient * self.z[row as usize],
            Place::Entry(row, col) => -coefficient * self.z[row as usize] * self.x[col as usize],
            // The terms of the edges include this.
            Place::Edge(_) => 0.0,
        };
        for (name, declared) in self.base.network.inputs.iter() {
            let amount = declared.value * declared.terms.iter().map(effect).sum::<f64>();
            terms.push(self.term(Key::Input(name), declared.value, amount));
        }
    }

    fn add_b(&self, terms: &mut Vec<Term<'a>>) {
        let b = self.base.network.own_b(&self.base.b);
        for (node, position) in self.nodes() {
            terms.push(self.term(Key::B(position), b[node], self.z[node] * b[node]));
        }
    }

    fn add_entries(&self, terms: &mut Vec<Term<'a>>) {
        let network = &self.base.network;
        if network.has_edges() {
            return;
        }
        for (row, position) in self.nodes() {
            for (col, stored) in self.base.rows().entries(row) {
                // The column of a removed node has no name, so its effect remains unexplained.
                let Some(col_position) = self.positions[col as usize] else { continue };
                let value = network.inputs.own(&Place::Entry(row as u32, col)).unwrap_or(stored);
                let amount = -self.z[row] * value * self.x[col as usize];
                terms.push(self.term(Key::Entry(position, col_position), value, amount));
            }
        }
    }

    fn add_edges(&self, output: &str, terms: &mut Vec<Term<'a>>) {
        let network = &self.base.network;
        let Some(edges) = &network.edges else { return };
        for (edge, (ends, values)) in edges.topology.ends.iter().zip(&edges.values).enumerate() {
            let name = network.output_name(edge);
            let [from, to] = ends.map(|node| node as usize);
            let own_share = f64::from(name == output);
            let share = own_share - (self.z[from] - self.z[to]);
            let amount = share * values.flow(self.x[from], self.x[to]);

            let share_scale = own_share + self.z[from].abs() + self.z[to].abs();
            let x_scale = self.x[from].abs() + self.x[to].abs();
            let scale = share_scale * (values.weight.abs() * x_scale + values.offset_scale());
            terms.push(Term { scale, ..self.term(Key::Edge(name), values.weight, amount) });
        }
    }
}
