//! Applies the same updates to several solvers, interleaved, and reports their CPU time per update.

use std::collections::BTreeMap;
use std::time::Duration;

use weir_solver::Options;
use weir_solver::advanced::LinearSystem;

use crate::contenders::UpdateSolver;
use crate::generator::{Target, UpdateGenerator};
use crate::harness::cpu_time;
use crate::harness::systems::System;

/// Number of consecutive updates per solver, so that most updates run with a warm cache.
const BLOCK: usize = 8;

pub const MAX_UPDATES: usize = 2_000;

#[derive(clap::Args)]
pub struct Workload {
    /// Numbers of edits per update; each is measured separately
    #[arg(long, value_delimiter = ',', default_value = "1,100,10000")]
    pub edits: Vec<usize>,
    /// Average CPU time per table row, in seconds
    #[arg(long, default_value_t = 2.0)]
    pub seconds: f64,
    /// Update tolerance of the Solver. With 0, it has the same stopping criterion as the
    /// alternatives
    #[arg(long, default_value_t = 0.0)]
    pub update_tolerance: f64,
}

impl Workload {
    pub fn options(&self) -> Options {
        Options { update_tolerance: self.update_tolerance, ..Options::default() }
    }
}

pub type Solvers = Vec<(&'static str, Box<dyn UpdateSolver>)>;

/// One solver with its own copy of the system, the time of each update, and counts of the
/// strategies used.
pub struct Run {
    name: &'static str,
    solver: Box<dyn UpdateSolver>,
    generator: UpdateGenerator,
    times: Vec<Duration>,
    strategies: BTreeMap<&'static str, usize>,
}

impl Run {
    fn advance(&mut self) {
        let update = self.generator.next_update();
        let (time, strategy) = cpu_time(|| self.solver.solve_update(&update, &self.generator));
        self.times.push(time);
        if let Some(strategy) = strategy {
            *self.strategies.entry(strategy).or_default() += 1;
        }
    }

    fn total(&self) -> Duration {
        self.times.iter().sum()
    }

    /// Returns the mean time over the second half of the updates. Setups are repaid during the
    /// first half.
    pub fn steady_mean(&self) -> Duration {
        let steady = &self.times[self.times.len() / 2..];
        steady.iter().sum::<Duration>() / steady.len() as u32
    }

    fn strategy_counts(&self) -> String {
        let counts = self.strategies.iter().map(|(name, count)| format!("{name} {count}"));
        counts.collect::<Vec<_>>().join(", ")
    }
}

/// Runs the solvers for about `seconds` each on average, and checks their solutions.
pub fn run(
    system: &LinearSystem,
    (target, edits): (Target, usize),
    seconds: f64,
    solvers: Solvers,
) -> Vec<Run> {
    let start = |(name, solver)| {
        let generator = UpdateGenerator::new(system, target, edits);
        Run { name, solver, generator, times: vec![], strategies: BTreeMap::new() }
    };
    let mut runs: Vec<Run> = solvers.into_iter().map(start).collect();
    let budget = Duration::from_secs_f64(seconds * runs.len() as f64);
    for _ in 0..MAX_UPDATES / BLOCK {
        runs.iter_mut().for_each(|run| (0..BLOCK).for_each(|_| run.advance()));
        if runs.iter().map(Run::total).sum::<Duration>() > budget {
            break;
        }
    }
    for run in &mut runs {
        let residual = run.generator.relative_residual(&run.solver.x());
        assert!(residual <= 1.001e-8, "{} left a relative residual of {residual:e}", run.name);
    }
    runs
}

/// Prints a row for each system, target, update size and solver. Ratios are relative to the first
/// solver.
pub fn compare(
    systems: &[System],
    targets: [Target; 2],
    workload: &Workload,
    solvers: fn(&LinearSystem, &Options) -> Solvers,
) {
    println!(
        "| system | edits | solver | steady mean | ratio | ratio of totals | updates | strategies |"
    );
    println!("|---|---|---|---|---|---|---|---|");
    for name in systems {
        let system = name.build();
        for target in targets {
            for &edits in &workload.edits {
                let solvers = solvers(&system, &workload.options());
                let runs = run(&system, (target, edits), workload.seconds, solvers);
                print_rows(&format!("{name} | {edits} of {target}"), &runs);
            }
        }
    }
}

fn print_rows(case: &str, runs: &[Run]) {
    for run in runs {
        println!(
            "| {case} | {} | {:.2?} | {:.2} | {:.2} | {} | {} |",
            run.name,
            run.steady_mean(),
            run.steady_mean().div_duration_f64(runs[0].steady_mean()),
            run.total().div_duration_f64(runs[0].total()),
            run.times.len(),
            run.strategy_counts(),
        );
    }
}
