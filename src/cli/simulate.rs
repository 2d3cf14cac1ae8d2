//! `weir simulate`: runs a scenario in virtual time, either for one seed with its trace or as a
//! sweep over many seeds.

mod coverage;
pub(super) mod report;
mod sweep;

use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Args;

use crate::cli::text::format_duration;
use crate::simulation::findings::Violation;
use crate::simulation::runner::{self, RunOutcome};
use crate::simulation::scenario::Scenario;
use sweep::SeedRange;

const EXAMPLES: &str = "\
Exit codes:
  0  every client finished or disconnected as planned, and all invariants held
  1  the time limit was reached, a stream was interrupted, or an invariant was violated
  2  the scenario is unreadable or invalid

Examples:
  weir simulate scenarios/client_disconnect.yaml --seed 1
  weir simulate scenarios/client_disconnect.yaml --seed 1 --trace once.txt
  weir simulate scenarios/client_disconnect.yaml --seed 1 | cmp - once.txt && echo identical
  weir simulate scenarios/crash.yaml --report crash.html
  weir simulate scenarios/mixed_faults.yaml --seeds 1..1000
  weir simulate --schema > scenario.schema.json";

/// Run a scenario in the deterministic simulator
///
/// Runs the server's real actors on one thread, with a virtual clock that advances only when all of
/// them are waiting. The same scenario and seed produce a byte-identical trace.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct SimulateArguments {
    /// Scenario to simulate (YAML file)
    #[arg(value_name = "FILE", required_unless_present = "schema")]
    scenario: Option<PathBuf>,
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
    /// Output file for an HTML report with a timeline, messages, residuals and latencies
    #[arg(long, value_name = "OUT.html", conflicts_with = "seeds")]
    report: Option<PathBuf>,
    /// Print the JSON Schema of scenario files, for editors
    #[arg(long, exclusive = true)]
    schema: bool,
}

/// Runs `weir simulate`: simulates a scenario with one seed or a range of seeds, or prints the
/// scenario schema. Exits with code 0 if all checks pass, 1 if one fails, and 2 for invalid input.
pub fn run(arguments: &SimulateArguments) -> ExitCode {
    let result = match (&arguments.scenario, arguments.seeds) {
        (None, _) => write_output(&Scenario::schema(), None).map(|()| true),
        (Some(path), Some(seeds)) => {
            read_scenario(path).and_then(|scenario| sweep::run(&scenario, path, seeds))
        }
        (Some(path), None) => simulate(arguments, path).map(|outcome| has_passed(&outcome)),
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

fn has_passed(outcome: &RunOutcome) -> bool {
    outcome.findings.violations.is_empty()
}

pub(super) fn read_scenario(path: &Path) -> Result<Scenario, String> {
    let with_path = |error: &dyn std::fmt::Display| format!("{}: {error}", path.display());
    let text = fs::read_to_string(path)
        .map_err(|error| with_path(&format!("{error}; pass a readable scenario file (YAML)")))?;
    let scenario = Scenario::from_yaml(&text).map_err(|error| with_path(&error))?;
    Ok(scenario.with_base_dir(path.parent().unwrap_or(Path::new(""))))
}

fn simulate(arguments: &SimulateArguments, path: &Path) -> Result<RunOutcome, String> {
    let scenario = read_scenario(path)?;
    let with_path = |error| format!("{}: {error}", path.display());
    let outcome = match &arguments.report {
        None => runner::run(&scenario, arguments.seed).map_err(with_path)?,
        Some(page) => {
            let (outcome, data) =
                runner::run_with_report(&scenario, arguments.seed).map_err(with_path)?;
            let text = report::render(&scenario, path, arguments.seed, &outcome, &data);
            fs::write(page, text).map_err(|error| {
                format!(
                    "cannot write {}: {error}; choose another path with --report",
                    page.display()
                )
            })?;
            outcome
        }
    };
    write_output(&outcome.trace, arguments.trace.as_deref())?;
    let violations = &outcome.findings.violations;
    violations.iter().for_each(|violation| errln!("{}", describe_violation(violation)));
    for cause in &outcome.findings.losses {
        errln!("A client missed durable data: {}.", cause.description());
    }
    errln!("{}", summary(&scenario.name, arguments.seed, &outcome));
    Ok(outcome)
}

/// Summarizes a simulation run in one line: how many clients finished, the simulated time, the
/// number of invariant violations, and a hash of the trace.
fn summary(name: &str, seed: u64, outcome: &RunOutcome) -> String {
    let clients = match outcome.clients_done == outcome.clients {
        true => format!("all {} clients finished", outcome.clients),
        false => {
            format!("{} of {} clients finished", outcome.clients_done, outcome.clients)
        }
    };
    let verdict = match outcome.findings.violations.len() {
        0 => "all invariants held".to_owned(),
        1 => "1 invariant violation".to_owned(),
        count => format!("{count} invariant violations"),
    };
    format!(
        "{name}, seed {seed}: {clients} in {} of simulated time; {verdict} (trace {}).",
        format_duration(outcome.elapsed),
        &blake3::hash(outcome.trace.as_bytes()).to_hex()[..16]
    )
}

pub(super) fn describe_violation(violation: &Violation) -> String {
    let Violation { invariant, source, detail } = violation;
    format!("{invariant} violated for {source}: {detail}\n  {}", invariant.description())
}

pub(super) fn write_output(text: &str, path: Option<&Path>) -> Result<(), String> {
    match path {
        Some(path) => fs::write(path, text).map_err(|error| {
            format!("cannot write {}: {error}; choose another path with --trace", path.display())
        }),
        None => match std::io::stdout().write_all(text.as_bytes()) {
            // Ignore a broken pipe, as with `| head`.
            Err(error) if error.kind() != std::io::ErrorKind::BrokenPipe => Err(format!(
                "cannot write to standard output: {error}; redirect it to a writable file"
            )),
            _ => Ok(()),
        },
    }
}
