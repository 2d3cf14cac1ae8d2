//! Inputs, compared with systems to which the tests apply the values themselves.

use std::collections::BTreeMap;

use crate::advanced::{LinearSystem, RoundingErrors, replay};
use crate::tests::oracle::TestRng;
use crate::*;

const NODES: usize = 4;

/// A ring of nodes `n0`, `n1`, … with the edges `e0`, `e1`, …, in which each node is also grounded.
#[derive(Clone)]
struct Model {
    weights: [f64; NODES],
    b: [f64; NODES],
    /// The value of each input, the node that it loads with −2, and the edge that it scales.
    inputs: BTreeMap<String, (f64, usize, usize)>,
}

impl Model {
    fn new() -> Self {
        Self { weights: [1.0; NODES], b: [1.0, 2.0, 3.0, 4.0], inputs: BTreeMap::new() }
    }

    /// Returns a solver without inputs, whose values include them.
    fn solver(&self) -> Solver {
        let mut weights = self.weights;
        let mut b = self.b;
        for &(value, node, edge) in self.inputs.values() {
            b[node] -= 2.0 * value;
            weights[edge] *= value;
        }

        let ring = (0..NODES).map(|edge| Self::edge(edge, weights[edge]));
        let grounds = (0..NODES).map(|node| Edge::to_ground(&format!("g{node}"), node, 1.0));
        let network = Network::new(NetworkDefinition {
            order: NODES,
            labels: Some((0..NODES).map(|node| format!("n{node}")).collect()),
            edges: Some(ring.chain(grounds).collect()),
            b: b.to_vec(),
            ..Default::default()
        });
        Solver::from_network(network.unwrap(), Options::default()).unwrap()
    }

    fn edge(edge: usize, weight: f64) -> Edge {
        Edge::new(&format!("e{edge}"), edge, (edge + 1) % NODES, weight)
    }

    /// Makes a few changes, and returns them as an update. All numbers are small, so sums are exact.
    fn change(&mut self, random: &mut TestRng) -> Update {
        let mut update = Update::new();
        let name = format!("i{}", random.below(5));
        let item = random.below(NODES);
        let value = random.below(4) as f64 / 2.0;

        match (random.below(4), self.inputs.get_mut(&name)) {
            (0, Some(_)) => {
                update.remove_input(&name);
                self.inputs.remove(&name);
            }
            (1 | 2, Some(input)) => {
                update.set_input(&name, value);
                input.0 = value;
            }
            (_, earlier) => {
                let edge = random.below(NODES);
                let input = Input::new(&name).with_b(format!("n{item}"), -2.0);
                update.add_input(input.with_edge(format!("e{edge}")));
                let value = earlier.map_or(1.0, |input| input.0);
                self.inputs.insert(name, (value, item, edge));
            }
        }

        let item = random.below(NODES);
        let name = format!("e{item}");
        match random.below(6) {
            0 => self.b[item] += value,
            1 | 2 => self.weights[item] = value,
            _ => return update,
        }
        update.set_b(item, self.b[item]);
        if random.below(2) == 0 {
            update.set_edge(name, self.weights[item]);
        } else {
            update.remove_edge(name).add_edge(Self::edge(item, self.weights[item]));
        }
        update
    }
}

fn dense(solver: &Solver) -> (Vec<f64>, Vec<f64>) {
    let n = solver.order();
    (
        (0..n * n).map(|entry| solver.matrix_entry(entry / n, entry % n)).collect(),
        solver.b().to_vec(),
    )
}

fn flow(solver: &mut Solver, edge: &str) -> f64 {
    let selection = OutputSelection::Listed(vec![edge.into()]);
    solver.what_if().unwrap().base(&selection).unwrap()[0].value.unwrap()
}

#[test]
fn random_edits_of_inputs_and_own_values_give_the_system_of_the_model() {
    for seed in 0..30 {
        let random = &mut TestRng::seeded(seed);
        let mut model = Model::new();
        let mut solver = model.solver();
        let initial = solver.network().cloned();
        let mut log = vec![];

        for _ in 0..40 {
            log.push(model.change(random));
            solver.apply(&log[log.len() - 1]).unwrap();
            assert_eq!(dense(&solver), dense(&model.solver()), "seed {seed}");

            let network = solver.network().unwrap();
            assert_eq!(*network.b().unwrap(), model.b);
            assert_eq!(&Network::restore(network.definition()).unwrap(), network);
        }

        let mut network = initial;
        let system = network.as_ref().unwrap().system().unwrap();
        replay(system, &mut network, &mut RoundingErrors::default(), &log).unwrap();
        assert_eq!(network.as_ref(), solver.network());
    }
}

#[test]
fn cases_and_sensitivities_match_the_changed_model() {
    let random = &mut TestRng::seeded(1);
    let mut model = Model::new();
    let mut solver = model.solver();
    let cancel = CancelToken::new();
    for _ in 0..60 {
        let what_if = solver.what_if().unwrap();
        let sensitivities = what_if.sensitivities(&"e0".into(), 9, &cancel).unwrap().inputs;
        assert_eq!(sensitivities.len(), model.inputs.len());
        for InputSensitivity { input, derivative } in sensitivities {
            let [low, high] = [-1e-5, 1e-5].map(|step| {
                let mut moved = model.clone();
                moved.inputs.get_mut(&input).unwrap().0 += step;
                flow(&mut moved.solver(), "e0")
            });
            assert!(((high - low) / 2e-5 - derivative).abs() < 1e-6, "{input}");
        }

        let update = model.change(random);
        let report = Report::Outputs(OutputSelection::Listed(vec!["g0".into()]));
        let case = what_if.evaluate(std::slice::from_ref(&update), &report, &cancel).unwrap();
        let found = case[0].as_ref().unwrap().values[0].value.unwrap();
        assert!((found - flow(&mut model.solver(), "g0")).abs() < 1e-10);
        solver.apply(&update).unwrap();
    }
}

fn matrix_solver() -> Solver {
    let a = Matrix::from_triplets(2, [(0, 0, 1.1), (1, 1, 2.0)]);
    let mut solver = Solver::new(a, [0.1, 1.0], Options::default()).unwrap();
    let link = Input::new("link").with_entry(0, 0, 0.3).with_entry(0, 1, -0.3);
    let load = Input::new("load").with_b("0", 0.7);
    solver.apply(Update::new().add_input(link).add_input(load)).unwrap();
    solver
}

#[test]
fn system_does_not_drift_after_many_values() {
    let random = &mut TestRng::seeded(1);
    let mut solver = matrix_solver();
    let initial = dense(&solver);
    assert_eq!(initial, (vec![1.1 + 0.3, -0.3, 0.0, 2.0], vec![0.1, 1.0]));

    for _ in 0..10_000 {
        let mut update = Update::new();
        update.set_input("link", random.number().abs()).set_input("load", 1e12 * random.number());
        solver.apply(&update).unwrap();
    }
    solver.apply(Update::new().set_input("link", 1.0).set_input("load", 0.0)).unwrap();

    assert_eq!(dense(&solver), initial);
}

#[test]
fn edits_and_replacements_of_a_matrix_change_its_own_values() {
    let mut solver = matrix_solver();
    solver
        .apply(Update::new().set_input("load", 10.0).set_b(0, 1.0).add_entry(0, 1, 0.05))
        .unwrap();
    assert_eq!(dense(&solver), (vec![1.1 + 0.3, 0.05 - 0.3, 0.0, 2.0], vec![8.0, 1.0]));

    let identity = || Matrix::from_triplets(2, [(0, 0, 1.0), (1, 1, 1.0)]);
    solver.replace(Some(identity()), None).unwrap();
    solver.replace(None, Some(&[2.0, 2.0])).unwrap();
    assert_eq!(dense(&solver), (vec![1.3, -0.3, 0.0, 1.0], vec![9.0, 2.0]));

    let network = Network::restore(solver.network().unwrap().definition()).unwrap();
    let own =
        network.exclude_inputs(LinearSystem::new(solver.matrix(), solver.b().to_vec()).unwrap());
    let mut bare = Solver::new(own.matrix().clone(), own.b(), Options::default()).unwrap();
    assert_eq!(dense(&bare), (vec![1.0, 0.0, 0.0, 1.0], vec![2.0, 2.0]));
    assert!(bare.set_network(network.clone()).is_err());
    solver.set_network(network).unwrap();
}

#[test]
fn invalid_edit_of_inputs_changes_nothing() {
    let mut solver = Model::new().solver();
    let input = Input::new("breaker").with_b("n3", 1e60).with_edge("e0");
    solver.apply(Update::new().add_input(input).add_input(Input::new("state").binary())).unwrap();
    let before = (dense(&solver), solver.network().cloned());

    type Edit = fn(&mut Update) -> &mut Update;
    let invalid: [(Edit, _); 11] = [
        (
            |update| update.add_input(Input::new("a").with_b(0, 1e100).with_b("n0", 1e100)),
            NetworkField::AddInputs,
        ),
        (|update| update.set_input("state", 2.0), NetworkField::InputValues),
        (
            |update| update.add_input(Input::new("a").binary().with_value(0.5)),
            NetworkField::AddInputs,
        ),
        (|update| update.set_input("braker", 0.0), NetworkField::InputValues),
        (|update| update.set_input("breaker", f64::NAN), NetworkField::InputValues),
        (|update| update.set_input("breaker", 1e60), NetworkField::InputValues),
        (|update| update.remove_input("other"), NetworkField::RemoveInputs),
        (|update| update.add_input(Input::new("a").with_edge("x")), NetworkField::AddInputs),
        (|update| update.add_input(Input::new("a").with_entry(0, 0, 1.0)), NetworkField::AddInputs),
        (|update| update.remove_edge("e0"), NetworkField::RemoveEdges),
        (|update| update.remove_node("n3"), NetworkField::RemoveNodes),
    ];
    for (edit, field) in invalid {
        let error = solver.apply(edit(Update::new().set_b(0, 9.0))).unwrap_err();
        assert!(
            matches!(error.diagnosis(), advanced::Diagnosis::Network(found) if found.field == field)
        );
        assert_eq!((dense(&solver), solver.network().cloned()), before);
    }

    let suggestion = solver.network().unwrap().input("braker").unwrap_err().closest;
    assert_eq!(suggestion.as_deref(), Some("breaker"));
    solver
        .apply(Update::new().remove_input("breaker").remove_node("n3").remove_edge("e0"))
        .unwrap();
}
