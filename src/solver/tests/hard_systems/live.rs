//! Tests of live systems that updates make singular, inconsistent or badly scaled. After each
//! update, the live solver must agree with a cold solve of the same system.

use super::{assert_solved, connect, max_abs, solve, undetermined};
use crate::advanced::Outcome;
use crate::tests::support::{Dense, TestRng, live_solver, run, settle, setups, system_from_dense};
use crate::{Change, Options, Solver, Update};

/// A conductance to ground above this value is a penalty that pins its bus.
const MIN_PENALTY: f64 = 100.0;

struct Line {
    ends: (usize, usize),
    conductance: f64,
    /// An open line is out of service.
    is_open: bool,
}

impl Line {
    fn closed(ends: (usize, usize), conductance: f64) -> Self {
        Self { ends, conductance, is_open: false }
    }
}

/// A power grid whose lines are switched and whose loads change.
struct Grid {
    a: Dense,
    b: Vec<f64>,
    lines: Vec<Line>,
    /// The conductance from each bus to ground.
    grounds: Vec<f64>,
}

impl Grid {
    fn random(rng: &mut TestRng) -> Self {
        let n = 3 + rng.below(6);
        let mut lines: Vec<_> =
            (1..n).map(|bus| Line::closed((bus, rng.below(bus)), rng.eighths())).collect();
        for _ in 0..rng.below(3) {
            let from = rng.below(n);
            let to = rng.below(n);
            let is_new = |line: &Line| line.ends != (from, to) && line.ends != (to, from);
            if from != to && lines.iter().all(is_new) {
                lines.push(Line::closed((from, to), rng.eighths()));
            }
        }

        let mut grounds = vec![0.0; n];
        grounds[rng.below(n)] = rng.eighths();
        let b = (0..n).map(|_| rng.integer(8) / 8.0).collect();
        let mut grid = Self { a: vec![], b, lines, grounds };
        grid.a = grid.matrix();
        grid
    }

    fn matrix(&self) -> Dense {
        let n = self.b.len();
        let mut a = vec![vec![0.0; n]; n];
        for line in self.lines.iter().filter(|line| !line.is_open) {
            connect(&mut a, line.ends, line.conductance);
        }
        for (bus, ground) in self.grounds.iter().enumerate() {
            a[bus][bus] += ground;
        }
        a
    }

    /// Applies a random event to the grid, and returns the corresponding update.
    fn random_update(&mut self, rng: &mut TestRng) -> Update {
        let old_a = self.a.clone();
        let old_b = self.b.clone();
        let bus = rng.below(self.b.len());

        match rng.below(6) {
            0 | 1 => {
                let index = rng.below(self.lines.len());
                self.lines[index].is_open = !self.lines[index].is_open;
            }
            2 => self.grounds[bus] = if self.grounds[bus] == 0.0 { rng.eighths() } else { 0.0 },
            3 => {
                // Pin the voltage angle with a large penalty, or release it.
                let weight = if self.grounds[bus] > MIN_PENALTY {
                    0.0
                } else {
                    10_f64.powi(8 + rng.below(6) as i32)
                };
                self.grounds[bus] = weight;
                self.b[bus] = weight * rng.integer(4) / 8.0;
            }
            4 => {
                // Balance the total load.
                self.b[bus] -= self.b.iter().sum::<f64>();
            }
            _ => self.b[bus] += rng.integer(8) / 8.0,
        }

        self.a = self.matrix();
        let mut update = Update::default();
        for row in 0..self.b.len() {
            if self.b[row] != old_b[row] {
                update.edit_b(row, Change::Set(self.b[row]), None);
            }
            for (col, &old) in old_a[row].iter().enumerate() {
                if self.a[row][col] != old {
                    update.edit_entry(row, col, Change::Set(self.a[row][col]), None);
                }
            }
        }
        update
    }
}

/// Counts of the kinds of system that the test encountered.
#[derive(Default)]
struct Coverage {
    singular: usize,
    unbalanced: usize,
    badly_scaled: usize,
}

pub(crate) fn live_solve(a: &Dense, b: &[f64], options: Options) -> Solver {
    let mut live = live_solver(&system_from_dense(a, b.to_vec()), options);
    drop(settle(&mut live));
    live
}

/// What a cold solve has found out about a system.
struct Classification {
    is_solved: bool,
    is_singular: bool,
}

/// Asserts that `live` agrees with a cold solve of the same system.
fn compare_with_cold(live: &mut Solver, a: &Dense, b: &[f64], context: &str) -> Classification {
    let cold = solve(system_from_dense(a, b.to_vec()), Options::default());
    let is_solved = matches!(cold.outcome, Outcome::Converged { .. });
    assert_eq!(live.is_settled(), is_solved, "{context}, {:?}", cold.outcome);

    let summarize = |parts: &[crate::Undetermined]| {
        let parts = parts.iter();
        let parts =
            parts.map(|part| (part.freedom, part.unknowns.clone(), (part.excess * 1e6).round()));
        parts.collect::<Vec<_>>()
    };
    assert_eq!(summarize(&undetermined(live)), summarize(&cold.undetermined), "{context}");

    if is_solved {
        let bound = live.error_bound().absolute;
        assert!(
            bound.is_finite() || cold.error_bound.is_infinite(),
            "missing error bound: {context}"
        );
        let bound = bound + cold.error_bound;
        let x = live.iterate();
        assert_solved(a, b, &x, 1e-8, context);
        let error = x.iter().zip(&cold.x).map(|(x, cold)| (x - cold).abs()).fold(0.0, f64::max);
        assert!(error <= bound, "error {error:e} > bound {bound:e}: {context}");
        assert!(error <= 1e-5 * max_abs(&cold.x).max(1e-3), "error {error:e}: {context}");
    }
    Classification { is_solved, is_singular: !cold.undetermined.is_empty() }
}

/// Uses small integer matrices that updates occasionally make singular, for example by duplicating
/// an equation.
#[test]
fn new_singularity_is_detected_even_if_x_still_solves() {
    let mut singular = 0;
    for seed in 0..400 {
        let mut rng = TestRng::seeded(20_000 + seed);
        let n = 2 + rng.below(5);
        let mut a: Dense = (0..n).map(|_| (0..n).map(|_| rng.integer(2)).collect()).collect();
        let mut b: Vec<f64> = (0..n).map(|_| rng.integer(3)).collect();
        let mut live = live_solve(&a, &b, Options::default());
        for round in 0..6 {
            let mut update = Update::default();
            let row = rng.below(n);
            let other = rng.below(n);
            match rng.below(3) {
                0 => {
                    b[row] = rng.integer(3);
                    update.edit_b(row, Change::Set(b[row]), None);
                }
                1 => {
                    a[row][other] = rng.integer(2);
                    update.edit_entry(row, other, Change::Set(a[row][other]), None);
                }
                _ => {
                    a[row] = a[other].clone();
                    b[row] = b[other];
                    update.edit_b(row, Change::Set(b[row]), None);
                    for (col, value) in a[row].iter().enumerate() {
                        update.edit_entry(row, col, Change::Set(*value), None);
                    }
                }
            }
            live.apply(&update).unwrap();
            drop(settle(&mut live));
            let context = format!("seed {seed}, round {round}, A = {a:?}, b = {b:?}");
            let found = compare_with_cold(&mut live, &a, &b, &context);
            singular += usize::from(found.is_singular);
        }
    }
    assert!(singular > 400, "only {singular} of 2,400 systems were singular");
}

/// With such large conductances the tolerance is unreachable in double precision, but `x` is
/// correct, and a cold solve accepts it.
#[test]
fn live_solve_settles_at_rounding_floor_like_cold_solve() {
    let mut a: Dense = vec![vec![0.0; 4]; 4];
    for (line, value) in [((0, 1), 2_f64.powi(40)), ((1, 2), 1e12), ((1, 3), 999_999_999_999.0)] {
        connect(&mut a, line, value);
    }
    connect(&mut a, (0, 2), 8_000.0);
    connect(&mut a, (2, 3), 1.0);
    a[0][0] += 1.0;
    let mut b = vec![-5.0, -3.0, 5.0, 4.0];
    let mut live = live_solve(&a, &b, Options::default());
    compare_with_cold(&mut live, &a, &b, "before the update");
    b[2] += 0.5;
    let mut update = Update::default();
    update.edit_b(2, Change::Add(0.5), None);
    live.apply(&update).unwrap();
    drop(settle(&mut live));
    compare_with_cold(&mut live, &a, &b, "after the update");
}

fn check_random_grid(seed: u64, coverage: &mut Coverage) {
    let mut rng = TestRng::seeded(10_000 + seed);
    let mut grid = Grid::random(&mut rng);
    let mut live = live_solve(&grid.a, &grid.b, Options::default());
    for round in 0..8 {
        let update = grid.random_update(&mut rng);
        live.apply(&update).unwrap();
        let context = format!("seed {seed}, round {round}, A = {:?}, b = {:?}", grid.a, grid.b);
        drop(settle(&mut live));
        let found = compare_with_cold(&mut live, &grid.a, &grid.b, &context);
        coverage.singular += usize::from(found.is_singular);
        coverage.unbalanced += usize::from(!found.is_solved);
        coverage.badly_scaled +=
            usize::from(grid.grounds.iter().any(|ground| *ground > MIN_PENALTY));
    }
}

/// Load changes must reuse the existing factorization, both with a slack bus pinned by a large
/// penalty and without a slack bus.
#[test]
fn factorization_is_reused_while_only_b_changes() {
    let mut a: Dense = vec![vec![0.0; 40]; 40];
    (1..40).for_each(|bus| connect(&mut a, (bus, bus / 2), 1.5));
    for ground in [1e12, 0.0] {
        a[0][0] += ground;
        let mut b = vec![0.0; 40];
        let mut live = live_solve(&a, &b, Options::default());
        for round in 0..5 {
            let mut update = Update::default();
            for (bus, load) in [(39, 0.25), (20, -0.25)] {
                b[bus] += load;
                update.edit_b(bus, Change::Add(load), None);
            }
            live.apply(&update).unwrap();
            let setups = setups(&run(&mut live)).count();
            assert!(round == 0 || setups == 0, "{setups} setups, ground {ground:e}");
            assert!(live.is_settled());
            assert_solved(&a, &b, &live.iterate(), 1e-8, "after moving a load");
        }
        a[0][0] -= ground;
    }
}

#[test]
fn live_solve_agrees_with_cold_solve() {
    let mut coverage = Coverage::default();
    for seed in 0..1_000 {
        check_random_grid(seed, &mut coverage);
    }

    let Coverage { singular, unbalanced, badly_scaled } = coverage;
    let min_count = singular.min(unbalanced).min(badly_scaled);
    assert!(
        min_count > 500,
        "{singular} singular, {unbalanced} unbalanced, {badly_scaled} badly scaled"
    );
}
