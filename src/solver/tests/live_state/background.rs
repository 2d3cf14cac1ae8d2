//! Tests of background setups that run while the system is updated. Whatever has changed by the
//! time a setup completes, a settled state solves the current system and all bounds hold.

use super::*;
use crate::CancelToken;
use crate::advanced::{SetupJob, SetupResult};

/// Updates `count` diagonal entries of `A` and `count` entries of `b`, preserving diagonal
/// dominance.
fn update_values(live: &mut LiveSolver, model: &mut Model, rng: &mut TestRng, count: usize) {
    let n = model.b.len();
    for _ in 0..count {
        let mut update = Update::default();
        let (row, added) = (rng.below(n), rng.number());
        let value = model.b[row] + added;
        model.set_rhs(&mut update, row, value);
        let grown = model.a[row][row] * (1.0 + 0.2 * added.abs());
        model.set_entry(&mut update, row, row, grown);
        live.apply_to_state(&update).expect("the expected old values match the model");
    }
}

fn run_setup(live: &mut LiveSolver, strategy: Strategy) -> SetupResult {
    live.detach(strategy).unwrap_or_else(|| panic!("{strategy} must have a setup to run")).run()
}

/// Installs a completed setup and returns its description. Panics if the installation fails.
fn install_setup(live: &mut LiveSolver, setup: SetupResult) -> String {
    match live.install_setup(setup).end {
        WorkEnd::Prepared(preparation) => preparation.description,
        end => panic!("{end:?}"),
    }
}

/// A timer that simulates a machine so slow that every setup is worth running in the background.
struct SlowTimer;

impl Timer for SlowTimer {
    fn lap(&mut self, work: Work) -> Duration {
        Duration::from_micros(100 * work.nonzeros)
    }
}

/// A driver that runs the solver like a server whose background setups complete a random number of
/// steps later.
struct Session {
    live: LiveSolver,
    pending: Option<(Box<SetupJob>, usize)>,
    installed: usize,
    /// The number of steps taken while a setup was running.
    concurrent_steps: usize,
}

impl Session {
    fn step(&mut self, rng: &mut TestRng) {
        let solver = &mut self.live.0;
        let is_waiting = solver.next().is_none();
        if let Some((job, _)) =
            self.pending.take_if(|(_, steps_left)| *steps_left == 0 || is_waiting)
        {
            let setup = job.run();
            let elapsed = SlowTimer.lap(setup.work());
            solver.install_setup(Ok(setup), elapsed, &mut SlowTimer);
            self.installed += 1;
        } else if let StepReport::Detached(job) = solver.advance(&mut SlowTimer) {
            assert!(
                self.pending.replace((job, 1 + rng.below(6))).is_none(),
                "only one setup may run at a time"
            );
        } else if let Some((_, steps_left)) = &mut self.pending {
            *steps_left -= 1;
            self.concurrent_steps += 1;
        }
    }

    fn settle(&mut self, rng: &mut TestRng) -> Option<crate::Error> {
        for _ in 0..MAX_CALLS {
            if self.live.is_settled() {
                return None;
            }
            if let Some(error) = self.live.0.error() {
                return Some(error);
            }
            self.step(rng);
        }
        panic!("not settled after {MAX_CALLS} steps");
    }
}

#[test]
fn random_updates_are_solved_with_delayed_setups() {
    let (mut settled, mut stopped, mut installed, mut concurrent_steps) = (0, 0, 0, 0);
    for seed in 20..26 {
        let mut rng = TestRng::seeded(seed);
        let system = dominant(20 + 2 * (seed - 20) as usize, &mut rng);
        let mut model = Model::from_system(&system);
        let live = solved_by(system, MethodName::Hybrid);
        let mut session = Session { live, pending: None, installed: 0, concurrent_steps: 0 };
        for step in 0..400 {
            let context = format!("seed {seed}, step {step}");
            let update = random_update(&mut rng, &mut model);
            session.live.apply(&update).expect("the expected old values match the model");
            check_bound(&mut session.live, &model, &context);
            // Sometimes apply the next update before this one is settled.
            if rng.below(3) == 0 {
                session.step(&mut rng);
                check_bound(&mut session.live, &model, &context);
                continue;
            }
            match session.settle(&mut rng) {
                None => {
                    check_settled(&mut session.live, &model, 1e-8, &context);
                    settled += 1;
                }
                Some(stop) => {
                    let condition = model.condition();
                    assert!(condition > 1e7, "{context}: {stop}, condition {condition:e}");
                    stopped += 1;
                }
            }
        }
        installed += session.installed;
        concurrent_steps += session.concurrent_steps;
    }
    assert!(settled > 1_200 && stopped < 250, "{settled} settled, {stopped} stopped");
    assert!(
        installed > 200 && concurrent_steps > 200,
        "{installed} setups installed, {concurrent_steps} concurrent steps"
    );
}

#[test]
fn outdated_background_factor_catches_up() {
    let system = gallery::resistor_grid(14, 3).unwrap();
    let mut model = Model::from_system(&system);
    let mut rng = TestRng::seeded(30);
    let mut live = solved_by(system, MethodName::Hybrid);
    let plan = run_setup(&mut live, Strategy::FactorUpdate);
    update_values(&mut live, &mut model, &mut rng, 5);
    assert!(install_setup(&mut live, plan).starts_with("plan"));
    let job = live.detach(Strategy::FactorUpdate).expect("the factorization follows the plan");
    assert!(
        live.cost_estimates().iter().all(|estimate| estimate.strategy != Strategy::FactorUpdate)
    );
    update_values(&mut live, &mut model, &mut rng, 6);
    let factor = job.run();
    update_values(&mut live, &mut model, &mut rng, 6);
    assert!(install_setup(&mut live, factor).starts_with("updatable factorization"));
    assert!(!live.is_settled());
    // The pending updates must be applied to the installed factor, without a refactorization.
    let before = live.memory_bytes();
    let (mut touched, mut end) = (0, WorkEnd::Paused);
    while end == WorkEnd::Paused {
        let report = live.work(Strategy::FactorUpdate, 1);
        (touched, end) = (touched + report.work.nonzeros, report.end);
    }
    assert_eq!(end, WorkEnd::Settled);
    assert!(touched > 0 && live.memory_bytes() <= before);
    check_settled(&mut live, &model, 1e-8, "after catching up");
}

#[test]
fn factorization_backs_off_when_updates_outpace_it() {
    let system = gallery::resistor_grid(12, 5).unwrap();
    let mut model = Model::from_system(&system);
    let mut rng = TestRng::seeded(31);
    let mut live = solved_by(system, MethodName::Hybrid);
    let n = model.b.len();
    let (mut attempts, mut updates) = (0, 0);
    for _ in 0..300 {
        let job = live.detach(Strategy::FactorUpdate);
        attempts += usize::from(job.is_some());
        // Update every row while the job is running.
        for row in 0..n {
            let mut update = Update::default();
            let grown = model.a[row][row] * 1.001;
            model.set_entry(&mut update, row, row, grown);
            live.apply(&update).unwrap();
            updates += 1;
        }
        if let Some(job) = job {
            live.install_setup(job.run());
        }
    }
    // The backoff starts at 64 updates and doubles each time, up to 1,024 here.
    let max_attempts = 4 + updates / 1_024;
    // Each attempt consists of two jobs: a plan and a factorization.
    assert!(
        (2..=2 * max_attempts).contains(&attempts),
        "{attempts} jobs, expected at most {max_attempts} attempts of two jobs each"
    );
    update_values(&mut live, &mut model, &mut rng, 1);
    assert_eq!(live.settle(), None);
    check_settled(&mut live, &model, 1e-8, "after the burst of updates");
}

#[test]
fn scaling_search_backs_off_when_updates_invalidate_it() {
    let system = gallery::poisson_2d(12, 2).unwrap();
    let mut model = Model::from_system(&system);
    let mut rng = TestRng::seeded(35);
    let mut live = solved_by(system, MethodName::Hybrid);
    let nonzeros = live.nonzeros();
    let (mut attempts, mut updates) = (0, 0);
    for round in 0..400 {
        let job = live.detach(Strategy::Relaxation);
        attempts += usize::from(job.is_some());
        // Alternately shrink some diagonal entries enough to invalidate the scaling vector, and
        // restore some.
        for _ in 0..10 {
            let mut update = Update::default();
            let row = rng.below(144);
            let value = if round % 2 == 0 { 2.0 } else { 4.0 };
            model.set_entry(&mut update, row, row, value);
            live.apply_to_state(&update).unwrap();
            updates += 1;
        }
        if let Some(job) = job {
            live.install_setup(job.run());
            check_bound(&mut live, &model, "after a search during the updates");
        }
    }
    assert!(
        (2..=16 + updates / 16).contains(&attempts),
        "{attempts} searches, {updates} updates, {nonzeros} nonzeros"
    );
    for row in 0..144 {
        let mut update = Update::default();
        model.set_entry(&mut update, row, row, 4.5);
        live.apply_to_state(&update).unwrap();
    }
    while let Some(job) = live.detach(Strategy::Relaxation) {
        install_setup(&mut live, job.run());
    }
    assert_eq!(live.error_bound().kind, BoundKind::Proven, "after the burst of updates");
    check_bound(&mut live, &model, "after the burst of updates");
}

#[test]
fn background_scaling_vector_is_checked_against_current_matrix() {
    let system = gallery::poisson_2d(12, 1).unwrap();
    let n = system.order();
    for (changed, holds) in [(0, true), (3, true), (n, true), (3, false)] {
        let mut model = Model::from_system(&system);
        let mut rng = TestRng::seeded(32);
        let mut live = relaxable_live(system.clone());
        let job = live
            .detach(Strategy::Relaxation)
            .expect("a weakly dominant matrix needs a search for a scaling vector");
        update_values(&mut live, &mut model, &mut rng, changed);
        if !holds {
            // Make one row so far from dominant that `A` is no longer an H-matrix.
            let mut update = Update::default();
            let halved = 0.2 * model.a[60][60];
            model.set_entry(&mut update, 60, 60, halved);
            live.apply_to_state(&update).unwrap();
        }
        let description = install_setup(&mut live, job.run());
        let context = format!("{changed} changed, {description}");
        assert_eq!(live.error_bound().kind == BoundKind::Proven, holds, "{context}");
        check_bound(&mut live, &model, &context);
        if holds && changed > 0 {
            assert_eq!(settle_with(&mut live, Strategy::Relaxation, 50_000), WorkEnd::Settled);
            check_settled(&mut live, &model, 1e-8, &context);
        }
    }
}

/// Returns a solver that went live before its first step, so that no setup has run yet.
fn unprepared(system: LinearSystem, options: Options) -> LiveSolver {
    let analysis = Analysis::new(&system);
    LiveSolver::from_cold(ColdSolve::new(system, analysis, None, options).unwrap())
}

#[test]
fn setup_for_older_matrix_solves_current_one() {
    for (method, preconditioner) in [
        (MethodName::Cg, Some(PreconditionerName::Amg)),
        (MethodName::Bicgstab, Some(PreconditionerName::Ilu)),
        (MethodName::Gmres, Some(PreconditionerName::Ilu)),
        (MethodName::Direct, None),
    ] {
        let system = gallery::poisson_2d(18, 1).unwrap();
        let mut model = Model::from_system(&system);
        let mut rng = TestRng::seeded(33);
        let options = Options { method, preconditioner, ..Default::default() };
        let mut live = unprepared(system, options);
        let mut steps = 0;
        while let Some(job) = live.detach(Strategy::Iteration) {
            steps += 1;
            assert!(job.peak_bytes() > 12 * live.nonzeros() as u64 / 2);
            let estimates = live.cost_estimates();
            assert!(
                estimates.iter().all(|estimate| estimate.strategy != Strategy::Iteration),
                "{method}"
            );
            update_values(&mut live, &mut model, &mut rng, 10);
            if method != MethodName::Cg {
                // Add entries to the sparsity pattern between setup steps.
                let mut update = Update::default();
                let (row, col) = (rng.below(150), 150 + rng.below(150));
                model.set_entry(&mut update, row, col, -0.1);
                model.set_entry(&mut update, col, row, -0.1);
                live.apply_to_state(&update).unwrap();
            }
            install_setup(&mut live, job.run());
        }
        assert_eq!(steps, if method == MethodName::Direct { 2 } else { 1 }, "{method}");
        let end = settle_with(&mut live, Strategy::Iteration, 100_000);
        assert_eq!(end, WorkEnd::Settled, "{method}");
        check_settled(&mut live, &model, 1e-8, method.as_str());
    }
}

#[test]
fn stale_factor_is_rebuilt_when_cheaper_than_iterating() {
    let system = gallery::poisson_2d(20, 1).unwrap();
    let mut model = Model::from_system(&system);
    let mut live = solved_by(system, MethodName::Direct);
    // With `A` scaled by 1.48, each refinement step with the stale factor leaves nearly half of the
    // residual.
    let mut update = Update::default();
    for row in 0..model.b.len() {
        for col in 0..model.b.len() {
            if model.a[row][col] != 0.0 {
                let grown = 1.48 * model.a[row][col];
                model.set_entry(&mut update, row, col, grown);
            }
        }
    }
    live.apply_to_state(&update).unwrap();
    let mut rebuild_at = None;
    for call in 0..40 {
        let estimates = live.cost_estimates();
        let estimate = estimates.iter().find(|estimate| estimate.strategy == Strategy::Iteration);
        if estimate.is_some_and(|estimate| estimate.setup.nonzeros > 0) {
            rebuild_at = Some(call);
            break;
        }
        if live.work(Strategy::Iteration, 1).end == WorkEnd::Settled {
            break;
        }
    }
    assert!(rebuild_at.is_some_and(|call| call <= 3), "{rebuild_at:?}");
    // The run continues with the stale factor while the new one is built, and ends when that is
    // installed.
    let job = live.detach(Strategy::Iteration).expect("a rebuild is due");
    assert!(live.cost_estimates().iter().any(|estimate| estimate.strategy == Strategy::Iteration));
    live.work(Strategy::Iteration, 1);
    install_setup(&mut live, job.run());
    install_all_setups(&mut live);
    assert_eq!(settle_with(&mut live, Strategy::Iteration, u64::MAX), WorkEnd::Settled);
    check_settled(&mut live, &model, 1e-8, "with a fresh factor");
}

fn install_all_setups(live: &mut LiveSolver) {
    while let Some(job) = live.detach(Strategy::Iteration) {
        install_setup(live, job.run());
    }
}

#[test]
fn lost_setup_does_not_prevent_settling() {
    let system = gallery::poisson_2d(14, 1).unwrap();
    let mut rng = TestRng::seeded(34);
    for strategy in [Strategy::FactorUpdate, Strategy::Relaxation] {
        let mut live = solved_by(system.clone(), MethodName::Hybrid);
        let mut model = Model::from_system(&system);
        drop(live.detach(strategy).expect("a setup is due"));
        update_values(&mut live, &mut model, &mut rng, 3);
        live.fail_setup("the worker failed");
        assert!(
            live.detach(strategy).is_none(),
            "{strategy} must wait for more updates before retrying"
        );
        assert_eq!(live.settle(), None, "{strategy}");
        check_settled(&mut live, &model, 1e-8, strategy.as_str());
    }
}

#[test]
fn cancelled_setup_does_no_work() {
    let system = gallery::poisson_2d(40, 1).unwrap();
    let mut live = solved_by(system, MethodName::Hybrid);
    let cancel = CancelToken::new();
    live.set_cancel_token(cancel.clone());
    let plan = run_setup(&mut live, Strategy::FactorUpdate);
    install_setup(&mut live, plan);
    let job = live.detach(Strategy::FactorUpdate).unwrap();
    cancel.cancel();
    let setup = job.run();
    assert_eq!((setup.work().nonzeros, setup.memory_bytes()), (0, 0));
}
