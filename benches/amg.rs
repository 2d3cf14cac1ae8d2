//! Algebraic multigrid, cold: set-up and solve to a relative residual of 1e-8, beside our own methods
//! without it, in turns of one run.
//!
//! ```text
//! cargo bench --bench amg               all systems
//! cargo bench --bench amg -- c d        some of them
//! cargo bench --bench amg -- d alone    without the slow alternatives
//! ```
//! `RAYON_NUM_THREADS=1` measures one thread.

mod harness;

use std::time::Duration;

use cpu_time::ProcessTime;
use weir::runtime::clock::Clock;
use weir_solver::advanced::analysis::Analysis;
use weir_solver::advanced::{Engine, LinearSystem, Outcome, Step};
use weir_solver::preconditioner::amg::{Hierarchy, Symmetry};
use weir_solver::{MethodName, Options, PreconditionerName};

use harness::systems::{system, title};
use harness::{Contender, Timed, milliseconds, print_race, race, timed};

/// The systems, by the letters of the goals.
const SYSTEMS: [(&str, Symmetry); 3] =
    [("c", Symmetry::Symmetric), ("d", Symmetry::Symmetric), ("g", Symmetry::General)];

fn build(system: &LinearSystem, symmetry: Symmetry) -> Hierarchy {
    match Hierarchy::build(system.rows(), symmetry, 8 << 30) {
        Ok(hierarchy) => hierarchy,
        Err(refusal) => panic!("{refusal}"),
    }
}

/// Set-up and solve with a method that the engine has.
fn engine(
    clock: &Clock,
    system: &LinearSystem,
    analysis: &Analysis,
    method: MethodName,
    preconditioner: Option<PreconditionerName>,
) -> Timed {
    let (system, analysis) = (system.clone(), analysis.clone());
    let started = ProcessTime::now();
    let options = Options { method, preconditioner, iterations_max: 100_000, ..Default::default() };
    let mut took = Duration::ZERO;
    let (opening, engine) = timed(clock, || Engine::new(system, analysis, None, options));
    let mut engine = engine.expect("the method takes the system");
    took += opening;
    let mut notes = vec![];
    let outcome = loop {
        let (step_took, step) = timed(clock, || engine.step());
        took += step_took;
        match step {
            Step::Finished(outcome) => break outcome,
            Step::Prepared(preparation) => {
                notes.push(format!("{} in {}", preparation.description, milliseconds(step_took)));
            }
            Step::Iterated(_) | Step::Switched(_) => {}
        }
    };
    let ended = match &outcome {
        Outcome::Converged { .. } => "converged",
        Outcome::Stopped(reason) => reason.code(),
    };
    notes.push(format!("{} iterations, {ended}", engine.iteration()));
    notes.push(format!("processor {}", milliseconds(started.elapsed())));
    Timed { took, note: notes.join(", ") }
}

/// One cycle of multigrid against one product with `A`.
fn race_cycle(clock: &Clock, title: &str, system: &LinearSystem, symmetry: Symmetry) {
    let mut hierarchy = build(system, symmetry);
    let n = system.order();
    let r: Vec<f64> = system.rhs().to_vec();
    let (mut z, mut y) = (vec![0.0; n], vec![0.0; n]);
    let timed_only = |took| Timed { took, note: String::new() };
    let measured = race(
        15,
        true,
        vec![
            Contender::new("set-up", || timed_only(timed(clock, || build(system, symmetry)).0)),
            Contender::new("cycle", || timed_only(timed(clock, || hierarchy.apply(&r, &mut z)).0)),
            Contender::new("product with A", || {
                timed_only(timed(clock, || system.rows().product(&r, &mut y)).0)
            }),
        ],
    );
    print_race(&format!("{title}: in products with A"), &measured);
}

fn main() {
    let clock = Clock::system();
    let mut wanted = harness::arguments();
    let is_alone = wanted.iter().any(|argument| argument == "alone");
    wanted.retain(|argument| argument != "alone");
    let threads = rayon::current_num_threads();
    for (letter, symmetry) in SYSTEMS {
        let title = title(letter);
        if !wanted.is_empty() && !wanted.iter().any(|argument| argument == letter) {
            continue;
        }
        let system = system(letter);
        race_cycle(&clock, &format!("({letter}) {title}, {threads} threads"), &system, symmetry);
        let analysis = Analysis::of(&system);
        let method = match symmetry {
            Symmetry::Symmetric => MethodName::Cg,
            Symmetry::General => MethodName::Bicgstab,
        };
        let mut methods = vec![(method, Some(PreconditionerName::Amg))];
        if !is_alone {
            methods.extend([(MethodName::Direct, None), (method, Some(PreconditionerName::Ilu))]);
        }
        let mut contenders = vec![];
        for (method, preconditioner) in methods {
            // A factorisation of a cube of a million cells takes minutes and tens of gigabytes.
            if letter == "d" && method == MethodName::Direct {
                continue;
            }
            let name = match preconditioner {
                Some(preconditioner) => format!("{method} {preconditioner}"),
                None => method.to_string(),
            };
            let (clock, system, analysis) = (&clock, &system, &analysis);
            contenders.push(Contender::new(name, move || {
                engine(clock, system, analysis, method, preconditioner)
            }));
        }
        let turns = if is_alone { 7 } else { 1 };
        let measured = race(turns, false, contenders);
        print_race(
            &format!("({letter}) {title}: set-up and solve to 1e-8, {threads} threads"),
            &measured,
        );
    }
}
