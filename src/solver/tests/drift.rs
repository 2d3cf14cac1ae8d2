//! Tests of drift detection and correction: the tracked residual departs from the measured residual
//! only after a fault, and every correction leads to the solution.

use crate::advanced::{
    Correction, CorrectionReport, FaultTarget, LinearSystem, MemoryFault, Mode, Outcome, SolverExt,
    StepReport, StopReason,
};
use crate::tests::support::{
    current_system, find_outcome, finish, live_solver, power_grid, residual_norm, run, run_until,
    settle,
};
use crate::{MethodName, Options, PreconditionerName, Solver, Update, gallery};

/// The residual gap above which a session reports drift.
const DRIFT_THRESHOLD: f64 = 0.1;

fn cold_solve(system: &LinearSystem, options: Options) -> Option<Solver> {
    let mut solver = Solver::open(system.clone(), None, None, options, Mode::Once).ok()?;
    solver.enable_verification();
    Some(solver)
}

/// Returns the largest gap between the tracked and the measured residual since the last call.
fn take_gap(solver: &mut Solver) -> f64 {
    std::mem::take(&mut solver.activity().residual_gap)
}

fn systems() -> Vec<(&'static str, LinearSystem)> {
    vec![
        ("poisson_2d", gallery::poisson_2d(40, 3).unwrap()),
        ("poisson_3d", gallery::poisson_3d(14, 3).unwrap()),
        ("convection_diffusion", gallery::convection_diffusion(40, 1e4, 3).unwrap()),
        ("dominant", gallery::diagonally_dominant(2_000, 10_000, 3).unwrap()),
        ("page_rank", gallery::page_rank(10, 10_000, 3).unwrap()),
        ("resistors", gallery::resistor_grid(40, 3).unwrap()),
        ("ieee118", power_grid("ieee118")),
        ("case300", power_grid("case300")),
        ("case1354pegase", power_grid("case1354pegase")),
        ("case2869pegase", power_grid("case2869pegase")),
    ]
}

/// Includes ill-conditioned, nonsymmetric and indefinite systems, solved down to the rounding
/// floor.
#[test]
fn healthy_cold_solve_never_reports_drift() {
    let mut solves = 0;
    for (name, system) in systems() {
        for method in MethodName::ALL {
            for preconditioner in [None, Some(PreconditionerName::None)] {
                let tolerance = 1e-13;
                let max_iterations = 3_000;
                let options = Options {
                    method,
                    preconditioner,
                    tolerance,
                    max_iterations,
                    ..Options::default()
                };
                let Some(mut cold) = cold_solve(&system, options) else { continue };
                solves += 1;
                run_until(&mut cold, |cold| {
                    let gap = take_gap(cold);
                    assert!(
                        gap <= DRIFT_THRESHOLD,
                        "{name} by {method}, {preconditioner:?}: {gap}"
                    );
                    false
                });
            }
        }
    }
    assert!(solves > 80, "{solves} solves");
}

fn cg(tolerance: f64) -> Options {
    let preconditioner = Some(PreconditionerName::None);
    Options { method: MethodName::Cg, preconditioner, tolerance, ..Options::default() }
}

fn memory_fault(target: FaultTarget, row: usize, delta: f64) -> MemoryFault {
    MemoryFault { target, row, delta }
}

#[test]
fn corrupted_x_causes_residual_gap_that_restart_closes() {
    let system = gallery::poisson_2d(60, 1).unwrap();
    for delta in [1.0, 1e3, 1e6] {
        let mut cold = cold_solve(&system, cg(1e-10)).unwrap();
        run_until(&mut cold, |cold| cold.iterations() == 70);
        cold.inject_fault(memory_fault(FaultTarget::Solution, 1_800, delta));
        let mut gap = 0.0;
        run_until(&mut cold, |cold| {
            gap = take_gap(cold);
            gap > 0.0
        });
        assert!(gap > DRIFT_THRESHOLD, "{delta}: {gap}");
        let iteration = cold.iterations();
        let CorrectionReport { tracked_norm, residual_norm: norm, .. } =
            cold.correct(Correction::Restart).unwrap().unwrap();
        assert!(tracked_norm >= norm, "{tracked_norm:e} {norm:e}");
        assert!(matches!(finish(&mut cold), Outcome::Converged { .. }), "{delta}");
        assert!(
            cold.iterations() - iteration < 250,
            "{} iterations after the restart",
            cold.iterations() - iteration
        );
        assert!(residual_norm(&system, &cold.iterate()) <= 1e-10 * cold.state().b_norm);
    }
}

#[test]
fn correction_recovers_from_nan_in_x() {
    let system = gallery::poisson_2d(30, 1).unwrap();
    for correction in [Correction::Measure, Correction::Restart] {
        let mut cold = cold_solve(&system, cg(1e-10)).unwrap();
        run_until(&mut cold, |cold| cold.iterations() == 20);
        cold.inject_fault(memory_fault(FaultTarget::Solution, 400, f64::NAN));
        cold.correct(correction).unwrap().unwrap();
        let result = finish(&mut cold);
        assert!(matches!(result, Outcome::Converged { .. }), "{result:?}");
        assert!(residual_norm(&system, &cold.iterate()) <= 1e-10 * cold.state().b_norm);
    }
}

#[test]
fn overrelaxed_jacobi_converges_after_correction() {
    let system = gallery::poisson_2d(20, 1).unwrap();
    let expected = [
        (Correction::Damp, MethodName::Jacobi, PreconditionerName::None, Some(0.8 * 1.1)),
        (Correction::Precondition, MethodName::Cg, PreconditionerName::Ilu, None),
        (Correction::SwitchMethod, MethodName::Cg, PreconditionerName::Ssor, None),
    ];
    for (correction, method, preconditioner, damping) in expected {
        let options = Options { method: MethodName::Jacobi, damping: 1.1, ..Options::default() };
        let mut cold = cold_solve(&system, options).unwrap();
        run_until(&mut cold, |cold| cold.iterations() == 100);
        assert!(cold.state().growth_means_divergence);
        let report = cold.correct(correction).unwrap().unwrap();
        assert_eq!(
            (report.method, report.preconditioner, report.damping),
            (method, preconditioner, damping)
        );
        assert_eq!(cold.selection().method, method);
        let result = finish(&mut cold);
        assert!(matches!(result, Outcome::Converged { .. }), "{correction:?}: {result:?}");
        assert!(residual_norm(&system, &cold.iterate()) <= 1e-8 * cold.state().b_norm);
    }
}

#[test]
fn growth_is_not_divergence_if_convergence_is_proven() {
    let system = gallery::poisson_2d(20, 1).unwrap();
    for (method, damping, expected) in [
        (MethodName::Jacobi, 1.0, false),
        (MethodName::Jacobi, 1.1, true),
        (MethodName::GaussSeidel, 1.9, false),
        (MethodName::Cg, 1.0, false),
    ] {
        let options = Options { method, damping, ..Options::default() };
        let cold = cold_solve(&system, options).unwrap();
        assert_eq!(cold.state().growth_means_divergence, expected, "{method} {damping}");
    }
}

#[test]
fn requested_method_switches_only_with_auto_correction() {
    let system = gallery::cycle(150).unwrap();
    let options = Options {
        method: MethodName::Gmres,
        preconditioner: Some(PreconditionerName::None),
        ..Options::default()
    };
    let mut uncorrected = cold_solve(&system, options.clone()).unwrap();
    let result = finish(&mut uncorrected);
    assert!(matches!(result, Outcome::Stopped(StopReason::Stagnated { .. })), "{result:?}");
    let mut corrected = cold_solve(&system, Options { auto_correction: true, ..options }).unwrap();
    let reports = run(&mut corrected);
    let cause = reports.iter().rev().find_map(|report| match report {
        StepReport::Switched { switch, .. } => switch.cause.clone(),
        _ => None,
    });
    let result = find_outcome(&reports).unwrap();
    assert!(matches!(cause, Some(StopReason::Stagnated { .. })), "{cause:?}");
    assert!(matches!(result, Outcome::Converged { .. }), "{result:?}");
    assert_eq!(residual_norm(&system, &corrected.iterate()), 0.0);
}

#[test]
fn corrupted_cold_system_is_reported() {
    let system = gallery::poisson_2d(30, 1).unwrap();
    for (target, row) in [(FaultTarget::Matrix, 7), (FaultTarget::B, 8)] {
        let mut cold = cold_solve(&system, cg(1e-8)).unwrap();
        run_until(&mut cold, |cold| cold.iterations() == 10);
        assert!(cold.correct(Correction::Measure).is_ok());
        cold.inject_fault(memory_fault(target, row, 1e-15));
        let expected = StopReason::Corrupted { rows: 1, first_row: row };
        assert_eq!(cold.correct(Correction::Restart), Err(expected));
    }
}

fn live_solve(system: &LinearSystem) -> Solver {
    let mut solver = live_solver(system, Options::default());
    solver.enable_verification();
    solver
}

fn add_b(live: &mut Solver, row: usize, delta: f64) {
    live.apply(Update::new().add_b(row, delta)).unwrap();
}

#[test]
fn healthy_live_solve_never_reports_drift() {
    let systems = [
        gallery::diagonally_dominant(1_000, 5_000, 3).unwrap(),
        gallery::poisson_2d(30, 3).unwrap(),
        gallery::convection_diffusion(30, 100.0, 3).unwrap(),
        power_grid("case300"),
    ];
    for system in systems {
        let mut live = live_solve(&system);
        let n = live.order();
        for round in 0..300_usize {
            let size = 10f64.powi((round % 13) as i32 - 6);
            add_b(&mut live, (7_919 * round) % n, size);
            if round % 3 > 0 {
                settle(&mut live).unwrap();
            }
            live.residual_norm();
            assert_eq!(take_gap(&mut live), 0.0, "round {round}");
        }
    }
}

#[test]
fn every_correction_repairs_corrupted_live_state() {
    let system = gallery::poisson_2d(30, 3).unwrap();
    let corrections = [
        Correction::Measure,
        Correction::Damp,
        Correction::Precondition,
        Correction::Restart,
        Correction::SwitchMethod,
        Correction::Repair,
    ];
    for correction in corrections {
        let mut live = live_solve(&system);
        add_b(&mut live, 5, 0.25);
        settle(&mut live).unwrap();
        live.inject_fault(memory_fault(FaultTarget::Solution, 400, 1.0));
        live.inject_fault(memory_fault(FaultTarget::Matrix, 77, 0.5));
        assert!(live.is_settled(), "the faults must go unnoticed until the correction");
        let report = live.correct(correction).unwrap().unwrap();
        assert_eq!(report.repaired_rows, 1);
        assert!(report.residual_norm > 1.0 && !live.is_settled());
        settle(&mut live).unwrap();
        let changed = current_system(&live);
        assert_eq!(changed.matrix(), system.matrix(), "the matrix must be restored exactly");
        let norm = residual_norm(&changed, &live.iterate());
        assert!(norm <= 1e-8 * live.state().b_norm, "{correction:?}: {norm:e}");
        // The solver must still handle updates after the repair.
        add_b(&mut live, 9, 1.0);
        settle(&mut live).unwrap();
        live.residual_norm();
        assert_eq!(take_gap(&mut live), 0.0);
    }
}

#[test]
fn measurement_detects_corruption_away_from_update() {
    let system = gallery::diagonally_dominant(20_000, 100_000, 3).unwrap();
    let mut live = live_solve(&system);
    settle(&mut live).unwrap();
    live.residual_norm();
    live.inject_fault(memory_fault(FaultTarget::Solution, 400, 1e-3));
    add_b(&mut live, 9, 1e-6);
    live.residual_norm();
    assert!(take_gap(&mut live) > DRIFT_THRESHOLD);
    assert_eq!(take_gap(&mut live), 0.0, "`take_gap` must reset the gap");
}
