//! `weir simulate`: runs a scenario in virtual time, either for one seed with its trace or as a
//! sweep over many seeds.

mod coverage;
mod loaded_scenario;
mod losses;
mod report;
mod sweep;
mod ui;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::Args;
pub(super) use loaded_scenario::{LoadedScenario, parse_bug};
pub(super) use losses::describe_losses;
use sweep::SeedRange;
use weir_runtime::client_request::ClientRequest;
use weir_runtime::seeded_bug::SeededBug;
use weir_simulation::checks::findings::Violation;
use weir_simulation::cluster::cpu::{Load, Utilization};
use weir_simulation::runner::RunOutcome;
use weir_simulation::scenario::Scenario;
use weir_simulation::scenario::faults::FaultPlan;
use weir_simulation::trace::details::Detail;
use weir_telemetry::{LatencyClock, LatencyLog};

use crate::cli::output::{check_distinct, write_file, write_output};
use crate::cli::report::latencies::Latencies;
use crate::cli::report::traffic::Account;
use crate::cli::text::{format_count, format_duration, plural};

const EXAMPLES: &str = "\
Exit codes:
  0  every client finished or disconnected as planned, and all invariants and objectives held
  1  the time limit was reached, a stream was interrupted, an invariant was violated, an objective
     of the scenario was missed, or --seeds never injected some kind of fault
  2  the scenario is unreadable or invalid

Examples:
  weir simulate --ui
  weir simulate scenarios/sessions/client_disconnect.yaml --seed 1
  weir simulate scenarios/sessions/client_disconnect.yaml --seed 1 --trace once.txt
  weir simulate scenarios/sessions/client_disconnect.yaml --seed 1 | cmp - once.txt && echo identical
  weir simulate scenarios/node/crash.yaml --report crash.html
  weir simulate scenarios/randomized/mixed_faults.yaml --seeds 1..1000
  weir simulate scenarios/storms/load.yaml --seeds 1..10 --histograms load.hlog
  weir simulate --schema > scenario.schema.json";

/// Break a simulated swarm in a browser, or run a scenario
///
/// Runs the server's real actors on one thread, with a virtual clock that advances only when all of
/// them are waiting. The same scenario and seed produce a byte-identical trace.
#[derive(Debug, Args)]
#[command(after_long_help = EXAMPLES)]
pub(crate) struct SimulateArguments {
    /// Scenario to simulate (YAML file)
    #[arg(value_name = "FILE", required_unless_present_any = ["schema", "ui", "ui_worker"])]
    scenario: Option<PathBuf>,
    /// Play the run on a local web page, where a click injects a fault. Without FILE, it shows a
    /// swarm on a power grid
    #[arg(long, conflicts_with_all = ["seeds", "trace", "report", "histograms", "bug"])]
    ui: bool,
    /// Port of that page on 127.0.0.1 [default: a free one]
    #[arg(long, requires = "ui")]
    port: Option<u16>,
    /// Limit on the CPU time of each run that the page starts
    #[arg(long, value_name = "SECONDS", default_value_t = 30, requires = "ui")]
    #[arg(value_parser = clap::value_parser!(u64).range(1..=3600))]
    cpu_limit: u64,
    /// Run one job of `--ui` from standard input
    #[arg(long, hide = true, exclusive = true)]
    ui_worker: bool,
    /// Seed for the simulation's random choices; the same scenario and seed give the same trace
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Inclusive range of seeds to run in parallel; prints coverage and invariant violations
    /// instead of traces
    #[arg(long, value_name = "FIRST..LAST", conflicts_with_all = ["seed", "trace"])]
    seeds: Option<SeedRange>,
    /// Output file for the trace of simulated events [default: standard output]
    #[arg(long, value_name = "FILE")]
    trace: Option<PathBuf>,
    /// Output file for an HTML report. A failing run is minimized first. With --seeds, it shows the
    /// first failing seed, or else the first seed
    #[arg(long, value_name = "OUT.html")]
    report: Option<PathBuf>,
    /// Output file for the latencies of all runs, in the HdrHistogram log format
    #[arg(long, value_name = "OUT.hlog")]
    histograms: Option<PathBuf>,
    /// Deliberate bug to enable, such as acknowledges_too_early. Requires a debug build
    #[arg(long, value_name = "NAME", value_parser = parse_bug)]
    bug: Option<SeededBug>,
    /// Print the JSON Schema of scenario files, for editors
    #[arg(long, exclusive = true)]
    schema: bool,
}

/// Runs `weir simulate`: simulates a scenario with one seed or a range of seeds, or prints the
/// scenario schema. Exits with code 0 if all checks pass, 1 if one fails, and 2 for invalid input.
pub(crate) fn run(arguments: &SimulateArguments) -> ExitCode {
    let result = if arguments.ui {
        ui::serve(arguments).map(|()| true)
    } else if arguments.ui_worker {
        ui::run_worker().map(|()| true)
    } else if let Some(path) = &arguments.scenario {
        simulate(arguments, path)
    } else {
        write_output(&Scenario::schema(), None).map(|()| true)
    };
    match result {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(message) => {
            errln!("error: {message}");
            ExitCode::from(2)
        }
    }
}

/// Returns the latencies of a run. Those inside the nodes require [`Detail::Latencies`].
fn latency_log(outcome: &RunOutcome) -> LatencyLog {
    LatencyLog {
        client: outcome.requests.iter().map(ClientRequest::sample).collect(),
        server: outcome.trace.details().latencies.iter().copied().collect(),
        clocks: [LatencyClock::Simulated].into(),
    }
}

/// Describes how busy each resource was, which shows the one that saturates first.
fn describe_utilization(scenario: &Scenario, utilization: Utilization) -> String {
    let Utilization { cores, event_loops, store_thread, shared_store } = utilization;
    let share = |name: &str, Load { mean, peak }| {
        format!("{name} {:.0} % ({:.0} %)", 100.0 * mean, 100.0 * peak)
    };

    let mut shares = vec![share("cores", cores), share("event loops", event_loops)];
    shares.extend(scenario.node.store.map(|_| share("store thread", store_thread)));
    shares.extend(shared_store.map(|load| share("shared store", load)));

    let scope = if shared_store.is_some() { " of the busiest node" } else { "" };
    format!("Mean (and peak) utilization{scope} under load: {}.", shares.join(", "))
}

/// Describes each invariant that a run has violated, and each objective that it has missed.
fn describe_failures(outcome: &RunOutcome) -> Vec<String> {
    let violations = outcome.findings.violations.iter().map(describe_violation);
    let misses = outcome.missed_objectives.iter().map(|miss| format!("objective missed: {miss}"));
    violations.chain(misses).collect()
}

/// Describes each fault that has not happened in a run.
fn describe_skipped_faults(outcome: &RunOutcome) -> Vec<String> {
    let describe = |fault: &FaultPlan| {
        let name = format!("the `{}` at {}", fault.kind.as_str(), fault.at);
        if fault.at.0 > outcome.elapsed {
            format!(
                "The run ended before {name}, so that was not tested. Move it to a time at which a \
                 client is active."
            )
        } else {
            format!("Nothing happened for {name}, because it found nothing to act on.")
        }
    };
    // A fault of all nodes is listed once for each.
    let mut sentences = Vec::from_iter(outcome.skipped_faults.iter().map(describe));
    sentences.dedup();
    sentences
}

/// Returns whether all checks passed.
fn simulate(arguments: &SimulateArguments, path: &PathBuf) -> Result<bool, String> {
    let SimulateArguments { trace, report, histograms, seed, .. } = arguments;
    check_distinct([path].into_iter().chain(trace).chain(report).chain(histograms))?;
    let loaded = LoadedScenario::read(path, arguments.bug)?;
    if let Some(seeds) = arguments.seeds {
        return sweep::run(&loaded, seeds, arguments);
    }

    let outcome = loaded.run(*seed, arguments.detail())?;
    if let Some(path) = report {
        let minimal =
            if outcome.findings.violations.is_empty() { None } else { loaded.minimize(*seed)? };
        report::page(&loaded, *seed, &outcome.findings, minimal.as_ref())?.write(path)?;
    }
    let latencies = latency_log(&outcome);
    if let Some(path) = histograms {
        write_file(path, latencies.to_bytes(outcome.elapsed))?;
    }
    write_output(&outcome.trace, arguments.trace.as_deref())?;

    if histograms.is_some() {
        errln!("{}", Latencies::new(&latencies).to_text());
    }
    print_results(&loaded, *seed, &outcome);
    Ok(outcome.has_passed())
}

/// Prints to standard error what the clients of a run have seen, and what has failed.
fn print_results(loaded: &LoadedScenario, seed: u64, outcome: &RunOutcome) {
    if let Some(account) = Account::new(&outcome.requests) {
        errln!("{}", account.to_text());
        if let Some(warning) = loaded.latency_warning() {
            errln!("{warning}");
        }
    }
    if let Some(utilization) = outcome.utilization {
        errln!("{}", describe_utilization(&loaded.scenario, utilization));
    }
    for warning in describe_skipped_faults(outcome) {
        errln!("warning: {warning}");
    }

    for failure in describe_failures(outcome) {
        errln!("{failure}");
    }
    for excess in loaded.exceeded_tolerances(&outcome.findings) {
        errln!("{excess}");
    }
    for loss in describe_losses(&outcome.findings) {
        errln!("{loss}");
    }
    errln!("{}", summary(&loaded.scenario, seed, outcome));
}

impl SimulateArguments {
    fn detail(&self) -> Detail {
        if self.histograms.is_some() { Detail::Latencies } else { Detail::None }
    }
}

/// Summarizes a simulation run in one line: how many clients finished, the simulated time, the
/// number of invariant violations, the data that was lost, and a hash of the trace.
fn summary(scenario: &Scenario, seed: u64, outcome: &RunOutcome) -> String {
    let done = format_count(outcome.clients_done);
    let clients = format!("{done} of {} finished", plural(outcome.clients, "client"));
    let invariants = match outcome.findings.violations.len() {
        0 => "all invariants held".to_owned(),
        count => plural(count, "invariant violation"),
    };
    let verdict = match outcome.missed_objectives.len() {
        0 if scenario.objectives.is_empty() => invariants,
        0 => format!("{invariants}, all objectives met"),
        count => format!("{invariants}, {} missed", plural(count, "objective")),
    };
    let verdict = match losses::summarize_losses(&outcome.findings) {
        None => verdict,
        Some(losses) if outcome.findings.violations.is_empty() => {
            format!("{verdict}, but {losses}")
        }
        Some(losses) => format!("{verdict}, and {losses}"),
    };
    format!(
        "{}, seed {seed}: {clients} in {} of simulated time; {verdict} (trace {}).",
        scenario.name,
        format_duration(outcome.elapsed),
        outcome.trace.fingerprint()
    )
}

pub(super) fn describe_violation(violation: &Violation) -> String {
    let Violation { invariant, source, detail, .. } = violation;
    format!("{invariant} violated for {source}: {detail}\n  {}", invariant.description())
}
