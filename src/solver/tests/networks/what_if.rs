//! What-if cases on networks of edges.

use super::*;
use crate::tests::support::power_grid;
use crate::tests::sweep::sample_or_full;

/// Asserts that a case has the exact flows and the islands of `after`.
#[track_caller]
fn check_case(before: &Table, after: &Table, result: &CaseResult) {
    after.check(&result.values);
    let mut expected = after.islands();
    expected.retain(|island| !before.islands().contains(island));
    expected.sort_by_key(|island| island.nodes[0]);

    let mut found = Vec::from_iter(result.islands.iter().map(|island| TableIsland {
        nodes: island.unknowns.iter().map(number).collect(),
        imbalance: island.imbalance,
    }));
    found.sort_by_key(|island| island.nodes[0]);
    assert_eq!(found, expected, "{before:?} {after:?}");
}

/// A random case and its evaluation.
#[derive(Clone, Copy)]
struct Trial<'a> {
    before: &'a Table,
    after: &'a Table,
    case: &'a Update,
    what_if: &'a WhatIf,
    /// Has the values of all outputs.
    result: &'a CaseResult,
}

/// Evaluates 11 random cases on each of `count` random networks, whose weights span `decades`.
fn for_random_cases(count: u64, decades: f64, mut check: impl FnMut(Trial<'_>)) {
    for seed in 0..count {
        let random = &mut TestRng::seeded(seed);
        let table = Table::random(random, decades);
        let mut tables = vec![table.clone(); 11];
        let cases = Vec::from_iter(tables.iter_mut().map(|table| table.edit(random, decades)));
        let what_if = table.solver().what_if().unwrap();
        for ((after, case), result) in
            tables.iter().zip(&cases).zip(evaluate(&what_if, &cases, &ALL))
        {
            check(Trial { before: &table, after, case, what_if: &what_if, result: &result });
        }
    }
}

#[test]
fn random_cases_are_accurate_and_need_no_factorization() {
    let mut balanced = 0;
    let mut unbalanced = 0;
    for_random_cases(200, 2.0, |Trial { before, after, case, what_if, result }| {
        check_case(before, after, result);
        assert!(
            result.values.iter().all(|output| output.value.is_none() || output.error_bound < 1e-10)
        );
        // Without any flow, no residual is small in comparison.
        let has_flow =
            result.values.iter().any(|output| output.value.is_some_and(|flow| flow.abs() > 1e-12));
        assert!(!has_flow || result.method != CaseMethod::FromScratch, "{before:?} {after:?}");
        assert_eq!(&evaluate(what_if, std::slice::from_ref(case), &ALL)[0], result);

        for island in &result.islands {
            if island.is_balanced {
                balanced += 1;
            } else {
                unbalanced += 1;
            }
        }
    });
    assert!(balanced > 100 && unbalanced > 100, "{balanced} balanced, {unbalanced} unbalanced");
}

#[test]
fn proven_bounds_hold_for_weights_that_span_ten_decades() {
    for_random_cases(200, 10.0, |Trial { before, after, result, .. }| {
        check_case(before, after, result)
    });
}

/// Returns by which fraction `value` exceeds the symmetric limit of `output`. It is negative within
/// the limit.
fn excess(output: &OutputValue, value: f64) -> f64 {
    value.abs() / output.max.unwrap() - 1.0
}

/// Returns whether `output` has a new violation, or one that has grown by more than 1% of the limit.
/// A violation in the other direction is new.
fn is_new_or_worse(output: &OutputValue) -> bool {
    let Some(value) = output.value else { return false };
    let base_in_same_direction = output.base.filter(|base| base * value > 0.0);
    let base_excess = base_in_same_direction.map_or(0.0, |base| excess(output, base));
    let threshold = if base_excess > 0.0 { base_excess + 0.01 } else { 0.0 };
    excess(output, value) > threshold
}

#[test]
fn limits_report_lists_exactly_the_new_or_worse_violations() {
    let mut reported = 0;
    for_random_cases(200, 2.0, |Trial { case, what_if, result: all, .. }| {
        let mut expected =
            Vec::from_iter(all.values.iter().filter(|output| is_new_or_worse(output)).cloned());
        expected
            .sort_by(|a, b| excess(b, b.value.unwrap()).total_cmp(&excess(a, a.value.unwrap())));
        let result = evaluate(what_if, std::slice::from_ref(case), &Report::Limits).remove(0);
        assert_eq!((result.violations, &result.values), (expected.len(), &expected));

        let mut counts = crate::ViolationCounts::default();
        for output in &all.values {
            let was_violated = output.base.is_some_and(|base| excess(output, base) > 0.0);
            if !was_violated {
                counts.new += usize::from(is_new_or_worse(output));
            } else if is_new_or_worse(output) {
                counts.worse += 1;
            } else if output.state == LimitState::Within {
                counts.relieved += 1;
            } else {
                counts.remaining += 1;
            }
        }
        assert_eq!(result.violation_counts, counts);
        reported += result.violations;
    });
    assert!(reported > 500, "{reported}");
}

/// A triangle that reaches ground through edge 3, and a pair of nodes behind edges 4 and 5.
fn triangle() -> Table {
    let edges = [
        (0, 1, 3.0),
        (1, 2, 5.0),
        (2, 0, 7.0),
        (0, 5, 11.0),
        (1, 3, 2.0),
        (2, 3, 9.0),
        (3, 4, 1.3),
    ];
    Table::new(&[0.3, -1.1, 0.9, 0.25, -0.25], &edges)
}

/// Evaluates the case that gives edges new weights, and checks its result.
fn check_weights(table: &Table, weights: &[(usize, f64)]) -> CaseResult {
    let mut after = table.clone();
    let mut case = Update::new();
    for &(edge, weight) in weights {
        after.weights[edge] = weight;
        case.set_edge(edge, weight);
    }
    let result = evaluate(&table.solver().what_if().unwrap(), &[case], &ALL).remove(0);
    check_case(table, &after, &result);
    result
}

#[test]
fn edges_that_cut_only_together_leave_a_balanced_island_with_flows() {
    assert_eq!([4, 5].map(|edge| check_weights(&triangle(), &[(edge, 0.0)]).island_count), [0, 0]);
    let result = check_weights(&triangle(), &[(4, 0.0), (5, 0.0)]);
    assert!(
        result.islands[0].is_balanced && (result.values[6].value.unwrap() - 0.25).abs() < 1e-14
    );
}

#[test]
fn losing_the_last_edge_to_ground_leaves_no_flow_determined_until_it_returns() {
    let result = check_weights(&triangle(), &[(3, 0.0)]);
    assert_eq!(result.values.iter().filter_map(|output| output.value).collect::<Vec<_>>(), [0.0]);
    let mut floating = triangle();
    floating.weights[3] = 0.0;
    let result = check_weights(&floating, &[(3, 4.0)]);
    assert!(
        result
            .values
            .iter()
            .all(|output| output.error_bound < 1e-12 && output.base.is_none_or(|base| base == 0.0))
    );
}

#[test]
fn negative_weight_makes_the_bounds_estimates_that_still_hold() {
    let mut table = triangle();
    for weight in [-0.5, -2.9, -40.0] {
        check_weights(&triangle(), &[(1, weight)]);
        table.weights[1] = weight;
        for edge in 0..7 {
            let values = check_weights(&table, &[(edge, 0.0)]).values;
            assert!(
                values.iter().all(|output| output.value.is_none() || output.error_bound < 1e-9)
            );
        }
    }
}

#[test]
fn output_that_is_already_uncertain_is_reported_when_it_worsens() {
    let mut table = Table::new(&[1.0], &[(0, 1, 1.0), (0, 1, 1.0)]);
    table.limits[1] = Limits::symmetric(0.5);
    let mut stiff = Table::new(&[1.0, 0.0], &[(0, 1, 1e7), (0, 1, 1e7), (1, 2, 2.0), (1, 2, -1.0)]);
    stiff.limits[1] = Limits::symmetric(0.8);
    for table in [table, stiff] {
        let what_if = table.solver().what_if().unwrap();
        let cases = [Update::new(), Update::new().set_edge(0, 0.0).clone()];
        let results = evaluate(&what_if, &cases, &Report::Limits);
        assert_eq!([results[0].violations, results[1].violations], [0, 1]);
    }
}

#[test]
fn bridge_that_keeps_a_trillionth_of_its_weight_still_carries_its_flow() {
    let result = check_weights(&triangle(), &[(6, 1.3e-12)]);
    assert_ne!(result.method, CaseMethod::Compensation);
    assert!(result.values.iter().all(|output| output.error_bound < 1e-12), "{result:?}");
}

#[test]
fn level_of_a_balanced_island_is_undetermined_but_its_differences_are_not() {
    let output = |name: &str, last| Output {
        name: name.into(),
        terms: vec![(3.into(), 1.0), (4.into(), last)],
        offset: 0.0,
        limits: Limits::default(),
    };
    let outputs = vec![output("sum", 1.0), output("difference", -1.0)];
    let network = Network::new(NetworkDefinition { outputs, ..triangle().definition() }).unwrap();
    let what_if = Solver::from_network(network, Options::default()).unwrap().what_if().unwrap();
    let case = [Update::new().set_edge(4, 0.0).set_edge(5, 0.0).clone()];
    let values = evaluate(&what_if, &case, &ALL).remove(0).values;
    assert_eq!(values[7].state, LimitState::Undetermined);
    assert!((values[8].value.unwrap() - 0.25 / 1.3).abs() < 1e-14);
    let entries = evaluate(&what_if, &case, &Report::Entries(vec!["n0".into(), "n4".into()]))
        .remove(0)
        .values;
    assert!((entries[0].value.unwrap() - 0.1 / 11.0).abs() < 1e-15 && entries[1].value.is_none());
}

/// What a query must leave unchanged.
#[derive(Debug, PartialEq)]
struct State {
    version: u64,
    matrix: CsrMatrix,
    b: Vec<f64>,
    x: Vec<f64>,
}

fn state(solver: &mut Solver) -> State {
    State {
        version: solver.version(),
        matrix: solver.matrix(),
        b: solver.b().to_vec(),
        x: solver.iterate(),
    }
}

#[test]
fn query_changes_nothing_and_an_invalid_case_stops_no_other() {
    let mut solver = triangle().solver();
    solver.settle().unwrap();
    let before = state(&mut solver);
    let what_if = solver.what_if().unwrap();
    let cancel = CancelToken::new();
    let cases =
        [Update::new().set_edge("e9", 0.0).clone(), Update::new().set_edge("e0", 0.0).clone()];
    let results = what_if.evaluate(&cases, &ALL, &cancel).unwrap();
    assert!(network_error(results[0].clone()).is_unknown_name && results[1].is_ok());
    assert_eq!(state(&mut solver), before);

    // The snapshot outlives updates, and the result does not depend on the solver's history.
    for weight in [0.0, 8.0, 5.0] {
        solver.apply(Update::new().set_edge(1, weight)).unwrap();
        let again = solver.what_if().unwrap().evaluate(&cases, &ALL, &cancel).unwrap();
        assert_eq!(again == results, weight == 5.0);
    }
    assert_eq!(what_if.evaluate(&cases, &ALL, &cancel).unwrap(), results);
    cancel.cancel();
    assert_eq!(what_if.evaluate(&cases, &ALL, &cancel).unwrap_err().kind(), ErrorKind::Cancelled);
}

#[test]
fn sensitivities_match_finite_differences() {
    let table = Table { offsets: vec![0.2, 0.0, -0.1, 0.0, 0.0, 0.3, 0.0], ..triangle() };
    let what_if = table.solver().what_if().unwrap();
    let found = what_if.sensitivities(&"e1".into(), 100, &CancelToken::new()).unwrap();

    let flow = |table: &Table| table.exact_flows().unwrap()[1].to_f64();
    let slope = |change: &dyn Fn(&mut Table)| {
        let mut changed = table.clone();
        change(&mut changed);
        (flow(&changed) - flow(&table)) / 1e-7
    };

    assert_eq!((found.b.len(), found.edges.len()), (5, 7));
    assert!(found.edges.is_sorted_by(|a, b| a.derivative.abs() >= b.derivative.abs()));
    for sensitivity in &found.b {
        let index = number(&sensitivity.unknown);
        assert!(
            (slope(&|table| table.injection[index] += 1e-7) - sensitivity.derivative).abs() < 1e-6
        );
    }

    for sensitivity in &found.edges {
        let index = number(&sensitivity.edge);
        let scale = |table: &mut Table| {
            table.weights[index] *= 1.0 + 1e-7;
            table.offsets[index] *= 1.0 + 1e-7;
        };
        assert!((slope(&scale) - sensitivity.derivative).abs() < 1e-6);
    }
}

/// Returns a power grid with one edge per pair of connected buses.
fn grid(name: &str) -> Table {
    let (a, b) = power_grid(name).into_parts();
    let mut edges = Vec::from_iter(
        a.iter().filter(|(_, (i, j))| i < j).map(|(a, (i, j))| (i as usize, j as usize, -a)),
    );
    let row_sums = a.outer_iterator().map(|row| row.data().iter().sum::<f64>()).enumerate();
    edges.extend(
        row_sums.filter(|(_, sum)| sum.abs() > 1e-6).map(|(node, sum)| (node, b.len(), sum)),
    );
    Table::new(&b, &edges)
}

/// Assembles `table` with each island grounded, and solves it with the direct method.
fn factorized_flows(table: &Table) -> Vec<f64> {
    let n = table.injection.len();
    let mut triplets = vec![];
    for (&[i, j], &w) in table.ends.iter().zip(&table.weights) {
        triplets.extend([(i, i, w), (i, j, -w), (j, i, -w), (j, j, w)]);
    }
    triplets.retain(|&(row, col, _)| row.max(col) < n);
    triplets.extend(table.islands().iter().map(|island| (island.nodes[0], island.nodes[0], 1.0)));
    let options = Options { method: MethodName::Direct, tolerance: 1e-12, ..Options::default() };
    let mut x = solve(Matrix::from_triplets(n, triplets), &table.injection[..], options).unwrap().x;
    x.push(0.0);
    table.ends.iter().zip(&table.weights).map(|(&[i, j], w)| w * (x[i] - x[j])).collect()
}

fn check_all_outages(name: &str) {
    let table = grid(name);
    let mut bridges = 0;
    let what_if = table.solver().what_if().unwrap();
    let outages = Vec::from_iter(what_if.each_edge().map(|(_, outage)| outage));
    let results = outages.chunks(64).flat_map(|cases| evaluate(&what_if, cases, &ALL));
    for (edge, result) in results.enumerate() {
        let mut after = table.clone();
        after.weights[edge] = 0.0;
        assert_eq!(result.island_count, after.islands().len(), "{name}, edge {edge}");
        assert_ne!(result.method, CaseMethod::FromScratch, "{name}, edge {edge}");
        bridges += result.island_count;

        let expected = factorized_flows(&after).into_iter().zip(after.undetermined());
        for (output, (flow, is_undetermined)) in result.values.iter().zip(expected) {
            let is_right = output
                .value
                .map_or(is_undetermined, |value| !is_undetermined && (value - flow).abs() < 1e-8);
            assert!(is_right, "{name}, edge {edge}: {output:?}, expected {flow}");
        }
    }
    assert!(bridges > 5 && outages.len() == table.ends.len());
}

#[test]
fn all_outages_of_grids_match_a_factorization() {
    let grids = ["ieee118", "case300", "case1354pegase", "case2869pegase"];
    for name in &grids[..sample_or_full(2, grids.len())] {
        check_all_outages(name);
    }
}

#[test]
fn large_cases_are_refined_or_factorized() {
    let table = grid("ieee118");
    let mut loads = table.clone();
    let mut lines = table.clone();
    loads.weights[20] = 0.0;
    loads.injection.iter_mut().for_each(|load| *load *= 1.1);
    lines.weights.iter_mut().step_by(2).for_each(|weight| *weight *= 2.0);

    let scaled = Update::new().set_b_range(0, &loads.injection).clone();
    let mut reinforced = Update::new();
    for (edge, &weight) in lines.weights.iter().enumerate() {
        reinforced.set_edge(edge, weight);
    }

    let cases = [scaled.clone().set_edge(20, 0.0).clone(), reinforced, scaled];
    let results = evaluate(&table.solver().what_if().unwrap(), &cases, &ALL);
    let methods = Vec::from_iter(results.iter().map(|result| result.method));
    assert_eq!(
        methods,
        [CaseMethod::Refinement, CaseMethod::FromScratch, CaseMethod::Compensation]
    );

    for (result, after) in
        results.iter().zip([loads.clone(), lines, Table { injection: loads.injection, ..table }])
    {
        let mut pairs = result.values.iter().zip(factorized_flows(&after));
        assert!(pairs.all(|(output, flow)| (output.value.unwrap() - flow).abs() < 1e-10));
    }
}

#[test]
fn flows_outside_lists_every_flow_that_leaves_its_range() {
    for_random_cases(100, 2.0, |Trial { after, case, what_if, result: all, .. }| {
        let ranges = vec![[-0.3, 0.4]; all.values.len()];
        let results =
            what_if.flows_outside(std::slice::from_ref(case), &ranges, &CancelToken::new());
        let expected = all.values.iter().enumerate().filter_map(|(edge, output)| {
            if after.islands().iter().any(|island| island.nodes.contains(&after.ends[edge][0])) {
                return None;
            }
            Some((edge, output.value.filter(|value| !(-0.3..0.4).contains(value))?))
        });
        assert_eq!(results.unwrap().remove(0).unwrap().flows, Vec::from_iter(expected));
    });
}

#[test]
fn report_of_a_structural_case_uses_the_indices_of_the_base_case() {
    let case = Update::new().remove_edge(0).clone();
    let report = OutputSelection::Listed(vec![2.into()]);
    let mut solver = Table::new(&[1.0], &[(0, 1, 1.0); 3]).solver();
    let results = evaluate(&solver.what_if().unwrap(), &[case], &Report::Outputs(report));
    assert_eq!((&results[0].values[0].name[..], results[0].values[0].value), ("e2", Some(0.5)));
}
