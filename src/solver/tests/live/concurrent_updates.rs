//! Tests of updates that arrive while an earlier version is being solved. The version that the
//! solver claims to have solved is checked against a copy of that version.

use MethodName::{Bicgstab, Cg, Direct, Gmres};
use PreconditionerName::{Ilu, Jacobi};

use super::*;

const PLAIN: PreconditionerName = PreconditionerName::None;

/// A solver with the log of its updates, and a model of the latest version that it has settled.
struct History {
    solver: Solver,
    updates: Vec<Update>,
    model: Model,
    version: usize,
}

impl History {
    fn new(system: &LinearSystem, options: Options) -> Self {
        let (solver, model) = start(system, options);
        Self { solver, updates: vec![], model, version: 0 }
    }

    fn apply(&mut self, update: Update) {
        self.solver.apply(&update).unwrap();
        self.updates.push(update);
    }

    /// Advances the model to the version that the solver reports as settled, asserts that `x` solves
    /// it, and returns it.
    fn check_settled_version(&mut self) -> Option<usize> {
        let settlement = self.solver.state().settlement?;
        let version = settlement.version as usize;
        assert!(version >= self.version, "version {version} is settled after {}", self.version);
        self.updates[self.version..version].iter().for_each(|update| self.model.apply(update));
        self.version = version;

        let found = self.model.residual_norm(&self.solver.iterate());
        let b_norm = norm(&self.model.b);
        let context = format!("‖r‖ = {found:e}, ‖b‖ = {b_norm:e}, {settlement:?}");
        assert!(found <= 1e-8 * b_norm, "{context}");
        // The second term is the rounding error of the model's residual.
        assert!(found <= settlement.residual_norm * (1.0 + 1e-6) + 1e-14 * b_norm, "{context}");
        assert!(settlement.residual_norm <= settlement.residual_threshold, "{context}");
        assert_eq!(self.solver.is_settled(), version == self.updates.len(), "{context}");
        Some(version)
    }

    /// Alternates between an update and a single step, and then settles the last version. Returns
    /// the versions that were settled on the way, each with the version that was current then.
    fn run(
        &mut self,
        rounds: usize,
        mut update: impl FnMut(usize) -> Update,
    ) -> Vec<(usize, usize)> {
        let mut solved = vec![];
        for round in 0..rounds {
            self.apply(update(round));
            assert!(has_work(&self.solver), "round {round}");
            let report = step(&mut self.solver);
            assert!(!matches!(report, StepReport::Stuck(_)), "{report:?}");
            solved.extend(self.check_settled_version().map(|version| (version, round + 1)));
        }
        settle(&mut self.solver).unwrap();
        assert_eq!(self.check_settled_version(), Some(rounds));
        solved.dedup_by_key(|(version, _)| *version);
        solved
    }
}

fn convection(side: usize, seed: u64) -> LinearSystem {
    gallery::convection_diffusion(side, 3.0, seed).unwrap()
}

/// Returns an update of the diagonal, of another entry or of `b`, in turn.
fn mixed_update(rng: &mut TestRng, n: usize, method: MethodName, round: usize) -> Update {
    let row = rng.below(n);
    match round % 3 {
        0 => Update::new().add_entry(row, row, 0.08 * rng.number()).clone(),
        // CG needs a symmetric matrix.
        1 if method != Cg => {
            Update::new().add_entry(row, rng.below(n), 1e-3 * rng.number()).clone()
        }
        _ => Update::new().add_b(row, 0.1 * rng.number()).clone(),
    }
}

#[test]
fn started_version_is_solved_despite_b_updates() {
    for (system, method, preconditioner) in [
        (gallery::poisson_2d(9, 1).unwrap(), Cg, PLAIN),
        (gallery::poisson_2d(9, 2).unwrap(), Cg, Ilu),
        (convection(9, 3), Bicgstab, Ilu),
        (convection(9, 4), Gmres, PLAIN),
        (gallery::resistor_grid(9, 5).unwrap(), Direct, PLAIN),
    ] {
        let n = system.order();
        let mut rng = TestRng::seeded(7);
        let mut history = History::new(&system, preconditioned(method, preconditioner));
        let solved =
            history.run(400, |_| Update::new().add_b(rng.below(n), 0.1 * rng.number()).clone());
        let is_recent = |&(version, _): &(usize, usize)| version + 80 >= 400;
        assert!(solved.len() >= 8 && solved.last().is_some_and(is_recent), "{method}: {solved:?}");
    }
}

#[test]
fn started_version_is_solved_despite_matrix_updates() {
    for (system, method, preconditioner) in [
        (gallery::poisson_2d(9, 1).unwrap(), Cg, Jacobi),
        (convection(9, 3), Bicgstab, PLAIN),
        (convection(9, 4), Gmres, Ilu),
    ] {
        let mut rng = TestRng::seeded(3);
        let mut history = History::new(&system, preconditioned(method, preconditioner));
        let solved = history.run(500, |round| mixed_update(&mut rng, 81, method, round));
        let is_recent = |&(version, _): &(usize, usize)| version + 120 >= 500;
        assert!(solved.len() >= 8 && solved.last().is_some_and(is_recent), "{method}: {solved:?}");
    }
}

/// The systems are too large to be solved in one step.
#[test]
fn earlier_version_is_reported_as_settled() {
    for (system, method, preconditioner) in
        [(gallery::poisson_2d(50, 1).unwrap(), Cg, Jacobi), (convection(50, 3), Bicgstab, Ilu)]
    {
        let mut rng = TestRng::seeded(4);
        let mut history = History::new(&system, preconditioned(method, preconditioner));
        let solved = history.run(900, |round| mixed_update(&mut rng, 2_500, method, round));
        let earlier = solved.iter().filter(|(version, current)| (1..*current).contains(version));
        assert!(earlier.count() >= 3, "{method}: {solved:?}");
    }
}

#[test]
fn entries_inserted_during_a_solve_belong_to_later_version() {
    for (side, rounds, entries, min_solved) in [(9, 90, 25, 3), (9, 50, 400, 0), (40, 300, 5, 2)] {
        let n = side * side;
        let mut rng = TestRng::seeded(5);
        let mut history = History::new(&convection(side, 4), preconditioned(Bicgstab, PLAIN));
        let solved = history.run(rounds, |_| {
            let positions = Vec::from_iter((0..entries).map(|_| (rng.below(n), rng.below(n))));
            let mut update = Update::new();
            for (row, col) in positions.into_iter().filter(|(row, col)| row != col) {
                update.set_entry(row, col, 1e-4 * (2.0 + rng.number()));
            }
            update
        });
        assert!(solved.len() >= min_solved, "side {side}: {solved:?}");
    }
}

#[test]
fn settlement_is_withdrawn_once_x_moves() {
    let system = gallery::heat_step(150, 1.0, 3).unwrap();
    let mut history = History::new(&system, options_for(MethodName::GaussSeidel));
    settle(&mut history.solver).unwrap();
    assert_eq!(history.check_settled_version(), Some(0));
    (0..900).for_each(|row| history.apply(Update::new().add_b(25 * row, 1.5).clone()));
    assert_eq!(history.check_settled_version(), Some(0), "x has not changed");
    history.solver.step(0).unwrap();
    history.check_settled_version();
    history.apply(Update::new().add_b(3, 1.5).clone());
    while has_work(&history.solver) {
        history.check_settled_version();
        step(&mut history.solver);
    }
    assert_eq!(history.check_settled_version(), Some(901));
}
