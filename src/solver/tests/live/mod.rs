//! Tests of a solver under updates: every settled state solves the current system within its
//! reported error bound, and unsolvable systems give typed errors.

mod background;
mod bulk;
mod cancellation;
mod concurrent_updates;
mod direct;
mod edits;
mod first_updates;
mod updates;

use std::collections::BTreeMap;

use crate::advanced::{LinearSystem, SolverExt, StepReport};
use crate::tests::support::*;
use crate::{
    BoundKind, Change, ErrorKind, MethodName, Options, PreconditionerName, Solver, Update, gallery,
};

/// A reference copy of the current system.
#[derive(Clone)]
struct Model {
    rows: Vec<BTreeMap<usize, f64>>,
    b: Vec<f64>,
}

impl Model {
    fn new(system: &LinearSystem) -> Self {
        let rows = system.matrix().outer_iterator();
        let b = system.b().to_vec();
        Self { rows: rows.map(|row| row.iter().map(|(col, a)| (col, *a)).collect()).collect(), b }
    }

    fn order(&self) -> usize {
        self.b.len()
    }

    fn entry(&self, row: usize, col: usize) -> f64 {
        self.rows[row].get(&col).copied().unwrap_or(0.0)
    }

    fn off_diagonal_sum(&self, row: usize) -> f64 {
        self.rows[row].iter().filter(|(col, _)| **col != row).map(|(_, a)| a.abs()).sum()
    }

    /// Sets an entry of `A`, and appends the edit to `update` as a compare-and-set.
    fn set_entry(&mut self, update: &mut Update, row: usize, col: usize, value: f64) {
        update.edit_entry(row, col, Change::Set(value), Some(self.entry(row, col)));
        self.rows[row].insert(col, value);
    }

    /// Sets an entry of `b`, and appends the edit to `update` as a compare-and-set.
    fn set_b(&mut self, update: &mut Update, row: usize, value: f64) {
        update.edit_b(row, Change::Set(value), Some(self.b[row]));
        self.b[row] = value;
    }

    fn apply(&mut self, update: &Update) {
        let apply_change = |value: &mut f64, change| match change {
            Change::Set(new) => *value = new,
            Change::Add(delta) => *value += delta,
        };
        for edit in update.b().iter() {
            apply_change(&mut self.b[edit.position.row], edit.change);
        }
        for edit in update.entries().iter() {
            let value = self.rows[edit.position.row].entry(edit.position.col).or_default();
            apply_change(value, edit.change);
        }
    }

    /// Applies `update` to both the model and `solver`.
    fn update(&mut self, solver: &mut Solver, update: impl std::borrow::Borrow<Update>) {
        self.apply(update.borrow());
        solver.apply(update.borrow()).unwrap();
    }

    /// Returns `b − A x`.
    fn residual(&self, x: &[f64]) -> Vec<f64> {
        let product =
            |row: &BTreeMap<usize, f64>| row.iter().map(|(col, a)| a * x[*col]).sum::<f64>();
        self.rows.iter().zip(&self.b).map(|(row, b)| b - product(row)).collect()
    }

    fn residual_norm(&self, x: &[f64]) -> f64 {
        norm(&self.residual(x))
    }

    fn to_dense(&self) -> Dense {
        let n = self.order();
        (0..n).map(|row| (0..n).map(|col| self.entry(row, col)).collect()).collect()
    }

    fn solution(&self) -> Vec<f64> {
        dense_solution(&self.to_dense(), &self.b).expect("the matrix is nonsingular")
    }

    /// Returns the condition number `‖A‖∞ ‖A⁻¹‖∞`, or infinity if elimination finds a zero pivot.
    fn condition(&self) -> f64 {
        let a = self.to_dense();
        let n = self.order();
        let mut inverse_sums = vec![0.0; n];
        for col in 0..n {
            let unit = Vec::from_iter((0..n).map(|row| f64::from(row == col)));
            let Some(x) = dense_solution(&a, &unit) else { return f64::INFINITY };
            inverse_sums.iter_mut().zip(x).for_each(|(sum, x)| *sum += x.abs());
        }
        let sums = Vec::from_iter(a.iter().map(|row| row.iter().map(|a| a.abs()).sum()));
        max_abs(&sums) * max_abs(&inverse_sums)
    }
}

fn norm(values: &[f64]) -> f64 {
    values.iter().map(|value| value * value).sum::<f64>().sqrt()
}

fn preconditioned(method: MethodName, preconditioner: PreconditionerName) -> Options {
    Options { preconditioner: Some(preconditioner), ..options_for(method) }
}

/// Returns a solved live solver and a model of its system.
fn start(system: &LinearSystem, options: Options) -> (Solver, Model) {
    (live_solver(system, options), Model::new(system))
}

/// Settles the solver, and asserts that `x` solves the model's system to the default tolerance.
fn check_residual(solver: &mut Solver, model: &Model, context: &str) {
    assert_eq!(settle(solver), Ok(()), "{context}");
    let found = model.residual_norm(&solver.iterate());
    let allowed = 1e-8 * norm(&model.b);
    assert!(found <= allowed * (1.0 + 1e-9), "{context}: {found:e} > {allowed:e}");
}

/// Works like [`check_residual`], and also checks the error bounds. Takes O(n³).
fn check_solves(solver: &mut Solver, model: &Model, context: &str) {
    check_residual(solver, model, context);
    check_bound(solver, model, context);
}

/// Asserts that a proven bound covers the difference from a dense reference solution.
fn check_bound(solver: &mut Solver, model: &Model, context: &str) {
    let bound = solver.error_bound();
    if bound.kind != BoundKind::Proven {
        // Estimated bounds are tested statistically in `error_bounds::estimated`.
        return;
    }
    let x = solver.iterate();
    let exact = model.solution();
    // Allow for the rounding error of the dense solver.
    let error = max_difference(&x, &exact);
    let slack = 1e-12 * max_abs(&exact);
    assert!(error <= bound.absolute + slack, "{context}: error {error:e}, bound {bound}");
    for row in [0, x.len() / 2] {
        let (value, bound) = solver.entry(row).expect("the row is in range");
        assert_eq!(value, x[row]);
        assert!((value - exact[row]).abs() <= bound.absolute + slack, "{context}: row {row}");
    }
}

fn dominant(n: usize, rng: &mut TestRng) -> LinearSystem {
    let mut a = vec![vec![0.0; n]; n];
    for row in 0..n {
        for _ in 0..3 {
            let col = rng.below(n);
            a[row][col] = rng.number();
        }
        a[row][row] = 0.0;
        a[row][row] = 0.2 + a[row].iter().map(|a| a.abs()).sum::<f64>();
    }
    system_from_dense(&a, (0..n).map(|_| rng.number()).collect())
}

/// Returns an update with a few random edits of any kind, and applies it to `model`.
fn random_update(rng: &mut TestRng, model: &mut Model) -> Update {
    let n = model.order();
    let mut update = Update::new();
    for _ in 0..1 + rng.below(3) {
        let row = rng.below(n);
        let col = rng.below(n);
        match rng.below(9) {
            0..=3 => model.set_b(&mut update, row, 4.0 * rng.number()),
            4 => model.set_entry(&mut update, row, col, 0.3 * rng.number()),
            5 => model.set_entry(&mut update, row, col, -model.entry(row, col)),
            6 => model.set_entry(&mut update, row, col, 0.0),
            // This case destroys diagonal dominance, and the next one restores it.
            7 => model.set_entry(&mut update, row, row, 0.1 * rng.number()),
            _ => {
                for row in 0..n {
                    let sum = model.off_diagonal_sum(row);
                    if model.entry(row, row).abs() <= sum {
                        model.set_entry(&mut update, row, row, 0.3 + sum);
                    }
                }
            }
        }
    }
    update
}
