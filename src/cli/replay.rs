//! `weir replay`: prints the trace of one simulation run, filtered and colored. The exit codes are
//! those of `weir simulate`.

use std::fmt::Write as _;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::Args;
use owo_colors::{OwoColorize, Stream, Style};

use crate::cli::simulate::{describe_violation, read_scenario, write_output};
use crate::simulation::duration::ScenarioDuration;
use crate::simulation::runner;

const EXAMPLES: &str = "\
Examples:
  weir replay scenarios/crash.yaml --seed 1
  weir replay scenarios/crash.yaml --source grid --kind update --kind restored
  weir replay scenarios/crash.yaml --source fault --from '5 ms' --to '50 ms'";

/// Run a scenario in the simulator and show selected events from its trace
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct ReplayArguments {
    /// Scenario to simulate (YAML file)
    #[arg(value_name = "FILE")]
    scenario: PathBuf,
    /// Seed for the simulation's random choices; the same scenario and seed give the same trace
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Show only events that come from or mention this source: a session, a client, a node, `fault`
    /// or `memory`. May be repeated
    #[arg(long, value_name = "NAME")]
    source: Vec<String>,
    /// Show only events and frames whose kind contains this text. May be repeated
    #[arg(long, value_name = "KIND")]
    kind: Vec<String>,
    /// Start of the range to show, in simulated time
    #[arg(long, value_name = "TIME", default_value = "0 s")]
    from: ScenarioDuration,
    /// End of the range to show, in simulated time
    #[arg(long, value_name = "TIME", default_value = "12 h")]
    to: ScenarioDuration,
}

/// Runs the simulation and prints the trace lines that match the filters.
pub fn run(arguments: &ReplayArguments) -> ExitCode {
    let path = &arguments.scenario;
    let outcome = read_scenario(path).and_then(|scenario| {
        runner::run(&scenario, arguments.seed)
            .map_err(|error| format!("{}: {error}", path.display()))
    });
    let result = outcome.and_then(|outcome| {
        let mut text = String::new();
        for line in outcome
            .trace
            .lines()
            .filter_map(TraceLine::parse)
            .filter(|line| arguments.matches(line))
        {
            line.write(&mut text);
        }
        write_output(&text, None).map(|()| outcome)
    });
    match result {
        Ok(outcome) => {
            outcome
                .findings
                .violations
                .iter()
                .for_each(|violation| errln!("{}", describe_violation(violation)));
            ExitCode::from(u8::from(!outcome.findings.violations.is_empty()))
        }
        Err(message) => {
            errln!("error: {message}");
            ExitCode::from(2)
        }
    }
}

/// One line of a simulation's event trace, split into the simulated time, the source (such as a
/// node or a client) and the event text.
struct TraceLine<'t> {
    microseconds: f64,
    source: &'t str,
    event: &'t str,
}

impl<'t> TraceLine<'t> {
    fn parse(line: &'t str) -> Option<Self> {
        let (time, rest) = line.split_once(" µs  ")?;
        let (source, event) = rest.split_once(' ')?;
        Some(Self { microseconds: time.trim().parse().ok()?, source, event: event.trim_start() })
    }

    fn write(&self, text: &mut String) {
        let style = match self.source {
            "fault" | "memory" => Style::new().red(),
            source if source.starts_with("client") => Style::new().cyan(),
            _ => Style::new().dimmed(),
        };
        let Self { microseconds, source, event } = self;
        let rest = format!("{source:<18} {event}");
        let rest = rest.if_supports_color(Stream::Stdout, |rest| rest.style(style));
        writeln!(text, "{:>12.3} ms  {rest}", microseconds / 1e3)
            .expect("writing to a string cannot fail");
    }
}

impl ReplayArguments {
    fn matches(&self, line: &TraceLine) -> bool {
        let matches_source = |name: &String| {
            let parts = line.source.split('/').chain(line.event.split(' '));
            parts.into_iter().any(|part| part == name)
        };
        // Skip the `#N` sequence number that precedes a frame's kind.
        let mut words = line.event.split([' ', ':']).filter(|word| !word.starts_with('#'));
        let kind = words.next().unwrap_or_default();
        let matches_kind = |pattern: &String| kind.contains(pattern.as_str());
        let seconds = line.microseconds / 1e6;
        (self.source.is_empty() || self.source.iter().any(matches_source))
            && (self.kind.is_empty() || self.kind.iter().any(matches_kind))
            && (self.from.0.as_secs_f64()..=self.to.0.as_secs_f64()).contains(&seconds)
    }
}
