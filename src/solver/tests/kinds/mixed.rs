//! Systems that are singular in several ways at once, and others that only look so.

use super::{connect, solve};
use crate::advanced::Outcome;
use crate::advanced::analysis::Analysis;
use crate::cold::Engine;
use crate::tests::support::{Dense, Draws, system_of};
use crate::types::outcome::Step;
use crate::{CancelToken, Options};

/// How many unknowns whole numbers of moderate size leave open.
fn nullity(mut rows: Dense) -> usize {
    let n = rows.len();
    let mut rank = 0;
    for col in 0..n {
        let size = |&row: &usize| rows[row][col].abs();
        let Some(pivot) = (rank..n).max_by(|i, j| size(i).total_cmp(&size(j))) else { break };
        if size(&pivot) < 1e-9 {
            continue;
        }
        rows.swap(pivot, rank);
        let held = rows[rank].clone();
        for row in &mut rows[rank + 1..] {
            let part = row[col] / held[col];
            row.iter_mut().zip(&held).for_each(|(a, held)| *a -= part * held);
        }
        rank += 1;
    }
    n - rank
}

/// A part of a system: a network with or without a ground, a product of low rank, a chain, an empty row.
fn part(draws: &mut Draws) -> Dense {
    let kind = draws.below(5);
    let size = [5 + draws.below(60), 20 + draws.below(60), 3 + draws.below(6), 2 + draws.below(6)];
    let n = size.get(kind).copied().unwrap_or(1);
    let mut a = vec![vec![0.0; n]; n];
    match kind {
        0 | 1 => {
            (1..n).for_each(|bus| connect(&mut a, (bus, draws.below(bus)), draws.eighths()));
            a[0][0] += kind as f64;
        }
        2 => {
            let rank = n - 1 - draws.below(2);
            let mut factor = || -> Dense {
                (0..n).map(|_| (0..rank).map(|_| draws.whole(3)).collect()).collect()
            };
            let (left, right) = (factor(), factor());
            for (row, left) in a.iter_mut().zip(&left) {
                for (a, right) in row.iter_mut().zip(&right) {
                    *a = left.iter().zip(right).map(|(l, r)| l * r).sum();
                }
            }
        }
        3 => {
            for (state, row) in a.iter_mut().enumerate() {
                row[state] += 1.0;
                row[(state + 1) % n] -= 0.5;
                row[draws.below(n)] -= 0.5;
            }
        }
        _ => {}
    }
    a
}

/// Parts side by side, and how many unknowns they leave open.
fn parts(draws: &mut Draws, size_min: usize) -> (Dense, usize) {
    let (mut a, mut open): (Dense, usize) = (vec![], 0);
    while a.len() <= size_min {
        let part = part(draws);
        open += nullity(part.clone());
        let (first, n) = (a.len(), a.len() + part.len());
        a.iter_mut().for_each(|row| row.resize(n, 0.0));
        a.extend(part.into_iter().map(|row| [vec![0.0; first], row].concat()));
    }
    (a, open)
}

/// Adds rows to others, and columns: what was open stays so, and no part is left for itself.
fn link(draws: &mut Draws, a: &mut Dense) {
    for _ in 0..a.len() / 2 {
        let (from, to) = (draws.below(a.len()), draws.below(a.len()));
        let row = a[from].clone();
        if from != to {
            a[to].iter_mut().zip(&row).for_each(|(a, from)| *a += from);
        }
        let (from, to) = (draws.below(a.len()), draws.below(a.len()));
        if from != to {
            a.iter_mut().for_each(|row| row[to] += row[from]);
        }
    }
}

#[test]
fn a_system_that_is_singular_in_many_ways_is_told_all_of_them() {
    // The last ones have an empty row in a part that is singular by its numbers as well.
    for seed in (0..1_000).chain([1910, 2225]) {
        let mut draws = Draws::seeded(40_000 + seed);
        let size_min = if seed % 10 == 0 || seed > 1_000 { 200 } else { 8 };
        let (mut a, open) = parts(&mut draws, size_min);
        if seed % 4 == 0 {
            link(&mut draws, &mut a);
        }
        let known: Vec<f64> = a.iter().map(|_| draws.whole(4)).collect();
        let dot = |row: &Vec<f64>| row.iter().zip(&known).map(|(a, x)| a * x).sum();
        let b = a.iter().map(dot).collect();
        let said = solve(system_of(&a, b), Options::default());
        let what = format!("seed {seed}, {} unknowns, {open} open", a.len());
        assert!(matches!(said.outcome, Outcome::Converged { .. }), "{what}: {:?}", said.outcome);
        assert_eq!(said.undetermined.len(), open, "{what}");
    }
}

#[test]
fn a_solve_that_is_left_off_at_any_step_says_the_same_when_it_goes_on() {
    let mut singular = 0;
    for seed in 0..8 {
        let mut draws = Draws::seeded(70_000 + seed);
        let (mut a, _) = parts(&mut draws, 60);
        link(&mut draws, &mut a);
        let b = a.iter().map(|_| draws.whole(4)).collect();
        let system = system_of(&a, b);
        let solve = |left_off_at: usize| {
            let (options, analysis) = (Options::default(), Analysis::of(&system));
            let mut engine = Engine::new(system.clone(), analysis, None, options).unwrap();
            let unwanted = CancelToken::new();
            engine.heed(unwanted.clone());
            for step in 0..1_000 {
                if step == left_off_at {
                    unwanted.cancel()
                } else {
                    unwanted.reset()
                }
                if let Step::Finished(outcome) = engine.step() {
                    return (
                        step,
                        outcome,
                        engine.undetermined().to_vec(),
                        engine.solution().to_vec(),
                    );
                }
            }
            panic!("the solve does not end");
        };
        let (steps, outcome, undetermined, x) = solve(usize::MAX);
        if undetermined.is_empty() {
            continue;
        }
        let mut left_off = 0;
        for at in 0..=steps {
            let (later, found, open, y) = solve(at);
            left_off += usize::from(later > steps);
            assert_eq!(
                (&found, &open, &y),
                (&outcome, &undetermined, &x),
                "seed {seed}, step {at}"
            );
        }
        singular += usize::from(left_off > 3);
    }
    assert!(singular > 3);
}

#[test]
fn a_large_step_of_an_interior_point_method_is_not_taken_for_singular() {
    for seed in 0..40 {
        let mut draws = Draws::seeded(900 + seed);
        let (variables, constraints) = (180 + draws.below(60), 21 + draws.below(40));
        let n = variables + constraints;
        let mut a = vec![vec![0.0; n]; n];
        let decades = 6 + draws.below(9);
        for (i, row) in a.iter_mut().enumerate().take(variables) {
            let decade = draws.below(decades) as i32 - decades as i32 / 2;
            row[i] = draws.eighths() * 10_f64.powi(decade);
        }
        for constraint in 0..constraints {
            for value in [4.0, 1.0, -2.0, 1.0] {
                // The first is its own, so that no constraint follows from others.
                let variable = match value {
                    4.0 => constraint,
                    _ => constraints + draws.below(variables - constraints),
                };
                a[variables + constraint][variable] = value;
                a[variable][variables + constraint] = value;
            }
        }
        let b = (0..n).map(|_| draws.whole(9)).collect();
        let said = solve(system_of(&a, b), Options::default());
        let is_solved = matches!(said.outcome, Outcome::Converged { .. });
        assert!(is_solved && said.undetermined.is_empty(), "seed {seed}: {:?}", said.outcome);
    }
}
