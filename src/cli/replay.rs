//! `weir replay`: prints the messages of one simulation run, as text or as a sequence diagram. The
//! exit codes are those of `weir simulate`.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, ValueEnum};
use weir_runtime::seeded_bug::SeededBug;
use weir_simulation::scenario::duration::ScenarioDuration;
use weir_simulation::trace::details::{Detail, MAX_STEPS};
use weir_simulation::trace::protocol_trace::{self, Granularity, Line};

use crate::cli::output::write_output;
use crate::cli::simulate::{LoadedScenario, describe_losses, describe_violation, parse_bug};
use crate::cli::text::format_count;

const EXAMPLES: &str = "\
Examples:
  weir replay scenarios/protocols/takeover.yaml
  weir replay scenarios/protocols/takeover.yaml --show actors --format timed
  weir replay scenarios/protocols/certificate.yaml --format mermaid
  weir replay scenarios/node/crash.yaml --source store --kind persist --from '5 ms' --to '25 ms'";

/// Show the messages that a simulated scenario exchanges
///
/// A line with `!` instead of an arrow is a note, such as an injected fault. The scenario's `replay`
/// section sets the defaults of --show, --from and --to.
#[derive(Debug, Args)]
#[command(after_long_help = EXAMPLES)]
pub(crate) struct ReplayArguments {
    /// Scenario to simulate (YAML file)
    #[arg(value_name = "FILE")]
    scenario: PathBuf,
    /// Seed for the simulation's random choices; the same scenario and seed give the same trace
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Output format
    #[arg(long, value_enum, default_value_t = Format::Text)]
    format: Format,
    /// Parties whose messages are shown [default: nodes]
    #[arg(long, value_enum, value_name = "PARTIES")]
    show: Option<Parties>,
    /// Show only the messages of this session, client, node or actor, or of `store`. May be repeated
    #[arg(long, value_name = "NAME")]
    source: Vec<String>,
    /// Show only messages and notes whose kind contains this text, in any case. May be repeated
    #[arg(long, value_name = "KIND")]
    kind: Vec<String>,
    /// Start of the range to show, in simulated time
    #[arg(long, value_name = "TIME")]
    from: Option<ScenarioDuration>,
    /// End of the range to show, in simulated time
    #[arg(long, value_name = "TIME")]
    to: Option<ScenarioDuration>,
    /// Deliberate bug to enable, as for `weir simulate`
    #[arg(long, value_name = "NAME", value_parser = parse_bug)]
    bug: Option<SeededBug>,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Format {
    /// The order of the messages, with repetitions shown as loops
    Text,
    /// Every message, with its time and the values that depend on timing or rounding
    Timed,
    /// The same as `text`, as a Mermaid sequence diagram
    Mermaid,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Parties {
    /// Clients, nodes and the store
    Nodes,
    /// Also the actors inside each node
    Actors,
}

pub(crate) fn run(arguments: &ReplayArguments) -> ExitCode {
    match replay(arguments) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(message) => {
            errln!("error: {message}");
            ExitCode::from(2)
        }
    }
}

/// Prints the trace, and returns whether all invariants held.
fn replay(arguments: &ReplayArguments) -> Result<bool, String> {
    let loaded = LoadedScenario::read(&arguments.scenario, arguments.bug)?;
    let outcome = loaded.run(arguments.seed, Detail::Full)?;
    let defaults = loaded.scenario.replay;

    let granularity = match arguments.show {
        Some(Parties::Actors) => Granularity::Actors,
        None if defaults.actors => Granularity::Actors,
        Some(Parties::Nodes) | None => Granularity::Nodes,
    };
    let to = arguments.to.or(defaults.to).map_or(Duration::MAX, |to| to.0);
    let range = arguments.from.unwrap_or(defaults.from).0..=to;
    let mut lines = protocol_trace::lines(&outcome.trace, granularity);
    lines.retain(|line| range.contains(&line.at) && arguments.matches(line));

    let format = match arguments.format {
        Format::Text => protocol_trace::to_text,
        Format::Timed => protocol_trace::to_timed_text,
        Format::Mermaid => protocol_trace::to_mermaid,
    };
    write_output(&format(&lines), None)?;

    if outcome.trace.details().omitted_steps > 0 {
        let limit = format_count(MAX_STEPS);
        errln!("warning: only the first {limit} messages were traced; shorten the scenario");
    } else if lines.is_empty() {
        errln!("warning: no message matches; check --source, --kind, --show, --from and --to");
    }

    let violations = &outcome.findings.violations;
    for violation in violations {
        errln!("{}", describe_violation(violation));
    }
    for loss in describe_losses(&outcome.findings) {
        errln!("{loss}");
    }
    Ok(violations.is_empty())
}

impl ReplayArguments {
    fn matches(&self, line: &Line) -> bool {
        let names = || [&line.from].into_iter().chain(&line.to).chain(&line.session);
        let is_source = |source: &String| {
            names().any(|name| name == source || name.split('/').any(|part| part == source))
        };
        let is_kind = |kind: &String| line.label.kind.to_lowercase().contains(&kind.to_lowercase());
        (self.source.is_empty() || self.source.iter().any(is_source))
            && (self.kind.is_empty() || self.kind.iter().any(is_kind))
    }
}
