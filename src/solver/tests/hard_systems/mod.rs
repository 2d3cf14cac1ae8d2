//! Randomized tests on classes of systems that solvers often get wrong, checked in exact
//! arithmetic. A converged solve must satisfy every row, direct solves must reach full precision,
//! and singular systems must yield a solution or a diagnosis.
//!
//! Many matrices are Laplacians of electrical networks: an unknown is the potential of a *bus*, and
//! a *line* joins two buses. Such a matrix is singular unless every connected part is *grounded* by
//! a further term on the diagonal.

mod badly_scaled;
mod live;
mod live_bounds;
mod null_space;
mod singular;

use crate::advanced::{LinearSystem, MatrixArrays, Mode, Outcome, SolverExt, StopReason};
use crate::tests::error_bounds::exact;
use crate::tests::support::{Dense, TestRng, cold_solver, finish, max_abs, system_from_dense};
use crate::{Freedom, MethodName, Options, PreconditionerName, Solver, Undetermined};

/// The final result of a cold solve.
pub(crate) struct SolveResult {
    pub outcome: Outcome,
    pub x: Vec<f64>,
    pub error_bound: f64,
    pub undetermined: Vec<Undetermined>,
}

impl SolveResult {
    fn is_converged(&self) -> bool {
        matches!(self.outcome, Outcome::Converged { .. })
    }

    #[track_caller]
    fn assert_converged(&self, context: &str) {
        assert!(self.is_converged(), "{context}: {:?}", self.outcome);
    }

    #[track_caller]
    fn assert_bound_covers(&self, error: f64, context: &str) {
        assert!(
            error <= self.error_bound,
            "{context}: error {error:e} > bound {:e}",
            self.error_bound
        );
    }
}

pub(crate) fn solve(system: LinearSystem, options: Options) -> SolveResult {
    let mut solver = cold_solver(&system, options);
    let outcome = finish(&mut solver);
    let error_bound = solver.error_bound().absolute;
    let undetermined = undetermined(&mut solver);
    SolveResult { outcome, x: solver.iterate(), error_bound, undetermined }
}

/// Returns the undetermined parts that the solver reports with its error or with its solution.
fn undetermined(solver: &mut Solver) -> Vec<Undetermined> {
    match solver.error() {
        Some(error) => error.undetermined().to_vec(),
        None => solver.solution().accuracy.undetermined,
    }
}

/// Adds a line of conductance `value` between nodes `i` and `j` of a network Laplacian. Row sums
/// are unchanged.
pub(crate) fn connect(a: &mut Dense, (i, j): (usize, usize), value: f64) {
    a[i][i] += value;
    a[j][j] += value;
    a[i][j] -= value;
    a[j][i] -= value;
}

/// Asserts the per-row and the norm convergence criteria, allowing for the rounding error of the
/// check itself.
fn assert_solved(a: &Dense, b: &[f64], x: &[f64], tolerance: f64, context: &str) {
    let norm = |values: &[f64]| values.iter().map(|value| value * value).sum::<f64>().sqrt();
    let mut residual = vec![];
    for (row, b) in a.iter().zip(b) {
        let r = b - row.iter().zip(x).map(|(a, x)| a * x).sum::<f64>();
        let size = row.iter().map(|a| a.abs()).sum::<f64>() * max_abs(x) + b.abs();
        assert!(
            r.abs() <= (tolerance + 1e-14) * size,
            "{context}: row residual {r:e} is too large for row scale {size:e}"
        );
        residual.push((r.abs() - 1e-14 * size).max(0.0));
    }
    assert!(
        norm(&residual) <= tolerance * norm(b),
        "{context}: the residual norm exceeds the tolerance"
    );
}
