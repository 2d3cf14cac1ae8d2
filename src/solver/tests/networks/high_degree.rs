//! Updates that mention many edges of one node. At these sizes, an update that scanned the node's
//! edges for each mention would exceed the test's timeout several times.

use super::*;
use crate::Ground;

const DEGREE: usize = 400_000;

fn pair(from: &str, to: &str) -> Id {
    Id::Pair(Box::new([from.to_owned(), to.to_owned()]))
}

fn leaf(index: usize) -> String {
    format!("n{index}")
}

/// Returns a star whose hub has an edge to ground and one to each leaf.
fn star(ground: Vec<Ground>) -> Solver {
    let spoke = |index: usize| Edge::new(&format!("e{index}"), DEGREE, index, 1.0);
    let edges = (0..DEGREE).map(spoke).chain([Edge::to_ground("G", DEGREE, 1.0)]);
    let definition = NetworkDefinition {
        order: DEGREE + 1,
        labels: Some((0..DEGREE).map(leaf).chain(["hub".to_owned()]).collect()),
        edges: Some(edges.collect()),
        b: vec![0.0; DEGREE + 1],
        ground,
        outputs: vec![],
        ..NetworkDefinition::default()
    };
    Solver::from_network(Network::new(definition).unwrap(), Options::default()).unwrap()
}

fn star_with_grounded_leaves() -> Solver {
    star((0..DEGREE).map(|index| Ground::from(Id::Index(index))).collect())
}

#[test]
fn edge_is_found_by_its_ends_among_many_reversed_ones() {
    let reversed = (0..DEGREE).map(|index| Edge::new(&format!("e{index}"), "b", "a", 1.0));
    let others = [Edge::new("forward", "a", "b", 1.0), Edge::to_ground("G", "b", 1.0)];
    let definition = NetworkDefinition {
        order: 2,
        labels: Some(vec!["a".into(), "b".into()]),
        edges: Some(reversed.chain(others).collect()),
        b: vec![1.0, 0.0],
        ..Default::default()
    };
    let network = Network::new(definition).unwrap();
    let mut solver = Solver::from_network(network, Options::default()).unwrap();
    let mut update = Update::new();
    for _ in 0..DEGREE / 2 {
        update.set_edge(pair("a", "b"), 3.0).set_limits(pair("a", "b"), Limits::symmetric(1.0));
    }
    solver.apply(&update).unwrap();
    assert_eq!(solver.matrix_entry(0, 0), DEGREE as f64 + 3.0);
    let ambiguous = solver.network().unwrap().output(&pair("b", "a")).unwrap_err();
    assert_eq!(ambiguous.found, DEGREE.to_string());
}

#[test]
fn edges_to_many_grounded_nodes_are_found_by_their_ends() {
    let mut solver = star_with_grounded_leaves();
    let mut update = Update::new();
    for index in 0..DEGREE {
        update.set_edge(pair(&leaf(index), "hub"), 2.0);
    }
    solver.apply(&update).unwrap();
    assert_eq!(solver.matrix_entry(DEGREE, DEGREE), 2.0 * DEGREE as f64 + 1.0);
}

#[test]
fn many_grounded_nodes_are_removed_in_one_update() {
    let mut solver = star_with_grounded_leaves();
    let mut update = Update::new();
    for index in 1..DEGREE {
        update.remove_node(index);
    }
    solver.apply(&update).unwrap();
    assert_eq!(solver.network().unwrap().edge_count(), 2);
    assert_eq!(solver.matrix_entry(DEGREE, DEGREE), 2.0);
}

#[test]
fn hub_loses_half_of_its_edges_and_is_then_removed() {
    let mut solver = star(vec![]);
    let mut update = Update::new();
    for index in (0..DEGREE).step_by(2) {
        update.remove_edge(pair("hub", &leaf(index)));
    }
    solver.apply(&update).unwrap();
    assert_eq!(solver.matrix_entry(DEGREE, DEGREE), (DEGREE / 2 + 1) as f64);
    solver.apply(Update::new().remove_node("hub")).unwrap();
    assert_eq!(solver.network().unwrap().edge_count(), 0);
}
