//! Live systems that are changed through singular, unbalanced and badly scaled ones: after each change the session
//! says what a new one says of the same system.

use std::time::Duration;

use super::{assert_solved, connect, largest, solve};
use crate::advanced::{Outcome, SolverExt, StepReport};
use crate::tests::support::{Dense, Draws, Live, system_of};
use crate::types::timer::StepTimer;
use crate::{Change, Options, Update};

/// Works until the solver is idle, and counts the setups.
fn set_ups_until_idle(live: &mut Live) -> usize {
    let (solver, mut timer) = (&mut live.0, StepTimer::start(None));
    solver.replan();
    let mut set_ups = 0;
    while solver.next().is_some() {
        let step = match solver.advance(&mut timer) {
            StepReport::Detached(job) => {
                solver.take_over(Ok(job.run()), Duration::ZERO, &mut timer)
            }
            step => step,
        };
        set_ups += usize::from(matches!(step, StepReport::Prepared { .. }));
    }
    set_ups
}

/// A grid that is switched and loaded.
struct Grid {
    a: Dense,
    b: Vec<f64>,
    lines: Vec<((usize, usize), f64)>,
    is_open: Vec<bool>,
    /// What holds each bus to the ground.
    grounds: Vec<f64>,
}

impl Grid {
    fn drawn(draws: &mut Draws) -> Self {
        let n = 3 + draws.below(6);
        let mut lines: Vec<_> =
            (1..n).map(|bus| ((bus, draws.below(bus)), draws.eighths())).collect();
        for _ in 0..draws.below(3) {
            let ends = (draws.below(n), draws.below(n));
            let is_new =
                |line: &((usize, usize), f64)| line.0 != ends && line.0 != (ends.1, ends.0);
            if ends.0 != ends.1 && lines.iter().all(is_new) {
                lines.push((ends, draws.eighths()));
            }
        }
        let mut grounds = vec![0.0; n];
        grounds[draws.below(n)] = draws.eighths();
        let is_open = vec![false; lines.len()];
        let b = (0..n).map(|_| draws.whole(8) / 8.0).collect();
        let mut grid = Self { a: vec![], b, lines, is_open, grounds };
        grid.a = grid.matrix();
        grid
    }

    fn matrix(&self) -> Dense {
        let n = self.b.len();
        let mut a = vec![vec![0.0; n]; n];
        for ((ends, value), _) in self.lines.iter().zip(&self.is_open).filter(|(_, open)| !**open) {
            connect(&mut a, *ends, *value);
        }
        (0..n).for_each(|bus| a[bus][bus] += self.grounds[bus]);
        a
    }

    /// Something happens; what the session is told.
    fn change(&mut self, draws: &mut Draws) -> Update {
        let before = (self.a.clone(), self.b.clone());
        let bus = draws.below(self.b.len());
        match draws.below(6) {
            0 | 1 => {
                let line = draws.below(self.lines.len());
                self.is_open[line] = !self.is_open[line];
            }
            2 => self.grounds[bus] = if self.grounds[bus] == 0.0 { draws.eighths() } else { 0.0 },
            3 => {
                // An angle that is held by a big number.
                let weight = if self.grounds[bus] > 100.0 {
                    0.0
                } else {
                    10_f64.powi(8 + draws.below(6) as i32)
                };
                self.grounds[bus] = weight;
                self.b[bus] = weight * draws.whole(4) / 8.0;
            }
            4 => {
                // What balances the whole, if it can.
                self.b[bus] -= self.b.iter().sum::<f64>();
            }
            _ => self.b[bus] += draws.whole(8) / 8.0,
        }
        self.a = self.matrix();
        let mut delta = Update::default();
        for row in 0..self.b.len() {
            if self.b[row] != before.1[row] {
                delta.edit_rhs(row, Change::Set(self.b[row]), None);
            }
            for col in 0..self.b.len() {
                if self.a[row][col] != before.0[row][col] {
                    delta.edit_entry(row, col, Change::Set(self.a[row][col]), None);
                }
            }
        }
        delta
    }
}

/// What the systems of a sequence were.
#[derive(Default)]
struct Seen {
    singular: usize,
    unbalanced: usize,
    badly_scaled: usize,
}

pub fn live_solve(a: &Dense, b: &[f64], options: Options) -> Live {
    let mut live = Live::solved(system_of(a, b.to_vec()), None, options);
    live.settle();
    live
}

/// Holds the session against a new solve of the same system; how that ended.
fn compare(live: &mut Live, a: &Dense, b: &[f64], what: &str) -> (bool, bool) {
    let new = solve(system_of(a, b.to_vec()), Options::default());
    let is_solved = matches!(new.outcome, Outcome::Converged { .. });
    assert_eq!(live.is_settled(), is_solved, "{what}, {:?}", new.outcome);
    let known = |parts: &[crate::Undetermined]| {
        let parts = parts.iter();
        let parts =
            parts.map(|part| (part.freedom, part.unknowns.clone(), (part.excess * 1e6).round()));
        parts.collect::<Vec<_>>()
    };
    assert_eq!(known(live.undetermined()), known(&new.undetermined), "{what}");
    if is_solved {
        let bound = live.error_bound().absolute;
        assert!(bound.is_finite() || new.error_at_most.is_infinite(), "no bound: {what}");
        let bound = bound + new.error_at_most;
        let x = live.copy_x();
        assert_solved(a, b, &x, 1e-8, what);
        let off = x.iter().zip(&new.x).map(|(x, new)| (x - new).abs()).fold(0.0, f64::max);
        assert!(off <= bound, "{off:e} above {bound:e}: {what}");
        assert!(off <= 1e-5 * largest(&new.x).max(1e-3), "off by {off:e}: {what}");
    }
    (is_solved, new.undetermined.is_empty())
}

/// Small matrices of whole numbers, which are singular now and then: an equation twice, a source without a load.
#[test]
fn a_small_system_that_becomes_singular_is_noticed_although_x_still_fits() {
    let mut singular = 0;
    for seed in 0..400 {
        let mut draws = Draws::seeded(20_000 + seed);
        let n = 2 + draws.below(5);
        let mut a: Dense = (0..n).map(|_| (0..n).map(|_| draws.whole(2)).collect()).collect();
        let mut b: Vec<f64> = (0..n).map(|_| draws.whole(3)).collect();
        let mut live = live_solve(&a, &b, Options::default());
        for turn in 0..6 {
            let mut delta = Update::default();
            let (row, other) = (draws.below(n), draws.below(n));
            match draws.below(3) {
                0 => {
                    b[row] = draws.whole(3);
                    delta.edit_rhs(row, Change::Set(b[row]), None);
                }
                1 => {
                    a[row][other] = draws.whole(2);
                    delta.edit_entry(row, other, Change::Set(a[row][other]), None);
                }
                _ => {
                    a[row] = a[other].clone();
                    b[row] = b[other];
                    delta.edit_rhs(row, Change::Set(b[row]), None);
                    for (col, value) in a[row].iter().enumerate() {
                        delta.edit_entry(row, col, Change::Set(*value), None);
                    }
                }
            }
            live.apply(&delta).unwrap();
            live.settle();
            let what = format!("seed {seed}, turn {turn}, A = {a:?}, b = {b:?}");
            singular += usize::from(!compare(&mut live, &a, &b, &what).1);
        }
    }
    assert!(singular > 400, "{singular} of 2,400");
}

/// The tolerance is beyond double precision beside such switches, and `x` is right: a new solve says so.
#[test]
fn a_residual_that_64_bits_cannot_have_is_not_asked_of_a_live_session_either() {
    let mut a: Dense = vec![vec![0.0; 4]; 4];
    for (line, value) in [((0, 1), 2_f64.powi(40)), ((1, 2), 1e12), ((1, 3), 999_999_999_999.0)] {
        connect(&mut a, line, value);
    }
    connect(&mut a, (0, 2), 8_000.0);
    connect(&mut a, (2, 3), 1.0);
    a[0][0] += 1.0;
    let mut b = vec![-5.0, -3.0, 5.0, 4.0];
    let mut live = live_solve(&a, &b, Options::default());
    compare(&mut live, &a, &b, "as it was opened");
    b[2] += 0.5;
    let mut delta = Update::default();
    delta.edit_rhs(2, Change::Add(0.5), None);
    live.apply(&delta).unwrap();
    live.settle();
    compare(&mut live, &a, &b, "changed");
}

fn check(seed: u64, seen: &mut Seen) {
    let mut draws = Draws::seeded(10_000 + seed);
    let mut grid = Grid::drawn(&mut draws);
    let mut live = live_solve(&grid.a, &grid.b, Options::default());
    for at in 0..8 {
        let delta = grid.change(&mut draws);
        live.apply(&delta).unwrap();
        let what = format!("seed {seed}, change {at}, A = {:?}, b = {:?}", grid.a, grid.b);
        live.settle();
        let (is_solved, is_determined) = compare(&mut live, &grid.a, &grid.b, &what);
        seen.singular += usize::from(!is_determined);
        seen.unbalanced += usize::from(!is_solved);
        seen.badly_scaled += usize::from(grid.grounds.iter().any(|ground| *ground > 100.0));
    }
}

/// Beside a slack that is held by a big number, and without any slack: changes of loads solve with the factor there is.
#[test]
fn a_factor_is_kept_for_as_long_as_only_b_changes() {
    let mut a: Dense = vec![vec![0.0; 40]; 40];
    (1..40).for_each(|bus| connect(&mut a, (bus, bus / 2), 1.5));
    for ground in [1e12, 0.0] {
        a[0][0] += ground;
        let mut b = vec![0.0; 40];
        let mut live = live_solve(&a, &b, Options::default());
        for turn in 0..5 {
            let mut delta = Update::default();
            for (bus, load) in [(39, 0.25), (20, -0.25)] {
                b[bus] += load;
                delta.edit_rhs(bus, Change::Add(load), None);
            }
            live.apply(&delta).unwrap();
            let set_ups = set_ups_until_idle(&mut live);
            assert!(turn == 0 || set_ups == 0, "{set_ups} set-ups, ground {ground:e}");
            assert!(live.is_settled());
            assert_solved(&a, &b, &live.copy_x(), 1e-8, "a load has moved");
        }
        a[0][0] -= ground;
    }
}

#[test]
fn a_live_session_says_what_a_new_one_says_of_the_same_system() {
    let mut seen = Seen::default();
    (0..1_000).for_each(|seed| check(seed, &mut seen));
    let Seen { singular, unbalanced, badly_scaled } = seen;
    let least = singular.min(unbalanced).min(badly_scaled);
    assert!(
        least > 500,
        "{singular} singular, {unbalanced} unbalanced, {badly_scaled} badly scaled"
    );
}
