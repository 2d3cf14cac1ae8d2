//! Tests that methods whose setup uses only the diagonal of `A` follow diagonal updates without a
//! new setup, even during a run.

use super::*;

fn check_diagonal_updates(method: MethodName, seed: u64) {
    let mut rng = TestRng::seeded(seed);
    let system = match method {
        MethodName::Cg => gallery::resistor_grid(8, seed).unwrap(),
        _ => dominant(60, &mut rng),
    };
    let n = system.order();
    let mut model = Model::from_system(&system);
    let preconditioner = match method {
        MethodName::Jacobi | MethodName::GaussSeidel => None,
        _ => Some(PreconditionerName::Jacobi),
    };
    let mut live = solved_live(system, Options { method, preconditioner, ..Options::default() });
    let original: Vec<f64> = (0..n).map(|row| model.a[row][row]).collect();
    let mut setups = 0;
    for step in 0..300 {
        let context = format!("{method}, step {step}");
        for _ in 0..=rng.below(3) {
            let row = rng.below(n);
            let grown = original[row] * 10f64.powf(1.5 + 1.5 * rng.number());
            let mut update = Update::default();
            model.set_entry(&mut update, row, row, grown);
            live.apply_to_state(&update).expect("the expected old values match the model");
            if rng.below(2) == 0 {
                setups += u32::from(matches!(
                    live.work(Strategy::Iteration, 1).end,
                    WorkEnd::Prepared(_)
                ));
            }
        }
        let end = loop {
            match live.work(Strategy::Iteration, 500).end {
                WorkEnd::Paused => {}
                WorkEnd::Prepared(_) => setups += 1,
                end @ (WorkEnd::Settled | WorkEnd::Failed(_)) => break end,
            }
        };
        assert_eq!(end, WorkEnd::Settled, "{context}");
        check_settled(&mut live, &model, 1e-8, &context);
    }
    assert!(setups <= 1, "{method}: {setups} setups");
}

#[test]
fn diagonal_updates_need_no_new_setup() {
    let methods =
        [MethodName::Jacobi, MethodName::GaussSeidel, MethodName::Bicgstab, MethodName::Gmres];
    for (method, seed) in methods.into_iter().zip(60..) {
        check_diagonal_updates(method, seed);
    }
}
