//! Tests of updates that arrive during an iterative run. The version that a run claims to have
//! solved is checked against a dense copy of that version.

use std::rc::Rc;

use super::*;

const TOLERANCE: f64 = 1e-8;

/// Dense copies of every version of the system.
struct History {
    a: Vec<Rc<Dense>>,
    b: Vec<Vec<f64>>,
}

impl History {
    fn from_system(system: &LinearSystem) -> Self {
        let Model { a, b } = Model::from_system(system);
        Self { a: vec![Rc::new(a)], b: vec![b] }
    }

    fn last(&self) -> usize {
        self.b.len() - 1
    }

    fn update_rhs(&mut self, live: &mut LiveSolver, row: usize, added: f64) {
        let mut b = self.b[self.last()].clone();
        b[row] += added;
        let mut update = Update::default();
        update.edit_rhs(row, Change::Set(b[row]), None);
        live.apply_to_state(&update).unwrap();
        self.a.push(Rc::clone(&self.a[self.last()]));
        self.b.push(b);
    }

    fn update_entries(&mut self, live: &mut LiveSolver, entries: &[(usize, usize, f64)]) {
        let mut a = Dense::clone(&self.a[self.last()]);
        let mut update = Update::default();
        for &(row, col, value) in entries {
            a[row][col] = value;
            update.edit_entry(row, col, Change::Set(value), None);
        }
        live.apply_to_state(&update).unwrap();
        self.b.push(self.b[self.last()].clone());
        self.a.push(Rc::new(a));
    }

    /// Returns `‖b − A x‖₂` and `‖b‖₂` for the given version.
    fn residual_norm(&self, version: u64, x: &[f64]) -> (f64, f64) {
        let index = version as usize;
        let model = Model { a: Dense::clone(&self.a[index]), b: self.b[index].clone() };
        (model.residual_norm(x), model.rhs_norm())
    }

    /// Returns the version that the solver reports as settled, after asserting that `x` solves it.
    fn settled_version(&self, live: &LiveSolver) -> Option<u64> {
        let settlement = live.settlement()?;
        let (norm, rhs_norm) = self.residual_norm(settlement.version, &live.copy_x());
        let version = settlement.version;
        assert!(
            norm <= TOLERANCE * rhs_norm,
            "version {version}: ‖r‖ = {norm:e}, ‖b‖ = {rhs_norm:e}"
        );
        assert!(norm <= settlement.residual_norm * (1.0 + 1e-6), "version {version}");
        assert!(settlement.residual_norm <= settlement.residual_threshold, "version {version}");
        let is_current = version == self.last() as u64;
        assert_eq!(live.is_settled(), is_current, "version {version} of {}", self.last());
        Some(version)
    }
}

/// Alternates between an update and a single iteration, and returns the versions that were settled.
/// Asserts that the current version never is.
fn iterate_under_updates(
    live: &mut LiveSolver,
    history: &mut History,
    rounds: usize,
    mut update: impl FnMut(&mut LiveSolver, &mut History, usize),
) -> Vec<u64> {
    let mut solved = vec![];
    for round in 0..rounds {
        update(live, history, round);
        let report = live.work(Strategy::Iteration, 1);
        assert!(!matches!(report.end, WorkEnd::Failed(_)), "{:?}", report.end);
        assert!(
            !live.is_settled(),
            "round {round}: the update is too large to settle in one iteration"
        );
        if let Some(version) = history.settled_version(live) {
            solved.push(version);
        }
    }
    assert!(solved.is_sorted());
    solved.dedup();
    solved
}

/// Returns a solved live solver that uses the given method and preconditioner, and a history that
/// starts at its system.
fn live_with_history(
    system: LinearSystem,
    method: MethodName,
    preconditioner: PreconditionerName,
) -> (LiveSolver, History) {
    let history = History::from_system(&system);
    let preconditioner = Some(preconditioner);
    let options = Options { method, preconditioner, tolerance: TOLERANCE, ..Options::default() };
    (solved_live(system, options), history)
}

#[test]
fn run_solves_its_start_version_despite_rhs_updates() {
    let systems = [
        (gallery::poisson_2d(9, 1).unwrap(), MethodName::Cg, PreconditionerName::None),
        (gallery::poisson_2d(9, 2).unwrap(), MethodName::Cg, PreconditionerName::Ilu),
        (
            gallery::convection_diffusion(9, 3.0, 3).unwrap(),
            MethodName::Bicgstab,
            PreconditionerName::Ilu,
        ),
        (
            gallery::convection_diffusion(9, 3.0, 4).unwrap(),
            MethodName::Gmres,
            PreconditionerName::None,
        ),
        (gallery::resistor_grid(9, 5).unwrap(), MethodName::Direct, PreconditionerName::None),
    ];
    for (system, method, preconditioner) in systems {
        let (mut live, mut history) = live_with_history(system, method, preconditioner);
        let mut rng = TestRng::seeded(7);
        let rounds = 400;
        let solved = iterate_under_updates(&mut live, &mut history, rounds, |live, history, _| {
            let row = rng.below(live.order());
            history.update_rhs(live, row, 0.1 * rng.number());
        });
        let last = solved.last().copied().unwrap_or(0);
        assert!(solved.len() >= 8, "{method}: {} versions were solved", solved.len());
        assert!(
            last + 80 >= rounds as u64,
            "{method}: the latest settled version is {last} of {rounds}"
        );
    }
}

#[test]
fn run_solves_its_start_version_despite_matrix_updates() {
    let systems = [
        (gallery::poisson_2d(9, 1).unwrap(), MethodName::Cg, PreconditionerName::Jacobi),
        (
            gallery::convection_diffusion(9, 3.0, 3).unwrap(),
            MethodName::Bicgstab,
            PreconditionerName::None,
        ),
        (
            gallery::convection_diffusion(9, 3.0, 4).unwrap(),
            MethodName::Gmres,
            PreconditionerName::Ilu,
        ),
    ];
    for (system, method, preconditioner) in systems {
        let (mut live, mut history) = live_with_history(system, method, preconditioner);
        let mut rng = TestRng::seeded(3);
        let solved = iterate_under_updates(&mut live, &mut history, 500, |live, history, round| {
            let row = rng.below(live.order());
            match round % 3 {
                // A diagonal update preserves the symmetry that CG needs.
                0 => {
                    let value = history.a[history.last()][row][row] * (1.0 + 0.02 * rng.number());
                    history.update_entries(live, &[(row, row, value)]);
                }
                1 if method != MethodName::Cg => {
                    let col = rng.below(live.order());
                    let value = history.a[history.last()][row][col] + 1e-3 * rng.number();
                    history.update_entries(live, &[(row, col, value)]);
                }
                _ => history.update_rhs(live, row, 0.1 * rng.number()),
            }
        });
        let last = solved.last().copied().unwrap_or(0);
        assert!(solved.len() >= 8, "{method}: {} versions were solved", solved.len());
        assert!(last + 120 >= 500, "{method}: the latest settled version is {last}");
    }
}

/// Inserts new entries before every iteration, which forces overlay merges during a run. Returns
/// the settled versions.
fn iterate_under_insertions(rounds: usize, entries_per_round: usize) -> Vec<u64> {
    let system = gallery::convection_diffusion(9, 3.0, 4).unwrap();
    let (mut live, mut history) =
        live_with_history(system, MethodName::Bicgstab, PreconditionerName::None);
    let mut rng = TestRng::seeded(5);
    iterate_under_updates(&mut live, &mut history, rounds, |live, history, _| {
        let mut entry = || (rng.below(81), rng.below(81), 1e-4 * (2.0 + rng.number()));
        let mut entries: Vec<_> = (0..entries_per_round).map(|_| entry()).collect();
        entries.retain(|(row, col, _)| row != col);
        entries.sort_by_key(|entry| (entry.0, entry.1));
        entries.dedup_by_key(|entry| (entry.0, entry.1));
        history.update_entries(live, &entries);
    })
}

#[test]
fn entries_inserted_during_run_belong_to_later_version() {
    let solved = iterate_under_insertions(90, 25);
    assert!(solved.len() >= 3, "{solved:?}");
}

#[test]
fn no_version_settles_if_start_snapshot_overflows() {
    // A run takes about twenty iterations, and its snapshot records at most 1,024 changed entries.
    let solved = iterate_under_insertions(50, 400);
    assert!(solved.iter().all(|version| *version == 0), "{solved:?}");
}

#[test]
fn unfinished_relaxation_clears_settlement() {
    let system = gallery::poisson_2d(30, 3).unwrap();
    let mut history = History::from_system(&system);
    let mut live = relaxable_live(system);
    settle_with(&mut live, Strategy::Relaxation, 1_000);
    let version = history.settled_version(&live);
    assert_eq!(version, Some(0));
    (0..900).for_each(|row| history.update_rhs(&mut live, row, 1.5));
    assert_eq!(history.settled_version(&live), Some(0), "x has not changed");
    let report = live.work(Strategy::Relaxation, 1);
    assert_eq!((report.end, live.settlement()), (WorkEnd::Paused, None));
    history.update_rhs(&mut live, 3, 1.5);
    assert_eq!(live.settlement(), None);
    settle_with(&mut live, Strategy::Relaxation, 1_000);
    assert_eq!(history.settled_version(&live), Some(901));
}
