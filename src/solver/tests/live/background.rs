//! Tests of setups that run in the background. Without updates, the result is bit-identical to that
//! of an inline setup. Whatever has changed by the time a setup completes, a settled state solves
//! the current system and all bounds hold.

use std::time::Duration;

use MethodName::{Bicgstab, Cg, Direct, Gmres};
use PreconditionerName::{Amg, Ilu};

use super::*;
use crate::CancelToken;
use crate::advanced::{Correction, SetupJob, Timer};

/// Returns systems and methods whose setup is long enough to be detached.
fn cases() -> Vec<(LinearSystem, Options)> {
    let convection = |side| gallery::convection_diffusion(side, 2e3, 1).unwrap();
    vec![
        (gallery::poisson_2d(150, 1).unwrap(), options_for(Direct)),
        (gallery::poisson_2d(200, 1).unwrap(), preconditioned(Cg, Amg)),
        (convection(150), options_for(Direct)),
        (convection(250), preconditioned(Bicgstab, Ilu)),
        (convection(250), preconditioned(Gmres, Ilu)),
    ]
}

/// Steps until a setup is detached. Returns `None` if the solver becomes idle first.
fn next_job(solver: &mut Solver) -> Option<Box<SetupJob>> {
    while has_work(solver) {
        if let StepReport::Detached(job) = solver.advance(&mut ModeledTimer::default()) {
            return Some(job);
        }
    }
    None
}

fn install(solver: &mut Solver, job: SetupJob, timer: &mut ModeledTimer) {
    let setup = job.run();
    let elapsed = timer.lap(setup.work());
    solver.install_setup(Ok(setup), elapsed);
}

fn lose_setup(solver: &mut Solver) {
    solver.install_setup(Err("the worker failed"), Duration::ZERO);
}

/// Updates `count` diagonal entries of `A` and `count` entries of `b`, preserving diagonal
/// dominance.
fn update_values(solver: &mut Solver, model: &mut Model, rng: &mut TestRng, count: usize) {
    for _ in 0..count {
        let row = rng.below(model.order());
        let added = rng.number();
        let grown = model.entry(row, row) * (1.0 + 0.2 * added.abs());
        model.update(solver, Update::new().add_b(row, added).set_entry(row, row, grown));
    }
}

#[test]
fn background_setup_gives_same_result_as_inline() {
    // The factorization does not fit in 4 MB, so `hybrid` must use a method that does.
    let small = Options { max_memory_bytes: 4_000_000, ..Options::default() };
    for (system, options) in
        cases().into_iter().chain([(gallery::poisson_2d(150, 1).unwrap(), small)])
    {
        let method = options.method;
        let expected = solve(system.clone(), None, options.clone()).unwrap();
        // Unlike `Live`, this mode aims for the same accuracy as a single solve.
        let mode = crate::advanced::Mode::Restored;
        let mut solver = Solver::open(system.clone(), None, None, options, mode).unwrap();
        let mut jobs = 0;
        while !solver.is_settled()
            && let Some(job) = next_job(&mut solver)
        {
            assert!(!has_work(&solver) || solver.is_settled(), "{method} must wait for its setup");
            assert!(job.peak_bytes() >= 12 * system.nonzeros() as u64 / 2, "{method}");
            install(&mut solver, *job, &mut ModeledTimer::default());
            jobs += 1;
        }
        assert!(solver.is_settled() && (jobs > 0 || method == MethodName::Hybrid), "{method}");
        assert_eq!(solver.iterations(), expected.iterations, "{method}");
        assert!(solver.iterate() == expected.x, "{method}");
    }
}

#[test]
fn setup_for_older_matrix_solves_current_one() {
    for (system, options) in cases() {
        let method = options.method;
        let n = system.order();
        let mut rng = TestRng::seeded(33);
        let mut solver = unsolved(&system, options);
        let mut model = Model::new(&system);
        for round in 0..3 {
            let Some(job) = next_job(&mut solver) else {
                assert!(round > 0, "{method} must detach its first setup");
                break;
            };
            update_values(&mut solver, &mut model, &mut rng, 10);
            // Add entries to the sparsity pattern.
            let row = rng.below(n / 2);
            let col = n / 2 + rng.below(n / 2);
            let mut link =
                Update::new().add_entry(row, col, -0.1).add_entry(col, row, -0.1).clone();
            model.update(&mut solver, link.add_entry(row, row, 0.1).add_entry(col, col, 0.1));
            assert!(next_job(&mut solver).is_none(), "{method}: only one setup may run at a time");
            install(&mut solver, *job, &mut ModeledTimer::default());
        }
        check_residual(&mut solver, &model, method.as_str());
    }
}

#[test]
fn setup_is_outdated_by_an_update_of_every_row() {
    let (system, options) = cases().swap_remove(0);
    let (mut solver, mut model) = start(&system, options);
    for _ in 0..4 {
        let job = next_job(&mut solver);
        let grow = |update: &mut Update, row| {
            update.add_entry(row, row, 0.5);
        };
        model.update(&mut solver, update_for(0..system.order(), grow));
        if let Some(job) = job {
            install(&mut solver, *job, &mut ModeledTimer::default());
        }
    }
    check_residual(&mut solver, &model, "after the burst of updates");
}

#[test]
fn lost_first_setup_is_redone_inline() {
    let (system, options) = cases().swap_remove(0);
    let mut solver = unsolved(&system, options);
    drop(next_job(&mut solver).expect("the setup is long"));
    lose_setup(&mut solver);
    // A job that was lost once may be lost again.
    assert!(next_job(&mut solver).is_none());
    check_residual(&mut solver, &Model::new(&system), "after the lost setup");
}

#[test]
fn lost_setup_does_not_prevent_settling() {
    let (mut solver, mut model) = start(&gallery::poisson_2d(150, 1).unwrap(), Options::default());
    let mut rng = TestRng::seeded(34);
    for round in 0..6 {
        update_values(&mut solver, &mut model, &mut rng, 3);
        if next_job(&mut solver).is_some() {
            update_values(&mut solver, &mut model, &mut rng, 3);
            lose_setup(&mut solver);
        }
        check_residual(&mut solver, &model, &format!("round {round}"));
    }
}

#[test]
fn setup_for_replaced_method_does_no_harm() {
    let (system, options) = cases().swap_remove(1);
    let mut solver = unsolved(&system, options);
    solver.enable_verification();
    let job = next_job(&mut solver).expect("the setup is long");
    let report = solver.correct(Correction::SwitchMethod).unwrap().unwrap();
    assert_ne!((report.method, report.preconditioner), (Cg, Amg));
    install(&mut solver, *job, &mut ModeledTimer::default());
    check_residual(&mut solver, &Model::new(&system), "after the switch");
}

#[test]
fn cancelled_setup_is_redone_after_reset() {
    for (system, options) in cases().into_iter().take(3) {
        let mut solver = unsolved(&system, options);
        let cancel = CancelToken::new();
        solver.set_cancel_token(cancel.clone());
        let job = next_job(&mut solver).expect("the setup is long");
        cancel.cancel();
        install(&mut solver, *job, &mut ModeledTimer::default());
        assert_eq!(solver.settle().unwrap_err().kind(), ErrorKind::Cancelled);
        cancel.reset();
        check_residual(&mut solver, &Model::new(&system), "after the reset");
    }
}

/// A driver that runs the solver like a slow server whose background setups complete a random
/// number of steps later.
struct Session {
    solver: Solver,
    /// The running setup, and the number of steps until it completes.
    pending: Option<(Box<SetupJob>, usize)>,
}

impl Session {
    fn new(solver: Solver) -> Self {
        Self { solver, pending: None }
    }

    fn step(&mut self, rng: &mut TestRng) {
        let timer = &mut ModeledTimer(Duration::from_micros(100));
        let is_waiting = !has_work(&self.solver);
        if let Some((job, _)) = self.pending.take_if(|(_, delay)| *delay == 0 || is_waiting) {
            install(&mut self.solver, *job, timer);
        } else if let StepReport::Detached(job) = self.solver.advance(timer) {
            let earlier = self.pending.replace((job, 1 + rng.below(6)));
            assert!(earlier.is_none(), "only one setup may run at a time");
        } else if let Some((_, delay)) = &mut self.pending {
            *delay -= 1;
        }
    }

    /// Steps until `x` is settled, which may leave a setup running.
    fn settle(&mut self, rng: &mut TestRng) -> Result<(), crate::Error> {
        for _ in 0..MAX_STEPS {
            if self.solver.is_settled() {
                return Ok(());
            }
            if let Some(error) = self.solver.error() {
                return Err(error);
            }
            self.step(rng);
        }
        panic!("not settled after {MAX_STEPS} steps");
    }
}

#[test]
fn random_updates_are_solved_with_delayed_setups() {
    let mut settled = 0;
    let mut stopped = 0;

    for seed in 20..26 {
        let mut rng = TestRng::seeded(seed);
        let system = dominant(20 + 2 * (seed - 20) as usize, &mut rng);
        let (solver, mut model) = start(&system, Options::default());
        let mut session = Session::new(solver);
        for step in 0..400 {
            let context = format!("seed {seed}, step {step}");
            session.solver.apply(&random_update(&mut rng, &mut model)).unwrap();
            check_bound(&mut session.solver, &model, &context);
            // Sometimes apply the next update before this one is settled.
            if rng.below(3) == 0 {
                session.step(&mut rng);
            } else if let Err(error) = session.settle(&mut rng) {
                let condition = model.condition();
                assert!(condition > 1e7, "{context}: {error}, condition {condition:e}");
                stopped += 1;
            } else {
                let found = model.residual_norm(&session.solver.iterate());
                assert!(found <= 1e-8 * norm(&model.b) * (1.0 + 1e-6), "{context}: {found:e}");
                settled += 1;
            }
            check_bound(&mut session.solver, &model, &context);
        }
    }

    assert!(settled > 1_200 && stopped < 250, "{settled} settled, {stopped} stopped");
}

/// A Poisson matrix is only weakly dominant, so its proof needs a search for a scaling vector.
#[test]
fn proof_is_checked_against_current_matrix() {
    let system = gallery::poisson_2d(12, 1).unwrap();
    for steps in 0..6 {
        let mut rng = TestRng::seeded(32);
        let (solver, mut model) = start(&system, Options::default());
        let mut session = Session::new(solver);
        // With 0.8 on the diagonal, `A` is not an H-matrix.
        for (diagonal, changed) in [(4.0, 3), (0.8, 3), (4.0, 144)] {
            (0..steps).for_each(|_| session.step(&mut rng));
            model.update(&mut session.solver, Update::new().set_entry(60, 60, diagonal));
            update_values(&mut session.solver, &mut model, &mut rng, changed);
            let context = format!("{steps} steps, diagonal {diagonal}, {changed} changes");
            while session.pending.is_some() || has_work(&session.solver) {
                check_bound(&mut session.solver, &model, &context);
                session.step(&mut rng);
            }
            check_solves(&mut session.solver, &model, &context);
            let is_proven = session.solver.error_bound().kind == BoundKind::Proven;
            assert_eq!(is_proven, diagonal == 4.0, "{context}");
        }
    }
}

#[test]
fn clone_is_independent_even_while_a_setup_runs() {
    for (system, options) in cases().into_iter().take(3) {
        let method = options.method.as_str();
        let mut original = unsolved(&system, options);
        let job = next_job(&mut original).unwrap();
        let early_clone = original.clone();
        install(&mut original, *job, &mut ModeledTimer::default());
        original.settle().unwrap();
        let late_clone = original.clone();
        let mut rng = TestRng::seeded(7);
        for mut solver in [early_clone, late_clone, original] {
            let mut model = Model::new(&system);
            update_values(&mut solver, &mut model, &mut rng, 3);
            check_residual(&mut solver, &model, method);
        }
    }
}
