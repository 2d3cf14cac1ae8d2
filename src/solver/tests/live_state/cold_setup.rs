//! Tests of background setups during the initial solve. Without updates, the result is
//! bit-identical to that of an inline setup. If updates arrive, a live solve takes over the setup
//! and solves them.

use super::*;
use crate::advanced::{SetupJob, SetupResult};

/// Returns the methods whose setup can run in the background, each with a system that it solves.
fn cases() -> Vec<(&'static str, LinearSystem, Options)> {
    let options = |method, preconditioner| Options { method, preconditioner, ..Options::default() };
    let (amg, ilu) = (Some(PreconditionerName::Amg), Some(PreconditionerName::Ilu));
    let poisson = || gallery::poisson_2d(25, 1).unwrap();
    let convection = || gallery::convection_diffusion(25, 20.0, 1).unwrap();
    vec![
        ("hybrid", gallery::poisson_2d(14, 1).unwrap(), options(MethodName::Hybrid, None)),
        ("direct", convection(), options(MethodName::Direct, None)),
        ("cg with amg", poisson(), options(MethodName::Cg, amg)),
        ("bicgstab with ilu", convection(), options(MethodName::Bicgstab, ilu)),
        ("gmres with ilu", convection(), options(MethodName::Gmres, ilu)),
    ]
}

fn cold_solve(system: LinearSystem, options: Options) -> ColdSolve {
    let analysis = Analysis::new(&system);
    ColdSolve::new(system, analysis, None, options).expect("the method is suitable")
}

/// Runs the solve with every setup detached as a job, and returns the number of setups.
fn solve_with_background_setups(cold: &mut ColdSolve) -> usize {
    let mut setups = 0;
    loop {
        if let Some(job) = SetupJob::for_cold_solve(cold, 7) {
            assert!(
                cold.is_awaiting_setup() && !cold.can_detach(),
                "only one setup may run at a time"
            );
            assert_eq!((job.strategy(), job.version()), (Strategy::Iteration, 7));
            assert!(job.peak_bytes() >= 12 * cold.system().nonzeros() as u64);
            job.run().install_into(cold);
            setups += 1;
        }
        if let Step::Finished(_) = cold.step() {
            return setups;
        }
    }
}

#[test]
fn background_setup_gives_same_result_as_inline() {
    for (name, system, options) in cases() {
        let mut expected = cold_solve(system.clone(), options.clone());
        while !matches!(expected.step(), Step::Finished(_)) {}
        let mut cold = cold_solve(system, options);
        assert!(solve_with_background_setups(&mut cold) > 0, "{name}");
        assert_eq!(cold.outcome(), expected.outcome(), "{name}");
        assert_eq!(cold.iteration(), expected.iteration(), "{name}");
        assert_eq!(cold.solution(), expected.solution(), "{name}");
    }
}

#[test]
fn failed_background_setup_switches_method() {
    // The factorization does not fit in 1 MB, so `hybrid` switches to a method that does.
    let system = gallery::poisson_2d(80, 1).unwrap();
    let options = Options { max_memory_bytes: 1_000_000, ..Options::default() };
    let mut expected = cold_solve(system.clone(), options.clone());
    let mut switches = 0;
    while let step = expected.step()
        && !matches!(step, Step::Finished(_))
    {
        switches += usize::from(matches!(step, Step::Switched(_)));
    }
    assert!(switches > 0);
    let mut cold = cold_solve(system, options);
    assert!(solve_with_background_setups(&mut cold) > 0);
    assert_eq!(cold.outcome(), expected.outcome());
    assert_eq!(cold.selection(), expected.selection());
}

#[test]
fn updates_during_first_setup_are_solved() {
    for (name, system, options) in cases() {
        let mut model = Model::from_system(&system);
        let mut cold = cold_solve(system, options);
        let job = SetupJob::for_cold_solve(&mut cold, 0).expect(name);
        let mut live = LiveSolver::from_cold(cold);
        let mut rng = TestRng::seeded(11);
        assert_eq!(live.pending_strategy(), Some(Strategy::Iteration), "{name}");
        for _ in 0..30 {
            let mut update = Update::default();
            let row = rng.below(model.b.len());
            let value = model.a[row][row] * (1.0 + 0.1 * rng.number().abs());
            model.set_entry(&mut update, row, row, value);
            model.set_rhs(&mut update, row, 10.0 * rng.number());
            live.apply(&update).unwrap();
            assert!(
                live.detach(Strategy::Iteration).is_none(),
                "{name}: only one setup may run at a time"
            );
        }
        let end = live.install_setup(job.run()).end;
        assert!(matches!(end, WorkEnd::Prepared(_)), "{name}: {end:?}");
        assert_eq!(live.settle(), None, "{name}");
        check_settled(&mut live, &model, 1e-8, name);
    }
}

#[test]
fn lost_first_setup_is_redone_inline() {
    let (_, system, options) = cases().swap_remove(0);
    let mut cold = cold_solve(system, options);
    drop(SetupJob::for_cold_solve(&mut cold, 0).unwrap());
    cold.abandon_setup();
    assert!(!cold.is_awaiting_setup());
    // All remaining setups run inline, because a job that was lost once may be lost again.
    while !matches!(cold.step(), Step::Finished(_)) {
        assert!(!cold.can_detach());
    }
    assert!(matches!(cold.outcome(), Some(crate::advanced::Outcome::Converged { .. })));
}

/// A setup that completes after a method switch was built for the old method, and must be
/// discarded.
#[test]
fn setup_for_replaced_method_is_discarded() {
    let (_, system, options) = cases().swap_remove(2);
    let mut cold = cold_solve(system, options);
    let setup: SetupResult = SetupJob::for_cold_solve(&mut cold, 0).unwrap().run();
    let report = cold.correct(crate::advanced::Correction::SwitchMethod).unwrap();
    assert!(cold.is_awaiting_setup(), "the old setup must still be pending");
    setup.install_into(&mut cold);
    assert!(
        solve_with_background_setups(&mut cold) > 0,
        "{} must run its own setup",
        report.method
    );
    assert!(matches!(cold.outcome(), Some(crate::advanced::Outcome::Converged { .. })));
}
