//! Grounded nodes, shifts, and edges that are named by their ends.

use super::*;
use crate::tests::support;
use crate::{ErrorKind, Ground};

/// A voltage divider from 6 V to 0 V, with a source of 1 V in its upper leg.
fn divider() -> Solver {
    let upper = Edge { shift: 1.0, ..Edge::new("upper", "top", "tap", 1.0) };
    let definition = NetworkDefinition {
        order: 3,
        labels: Some(["top", "tap", "bottom"].map(String::from).to_vec()),
        edges: Some(vec![upper, Edge::new("lower", "tap", "bottom", 1.0)]),
        b: vec![7.0, 0.0, 7.0],
        ground: vec![Ground { node: "top".into(), potential: 6.0 }, "bottom".into()],
        outputs: vec![],
        ..NetworkDefinition::default()
    };
    Solver::from_network(
        Network::new(definition).unwrap(),
        support::options_for(MethodName::Direct),
    )
    .unwrap()
}

#[track_caller]
fn assert_potentials(solver: &mut Solver, expected: [f64; 3]) {
    solver.settle().unwrap();
    for (label, expected) in ["top", "tap", "bottom"].into_iter().zip(expected) {
        let (potential, _) = solver.entry(label).unwrap();
        assert!((potential - expected).abs() < 1e-9, "{label}");
    }
    let network = solver.network().unwrap();
    assert_eq!(&Network::restore(network.definition()).unwrap(), network);
}

#[test]
fn potentials_and_shifts_survive_updates() {
    let solver = &mut divider();
    assert_potentials(solver, [6.0, 2.5, 0.0]);
    solver.apply(Update::new().set_edge("upper", 4.0).add_b("bottom", 9.0)).unwrap();
    assert_potentials(solver, [6.0, 4.0, 0.0]);
    for potential in [10.0, 20.0, 30.0] {
        let mut update = Update::new();
        let before = solver.network().cloned();
        update.remove_node("top").add_node("top").ground(Ground { node: "top".into(), potential });
        update.add_edge(Edge::new("upper", "top", "tap", 1.0));
        let grounds_old_node = solver.apply(update.clone().ground("tap"));
        assert_eq!(grounds_old_node.as_ref().unwrap_err().kind(), ErrorKind::InvalidUpdate);
        assert_eq!(network_error(grounds_old_node).field, NetworkField::NewGround);
        assert!(solver.apply(update.clone().add_b("?", 1.0)).is_err());
        assert_eq!(solver.network(), before.as_ref());
        solver.apply(&update).unwrap();
        assert_potentials(solver, [potential, potential / 2.0, 0.0]);
    }
}

fn shift_to(shift: f64) -> EdgeChange {
    EdgeChange { shift: Some(shift), ..EdgeChange::default() }
}

#[test]
fn shift_changes_in_a_case_and_in_an_update() {
    let solver = &mut divider();
    let mut update = Update::new();
    update.set_edge("lower", 3.0);
    update.append(Update::new().edit_edge("upper", shift_to(2.0)).clone());
    let report = Report::Entries(vec!["tap".into()]);
    let cases = std::slice::from_ref(&update);
    let results = solver.what_if().unwrap().evaluate(cases, &report, &CancelToken::new()).unwrap();
    assert!((results[0].as_ref().unwrap().values[0].value.unwrap() - 1.0).abs() < 1e-9);
    assert!(solver.apply(update.clone().edit_edge("lower", shift_to(f64::NAN))).is_err());
    assert_potentials(solver, [6.0, 2.5, 0.0]);
    solver.apply(&update).unwrap();
    assert_potentials(solver, [6.0, 1.0, 0.0]);
}

#[test]
fn pair_names_one_edge_and_never_reverses_a_flow() {
    let solver = &mut divider();
    solver.apply(Update::new().set_edge(("tap", "top"), 4.0)).unwrap();
    assert_potentials(solver, [6.0, 4.0, 0.0]);
    let mut read = |pair: (&str, &str)| solver.outputs(&OutputSelection::Listed(vec![pair.into()]));
    assert_eq!(read(("tap", "bottom")).unwrap()[0].name, "lower");
    assert_eq!(network_error(read(("bottom", "tap"))).closest, Some("lower".into()));
    for change in [shift_to(1.0), EdgeChange { offset: Some(1.0), ..EdgeChange::default() }] {
        assert!(solver.apply(Update::new().edit_edge(("tap", "top"), change)).is_err());
    }
    solver.apply(Update::new().add_edge(Edge::new("second", "tap", "bottom", 1.0))).unwrap();
    assert_eq!(
        network_error(solver.apply(Update::new().remove_edge(("tap", "bottom")))).found,
        "2"
    );
}
