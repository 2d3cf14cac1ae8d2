//! What `hybrid` takes beside every single method that solves the same system, on many kinds of systems.
//!
//! One thread, processor time from a system and its analysis in memory to a residual of 1e-8, medians of turns.
//! A method that takes more than three times as long as `hybrid` is left off.

use std::path::Path;
use std::time::Duration;

use cpu_time::ThreadTime;
use weir_solver::advanced::analysis::Analysis;
use weir_solver::advanced::{Engine, LinearSystem, Outcome, Step};
use weir_solver::{MethodName, Options, PreconditionerName, gallery};

use crate::harness::systems::read_system;
use crate::harness::{Contender, Timed, milliseconds, race};

/// A factorisation does at most so many operations a second. One that is certain to take too long is not begun.
const FLOPS_PER_SECOND: f64 = 2e10;

const IN_RANGE: &str = "the sizes are in range";

type Build = fn() -> LinearSystem;

/// Systems of the gallery: title and how it is made.
const SYSTEMS: [(&str, Build); 24] = [
    ("square, 30 x 30", || gallery::poisson_2d(30, 1).expect(IN_RANGE)),
    ("square, 100 x 100", || gallery::poisson_2d(100, 1).expect(IN_RANGE)),
    ("square, 300 x 300", || gallery::poisson_2d(300, 1).expect(IN_RANGE)),
    ("square, 1000 x 1000", || gallery::poisson_2d(1_000, 1).expect(IN_RANGE)),
    ("cube, 12³", || gallery::poisson_3d(12, 1).expect(IN_RANGE)),
    ("cube, 20³", || gallery::poisson_3d(20, 1).expect(IN_RANGE)),
    ("cube, 40³", || gallery::poisson_3d(40, 1).expect(IN_RANGE)),
    ("cube, 100³", || gallery::poisson_3d(100, 1).expect(IN_RANGE)),
    ("heat, 200 x 200, short step", || gallery::heat_step(200, 1.0, 1).expect(IN_RANGE)),
    ("heat, 200 x 200, long step", || gallery::heat_step(200, 100.0, 1).expect(IN_RANGE)),
    ("wind, 50 x 50", || gallery::convection_diffusion(50, 50.0, 1).expect(IN_RANGE)),
    ("wind, 300 x 300", || gallery::convection_diffusion(300, 50.0, 1).expect(IN_RANGE)),
    ("strong wind, 200 x 200", || gallery::convection_diffusion(200, 2e3, 1).expect(IN_RANGE)),
    ("random, dominant, 10,000", || {
        gallery::diagonally_dominant(10_000, 50_000, 1).expect(IN_RANGE)
    }),
    ("random, dominant, 100,000", || {
        gallery::diagonally_dominant(100_000, 500_000, 1).expect(IN_RANGE)
    }),
    ("PageRank, 8,192 pages", || gallery::page_rank(13, 81_920, 1).expect(IN_RANGE)),
    ("PageRank, 65,536 pages", || gallery::page_rank(16, 655_360, 1).expect(IN_RANGE)),
    ("resistors, 100 x 100", || gallery::resistor_grid(100, 1).expect(IN_RANGE)),
    ("resistors, 300 x 300", || gallery::resistor_grid(300, 1).expect(IN_RANGE)),
    ("resistors, ring", || gallery::resistor_graph(50_000, 50_000, 1).expect(IN_RANGE)),
    ("resistors, ring with few chords", || {
        gallery::resistor_graph(50_000, 52_500, 1).expect(IN_RANGE)
    }),
    ("resistors, ring with chords, 1,000", || {
        gallery::resistor_graph(1_000, 2_000, 1).expect(IN_RANGE)
    }),
    ("resistors, ring with chords, 10,000", || {
        gallery::resistor_graph(10_000, 20_000, 1).expect(IN_RANGE)
    }),
    ("resistors, ring with chords, 50,000", || {
        gallery::resistor_graph(50_000, 100_000, 1).expect(IN_RANGE)
    }),
];

const GRIDS: [&str; 5] =
    ["case1354pegase", "case2869pegase", "case6470rte", "case6515rte", "case9241pegase"];

const SINGLE: [(MethodName, Option<PreconditionerName>); 12] = [
    (MethodName::Cg, Some(PreconditionerName::Jacobi)),
    (MethodName::Cg, Some(PreconditionerName::Ilu)),
    (MethodName::Cg, Some(PreconditionerName::Amg)),
    (MethodName::Bicgstab, Some(PreconditionerName::Jacobi)),
    (MethodName::Bicgstab, Some(PreconditionerName::Ilu)),
    (MethodName::Bicgstab, Some(PreconditionerName::Amg)),
    (MethodName::Gmres, Some(PreconditionerName::Jacobi)),
    (MethodName::Gmres, Some(PreconditionerName::Ilu)),
    (MethodName::Gmres, Some(PreconditionerName::Amg)),
    (MethodName::GaussSeidel, None),
    (MethodName::Jacobi, None),
    (MethodName::Direct, None),
];

/// All systems, or the files that are named.
pub fn race_all(files: &[String]) {
    println!("| system | n | hybrid | took | quickest single method | took | ratio |");
    println!("|---|---|---|---|---|---|---|");
    for file in files {
        race_one(file, &read_system(Path::new(file)));
    }
    if !files.is_empty() {
        return;
    }
    for (title, build) in SYSTEMS {
        race_one(title, &build());
    }
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("scenarios/systems");
    for name in GRIDS {
        race_one(&format!("power grid {name}"), &read_system(&folder.join(format!("{name}.mtx"))));
    }
}

fn race_one(title: &str, system: &LinearSystem) {
    let analysis = &Analysis::of(system);
    let solve =
        |method, preconditioner, limit| solve(system, analysis, method, preconditioner, limit);
    let first = solve(MethodName::Hybrid, None, Duration::MAX).expect("hybrid solves the system");
    let limit = 3 * first.took;
    let able = SINGLE.into_iter().filter(|(method, with)| solve(*method, *with, limit).is_some());
    let racers = std::iter::once((MethodName::Hybrid, None)).chain(able);
    let contenders = racers.map(|(method, with)| {
        let run = move || solve(method, with, Duration::MAX).expect("it did before");
        Contender::new(method.as_str(), run)
    });
    let turns = if first.took < Duration::from_millis(20) { 21 } else { 5 };
    let measured = race(turns, false, contenders.collect());
    let (hybrid, single) = measured.split_first().expect("hybrid is there");
    let Some(best) = single.iter().min_by_key(|one| one.median) else {
        println!(
            "| {title} | {} | {} | {} | none | | |",
            system.order(),
            hybrid.note,
            milliseconds(hybrid.median)
        );
        return;
    };
    let ratio = hybrid.median.as_secs_f64() / best.median.as_secs_f64();
    println!(
        "| {title} | {} | {} | {} | {} | {} | {ratio:.2} |",
        system.order(),
        hybrid.note,
        milliseconds(hybrid.median),
        best.note,
        milliseconds(best.median),
    );
}

/// Processor time to the solution, and the method that came to it; none where that takes longer than `limit`.
fn solve(
    system: &LinearSystem,
    analysis: &Analysis,
    method: MethodName,
    preconditioner: Option<PreconditionerName>,
    limit: Duration,
) -> Option<Timed> {
    let options = Options {
        method,
        preconditioner,
        iterations_max: 1_000_000,
        auto_correction: false,
        ..Options::default()
    };
    let (system, analysis) = (system.clone(), analysis.clone());
    let started = ThreadTime::now();
    let mut engine = Engine::new(system, analysis, None, options).ok()?;
    loop {
        let foreseen = engine.next_step_work().flops as f64 / FLOPS_PER_SECOND;
        if started.elapsed() > limit || foreseen > limit.as_secs_f64() {
            return None;
        }
        match engine.step() {
            Step::Finished(Outcome::Converged { .. }) => break,
            Step::Finished(Outcome::Stopped(_)) => return None,
            Step::Prepared(_) | Step::Iterated(_) | Step::Switched(_) => {}
        }
    }
    let took = started.elapsed();
    let selection = engine.selection();
    let name = match selection.preconditioner {
        PreconditionerName::None => selection.method.to_string(),
        with => format!("{} {with}", selection.method),
    };
    Some(Timed { took, note: format!("{name}, {} iterations", engine.iteration()) })
}
