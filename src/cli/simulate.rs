//! `weir simulate`: runs a scenario under virtual time and prints what happened, for one seed or judged over
//! many. Exit code 0 when every client came to its planned end and all that must hold did, 1 when not, 2 when
//! the scenario is at fault.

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
  0  every client got its end frame or left as planned, and all that must hold did
  1  the time limit came first, a stream broke off, or something did not hold
  2  the scenario cannot be read or built

Examples:
  weir simulate scenarios/client_disconnect.yaml --seed 1
  weir simulate scenarios/client_disconnect.yaml --seed 1 --trace once.txt
  weir simulate scenarios/client_disconnect.yaml --seed 1 | cmp - once.txt && echo the same bytes
  weir simulate scenarios/crash.yaml --report crash.html
  weir simulate scenarios/mixed_faults.yaml --seeds 1..1000
  weir simulate --schema > scenario.schema.json";

/// Run a scenario under virtual time
///
/// The actors that serve real clients run on one thread and a clock that moves only when all of them
/// wait. The same scenario and seed give the same trace, to the byte.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct SimulateArguments {
    /// The scenario, YAML
    #[arg(value_name = "FILE", required_unless_present = "schema")]
    scenario: Option<PathBuf>,
    /// Where all chance in the world comes from
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Run a world for each of these seeds, on all cores, and tell only what did not hold
    #[arg(long, value_name = "FIRST..LAST", conflicts_with_all = ["seed", "trace"])]
    seeds: Option<SeedRange>,
    /// Write the trace to this file instead of standard output
    #[arg(long, value_name = "OUT")]
    trace: Option<PathBuf>,
    /// Write a page to look at: who was at what, who told whom what, residuals, latencies
    #[arg(long, value_name = "OUT.html", conflicts_with = "seeds")]
    report: Option<PathBuf>,
    /// Print the grammar of scenarios as JSON Schema, for editors
    #[arg(long, exclusive = true)]
    schema: bool,
}

/// Runs the scenario and reports.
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
    let text = fs::read_to_string(path).map_err(|error| with_path(&error))?;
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
            fs::write(page, text).map_err(|error| format!("{}: {error}", page.display()))?;
            outcome
        }
    };
    write_output(&outcome.trace, arguments.trace.as_deref())?;
    let violations = &outcome.findings.violations;
    violations.iter().for_each(|violation| errln!("{}", describe_violation(violation)));
    errln!("{}", summary(&scenario.name, arguments.seed, &outcome));
    Ok(outcome)
}

/// What happened, in one sentence.
fn summary(name: &str, seed: u64, outcome: &RunOutcome) -> String {
    let clients = match outcome.clients_done == outcome.clients {
        true => format!("all {} clients came to their end", outcome.clients),
        false => {
            format!("{} of {} clients came to their end", outcome.clients_done, outcome.clients)
        }
    };
    let verdict = match outcome.findings.violations.len() {
        0 => "all that must hold did".to_owned(),
        1 => "one thing that must hold did not".to_owned(),
        count => format!("{count} things that must hold did not"),
    };
    format!(
        "{name}, seed {seed}: {clients} in {} of simulated time, and {verdict} (trace {}).",
        format_duration(outcome.elapsed),
        &blake3::hash(outcome.trace.as_bytes()).to_hex()[..16]
    )
}

pub(super) fn describe_violation(violation: &Violation) -> String {
    let Violation { invariant, source, detail } = violation;
    format!("{invariant} does not hold for {source}: {detail}\n  {}", invariant.description())
}

pub(super) fn write_output(text: &str, path: Option<&Path>) -> Result<(), String> {
    match path {
        Some(path) => fs::write(path, text).map_err(|error| format!("{}: {error}", path.display())),
        None => match std::io::stdout().write_all(text.as_bytes()) {
            // A reader such as `head` that has seen enough is no error.
            Err(error) if error.kind() != std::io::ErrorKind::BrokenPipe => {
                Err(format!("standard output: {error}"))
            }
            _ => Ok(()),
        },
    }
}
