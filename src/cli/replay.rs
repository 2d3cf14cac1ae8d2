//! `weir replay`: one simulated world as a story for the terminal, in colours, and only the part of it that is
//! asked for. Exit codes as `weir simulate`.

use std::fmt::Write as _;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::Args;
use owo_colors::{OwoColorize, Stream, Style};

use crate::cli::simulate::{describe, read, write_trace};
use crate::simulation::duration::ScenarioDuration;
use crate::simulation::world;

const EXAMPLES: &str = "\
Examples:
  weir replay scenarios/crash.yaml --seed 1
  weir replay scenarios/crash.yaml --source grid --kind update --kind restored
  weir replay scenarios/crash.yaml --source fault --from '5 ms' --to '50 ms'";

/// Show what happened in one simulated world
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct ReplayArguments {
    /// The scenario, YAML
    #[arg(value_name = "FILE")]
    scenario: PathBuf,
    /// Where all chance in the world comes from
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Only lines of these: sessions, clients, nodes, `fault`, `memory`
    #[arg(long, value_name = "NAME")]
    source: Vec<String>,
    /// Only events and frames whose kind has one of these in it
    #[arg(long, value_name = "KIND")]
    kind: Vec<String>,
    /// Nothing before this time of the world
    #[arg(long, value_name = "TIME", default_value = "0 s")]
    from: ScenarioDuration,
    /// Nothing after it
    #[arg(long, value_name = "TIME", default_value = "12 h")]
    to: ScenarioDuration,
}

/// Runs the world and prints what is asked for.
pub fn run(arguments: &ReplayArguments) -> ExitCode {
    let path = &arguments.scenario;
    let outcome = read(path).and_then(|scenario| {
        world::run(&scenario, arguments.seed)
            .map_err(|error| format!("{}: {error}", path.display()))
    });
    let told = outcome.and_then(|outcome| {
        let mut text = String::new();
        for line in
            outcome.trace.lines().filter_map(Line::read).filter(|line| arguments.wants(line))
        {
            line.write(&mut text);
        }
        write_trace(&text, None).map(|()| outcome)
    });
    match told {
        Ok(outcome) => {
            outcome.findings.violations.iter().for_each(|found| complain!("{}", describe(found)));
            ExitCode::from(u8::from(!outcome.findings.violations.is_empty()))
        }
        Err(message) => {
            complain!("error: {message}");
            ExitCode::from(2)
        }
    }
}

/// One line of a trace.
struct Line<'t> {
    microseconds: f64,
    who: &'t str,
    what: &'t str,
}

impl<'t> Line<'t> {
    fn read(line: &'t str) -> Option<Self> {
        let (time, rest) = line.split_once(" µs  ")?;
        let (who, what) = rest.split_once(' ')?;
        Some(Self { microseconds: time.trim().parse().ok()?, who, what: what.trim_start() })
    }

    fn write(&self, text: &mut String) {
        let style = match self.who {
            "fault" | "memory" => Style::new().red(),
            who if who.starts_with("client") => Style::new().cyan(),
            _ => Style::new().dimmed(),
        };
        let Self { microseconds, who, what } = self;
        let rest = format!("{who:<18} {what}");
        let rest = rest.if_supports_color(Stream::Stdout, |rest| rest.style(style));
        writeln!(text, "{:>12.3} ms  {rest}", microseconds / 1e3)
            .expect("writing to a string cannot fail");
    }
}

impl ReplayArguments {
    fn wants(&self, line: &Line) -> bool {
        let is_of = |name: &String| {
            let parts = line.who.split('/').chain(line.what.split(' '));
            parts.into_iter().any(|part| part == name)
        };
        // A frame has its number before it.
        let mut words = line.what.split([' ', ':']).filter(|word| !word.starts_with('#'));
        let kind = words.next().unwrap_or_default();
        let is_kind = |wanted: &String| kind.contains(wanted.as_str());
        let at = line.microseconds / 1e6;
        (self.source.is_empty() || self.source.iter().any(is_of))
            && (self.kind.is_empty() || self.kind.iter().any(is_kind))
            && (self.from.0.as_secs_f64()..=self.to.0.as_secs_f64()).contains(&at)
    }
}
