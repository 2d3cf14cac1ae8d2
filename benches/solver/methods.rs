//! Compares `hybrid` with single methods by the CPU time from an analyzed system to a relative
//! residual of 1e-8.

use std::path::PathBuf;
use std::time::Duration;

use cpu_time::ProcessTime;
use weir_solver::advanced::analysis::Analysis;
use weir_solver::advanced::{LinearSystem, Mode, SolverExt};
use weir_solver::{MethodName, Options, PreconditionerName, Solver, gallery};

use crate::harness::systems::{self, System};
use crate::harness::{Contender, interleave, print_comparison};

/// An optimistic flop rate. A factorization is skipped if it would exceed the time limit even at
/// this rate.
const FLOPS_PER_SECOND: f64 = 2e10;

/// Prints every method that takes at most ten times as long as `hybrid`.
pub(crate) fn all(system: System) {
    print_comparison(&format!("system {system}: setup and solve"), &compare(&system.build(), 10));
}

/// Prints one row for each file, or for each of a fixed set of systems if there are no files.
pub(crate) fn choice(files: &[PathBuf]) {
    println!("| system | n | hybrid | time | fastest single method | time | ratio |");
    println!("|---|---|---|---|---|---|---|");
    if files.is_empty() {
        return for_each_kind(print_choice);
    }
    for file in files {
        print_choice(&file.display().to_string(), &systems::read(file));
    }
}

fn for_each_kind(visit: fn(&str, &LinearSystem)) {
    let generated = |name, system: Result<_, _>| visit(name, &system.expect("sizes in range"));
    for side in [30, 100, 300, 1_000] {
        generated("Poisson 2D", gallery::poisson_2d(side, 1));
    }
    for side in [12, 20, 40, 100] {
        generated("Poisson 3D", gallery::poisson_3d(side, 1));
    }
    generated("heat, short step", gallery::heat_step(200, 1.0, 1));
    generated("heat, long step", gallery::heat_step(200, 100.0, 1));
    for side in [50, 300] {
        generated("convection", gallery::convection_diffusion(side, 50.0, 1));
    }
    generated("strong convection", gallery::convection_diffusion(200, 2e3, 1));

    for n in [10_000, 100_000] {
        generated("random, dominant", gallery::diagonally_dominant(n, 5 * n, 1));
    }
    for scale in [13, 16] {
        generated("PageRank", gallery::page_rank(scale, 10 << scale, 1));
    }

    for side in [100, 300] {
        generated("resistor grid", gallery::resistor_grid(side, 1));
    }
    generated("resistor ring", gallery::resistor_graph(50_000, 50_000, 1));
    generated("resistor ring, few chords", gallery::resistor_graph(50_000, 52_500, 1));
    for n in [1_000, 10_000, 50_000] {
        generated("resistor ring, many chords", gallery::resistor_graph(n, 2 * n, 1));
    }
    for name in ["1354pegase", "2869pegase", "6470rte", "6515rte", "9241pegase"] {
        visit(&format!("power grid case{name}"), &systems::power_grid(&format!("case{name}")));
    }
}

fn print_choice(title: &str, system: &LinearSystem) {
    let times = compare(system, 3);
    let ((hybrid, time), singles) = times.split_first().expect("hybrid comes first");
    let fastest = match singles.iter().min_by_key(|(_, time)| *time) {
        Some((name, best)) => format!("{name} | {best:.2?} | {:.2}", time.div_duration_f64(*best)),
        None => "none | |".to_owned(),
    };
    println!("| {title} | {} | {hybrid} | {time:.2?} | {fastest} |", system.order());
}

/// Returns the time of `hybrid`, followed by those of the methods that take at most `factor` times
/// as long.
fn compare(system: &LinearSystem, factor: u32) -> Vec<(String, Duration)> {
    let analysis = &Analysis::new(system);
    let contender = |options: Options, limit| {
        let (time, solver) = solve(system, analysis, &options, limit)?;
        let chosen = solver.selection();
        let prefix = if options.method == MethodName::Hybrid { "hybrid: " } else { "" };
        let method = match chosen.preconditioner {
            PreconditionerName::None => chosen.method.to_string(),
            preconditioner => format!("{} {preconditioner}", chosen.method),
        };
        let name = format!("{prefix}{method}, {} iterations", solver.iterations());
        let run = move || solve(system, analysis, &options, None).expect("it converged before").0;
        Some((time, Contender::new(name, run)))
    };
    let (time, hybrid) = contender(options(MethodName::Hybrid, None), None).expect("solvable");
    let singles = single_methods().filter_map(|options| contender(options, Some(factor * time)));
    let runs = if time < Duration::from_millis(20) { 21 } else { 5 };
    interleave(runs, [hybrid].into_iter().chain(singles.map(|(_, single)| single)).collect())
}

fn single_methods() -> impl Iterator<Item = Options> {
    use {MethodName as M, PreconditionerName as P};
    let preconditioned =
        |method| [P::Jacobi, P::Ilu, P::Amg].map(|name| options(method, Some(name)));
    let krylov = [M::Cg, M::Bicgstab, M::Gmres].into_iter().flat_map(preconditioned);
    krylov.chain([M::GaussSeidel, M::Jacobi, M::Direct].map(|method| options(method, None)))
}

fn options(method: MethodName, preconditioner: Option<PreconditionerName>) -> Options {
    Options { method, preconditioner, max_iterations: 1_000_000, ..Options::default() }
}

/// Returns the CPU time of a solve and the solver, or `None` if it fails or exceeds `limit`.
fn solve(
    system: &LinearSystem,
    analysis: &Analysis,
    options: &Options,
    limit: Option<Duration>,
) -> Option<(Duration, Solver)> {
    let system = system.clone();
    let analysis = analysis.clone();
    let start = ProcessTime::now();
    let mut solver =
        Solver::open(system, Some(analysis), None, options.clone(), Mode::Once).ok()?;
    while let (Some(limit), Some(next)) = (limit, solver.next()) {
        let predicted = Duration::from_secs_f64(next.work.flops as f64 / FLOPS_PER_SECOND);
        if start.elapsed() + predicted > limit {
            return None;
        }
        solver.step(0).ok()?;
    }
    solver.settle().ok()?;
    Some((start.elapsed(), solver))
}
