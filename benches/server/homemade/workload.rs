//! The systems of the comparison, and their updates.

use clap::ValueEnum;
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::SeedableRng;
use serde_json::{Value, json};
use weir_solver::advanced::LinearSystem;
use weir_solver::advanced::random::{uniform_index, uniform_signed};
use weir_solver::gallery;

use crate::harness::systems::System;

const EDITS_OF_B: usize = 10;
/// The largest difference of an edited entry from its first value.
const MAX_CHANGE: f64 = 0.2;
/// One in so many updates also changes an entry of `A`.
const UPDATES_PER_EDIT_OF_A: usize = 20;

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum Workload {
    /// The European power grid
    Grid,
    /// A diagonally dominant system with a million unknowns
    Million,
    /// 500 diagonally dominant systems with 1,000 unknowns
    Small,
}

impl Workload {
    pub(super) fn title(self) -> &'static str {
        match self {
            Self::Grid => "grid",
            Self::Million => "a million unknowns",
            Self::Small => "500 small sessions",
        }
    }

    pub(super) fn system(self) -> LinearSystem {
        match self {
            Self::Grid => System::PowerGrid.build(),
            Self::Million => System::Dominant1m.build(),
            Self::Small => gallery::diagonally_dominant(1_000, 5_000, 1).expect("sizes in range"),
        }
    }

    pub(super) fn session_count(self) -> usize {
        match self {
            Self::Grid | Self::Million => 1,
            Self::Small => 500,
        }
    }

    /// Returns the rates at which CPU time and latency are compared, in updates per second.
    pub(super) fn rates(self) -> &'static [u64] {
        match self {
            Self::Grid => &[500, 2_000, 5_000],
            Self::Million | Self::Small => &[1_000],
        }
    }
}

/// Returns an endless sequence of updates, each with the number of its session. It is the same every time.
pub(super) fn updates(
    system: &LinearSystem,
    sessions: usize,
) -> impl Iterator<Item = (usize, Value)> {
    let mut rng = ChaCha8Rng::seed_from_u64(1);
    (0..).map(move |number: usize| {
        let mut rows = vec![];
        while rows.len() < EDITS_OF_B {
            let row = uniform_index(&mut rng, system.order());
            if !rows.contains(&row) {
                rows.push(row);
            }
        }
        let new_value = |row: &usize| system.b()[*row] + MAX_CHANGE * uniform_signed(&mut rng);
        let values = Vec::from_iter(rows.iter().map(new_value));
        let mut update = json!({"set_costs": {"indices": rows, "values": values}});

        if number.is_multiple_of(UPDATES_PER_EDIT_OF_A) {
            let row = rows[0];
            let value = 1.001 * diagonal_entry(system, row);
            update["matrix_updates"] = json!([{"row": row, "col": row, "new_value": value}]);
        }
        (uniform_index(&mut rng, sessions), update)
    })
}

fn diagonal_entry(system: &LinearSystem, row: usize) -> f64 {
    let diagonal = system.rows().entries(row).find(|(col, _)| *col as usize == row);
    diagonal.expect("the diagonal is stored").1
}
