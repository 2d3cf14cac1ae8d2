//! Some entries against a whole solve, as `weir solve` with and without `--entries` does them; and one entry
//! without a solve against Gauss–Seidel over the whole system to the same certificate, where accuracies are
//! relative to `‖x‖∞`. All in processor time.
//!
//! ```text
//! cargo bench --bench entries -- solves        two entries of each kind of system, against a whole solve
//! cargo bench --bench entries                  n = 10,000, 1,000,000 and 10,000,000
//! cargo bench --bench entries -- 10000         one of them
//! cargo bench --bench entries -- keeping       what keeping the bound costs a change
//! cargo bench --bench entries -- storm         eight times a million changes: no bound may fail
//! ```

#[path = "../src/solver/tests/proof/exact.rs"]
mod exact;
mod harness;
#[path = "../src/solver/tests/proof/storm.rs"]
mod storm;

use std::time::Duration;

use weir::runtime::clock::Clock;
use weir_solver::advanced::analysis::Analysis;
use weir_solver::advanced::entries::{
    Accuracy, EntryEstimate, EntryQuery, Inquiry, InquiryOptions, Patience, PushSpace,
    bidirectional, push,
};
use weir_solver::advanced::{Engine, LinearSystem, Step};
use weir_solver::{Options, gallery};

use harness::single::{Asked, Prepared, ask, charged, dominant_grid, gauss_seidel};
use harness::{arguments, kept, median, timed};

fn report(
    prepared: &Prepared,
    what: &str,
    full: Duration,
    estimate: impl Fn(usize, &mut PushSpace) -> EntryEstimate,
) {
    let Asked { took, touched, last } = ask(prepared, estimate);
    println!(
        "  {what:<34} {:>9.3} ms {touched:>10} entries {:>7.0}x  bound {:.1e}, {} pushes, {} walks, {:?}",
        took.as_secs_f64() * 1e3,
        full.as_secs_f64() / took.as_secs_f64(),
        last.bound,
        last.pushes,
        last.walks,
        last.end
    );
}

fn grid(n: usize) {
    let prepared = Prepared::of(dominant_grid(n));
    for accuracy in [1e-2, 1e-3, 1e-6] {
        let (full, sweeps, x) = gauss_seidel(&prepared, accuracy);
        let norm = x.iter().fold(0.0, |max: f64, x| max.max(x.abs()));
        println!(
            "dominant grid, n = {}, {accuracy:.0e} certified: {sweeps} sweeps and a proof {:.2} ms",
            prepared.system.order(),
            full.as_secs_f64() * 1e3
        );
        for relaxation in [1.0, 1.2, 1.3, 1.4] {
            let estimate = |entry, space: &mut PushSpace| {
                let query = prepared.query(entry, accuracy * norm, relaxation);
                push(&query, space).expect("a query")
            };
            report(&prepared, &format!("push, relaxation {relaxation}"), full, estimate);
        }
    }
}

fn expander(n: usize) {
    let prepared = Prepared::of(gallery::diagonally_dominant(n, 5 * n, 1).expect("in range"));
    for accuracy in [1e-2, 1e-3] {
        let (full, sweeps, x) = gauss_seidel(&prepared, accuracy);
        let norm = x.iter().fold(0.0, |max: f64, x| max.max(x.abs()));
        println!(
            "expander, n = {n}, {accuracy:.0e}: {sweeps} sweeps and a proof {:.2} ms",
            full.as_secs_f64() * 1e3
        );
        let query = |entry| prepared.query(entry, accuracy * norm, 1.0);
        report(&prepared, "push, proven", full, |entry, space| {
            let bounded = EntryQuery { entries_max: 20_000_000, ..query(entry) };
            push(&bounded, space).expect("a query")
        });
        report(&prepared, "bidirectional, 99 %", full, |entry, space| {
            bidirectional(&query(entry), 0.01, 3, space).expect("a query")
        });
    }
}

/// Rounds in which both sides take turns.
const ROUNDS: usize = 7;

/// Two entries to a thousandth of themselves, proven, and to a hundredth with 99 %.
fn against_solves() {
    let systems = [
        ("heat step 2000 x 2000", gallery::heat_step(2_000, 1.0, 1)),
        ("heat step 300 x 300", gallery::heat_step(300, 1.0, 1)),
        ("dominant, n = 100,000", gallery::diagonally_dominant(100_000, 500_000, 1)),
        ("Poisson 100 x 100", gallery::poisson_2d(100, 1)),
        ("Poisson 400 x 400", gallery::poisson_2d(400, 1)),
        ("Poisson 40 x 40 x 40", gallery::poisson_3d(40, 1)),
        ("convection 300 x 300", gallery::convection_diffusion(300, 50.0, 1)),
        ("resistors 200 x 200", gallery::resistor_grid(200, 1)),
        ("resistors, random, n = 9,999", gallery::resistor_graph(10_000, 20_000, 1)),
        ("case9241pegase", Ok(harness::systems::system("e"))),
    ];
    for (name, system) in systems {
        let system = system.expect("in range");
        let entries = [3, system.order() * 7 / 10];
        for (accuracy, failure) in [(1e-3, 0.0), (1e-2, 0.01)] {
            let (mut whole, mut some, mut touched) = (vec![], vec![], 0);
            for _ in 0..ROUNDS {
                let copy = system.clone();
                whole.push(charged(|| solve(copy)).0);
                let copy = system.clone();
                let (took, found) = charged(|| inquire(copy, &entries, accuracy, failure));
                some.push(took);
                touched = found;
            }
            let (whole, some) = (median(&whole), median(&some));
            println!(
                "{name:<30} {accuracy:.0e} {failure:<4}  whole {:>8.2} ms  two entries {:>8.2} ms, {touched:>10} touched  {:>6.3}",
                whole.as_secs_f64() * 1e3,
                some.as_secs_f64() * 1e3,
                some.as_secs_f64() / whole.as_secs_f64()
            );
        }
    }
}

fn solve(system: LinearSystem) {
    let analysis = Analysis::of(&system);
    let mut engine =
        Engine::new(system, analysis, None, Options::default()).expect("it can be solved");
    while !matches!(engine.step(), Step::Finished(_)) {}
}

fn inquire(system: LinearSystem, entries: &[usize], accuracy: f64, failure: f64) -> u64 {
    let options = InquiryOptions {
        accuracy: Accuracy::Relative(accuracy),
        failure,
        seed: 1,
        entries_max: u64::MAX,
        memory_bytes_max: 4 << 30,
    };
    let mut inquiry = Inquiry::open(system, options, Patience::ENDLESS).expect("options");
    for (at, &entry) in entries.iter().enumerate() {
        inquiry.answer(entry, entries.len() - at).expect("an answer");
    }
    inquiry.touched_entries()
}

/// The test's storm, ten times as long and from several seeds; it panics where a bound fails.
fn storms_of_a_million(clock: &Clock) {
    for seed in 1..=8 {
        let (took, seen) = timed(clock, || storm::storm(1_000_000, seed));
        println!("storm {seed}, no bound failed: {seen:?}, {:.1} s", took.as_secs_f64());
    }
}

fn main() {
    let clock = Clock::system();
    let asked = arguments();
    if asked.is_empty() || asked.iter().any(|what| what == "storm") {
        storms_of_a_million(&clock);
    }
    if asked.is_empty() || asked.iter().any(|what| what == "keeping") {
        kept::report(&clock);
    }
    if asked.is_empty() || asked.iter().any(|what| what == "solves") {
        against_solves();
    }
    for n in [10_000, 100_000, 1_000_000, 10_000_000] {
        let is_asked = asked.iter().any(|what| *what == n.to_string());
        if is_asked || (asked.is_empty() && n != 100_000) {
            grid(n);
            expander(n);
        }
    }
}
