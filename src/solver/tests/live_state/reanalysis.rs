//! Tests of the background reanalysis that starts when `A` loses a property that the method
//! requires. Updates that arrive in the meantime are taken into account, and a method never runs
//! while its requirement is violated.

use super::*;
use crate::advanced::SetupJob;

fn set(live: &mut LiveSolver, model: &mut Model, row: usize, col: usize, value: f64) {
    let mut update = Update::default();
    model.set_entry(&mut update, row, col, value);
    live.apply_to_state(&update).expect("the expected old values match the model");
}

fn can_iterate(live: &LiveSolver) -> bool {
    live.cost_estimates().iter().any(|estimate| estimate.strategy == Strategy::Iteration)
}

/// Solves a symmetric grid with `method` and then breaks the symmetry. Returns the solver, the
/// model and the resulting analysis job.
fn grid_without_symmetry(method: MethodName) -> (LiveSolver, Model, SetupJob) {
    let system = gallery::poisson_2d(12, 2).unwrap();
    let mut model = Model::from_system(&system);
    let mut live = solved_by(system, method);
    assert!(!live.can_detach(Strategy::Iteration), "no analysis is due yet");
    set(&mut live, &mut model, 5, 6, -0.25);
    assert!(can_iterate(&live));
    let job = live.detach(Strategy::Iteration).expect("an analysis is due");
    assert_eq!(job.version(), 1);
    assert!(job.predicted_work().nonzeros > 0 && job.peak_bytes() > 12 * live.nonzeros() as u64);
    (live, model, job)
}

fn expect_prepared(end: WorkEnd) -> String {
    match end {
        WorkEnd::Prepared(preparation) => preparation.description,
        end => panic!("{end:?}"),
    }
}

#[test]
fn lost_symmetry_suspends_method_during_background_analysis() {
    let (mut live, mut model, job) = grid_without_symmetry(MethodName::Hybrid);
    assert!(!can_iterate(&live) && !live.can_detach(Strategy::Iteration));
    // Insert an entry outside the sparsity pattern while the analysis is running.
    set(&mut live, &mut model, 40, 90, 0.5);
    let description = expect_prepared(live.install_setup(job.run()).end);
    assert!(description.starts_with("matrix reanalyzed"), "{description}");
    assert!(can_iterate(&live));
    assert_eq!(settle_with(&mut live, Strategy::Iteration, 1_000), WorkEnd::Settled);
    check_settled(&mut live, &model, 1e-8, "after the analysis");
}

#[test]
fn method_resumes_if_symmetry_returns_during_analysis() {
    let (mut live, mut model, job) = grid_without_symmetry(MethodName::Hybrid);
    set(&mut live, &mut model, 6, 5, -0.25);
    assert!(can_iterate(&live), "the matrix is symmetric again");
    let setup = job.run();
    live.work(Strategy::Iteration, 1);
    expect_prepared(live.install_setup(setup).end);
    for value in [-0.5, -0.25, -1.0] {
        set(&mut live, &mut model, 60, 60, 4.0 - value);
        assert_eq!(settle_with(&mut live, Strategy::Iteration, 1_000), WorkEnd::Settled);
        check_settled(&mut live, &model, 1e-8, "after the analysis");
    }
    // The background analysis saw a nonsymmetric matrix, but the current matrix has been reanalyzed
    // since.
    assert!(!live.can_detach(Strategy::Iteration));
}

#[test]
fn regained_symmetry_is_detected_despite_concurrent_updates() {
    let (mut live, mut model, job) = grid_without_symmetry(MethodName::Hybrid);
    expect_prepared(live.install_setup(job.run()).end);
    set(&mut live, &mut model, 5, 6, -1.0);
    set(&mut live, &mut model, 60, 60, 5.0);
    let job = live.detach(Strategy::Iteration).expect("regained symmetry triggers an analysis");
    assert!(can_iterate(&live), "a general-purpose method must keep running");
    // Break the symmetry at two other positions, and restore it at one of them.
    set(&mut live, &mut model, 100, 101, -0.5);
    set(&mut live, &mut model, 20, 100, 0.125);
    set(&mut live, &mut model, 101, 100, -0.5);
    expect_prepared(live.install_setup(job.run()).end);
    let job = live.detach(Strategy::Iteration).expect("one entry is still asymmetric");
    set(&mut live, &mut model, 100, 20, 0.125);
    expect_prepared(live.install_setup(job.run()).end);
    assert!(
        live.can_detach(Strategy::Iteration),
        "the matrix is symmetric again, but was analyzed as nonsymmetric"
    );
    assert_eq!(settle_with(&mut live, Strategy::Iteration, 1_000), WorkEnd::Settled);
    check_settled(&mut live, &model, 1e-8, "after all updates");
    assert!(!live.can_detach(Strategy::Iteration));
}

#[test]
fn lost_analysis_is_redone_inline() {
    let (mut live, model, job) = grid_without_symmetry(MethodName::Hybrid);
    drop(job);
    live.fail_setup("the worker failed");
    assert!(can_iterate(&live) && !live.can_detach(Strategy::Iteration));
    assert_eq!(settle_with(&mut live, Strategy::Iteration, 1_000), WorkEnd::Settled);
    check_settled(&mut live, &model, 1e-8, "after the lost analysis");
}

#[test]
fn analysis_rejects_requested_method_unless_matrix_was_fixed() {
    let (mut live, _, job) = grid_without_symmetry(MethodName::Cg);
    let end = live.install_setup(job.run()).end;
    let WorkEnd::Failed(StrategyError::Rejected(error)) = end else { panic!("{end:?}") };
    assert!(error.to_string().contains("symmetric"), "{error}");
    assert!(live.cost_estimates().is_empty());

    let (mut live, mut model, job) = grid_without_symmetry(MethodName::Cg);
    set(&mut live, &mut model, 6, 5, -0.25);
    let description = expect_prepared(live.install_setup(job.run()).end);
    assert!(description.contains("has changed since"), "{description}");
    assert_eq!(settle_with(&mut live, Strategy::Iteration, 1_000), WorkEnd::Settled);
    check_settled(&mut live, &model, 1e-8, "after restoring symmetry");
}
