//! A simulated client's own copy of a network, and the oracle for its outputs: a graph search for
//! islands and a dense solve. It shares no code with the solver.
//!
//! Each bus has a potential `x` and an injection. The flow on an edge is
//! `weight · (x[from] − x[to]) + offset`, and the flows out of a bus add up to its injection. An edge
//! of weight 0 is out of service. An island is a group of connected buses with no path to the ground.
//! The outputs are the flows, in the order of the edges, and then [`SPREAD`].

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use weir_solver::{
    Edge, EdgeChange, Id, Input, Limits, Network, NetworkDefinition, Output, Update,
};

use crate::checks::dense_solve::solve_augmented;

/// Name of the plain output `x[1] − x[0]`, which follows the edges.
const SPREAD: &str = "spread";

#[derive(Debug, Clone)]
pub(crate) struct EdgeTable {
    /// The buses `(from, to)` of each edge. `injection.len()` stands for the ground. The first edge
    /// connects bus 0 to it.
    pub ends: Vec<(usize, usize)>,
    pub weights: Vec<f64>,
    pub offsets: Vec<f64>,
    pub injection: Vec<f64>,
    /// The symmetric limit of each output.
    pub limits: Vec<f64>,
    /// The number in the label of each bus. None is used twice.
    numbers: Vec<usize>,
    next_number: usize,
    /// Number of buses that were added. They come last, and so do their edges, one for each.
    added: usize,
}

/// The exact state of a network.
pub(crate) struct Flows {
    /// The value of each output, or `None` in an unbalanced island.
    pub values: Vec<Option<f64>>,
    /// The potential of each bus. It has no meaning in an island.
    pub x: Vec<f64>,
    /// The buses of each island.
    pub islands: Vec<Vec<usize>>,
}

/// A kind of random change of a network.
enum TableChange {
    /// Returns this edge to service.
    Reconnection(usize),
    Outage,
    Offset,
    Limit,
    /// Removes an edge, and adds it again.
    ReplaceEdge,
    /// Removes a bus, and adds it again under a new label.
    ReplaceBus,
    RemoveBus,
    AddBus,
    Injection,
}

impl EdgeTable {
    /// Generates a ring with one parallel edge and some chords, and a third of the `buses` on
    /// bridges. The last bus has no injection, so its island is balanced. Flows are near their
    /// limits.
    pub(crate) fn generate(buses: usize, seed: u64) -> Self {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let ring = buses - buses / 3;
        let mut ends = vec![(0, buses), (0, 1)];
        ends.extend((0..ring).map(|bus| (bus, (bus + 1) % ring)));
        ends.extend((0..ring / 3).map(|bus| (bus, bus + ring / 2)));
        ends.extend((ring..buses).map(|bus| (rng.random_range(0..bus), bus)));

        let weights = ends.iter().map(|_| rng.random_range(1.0..10.0)).collect();
        let offset = |edge| if edge % 3 == 2 { rng.random_range(-0.3..0.3) } else { 0.0 };
        let offsets = (0..ends.len()).map(offset).collect();
        let mut injection: Vec<_> = (1..buses).map(|_| rng.random_range(-1.0..1.0)).collect();
        injection.push(0.0);
        let numbers = (0..buses).collect();

        let table = Self {
            ends,
            weights,
            offsets,
            injection,
            limits: vec![],
            numbers,
            next_number: buses,
            added: 0,
        };
        let limit = |flow: f64| 0.01 + flow.abs() * rng.random_range(0.9..1.5);
        Self { limits: table.solve().values.into_iter().flatten().map(limit).collect(), ..table }
    }

    pub(crate) fn output_name(&self, output: usize) -> String {
        if output < self.ends.len() { format!("L{output}") } else { SPREAD.to_owned() }
    }

    pub(crate) fn label(&self, bus: usize) -> String {
        format!("bus-{}", self.numbers[bus])
    }

    fn edge(&self, edge: usize) -> Edge {
        let (from, to) = self.ends[edge];
        Edge {
            to: (to < self.injection.len()).then(|| self.label(to).into()),
            offset: self.offsets[edge],
            limits: Limits::symmetric(self.limits[edge]),
            ..Edge::to_ground(&self.output_name(edge), self.label(from), self.weights[edge])
        }
    }

    /// Returns the network with these `inputs`.
    pub(crate) fn network(&self, inputs: Vec<Input>) -> Network {
        let order = self.injection.len();
        let spread = Output {
            name: SPREAD.to_owned(),
            terms: vec![(Id::Index(1), 1.0), (Id::Index(0), -1.0)],
            offset: 0.0,
            limits: Limits::symmetric(self.limits[self.ends.len()]),
        };
        let definition = NetworkDefinition {
            order,
            labels: Some((0..order).map(|bus| self.label(bus)).collect()),
            edges: Some((0..self.ends.len()).map(|edge| self.edge(edge)).collect()),
            b: self.injection.clone(),
            ground: vec![],
            outputs: vec![spread],
            inputs,
            ..NetworkDefinition::default()
        };
        Network::new(definition).expect("a generated network is valid")
    }

    /// Makes a random change, and returns the update for it: an outage, a reconnection, a new
    /// offset, limit or injection, or a change of the structure.
    /// `magnitude` bounds the change of an injection or offset.
    pub(crate) fn change(&mut self, rng: &mut ChaCha8Rng, magnitude: f64) -> Update {
        let mut update = Update::default();
        let edge = rng.random_range(1..self.ends.len());
        let step = magnitude * rng.random_range(-1.0..1.0);

        match self.draw_change(rng) {
            TableChange::Reconnection(edge) => {
                self.weights[edge] = rng.random_range(1.0..10.0);
                update.set_edge(self.output_name(edge), self.weights[edge]);
            }
            TableChange::Outage => {
                self.weights[edge] = 0.0;
                update.set_edge(self.output_name(edge), 0.0);
            }
            TableChange::Offset => {
                self.offsets[edge] += step;
                let change =
                    EdgeChange { offset: Some(self.offsets[edge]), ..EdgeChange::default() };
                update.edit_edge(self.output_name(edge), change);
            }
            TableChange::Limit => {
                self.limits[edge] *= rng.random_range(0.5..2.0);
                update.set_limits(self.output_name(edge), Limits::symmetric(self.limits[edge]));
            }
            TableChange::ReplaceEdge => {
                update.remove_edge(self.output_name(edge)).add_edge(self.edge(edge));
            }
            TableChange::ReplaceBus => {
                let bus = rng.random_range(2..self.injection.len());
                self.replace_bus(bus, &mut update);
            }
            TableChange::RemoveBus => self.remove_bus(&mut update),
            TableChange::AddBus => {
                let neighbor = rng.random_range(0..self.injection.len());
                self.add_bus(neighbor, step, &mut update);
            }
            TableChange::Injection => {
                let bus = rng.random_range(0..self.injection.len() - self.added - 1);
                self.injection[bus] += step;
                update.add_b(self.label(bus), step);
            }
        }
        update
    }

    /// Draws one of twelve equally likely lots. A change that is not possible passes its lots to the
    /// next one.
    fn draw_change(&self, rng: &mut ChaCha8Rng) -> TableChange {
        let first_outage = self.weights.iter().position(|weight| *weight == 0.0);
        match (rng.random_range(0..12), first_outage) {
            (0..3, Some(edge)) => TableChange::Reconnection(edge),
            (0..4, _) => TableChange::Outage,
            (4, _) => TableChange::Offset,
            (5, _) => TableChange::Limit,
            (6, _) => TableChange::ReplaceEdge,
            (7, _) => TableChange::ReplaceBus,
            (8, _) if self.added > 0 => TableChange::RemoveBus,
            (8 | 9, _) => TableChange::AddBus,
            _ => TableChange::Injection,
        }
    }

    /// Adds a bus with an `injection`, and an edge to `neighbor`.
    fn add_bus(&mut self, neighbor: usize, injection: f64, update: &mut Update) {
        let bus = self.injection.len();
        self.limits.insert(self.ends.len(), 0.25);
        self.ends.push((bus, neighbor));
        self.weights.push(2.0);
        self.offsets.push(0.0);
        self.injection.push(injection);
        self.numbers.push(0);
        self.renumber_ground();
        self.added += 1;
        self.introduce(bus, update);
    }

    /// Removes the bus that was added last.
    fn remove_bus(&mut self, update: &mut Update) {
        let bus = self.injection.len() - 1;
        update.remove_node(self.label(bus));

        self.ends.pop();
        self.weights.pop();
        self.offsets.pop();
        self.limits.remove(self.ends.len());

        self.injection.pop();
        self.numbers.pop();
        self.renumber_ground();
        self.added -= 1;
    }

    /// Keeps the first edge connected to the ground, whose index is the number of buses.
    fn renumber_ground(&mut self) {
        let (_, ground) = &mut self.ends[0];
        *ground = self.injection.len();
    }

    fn replace_bus(&mut self, bus: usize, update: &mut Update) {
        update.remove_node(self.label(bus));
        self.introduce(bus, update);
    }

    /// Gives `bus` a new label, and adds it to `update` with its edges.
    fn introduce(&mut self, bus: usize, update: &mut Update) {
        self.numbers[bus] = self.next_number;
        self.next_number += 1;
        update.add_node(self.label(bus)).set_b(self.label(bus), self.injection[bus]);
        for (edge, &(from, to)) in self.ends.iter().enumerate() {
            if from == bus || to == bus {
                update.add_edge(self.edge(edge));
            }
        }
    }

    /// Solves the balance equations of all buses and the ground as one dense system.
    pub(crate) fn solve(&self) -> Flows {
        let ground = self.injection.len();
        let components = self.components();
        let rhs_column = ground + 1;
        let mut rows = vec![vec![0.0; rhs_column + 1]; ground + 1];
        let mut imbalances = vec![0.0; ground + 1];
        for (bus, injection) in self.injection.iter().enumerate() {
            rows[bus][rhs_column] = *injection;
            imbalances[components[bus]] += injection;
        }
        for (edge, (from, to)) in self.in_service() {
            for (bus, sign) in [(from, 1.0), (to, -1.0)] {
                rows[bus][from] += sign * self.weights[edge];
                rows[bus][to] -= sign * self.weights[edge];
                rows[bus][rhs_column] -= sign * self.offsets[edge];
            }
        }

        // Fix the potential of one bus in each component at 0.
        let roots = Vec::from_iter((0..=ground).filter(|bus| components[*bus] == *bus));
        for &root in &roots {
            rows[root].fill(0.0);
            rows[root][root] = 1.0;
        }
        let x = solve_augmented(rows).expect("every component has a fixed potential");

        let difference = |from: usize, to: usize| {
            let is_balanced = components[from] == ground || imbalances[components[from]] == 0.0;
            (is_balanced && components[from] == components[to]).then(|| x[from] - x[to])
        };
        let mut values = vec![Some(0.0); self.ends.len()];
        for (edge, (from, to)) in self.in_service() {
            values[edge] = difference(from, to)
                .map(|difference| self.weights[edge] * difference + self.offsets[edge]);
        }
        values.push(difference(1, 0));

        let buses = |root: &usize| (0..ground).filter(|bus| components[*bus] == *root).collect();
        Flows {
            values,
            x,
            islands: roots.iter().filter(|root| **root != ground).map(buses).collect(),
        }
    }

    /// Iterates over the index and the ends of each edge that is in service.
    fn in_service(&self) -> impl Iterator<Item = (usize, (usize, usize))> {
        self.ends.iter().copied().enumerate().filter(|(edge, _)| self.weights[*edge] != 0.0)
    }

    /// Returns for each bus, and for the ground, the highest one that it is connected to.
    fn components(&self) -> Vec<usize> {
        let mut components = Vec::from_iter(0..=self.injection.len());
        for (_, (from, to)) in self.in_service() {
            let low = components[from].min(components[to]);
            let high = components[from].max(components[to]);
            for component in components.iter_mut().filter(|component| **component == low) {
                *component = high;
            }
        }
        components
    }
}
