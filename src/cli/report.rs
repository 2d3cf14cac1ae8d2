//! `weir report`: what a server has written down of itself, as a page to look at and in a few lines.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use serde_json::json;

use crate::cli::simulate::{report, write_trace};
use crate::cli::text::{grouped, seconds, table};
use crate::ids::SessionId;
use crate::runtime::moment::Moment;
use crate::runtime::recording::{Note, RecordedLine};
use crate::simulation::chronicle::{Chronicle, Told};
use crate::simulation::duration::ScenarioDuration;

const EXAMPLES: &str = "\
Examples:
  weir serve --record today.ndjson
  weir report today.ndjson
  weir report today.ndjson --from '10 min' --to '11 min' -o storm.html";

/// Show what a server did, from what it has written down
///
/// Tells how long changes took to be worked in, and writes a page that needs no network: who was at what and
/// when, what was said, residuals, versions that waited.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct ReportArguments {
    /// What `weir serve --record` wrote; the server may still be at it
    #[arg(value_name = "FILE.ndjson")]
    recording: PathBuf,
    /// The page [default: that of the recording, ending in .html]
    #[arg(short, long, value_name = "OUT.html")]
    output: Option<PathBuf>,
    /// Nothing before this time of the recording
    #[arg(long, value_name = "TIME", default_value = "0 s")]
    from: ScenarioDuration,
    /// Nothing after it
    #[arg(long, value_name = "TIME")]
    to: Option<ScenarioDuration>,
}

/// Reads the recording, writes the page and says how long clients waited. Exit code 2 where the recording cannot
/// be read or the page not be written.
pub fn run(arguments: &ReportArguments) -> ExitCode {
    match write(arguments) {
        Ok(()) => ExitCode::SUCCESS,
        Err(message) => {
            complain!("error: {message}");
            ExitCode::from(2)
        }
    }
}

/// What is known of the recording as a whole.
#[derive(Default)]
struct Summary {
    begun: String,
    is_full: bool,
    sessions: BTreeMap<SessionId, String>,
    last: Moment,
}

fn write(arguments: &ReportArguments) -> Result<(), String> {
    let path = &arguments.recording;
    let output = arguments.output.clone().unwrap_or_else(|| path.with_extension("html"));
    if output == *path {
        return Err(format!("{} would take the place of the recording", output.display()));
    }
    let (summary, told) = read(arguments)?;
    let elapsed = summary.last.since(Moment::default());
    let page = report::filled(&json!({
        "name": path.file_name().map(|name| name.to_string_lossy()),
        "recorded": summary.begun,
        "is_full": summary.is_full,
        "sessions": summary.sessions.len(),
        "from": arguments.from.0.min(elapsed).as_secs_f64() * 1e6,
        "elapsed": elapsed.as_secs_f64() * 1e6,
        "violations": [],
        "invariants": [],
        "told": told,
    }));
    fs::write(&output, page).map_err(|error| format!("{}: {error}", output.display()))?;
    let sessions = match summary.sessions.len() {
        1 => "1 session".to_owned(),
        count => format!("{} sessions", grouped(count)),
    };
    let text = format!(
        "{sessions} in {} from {} on{}\n{}page: {}\n",
        seconds(elapsed),
        summary.begun,
        if summary.is_full { "; then the recording was full" } else { "" },
        latencies(&told),
        output.display(),
    );
    write_trace(&text, None)
}

fn read(arguments: &ReportArguments) -> Result<(Summary, Told), String> {
    let path = &arguments.recording;
    let at = |error: &dyn std::fmt::Display| format!("{}: {error}", path.display());
    let mut lines = BufReader::new(File::open(path).map_err(|error| at(&error))?);
    let (mut chronicle, mut summary) = (Chronicle::default(), Summary::default());
    let mut text = String::new();
    for number in 1.. {
        text.clear();
        let read = lines.read_line(&mut text).map_err(|error| at(&error))?;
        // What a server has not written to its end yet is for the next report.
        if read == 0 || !text.ends_with('\n') {
            break;
        }
        let line: RecordedLine = serde_json::from_str(&text)
            .map_err(|error| fault(path, number, &format!("no line of a recording: {error}")))?;
        let since = line.at().since(Moment::default());
        match &line.note {
            Note::RecordingStarted { wall, .. } => summary.begun.clone_from(wall),
            _ if number == 1 => return Err(fault(path, 1, "no recording begins like this")),
            _ if arguments.to.as_ref().is_some_and(|to| since > to.0) => break,
            Note::RecordingFull => summary.is_full = true,
            Note::SessionOpened { session, .. } => {
                let name = session.to_string()[..8].to_owned();
                summary.sessions.insert(*session, name);
            }
            // Lives are told from their beginning on.
            Note::SessionEnded { .. } => {}
            _ if since < arguments.from.0 => continue,
            _ => {}
        }
        summary.last = summary.last.max(line.at());
        chronicle.follow_recorded(&line);
    }
    if summary.begun.is_empty() {
        return Err(at(&"nothing was recorded"));
    }
    let from = Moment::default().after(arguments.from.0).min(summary.last);
    let told = chronicle.told(from, summary.last, &summary.sessions);
    Ok((summary, told))
}

fn fault(path: &Path, line: usize, what: &str) -> String {
    format!("{}:{line}: {what}", path.display())
}

/// How long clients waited, by what for.
fn latencies(told: &Told) -> String {
    if told.latencies.is_empty() {
        return String::new();
    }
    let mut table = table(["", "times", "median", "99 %", "longest", "promised", "kept"]);
    let time = |microseconds: f64| seconds(Duration::from_secs_f64(microseconds / 1e6));
    for latency in &told.latencies {
        let at = |percentile| latency.at(percentile).map_or_else(String::new, time);
        table.add_row([
            latency.operation.to_owned(),
            grouped(latency.count as usize),
            at(50.0),
            at(99.0),
            at(100.0),
            time(latency.maximum),
            format!("{:.1} %", latency.kept),
        ]);
    }
    format!("{table}\n")
}
