//! The set-ups of a first solve, made apart from it: without changes it comes to what it would have come to
//! by itself, to the bit; with changes on the way a live engine takes it over and they are worked in.

use super::*;
use crate::advanced::{SetUp, SetUpJob};

/// The methods with a set-up worth leaving for, on systems that they solve.
fn cases() -> Vec<(&'static str, LinearSystem, Options)> {
    let options = |method, preconditioner| Options { method, preconditioner, ..Options::default() };
    let (amg, ilu) = (Some(PreconditionerName::Amg), Some(PreconditionerName::Ilu));
    let poisson = || gallery::poisson_2d(25, 1).unwrap();
    let wind = || gallery::convection_diffusion(25, 20.0, 1).unwrap();
    vec![
        ("hybrid", gallery::poisson_2d(14, 1).unwrap(), options(MethodName::Hybrid, None)),
        ("direct", wind(), options(MethodName::Direct, None)),
        ("cg with amg", poisson(), options(MethodName::Cg, amg)),
        ("bicgstab with ilu", wind(), options(MethodName::Bicgstab, ilu)),
        ("gmres with ilu", wind(), options(MethodName::Gmres, ilu)),
    ]
}

fn opened(system: LinearSystem, options: Options) -> Engine {
    let analysis = Analysis::of(&system);
    Engine::new(system, analysis, None, options).expect("a method that fits")
}

/// Solves with every set-up made apart; how many there were.
fn solve_apart(engine: &mut Engine) -> usize {
    let mut set_ups = 0;
    loop {
        if let Some(job) = SetUpJob::of_solve(engine, 7) {
            assert!(engine.waits_for_set_up() && !engine.can_detach(), "one at a time");
            assert_eq!((job.engine(), job.version()), (EngineName::Iteration, 7));
            assert!(job.peak_bytes() >= 12 * engine.system().nonzeros() as u64);
            job.run().bring_home(engine);
            set_ups += 1;
        }
        if let Step::Finished(_) = engine.step() {
            return set_ups;
        }
    }
}

#[test]
fn a_solve_whose_set_ups_are_made_apart_comes_to_the_same() {
    for (what, system, options) in cases() {
        let mut expected = opened(system.clone(), options.clone());
        while !matches!(expected.step(), Step::Finished(_)) {}
        let mut engine = opened(system, options);
        assert!(solve_apart(&mut engine) > 0, "{what}");
        assert_eq!(engine.outcome(), expected.outcome(), "{what}");
        assert_eq!(engine.iteration(), expected.iteration(), "{what}");
        assert_eq!(engine.solution(), expected.solution(), "{what}");
    }
}

#[test]
fn a_method_that_turns_out_unfit_while_it_is_set_up_apart_gives_way() {
    // A factorisation of 1 MB at most: hybrid goes on with what fits.
    let system = gallery::poisson_2d(80, 1).unwrap();
    let options = Options { max_memory_bytes: 1_000_000, ..Options::default() };
    let mut expected = opened(system.clone(), options.clone());
    let mut switches = 0;
    while let step = expected.step()
        && !matches!(step, Step::Finished(_))
    {
        switches += usize::from(matches!(step, Step::Switched(_)));
    }
    assert!(switches > 0);
    let mut engine = opened(system, options);
    assert!(solve_apart(&mut engine) > 0);
    assert_eq!(engine.outcome(), expected.outcome());
    assert_eq!(engine.selection(), expected.selection());
}

#[test]
fn changes_that_come_while_the_first_set_up_is_out_are_worked_in() {
    for (what, system, options) in cases() {
        let mut model = Model::of(&system);
        let mut engine = opened(system, options);
        let job = SetUpJob::of_solve(&mut engine, 0).expect(what);
        let mut live = Live::of(engine);
        let mut draws = Draws::seeded(11);
        assert_eq!(live.set_up_out(), Some(EngineName::Iteration), "{what}");
        for _ in 0..30 {
            let mut delta = Update::default();
            let row = draws.below(model.b.len());
            let value = model.a[row][row] * (1.0 + 0.1 * draws.number().abs());
            model.set_entry(&mut delta, row, row, value);
            model.set_rhs(&mut delta, row, 10.0 * draws.number());
            live.apply(&delta).unwrap();
            assert!(live.detach(EngineName::Iteration).is_none(), "{what}: one at a time");
        }
        let end = live.take_over(job.run()).end;
        assert!(matches!(end, LiveEnd::Prepared(_)), "{what}: {end:?}");
        assert_eq!(live.settle(), None, "{what}");
        check_settled(&mut live, &model, 1e-8, what);
    }
}

#[test]
fn a_first_set_up_that_is_lost_is_made_where_the_solve_is() {
    let (_, system, options) = cases().swap_remove(0);
    let mut engine = opened(system, options);
    drop(SetUpJob::of_solve(&mut engine, 0).unwrap());
    engine.lose_set_up();
    assert!(!engine.waits_for_set_up());
    // All of it: what was lost once may be lost for ever.
    while !matches!(engine.step(), Step::Finished(_)) {
        assert!(!engine.can_detach());
    }
    assert!(matches!(engine.outcome(), Some(crate::advanced::Outcome::Converged { .. })));
}

/// What is home when the solve is told to begin anew was made for another method.
#[test]
fn a_set_up_for_a_method_that_was_corrected_away_is_dropped() {
    let (_, system, options) = cases().swap_remove(2);
    let mut engine = opened(system, options);
    let made: SetUp = SetUpJob::of_solve(&mut engine, 0).unwrap().run();
    let corrected = engine.correct(crate::advanced::Correction::SwitchMethod).unwrap();
    assert!(engine.waits_for_set_up(), "it is still out");
    made.bring_home(&mut engine);
    assert!(solve_apart(&mut engine) > 0, "{} is set up for itself", corrected.method);
    assert!(matches!(engine.outcome(), Some(crate::advanced::Outcome::Converged { .. })));
}
