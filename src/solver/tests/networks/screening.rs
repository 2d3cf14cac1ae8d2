//! The quick check of limits, compared with the outputs of a solver that has cached nothing.

use std::collections::BTreeMap;

use super::{Table, TestRng};
use crate::advanced::{Alerts, SolverExt};
use crate::*;

#[test]
fn screen_finds_exactly_the_outputs_that_are_not_within_their_limits() {
    let mut found = 0;
    for seed in 0..300 {
        let random = &mut TestRng::seeded(seed);
        let mut table = Table::random(random, 2.0);
        let mut solver = table.solver();
        for _ in 0..8 {
            let mut update = table.edit(random, 2.0);
            if random.below(4) == 0 {
                table.weights[0] = -0.01;
                update.set_edge("e0", -0.01);
            }
            solver.apply(&update).unwrap();
            if solver.settle().is_err() {
                continue;
            }

            // A limit at the very value is the hardest case for the margin.
            let edge = random.below(table.ends.len());
            let flow = solver.outputs(&OutputSelection::All).unwrap()[edge].value;
            solver.apply(Update::new().set_limits(edge, Limits { min: None, max: flow })).unwrap();

            let mut fresh = solver.clone();
            fresh.weights = None;
            let names =
                (0..table.ends.len()).map(|edge| (format!("e{edge}"), LimitState::Violated));
            let mut expected = fresh.screen_limits(&Alerts::from(BTreeMap::from_iter(names)));
            expected.retain(|output| output.state != LimitState::Within);
            assert_eq!(solver.screen_limits(&Alerts::default()), expected, "seed {seed}");
            found += expected.len();
        }
    }
    assert!(found > 1_000, "{found}");
}
