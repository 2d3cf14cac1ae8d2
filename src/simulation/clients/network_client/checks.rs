//! Comparisons of outputs, what-if cases and sensitivities with a client's own edge table.

use std::collections::BTreeMap;

use weir_solver::{CaseResult, LimitState, OutputValue, Sensitivities};

use crate::checks::edge_table::EdgeTable;

/// Allowance for the rounding error of the oracle.
const ROUNDING: f64 = 1e-11;
/// Largest error of a value that is reported as solved, and of a derivative.
const ACCURACY: f64 = 1e-4;
/// Relative change of an edge in a central difference.
const STEP: f64 = 1e-4;

/// A description of the first difference from the oracle.
pub(crate) type Comparison = Result<(), String>;

/// What a client may expect of reported outputs.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Expectation {
    /// Whether the values must be accurate, and not only within their error bounds.
    pub is_solved: bool,
    pub dead_band: f64,
}

const SOLVED: Expectation = Expectation { is_solved: true, dead_band: 0.0 };

/// Checks the value, error bound and state of each of `outputs`.
pub(crate) fn check_outputs(
    table: &EdgeTable,
    outputs: &[OutputValue],
    expected: Expectation,
) -> Comparison {
    let exact = table.solve().values;
    for output in outputs {
        let index = (0..exact.len()).find(|index| table.output_name(*index) == output.name);
        match index {
            Some(index) => check_output(output, exact[index], table.limits[index], expected)?,
            None if *output == OutputValue::cleared(output.name.clone()) => {}
            None => return Err(format!("there is no output `{}`", output.name)),
        }
    }
    Ok(())
}

/// Compares one output with its `exact` value, which is `None` in an unbalanced island.
fn check_output(
    output: &OutputValue,
    exact: Option<f64>,
    limit: f64,
    expected: Expectation,
) -> Comparison {
    let bound = error_bound(output);
    let max_error = if expected.is_solved { bound.min(ACCURACY) } else { bound };
    let is_true = match (output.value, exact) {
        (Some(value), Some(exact)) => {
            let excess = exact.abs() - limit;
            (value - exact).abs() <= max_error
                && is_possible(output.state, Some(excess), bound, expected.dead_band)
        }
        // The session may not have found the island yet, but then it must not claim a bound.
        (Some(_), None) => !expected.is_solved && bound.is_infinite(),
        (None, Some(_)) => false,
        (None, None) => output.state == LimitState::Undetermined,
    };
    if is_true { Ok(()) } else { Err(format!("expected {exact:?}, found {output:?}")) }
}

fn error_bound(output: &OutputValue) -> f64 {
    output.error_bound + ROUNDING
}

/// Returns whether an output that exceeds its limit by `excess` may have `state`, if its value has
/// the error `bound`.
fn is_possible(state: LimitState, excess: Option<f64>, bound: f64, dead_band: f64) -> bool {
    let Some(excess) = excess else { return state == LimitState::Undetermined };
    match state {
        LimitState::Within => excess <= ROUNDING,
        LimitState::Violated => excess >= -dead_band - 2.0 * bound,
        LimitState::Uncertain => excess.abs() <= 2.0 * bound,
        LimitState::Undetermined => false,
    }
}

/// Checks the state of every output as a watch of the limits has reported it. An output that is not
/// among the `reported` ones counts as within its limits.
pub(crate) fn check_states(
    table: &EdgeTable,
    reported: &[OutputValue],
    dead_band: f64,
) -> Comparison {
    for (index, exact) in table.solve().values.into_iter().enumerate() {
        let name = table.output_name(index);
        let limit = table.limits[index];
        let latest = reported.iter().rfind(|output| output.name == name);
        let state = latest.map_or(LimitState::Within, |output| output.state);
        let excess = exact.map(|exact| exact.abs() - limit);
        let bound = latest.map_or(0.0, error_bound);
        if !is_possible(state, excess, bound, dead_band) {
            return Err(format!("`{name}` is {exact:?} with limit {limit}, but is {state:?}"));
        }
    }
    Ok(())
}

/// Checks a case that takes the edges `outages` out of service and reports all outputs.
pub(crate) fn check_case(table: &EdgeTable, outages: &[usize], case: &CaseResult) -> Comparison {
    let mut changed = table.clone();
    for edge in outages {
        changed.weights[*edge] = 0.0;
    }
    let found = (case.values.len(), case.island_count);
    let before = table.solve().islands;
    let after = changed.solve().islands;
    let new_islands = after.iter().filter(|island| !before.contains(island)).count();
    let expected = (table.limits.len(), new_islands);

    let comparison = if found == expected {
        check_outputs(&changed, &case.values, SOLVED)
    } else {
        Err(format!("expected (outputs, new islands) = {expected:?}, found {found:?}"))
    };
    comparison.map_err(|detail| format!("without the edges {outages:?}: {detail}"))
}

/// Compares all sensitivities of `output` with finite differences. Those that are not listed must
/// be 0. Derivatives are not compared while the network has islands.
pub(crate) fn check_sensitivities(
    table: &EdgeTable,
    output: usize,
    found: &Sensitivities,
) -> Comparison {
    check_outputs(table, std::slice::from_ref(&found.output), SOLVED)?;
    if !table.solve().islands.is_empty() {
        return Ok(());
    }

    let by_bus = found.b.iter().map(|bus| (bus.unknown.to_string(), bus.derivative));
    let by_edge = found.edges.iter().map(|edge| (edge.edge.clone(), edge.derivative));
    let derivatives = BTreeMap::from_iter(by_bus.chain(by_edge));

    let compare = |name: String, exact: f64| -> Comparison {
        let found = derivatives.get(&name).copied().unwrap_or(0.0);
        if is_accurate(found, exact) {
            Ok(())
        } else {
            Err(format!("the derivative for {name} is {exact}, found {found}"))
        }
    };

    for bus in 0..table.injection.len() {
        let exact = central_difference(table, output, |changed, step| {
            changed.injection[bus] += step;
        });
        compare(table.label(bus), exact)?;
    }
    for edge in 0..table.ends.len() {
        let exact = central_difference(table, output, |changed, step| {
            changed.weights[edge] *= 1.0 + step;
            changed.offsets[edge] *= 1.0 + step;
        });
        compare(table.output_name(edge), exact)?;
    }
    Ok(())
}

/// Returns the derivative of `output` with respect to the step by which `change` changes the table.
fn central_difference(
    table: &EdgeTable,
    output: usize,
    change: impl Fn(&mut EdgeTable, f64),
) -> f64 {
    let value_after = |step: f64| {
        let mut changed = table.clone();
        change(&mut changed, step);
        changed.solve().values[output].expect("the network has no islands")
    };
    (value_after(STEP) - value_after(-STEP)) / (2.0 * STEP)
}

/// Returns whether `found` is within [`ACCURACY`] of `exact`. NaN is not.
fn is_accurate(found: f64, exact: f64) -> bool {
    (found - exact).abs() <= ACCURACY
}

/// Checks a subscriber's labels and values of a solved state. It follows `listed`, or else all.
pub(crate) fn check_nodes(
    table: &EdgeTable,
    listed: Option<&[String]>,
    found: &[(String, f64)],
) -> Comparison {
    let exact = table.solve();
    let is_followed =
        |label: &String| listed.map_or(!label.is_empty(), |labels| labels.contains(label));
    let mut expected =
        BTreeMap::from_iter((0..table.injection.len()).map(|bus| (table.label(bus), bus)));
    expected.retain(|label, _| is_followed(label));

    for (label, value) in found.iter().filter(|(label, _)| is_followed(label)) {
        let bus =
            expected.remove(label).ok_or_else(|| format!("`{label}` is stale or repeated"))?;
        if exact.islands.is_empty() && !is_accurate(*value, exact.x[bus]) {
            return Err(format!("x[{label}] is {}, found {value}", exact.x[bus]));
        }
    }

    match expected.keys().next() {
        Some(label) => Err(format!("`{label}` is missing")),
        None => Ok(()),
    }
}
