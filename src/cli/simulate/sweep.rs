//! Seed sweeps: runs a scenario for a range of seeds in parallel, and reports invariant violations
//! and fault coverage. A sweep also fails if one of the scenario's fault kinds was never injected,
//! because that kind went untested.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;
use std::time::Duration;

use indicatif::{ProgressBar, ProgressStyle};
use rayon::iter::{IntoParallelIterator, ParallelIterator};
use weir_policy::invariants::Invariant;
use weir_runtime::clock::Clock;
use weir_simulation::checks::findings::{LossCause, LossCount, LossReason};
use weir_simulation::cluster::machine::FaultStats;
use weir_simulation::minimize::MinimalCase;
use weir_simulation::runner::RunOutcome;
use weir_simulation::scenario::faults::FaultKind;
use weir_simulation::trace::details::Detail;
use weir_telemetry::LatencyLog;

use crate::cli::output::write_file;
use crate::cli::report::latencies::Latencies;
use crate::cli::simulate::losses::{describe_count, describe_loss};
use crate::cli::simulate::{
    LoadedScenario, SimulateArguments, coverage, describe_failures, latency_log, report,
};
use crate::cli::text::{format_count, format_duration, plural};

/// An inclusive range of random seeds, written `FIRST..LAST`. A scenario is simulated once with
/// each.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct SeedRange {
    first: u64,
    last: u64,
}

impl std::str::FromStr for SeedRange {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let bounds = text.split_once("..").map(|(first, last)| (first.parse(), last.parse()));
        match bounds {
            Some((Ok(first), Ok(last))) if first <= last => Ok(Self { first, last }),
            _ => Err("expected FIRST..LAST with FIRST at most LAST, such as `1..500`".to_owned()),
        }
    }
}

/// One in this many seeds is simulated twice, to check that both runs produce the same trace.
const DETERMINISM_CHECK_EVERY: u64 = 16;

/// Maximum number of failing seeds whose invariant violations are printed after simulating a range
/// of seeds.
const MAX_REPORTED_SEEDS: usize = 5;

/// The combined results of simulating one scenario with many seeds: the simulated time, the
/// injected faults, the invariant checks, and the seeds that failed.
#[derive(Default)]
struct SweepSummary {
    runs: usize,
    simulated: Duration,
    faults: BTreeMap<FaultKind, FaultStats>,
    checks: BTreeMap<Invariant, u64>,
    /// The seeds in which a client missed durable data through a fault of the store, by cause.
    losses: BTreeMap<LossCause, BTreeSet<u64>>,
    /// The acknowledged data that all runs have lost, and their seeds, by reason.
    lost: BTreeMap<LossReason, (LossCount, BTreeSet<u64>)>,
    /// The violations and missed objectives, as text, of each seed whose simulation failed.
    failures: BTreeMap<u64, String>,
    /// The seeds that have violated an invariant.
    violating: BTreeSet<u64>,
    latencies: LatencyLog,
}

impl SweepSummary {
    fn from_outcome(seed: u64, outcome: &RunOutcome) -> Self {
        let failures =
            (!outcome.has_passed()).then(|| (seed, describe_failures(outcome).join("\n")));
        let lost = outcome.findings.lost.iter();
        Self {
            runs: 1,
            simulated: outcome.elapsed,
            faults: outcome.faults.clone(),
            checks: outcome.findings.check_counts.clone(),
            losses: outcome.findings.losses.iter().map(|cause| (*cause, [seed].into())).collect(),
            lost: lost.map(|(reason, count)| (*reason, (*count, [seed].into()))).collect(),
            failures: failures.into_iter().collect(),
            violating: outcome.findings.violations.iter().map(|_| seed).collect(),
            latencies: latency_log(outcome),
        }
    }

    fn merge(mut self, other: Self) -> Self {
        self.runs += other.runs;
        self.simulated += other.simulated;
        for (kind, stats) in other.faults {
            self.faults.entry(kind).or_default().merge(stats);
        }
        for (invariant, count) in other.checks {
            *self.checks.entry(invariant).or_default() += count;
        }
        for (cause, seeds) in other.losses {
            self.losses.entry(cause).or_default().extend(seeds);
        }
        for (reason, (count, seeds)) in other.lost {
            let (total, all_seeds) = self.lost.entry(reason).or_default();
            *total = total.merge(count);
            all_seeds.extend(seeds);
        }
        self.failures.extend(other.failures);
        self.violating.extend(other.violating);
        self.latencies.merge(&other.latencies);
        self
    }

    fn print_totals(&self, scenario_name: &str, elapsed: Duration) {
        outln!(
            "{scenario_name}: {}, {} of simulated time in {}",
            plural(self.runs, "run"),
            format_duration(self.simulated),
            format_duration(elapsed)
        );
        outln!(
            "{}\n{}",
            coverage::fault_table(&self.faults),
            coverage::invariant_table(&self.checks)
        );
    }

    /// Writes the latency histograms to `path`, and prints their percentiles.
    fn write_histograms(&self, loaded: &LoadedScenario, path: &Path) -> Result<(), String> {
        write_file(path, self.latencies.to_bytes(self.simulated))?;
        outln!("{}", Latencies::new(&self.latencies).to_text());
        if let Some(warning) = loaded.latency_warning() {
            outln!("{warning}");
        }
        Ok(())
    }

    /// Returns the names of the scenario's fault kinds that no run has injected.
    fn missing_faults(&self, loaded: &LoadedScenario) -> Vec<&'static str> {
        let planned = loaded.scenario.fault_kinds().into_iter();
        let missing = planned.filter(|kind| !self.faults.contains_key(kind));
        missing.map(|kind| kind.as_str()).collect()
    }

    fn print_losses(&self) {
        for (reason, (count, seeds)) in &self.lost {
            let runs = plural(seeds.len(), "run");
            let first = seeds.first().expect("a reason has a seed");
            outln!("  {} ({runs}, such as seed {first})", describe_loss(*reason, *count));
        }
        for (cause, seeds) in &self.losses {
            let count = format_count(seeds.len());
            let first = seeds.first().expect("a cause has a seed");
            outln!(
                "  runs that missed durable data because {}: {count} (seed {first})",
                cause.description()
            );
        }
    }

    /// Returns the last line of a sweep without violations.
    fn verdict(&self) -> String {
        let held = format!("All invariants held in {}", plural(self.runs, "run"));
        let losing = self.lost.values().flat_map(|(_, seeds)| seeds);
        let losing = BTreeSet::from_iter(losing).len();
        let missing = BTreeSet::from_iter(self.losses.values().flatten()).len();
        if losing > 0 {
            let counts = self.lost.values().map(|(count, _)| *count);
            let total = counts.fold(LossCount::default(), LossCount::merge);
            format!("{held}, but {} of them lost {}.", format_count(losing), describe_count(total))
        } else if missing > 0 {
            format!("{held}, but {} of them missed durable data.", format_count(missing))
        } else {
            format!("{held}.")
        }
    }

    fn print_failures(&self, loaded: &LoadedScenario) {
        if !self.failures.is_empty() {
            outln!("  runs that failed: {}", format_count(self.failures.len()));
        }
        for (seed, violations) in self.failures.iter().take(MAX_REPORTED_SEEDS) {
            outln!("\nseed {seed}: {}\n{violations}", loaded.command(*seed));
        }
    }
}

/// Simulates `scenario` with every seed in `seeds` and prints the combined results. Returns whether
/// all runs passed and every fault kind was injected at least once.
///
/// # Errors
/// Returns a message if the scenario cannot be instantiated or the minimized scenario cannot be
/// written.
pub(crate) fn run(
    loaded: &LoadedScenario,
    seeds: SeedRange,
    arguments: &SimulateArguments,
) -> Result<bool, String> {
    let bar = progress_bar(seeds);
    let clock = Clock::system();
    let started = clock.now();
    let summary = run_seeds(loaded, seeds, arguments, &bar)?;
    bar.finish_and_clear();
    let elapsed = clock.now().since(started);

    summary.print_totals(&loaded.scenario.name, elapsed);
    if let Some(path) = &arguments.histograms {
        summary.write_histograms(loaded, path)?;
    }
    let missing = summary.missing_faults(loaded);
    if !missing.is_empty() {
        outln!(
            "  faults never injected: {}; run more seeds or adjust the scenario to test them",
            missing.join(", ")
        );
    }
    summary.print_losses();
    summary.print_failures(loaded);

    let failing = summary.violating.first().or(summary.failures.keys().next()).copied();
    let seed = failing.unwrap_or(seeds.first);
    let minimal = if failing.is_some() { loaded.minimize(seed)? } else { None };
    if let Some(minimal) = &minimal {
        write_minimized(loaded, minimal, seed)?;
    }
    if let Some(path) = &arguments.report {
        write_report(loaded, seed, minimal.as_ref(), path)?;
    }

    if summary.violating.is_empty() {
        outln!("{}", summary.verdict());
    }
    Ok(summary.failures.is_empty() && missing.is_empty())
}

fn progress_bar(SeedRange { first, last }: SeedRange) -> ProgressBar {
    let style = ProgressStyle::with_template("{bar:40} {pos} of {len} runs, {per_sec}, {eta} left")
        .expect("the template is valid");
    ProgressBar::new((last - first).saturating_add(1)).with_style(style)
}

/// Simulates the seeds in parallel, and combines their results.
fn run_seeds(
    loaded: &LoadedScenario,
    SeedRange { first, last }: SeedRange,
    arguments: &SimulateArguments,
    bar: &ProgressBar,
) -> Result<SweepSummary, String> {
    let run_seed = |seed: u64| -> Result<SweepSummary, String> {
        let mut outcome = loaded.run(seed, arguments.detail())?;
        if (seed - first).is_multiple_of(DETERMINISM_CHECK_EVERY) {
            outcome = outcome.check_determinism(&loaded.run(seed, Detail::None)?);
        }
        bar.inc(1);
        Ok(SweepSummary::from_outcome(seed, &outcome))
    };

    let summaries = (first..=last).into_par_iter().map(run_seed);
    summaries.try_reduce(SweepSummary::default, |one, other| Ok(one.merge(other)))
}

/// Simulates `seed` again, and writes its report to `path`.
fn write_report(
    loaded: &LoadedScenario,
    seed: u64,
    minimal: Option<&MinimalCase>,
    path: &Path,
) -> Result<(), String> {
    let outcome = loaded.run(seed, Detail::None)?;
    let rerun = loaded.run(seed, Detail::None)?;
    let findings = outcome.check_determinism(&rerun).findings;

    report::page(loaded, seed, &findings, minimal)?.write(path)?;
    outln!("Report of seed {seed}: {}", path.display());
    Ok(())
}

/// Writes a minimized scenario to the working directory.
fn write_minimized(
    loaded: &LoadedScenario,
    minimal: &MinimalCase,
    seed: u64,
) -> Result<(), String> {
    let stem = loaded.path.file_stem().map_or("scenario".into(), |stem| stem.to_string_lossy());
    let file = format!("{stem}.seed-{seed}.yaml");
    let text = format!("# {}\n{}", minimal.summary(), minimal.scenario.to_yaml());
    fs::write(&file, text).map_err(|error| {
        format!("cannot write {file}: {error}; run the sweep in a writable directory")
    })?;
    outln!(
        "\nMinimized in {} runs. To reproduce: {}\n{}",
        format_count(minimal.runs),
        loaded.command_for(Path::new(&file), seed),
        minimal.summary()
    );
    Ok(())
}
