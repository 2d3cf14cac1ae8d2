//! Systems of the kinds that others solve wrongly, drawn by the hundred and judged exactly: whatever is called
//! converged is solved in every row, factorisations are right to the last digits, and singular systems have a
//! solution or a reason.

mod bounds;
mod live;
mod mixed;

use crate::advanced::analysis::Analysis;
use crate::advanced::{LinearSystem, MatrixArrays, Outcome, StopReason};
use crate::cold::Engine;
use crate::tests::proof::exact;
use crate::tests::support::{Dense, Draws, system_of};
use crate::types::outcome::Step;
use crate::{Freedom, MethodName, Options, PreconditionerName, Undetermined};

/// Of the largest entry of `x`. No solver whose results are 64-bit numbers is ten times closer, but by luck.
const LAST_DIGIT: f64 = 4.0 * f64::EPSILON;

/// What a solve says in the end.
pub struct Said {
    pub outcome: Outcome,
    pub x: Vec<f64>,
    pub error_at_most: f64,
    pub undetermined: Vec<Undetermined>,
}

pub fn solve(system: LinearSystem, options: Options) -> Said {
    let analysis = Analysis::of(&system);
    let mut engine = Engine::new(system, analysis, None, options).expect("a method that suits");
    for _ in 0..20_000 {
        if let Step::Finished(outcome) = engine.step() {
            return Said {
                outcome,
                x: engine.solution().to_vec(),
                error_at_most: engine.error_bound().absolute,
                undetermined: engine.undetermined().to_vec(),
            };
        }
    }
    panic!("the solve does not end");
}

/// Adds a line of a network: nothing goes in or out of it.
pub fn connect(a: &mut Dense, (i, j): (usize, usize), value: f64) {
    a[i][i] += value;
    a[j][j] += value;
    a[i][j] -= value;
    a[j][i] -= value;
}

/// A square mesh with drawn conductances.
fn mesh(draws: &mut Draws, side: usize) -> Dense {
    let n = side * side;
    let mut a = vec![vec![0.0; n]; n];
    for cell in 0..n {
        if cell % side + 1 < side {
            connect(&mut a, (cell, cell + 1), draws.eighths());
        }
        if cell + side < n {
            connect(&mut a, (cell, cell + side), draws.eighths());
        }
    }
    a
}

fn largest(x: &[f64]) -> f64 {
    x.iter().fold(0.0, |most, x| x.abs().max(most))
}

/// `max |x* − x|`, where `x*` is exact.
fn error(a: &Dense, b: &[f64], x: &[f64]) -> f64 {
    let exact = exact::solution(&a.concat(), b).expect("the drawn matrix is regular");
    exact.iter().zip(x).map(|(exact, x)| exact::error(exact, *x).to_f64()).fold(0.0, f64::max)
}

/// The definition, row by row and as a whole, with room for the rounding of this very sum.
fn assert_solved(a: &Dense, b: &[f64], x: &[f64], tolerance: f64, what: &str) {
    let norm = |values: &[f64]| values.iter().map(|value| value * value).sum::<f64>().sqrt();
    let mut residual = vec![];
    for (row, b) in a.iter().zip(b) {
        let r = b - row.iter().zip(x).map(|(a, x)| a * x).sum::<f64>();
        let size = row.iter().map(|a| a.abs()).sum::<f64>() * largest(x) + b.abs();
        assert!(r.abs() <= (tolerance + 1e-14) * size, "{what}: a row is off by {r:e} of {size:e}");
        residual.push((r.abs() - 1e-14 * size).max(0.0));
    }
    assert!(norm(&residual) <= tolerance * norm(b), "{what}: the norm is too large");
}

#[test]
fn values_held_by_a_penalty_of_any_size_leave_the_rest_right() {
    let methods = [
        (MethodName::Hybrid, None),
        (MethodName::Direct, None),
        (MethodName::Cg, Some(PreconditionerName::Jacobi)),
        (MethodName::Cg, None),
        (MethodName::Bicgstab, None),
        (MethodName::Gmres, None),
        (MethodName::GaussSeidel, None),
    ];
    for seed in 0..210 {
        let mut draws = Draws::seeded(seed);
        let side = 3 + draws.below(4);
        let mut a = mesh(&mut draws, side);
        let penalty = 10_f64.powi(6 + draws.below(25) as i32);
        let mut b: Vec<f64> = (0..side * side).map(|_| draws.whole(8) / 8.0).collect();
        for row in 0..side {
            a[row][row] += penalty;
            b[row] = penalty * draws.whole(20);
        }
        let (method, preconditioner) = methods[seed as usize % methods.len()];
        let options = Options { method, preconditioner, ..Options::default() };
        let said = solve(system_of(&a, b.clone()), options);
        let what = format!("seed {seed}, {method}, penalty {penalty:e}");
        let is_direct = matches!(method, MethodName::Hybrid | MethodName::Direct);
        assert!(matches!(said.outcome, Outcome::Converged { .. }), "{what}: {:?}", said.outcome);
        assert_solved(&a, &b, &said.x, 1e-8, &what);
        let error = error(&a, &b, &said.x);
        assert!(error <= said.error_at_most, "{what}: {error:e} above {:e}", said.error_at_most);
        let allowed = if is_direct { LAST_DIGIT } else { 1e-4 };
        assert!(error <= allowed * largest(&said.x), "{what}: off by {error:e}");
    }
}

/// Closed switches are lines of 1e9 to 1e12 beside lines of about 1: whatever keeps the rest from being seen, no answer
/// claims more than it has.
#[test]
fn switches_that_are_closed_by_a_big_number_hide_neither_a_ground_nor_its_lack() {
    for seed in 0..350 {
        let mut draws = Draws::seeded(6_000 + seed);
        let n = 3 + draws.below(25);
        let mut a: Dense = vec![vec![0.0; n]; n];
        for bus in 1..n {
            let value = draws.eighths();
            let is_switch = draws.below(3) == 0;
            let closed = 10_f64.powi(9 + draws.below(4) as i32);
            connect(&mut a, (bus, draws.below(bus)), if is_switch { closed } else { value });
        }
        let mut b: Vec<f64> = (0..n).map(|_| draws.whole(8) / 8.0).collect();
        b[0] -= b.iter().sum::<f64>();
        let is_grounded = draws.below(2) == 0;
        a[0][0] += if is_grounded { draws.eighths() } else { 0.0 };
        let lack = if draws.below(2) == 0 { 0.0 } else { 1.0 };
        b[n - 1] += lack;
        let is_direct = seed % 2 == 0;
        let others = [MethodName::Cg, MethodName::Bicgstab, MethodName::Gmres];
        let method = if is_direct { MethodName::Hybrid } else { others[seed as usize / 2 % 3] };
        let said = solve(system_of(&a, b.clone()), Options { method, ..Default::default() });
        let what = format!("seed {seed}, {method}, {n} buses, grounded {is_grounded}, {lack}");
        let is_solved = matches!(said.outcome, Outcome::Converged { .. });
        if is_direct && !is_grounded {
            assert_eq!((is_solved, said.undetermined.len()), (lack == 0.0, 1), "{what}");
            let excess = said.undetermined[0].excess;
            assert!((excess - lack).abs() < 1e-9, "{what}: {excess}");
        }
        if is_grounded && is_solved {
            let error = error(&a, &b, &said.x);
            assert!(error <= said.error_at_most, "{what}: {error:e}, {:e}", said.error_at_most);
            assert!(!is_direct || error <= 1e-9 * largest(&said.x), "{what}: off by {error:e}");
        }
        assert!(is_solved || !is_direct || !is_grounded, "{what}: {:?}", said.outcome);
    }
}

/// Potentials of a tree of lines, grounded at its first bus by a line of `ground`: what flows into a bus is what its
/// branches take.
fn tree_potentials(lines: &[(usize, f64)], ground: f64, b: &[f64]) -> Vec<f64> {
    let mut flows = b.to_vec();
    for (at, (parent, _)) in lines.iter().enumerate().rev() {
        flows[*parent] += flows[at + 1];
    }
    let mut x = vec![flows[0] / ground];
    for (at, (parent, value)) in lines.iter().enumerate() {
        x.push(x[*parent] + flows[at + 1] / value);
    }
    x
}

/// Beside a closed switch a load may be left out by an `x` that solves every row: the answer says how far off that is.
#[test]
fn iterative_methods_do_not_claim_what_closed_switches_hide() {
    let (mut solved, mut close) = (0, 0);
    for seed in 0..150 {
        let mut draws = Draws::seeded(8_000 + seed);
        let n = 201 + draws.below(40);
        let closed = 10_f64.powi(3 + draws.below(10) as i32);
        let mut a: Dense = vec![vec![0.0; n]; n];
        let mut lines = vec![];
        for bus in 1..n {
            let value = if draws.below(3) == 0 { closed } else { draws.eighths() };
            lines.push((draws.below(bus), value));
            connect(&mut a, (bus, lines[bus - 1].0), value);
        }
        // A source that holds its bus is as large as a switch.
        let is_held = draws.below(3) > 0;
        let ground = if is_held { closed } else { draws.eighths() };
        a[0][0] += ground;
        let mut b: Vec<f64> = (0..n).map(|_| draws.whole(8) / 8.0).collect();
        b[0] += if is_held { closed } else { 0.0 };
        let method = [MethodName::Cg, MethodName::Bicgstab, MethodName::Gmres][seed as usize % 3];
        let options = Options { method, max_iterations: 1_000, ..Default::default() };
        let said = solve(system_of(&a, b.clone()), options);
        if !matches!(said.outcome, Outcome::Converged { .. }) {
            continue;
        }
        let right = tree_potentials(&lines, ground, &b);
        let off = said.x.iter().zip(&right).map(|(x, right)| (x - right).abs()).fold(0.0, f64::max);
        let what = format!("seed {seed}, {method}, {n} buses, switches of {closed:e}");
        assert!(off <= said.error_at_most, "{what}: {off:e} above {:e}", said.error_at_most);
        solved += 1;
        close += u32::from(said.error_at_most <= 1e-3 * largest(&right));
    }
    assert!(solved > 30 && close > 20, "{solved} solved, {close} of them close");
}

#[test]
fn steps_of_interior_point_methods_are_right_to_the_last_digits() {
    for seed in 0..100 {
        let mut draws = Draws::seeded(1_000 + seed);
        let (variables, constraints) = (4 + draws.below(12), 1 + draws.below(4));
        let n = variables + constraints;
        let mut a = vec![vec![0.0; n]; n];
        for (i, row) in a.iter_mut().enumerate().take(variables) {
            // Some are at their bounds, and some are not.
            row[i] = draws.eighths() * 10_f64.powi(draws.below(12) as i32 - 5);
        }
        let pairs = (0..constraints * variables).map(|at| (at / variables, at % variables));
        for (constraint, variable) in pairs {
            let value = if variable == constraint { 4.0 } else { draws.whole(2) };
            a[variables + constraint][variable] = value;
            a[variable][variables + constraint] = value;
        }
        let b: Vec<f64> = (0..n).map(|_| draws.whole(9)).collect();
        if exact::solution(&a.concat(), &b).is_none() {
            continue;
        }
        let said = solve(system_of(&a, b.clone()), Options::default());
        let what = format!("seed {seed}");
        assert!(matches!(said.outcome, Outcome::Converged { .. }), "{what}: {:?}", said.outcome);
        let error = error(&a, &b, &said.x);
        assert!(error <= LAST_DIGIT * largest(&said.x), "{what}: off by {error:e}");
        assert!(error <= said.error_at_most, "{what}: {error:e} above {:e}", said.error_at_most);
    }
}

#[test]
fn islands_of_a_grid_are_named_and_the_rest_is_solved() {
    for seed in 0..300 {
        let mut draws = Draws::seeded(2_000 + seed);
        let mut a: Dense = vec![];
        let mut b: Vec<f64> = vec![];
        let mut expected = vec![];
        for _ in 0..1 + draws.below(4) {
            let (first, size) = (b.len(), 2 + draws.below(6));
            a.iter_mut().for_each(|row| row.resize(first + size, 0.0));
            a.resize(first + size, vec![0.0; first + size]);
            for bus in 1..size {
                let other = draws.below(bus);
                connect(&mut a, (first + bus, first + other), draws.eighths());
            }
            if size > 2 && draws.below(2) == 0 {
                connect(&mut a, (first, first + size - 1), draws.eighths());
            }
            b.extend((0..size).map(|_| draws.whole(8) / 8.0));
            let is_grounded = draws.below(2) == 0;
            if is_grounded {
                a[first][first] += draws.eighths();
                continue;
            }
            if draws.below(2) == 0 {
                b[first] -= b[first..].iter().sum::<f64>();
            }
            let excess: f64 = b[first..].iter().sum();
            expected.push(((first as u32..(first + size) as u32).collect::<Vec<_>>(), excess));
        }
        let said = solve(system_of(&a, b.clone()), Options::default());
        let what = format!("seed {seed}");
        let found: Vec<_> =
            said.undetermined.iter().map(|part| (part.unknowns.clone(), part.excess)).collect();
        assert_eq!(found.len(), expected.len(), "{what}: {found:?}, not {expected:?}");
        for ((unknowns, excess), (known, known_excess)) in found.iter().zip(&expected) {
            assert_eq!(unknowns, known, "{what}");
            assert!((excess - known_excess).abs() < 1e-12, "{what}: {excess}, not {known_excess}");
            let sum: f64 = known.iter().map(|&at| said.x[at as usize]).sum();
            assert!(sum.abs() < 1e-12 * largest(&said.x).max(1.0), "{what}: not at mean zero");
        }
        assert!(said.undetermined.iter().all(|part| part.freedom == Freedom::Constant));
        let is_solvable = expected.iter().all(|(_, excess)| *excess == 0.0);
        match &said.outcome {
            Outcome::Converged { .. } => assert!(is_solvable, "{what}"),
            Outcome::Stopped(StopReason::Inconsistent { .. }) => assert!(!is_solvable, "{what}"),
            other => panic!("{what}: {other:?}"),
        }
        // Every row is solved, but for one in each part that does not balance.
        let lacking: Vec<u32> =
            said.undetermined.iter().filter(|p| !p.is_balanced()).map(|p| p.row).collect();
        for (row, b) in b.iter().enumerate().filter(|(row, _)| !lacking.contains(&(*row as u32))) {
            let r = b - a[row].iter().zip(&said.x).map(|(a, x)| a * x).sum::<f64>();
            assert!(r.abs() < 1e-12, "{what}: row {row} is off by {r:e}");
        }
    }
}

#[test]
fn matrices_without_one_or_two_ranks_have_a_solution_of_least_norm() {
    for seed in 0..200 {
        let mut draws = Draws::seeded(3_000 + seed);
        let n = 4 + draws.below(8);
        let rank = n - 1 - draws.below(2);
        // Whole numbers: the product is singular exactly.
        let mut factor =
            || -> Dense { (0..n).map(|_| (0..rank).map(|_| draws.whole(3)).collect()).collect() };
        let (mut left, right) = (factor(), factor());
        // The last row is the sum of the others.
        left[n - 1] = (0..rank).map(|at| left[..n - 1].iter().map(|row| row[at]).sum()).collect();
        let dot = |x: &[f64], y: &[f64]| x.iter().zip(y).map(|(x, y)| x * y).sum::<f64>();
        let a: Dense =
            left.iter().map(|row| right.iter().map(|column| dot(row, column)).collect()).collect();
        let known: Vec<f64> = (0..n).map(|_| draws.whole(4)).collect();
        let mut b: Vec<f64> = a.iter().map(|row| dot(row, &known)).collect();
        let what = format!("seed {seed}, order {n}, rank {rank}");
        let said = solve(system_of(&a, b.clone()), Options::default());
        assert!(matches!(said.outcome, Outcome::Converged { .. }), "{what}: {:?}", said.outcome);
        let found = &said.undetermined;
        assert!(found.len() >= n - rank, "{what}: {found:?}, A = {a:?}, b = {b:?}");
        assert_solved(&a, &b, &said.x, 1e-8, &what);
        // Of least norm is what lies in the rows of `A`, which are made of the columns of `right`.
        let columns: Dense =
            (0..rank).map(|at| right.iter().map(|row| row[at]).collect()).collect();
        let products: Dense = columns
            .iter()
            .map(|one| columns.iter().map(|other| dot(one, other)).collect())
            .collect();
        let along: Vec<f64> = columns.iter().map(|column| dot(column, &known)).collect();
        if let Some(parts) = exact::solution(&products.concat(), &along)
            && found.len() == n - rank
        {
            let parts: Vec<f64> = parts.iter().map(exact::Exact::to_f64).collect();
            for (x, row) in said.x.iter().zip(&right) {
                let least = dot(row, &parts);
                assert!((x - least).abs() < 1e-8 * largest(&known), "{what}: {x}, not {least}");
            }
        }
        b[n - 1] += 1.0;
        let said = solve(system_of(&a, b), Options::default());
        let is_refused = matches!(said.outcome, Outcome::Stopped(StopReason::Inconsistent { .. }));
        assert!(is_refused, "{what}: {:?} of a sum that does not add up", said.outcome);
    }
}

#[test]
fn what_known_matrices_leave_open_is_told_each_for_itself() {
    let check = |a: &[&[f64]], open: &[&[u32]]| {
        let a: Dense = a.iter().map(|row| row.to_vec()).collect();
        let b: Vec<f64> = a.iter().map(|row| row.iter().sum()).collect();
        for rhs in [b, vec![0.0; a.len()]] {
            let said = solve(system_of(&a, rhs), Options::default());
            let is_solved = matches!(said.outcome, Outcome::Converged { .. });
            assert!(is_solved || said.error_at_most.is_infinite(), "{a:?}: {:?}", said.outcome);
            let told: Vec<&[u32]> =
                said.undetermined.iter().map(|part| part.unknowns.as_slice()).collect();
            assert_eq!(told, open, "{a:?}");
        }
    };
    check(&[&[2.0, 1.0], &[1.0, 1.0]], &[]);
    check(&[&[1.0, 2.0, 3.0], &[4.0, 5.0, 6.0], &[7.0, 8.0, 9.0]], &[&[0, 1, 2]]);
    let islands: [&[f64]; 4] = [
        &[1.0, -1.0, 0.0, 0.0],
        &[-1.0, 1.0, 0.0, 0.0],
        &[0.0, 0.0, 3e9, -3e9],
        &[0.0, 0.0, -3e9, 3e9],
    ];
    check(&islands, &[&[0, 1], &[2, 3]]);
    check(&[&[1.0, 1.0, 0.0], &[1.0, 1.0, 0.0], &[1.0, 0.0, 0.0]], &[&[2]]);
    check(&[&[0.0, 0.0], &[0.0, 0.0]], &[&[0], &[1]]);
    // The diagonal is the sum of the others, rounded.
    let chain: [&[f64]; 3] = [
        &[1.1, -1.1, 0.0],
        &[-1.1, 1_000_001.378_199_999_9, -1_000_000.278_2],
        &[0.0, -1_000_000.278_2, 1_000_000.278_2],
    ];
    check(&chain, &[&[0, 1, 2]]);
    // Nearly singular is regular, however near.
    check(&[&[1.0, 1.0], &[1.0, 1.0 + 1e-12]], &[]);
    let drawn = |n: usize, entry: &dyn Fn(usize, usize) -> f64| -> Dense {
        (0..n).map(|i| (0..n).map(|j| entry(i, j)).collect()).collect()
    };
    let triangle = drawn(40, &|i, j| [1.0, 10.0].get(i.wrapping_sub(j)).copied().unwrap_or(0.0));
    let hilbert = drawn(12, &|i, j| 1.0 / (i + j + 1) as f64);
    for a in [triangle, hilbert] {
        check(&a.iter().map(Vec::as_slice).collect::<Vec<_>>(), &[]);
    }
}

/// Whatever method is asked for: an unfinished solve is no lack of balance, and a lack of it is found.
#[test]
fn every_method_tells_a_balanced_grid_from_one_that_is_not() {
    for seed in 0..160 {
        let mut draws = Draws::seeded(5_000 + seed);
        // The slowest take a thousand sweeps of it.
        let n = 3 + draws.below(12);
        let mut a: Dense = vec![vec![0.0; n]; n];
        for bus in 1..n {
            let other = draws.below(bus).max(bus.saturating_sub(4));
            connect(&mut a, (bus, other), draws.eighths());
        }
        let mut b: Vec<f64> = (0..n).map(|_| draws.whole(8) / 8.0).collect();
        b[0] -= b.iter().sum::<f64>();
        let lack = if draws.below(2) == 0 { 0.0 } else { 0.125 };
        b[n - 1] += lack;
        let method = MethodName::ALL[seed as usize % MethodName::ALL.len()];
        let options = Options { method, ..Options::default() };
        let said = solve(system_of(&a, b.clone()), options);
        let what = format!("seed {seed}, {method}, {n} buses, {lack} too much");
        match &said.outcome {
            Outcome::Converged { .. } => {
                assert!(lack == 0.0, "{what}");
                assert_solved(&a, &b, &said.x, 1e-8, &what);
            }
            Outcome::Stopped(StopReason::Inconsistent { .. }) => {
                let excess = said.undetermined[0].excess;
                assert!((excess - lack).abs() < 1e-3 * lack, "{what}: {excess}");
            }
            other => panic!("{what}: {other:?}"),
        }
    }
}

/// Large enough that it is not factorised, asymmetric, and singular: nothing is left of `y` but a constant.
#[test]
fn a_large_network_of_one_way_links_is_no_less_solvable_than_a_small_one() {
    let n = 4_000;
    let (mut rows, mut cols, mut values, mut b) = (vec![], vec![], vec![], vec![0.0; n]);
    let y = |at: usize| (at % 7) as f64 - 3.0;
    for (at, b) in b.iter_mut().enumerate() {
        for to in [(at + 1) % n, (7 * at + 1) % n, (at * at + 3) % n] {
            rows.extend([at as u32; 2]);
            cols.extend([at as u32, to as u32]);
            values.extend([1.0, -1.0]);
            *b += y(at) - y(to);
        }
    }
    let arrays = MatrixArrays::Coordinates { row_indices: rows, col_indices: cols, values };
    let said = solve(LinearSystem::assemble(n, n, arrays, b).unwrap(), Options::default());
    assert!(matches!(said.outcome, Outcome::Converged { .. }), "{:?}", said.outcome);
    let shift = said.x[0] - y(0);
    let off = said.x.iter().enumerate().map(|(at, x)| (x - y(at) - shift).abs());
    assert!(off.fold(0.0, f64::max) < 1e-5);
}

/// Chains `x = P x + b` whose states are left for good or visited for ever, undiscounted.
#[test]
fn undiscounted_chains_have_a_solution_just_where_what_is_visited_for_ever_balances() {
    for seed in 0..200 {
        let mut draws = Draws::seeded(4_000 + seed);
        let (left_for_good, for_ever) = (draws.below(5), 2 + draws.below(6));
        let n = left_for_good + for_ever;
        let mut a = vec![vec![0.0; n]; n];
        for (state, row) in a.iter_mut().enumerate() {
            let onward = match state < left_for_good {
                true => state + 1,
                false => left_for_good + (state + 1 - left_for_good) % for_ever,
            };
            // Sixteenths add up exactly.
            let reachable = if state < left_for_good { 0 } else { left_for_good };
            let other = reachable + draws.below(n - reachable);
            let part = (1 + draws.below(15)) as f64 / 16.0;
            row[state] += 1.0;
            row[onward] -= part;
            row[other] -= 1.0 - part;
        }
        let known: Vec<f64> = (0..n).map(|_| draws.whole(8)).collect();
        let mut b: Vec<f64> =
            a.iter().map(|row| row.iter().zip(&known).map(|(a, x)| a * x).sum()).collect();
        let odd = draws.below(n);
        b[odd] += 1.0;
        let what = format!("seed {seed}, {odd} of {left_for_good} + {for_ever}, A = {a:?}");
        let said = solve(system_of(&a, b.clone()), Options::default());
        let parts: Vec<Freedom> = said.undetermined.iter().map(|part| part.freedom).collect();
        assert_eq!(parts, [Freedom::Constant], "{what}");
        match &said.outcome {
            Outcome::Converged { .. } => {
                assert!(odd < left_for_good, "{what}");
                assert_solved(&a, &b, &said.x, 1e-8, &what);
            }
            Outcome::Stopped(StopReason::Inconsistent { .. }) => {
                assert!(odd >= left_for_good, "{what}");
            }
            other => panic!("{what}: {other:?}"),
        }
    }
}

/// What leaves a state arrives elsewhere: columns add up to 0, at rates of six decades.
#[test]
fn matrices_of_rates_are_singular_once_however_different_their_rates() {
    for seed in 0..200 {
        let mut draws = Draws::seeded(9_000 + seed);
        let n = if seed % 10 == 0 { 210 } else { 4 + draws.below(30) };
        let mut a: Dense = vec![vec![0.0; n]; n];
        for line in 0..3 * n {
            let from = line % n;
            let to = if line < n { (from + 1) % n } else { draws.below(n) };
            let rate = draws.eighths() * 2_f64.powi(draws.below(20) as i32);
            a[to][from] += rate;
            a[from][from] -= rate;
        }
        let known: Vec<f64> = (0..n).map(|_| draws.whole(4)).collect();
        let b = a.iter().map(|row| row.iter().zip(&known).map(|(a, x)| a * x).sum()).collect();
        let said = solve(system_of(&a, b), Options::default());
        let is_solved = matches!(said.outcome, Outcome::Converged { .. });
        assert_eq!((is_solved, said.undetermined.len()), (true, 1), "seed {seed}, {n} states");
    }
}

/// Rank 3 of 4 to the last bit, and nearly singular a second time: neither hides the other.
#[test]
fn a_matrix_that_is_singular_once_and_nearly_so_again_is_solved() {
    let a: Dense = vec![
        vec![1.0, 1.0, 0.0, 0.0],
        vec![1.0, 1.0, 0.0, 0.0],
        vec![0.0, 0.0, 1.0, 1.0],
        vec![0.0, 0.0, 1.0, 1.0 + 1e-11],
    ];
    let b = vec![2.0, 2.0, 2.0, 2.0 + 1e-11];
    let said = solve(system_of(&a, b.clone()), Options::default());
    assert!(matches!(said.outcome, Outcome::Converged { .. }), "{:?}", said.outcome);
    assert_solved(&a, &b, &said.x, 1e-8, "twice nearly singular");
    assert_eq!(said.undetermined.len(), 1, "{:?}", said.undetermined);
    assert_eq!(said.undetermined[0].unknowns, [0, 1]);
}

#[test]
fn singular_systems_at_the_ends_of_the_range_are_answered_too() {
    for size in [1e-300, 1e-40, 1e40, 1e307, 1e308] {
        let a: Dense = vec![vec![size, -size], vec![-size, size]];
        let system = system_of(&a, vec![size / 4.0, -size / 4.0]);
        let said = solve(system, Options::default());
        let is_singular = matches!(
            said.outcome,
            Outcome::Converged { .. }
                | Outcome::Stopped(StopReason::Singular { .. } | StopReason::Inconsistent { .. })
        );
        assert!(is_singular, "{size:e}: {:?}", said.outcome);
        if size < 1e307 {
            assert!((said.x[0] - said.x[1] - 0.25).abs() < 1e-12, "{size:e}: {:?}", said.x);
            assert_eq!(said.undetermined.len(), 1, "{size:e}");
        }
    }
}

/// A guess that meets the norm and leaves a row is no worse a start than none.
#[test]
fn a_guess_that_leaves_a_small_row_does_not_spoil_a_factorisation() {
    let system = system_of(&vec![vec![3e12, 0.0], vec![0.0, 1.0]], vec![1e12, 1.0]);
    let analysis = Analysis::of(&system);
    let guess = Some(vec![0.333333333, 0.0]);
    let options = Options { method: MethodName::Direct, ..Options::default() };
    let mut engine = Engine::new(system, analysis, guess, options).unwrap();
    let outcome = loop {
        if let Step::Finished(outcome) = engine.step() {
            break outcome;
        }
    };
    assert!(matches!(outcome, Outcome::Converged { .. }), "{outcome:?}");
    assert!((engine.solution()[1] - 1.0).abs() < 1e-12);
}
