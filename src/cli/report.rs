//! `weir report`: turns a server recording into an HTML report and a latency summary.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use serde_json::json;

use crate::cli::simulate::{report, write_output};
use crate::cli::text::{format_count, format_duration, table};
use crate::ids::SessionId;
use crate::runtime::moment::Moment;
use crate::runtime::recording::{RecordedEvent, RecordedLine};
use crate::simulation::duration::ScenarioDuration;
use crate::simulation::report::{ReportBuilder, ReportData};

const EXAMPLES: &str = "\
Examples:
  weir serve --record today.ndjson
  weir report today.ndjson
  weir report today.ndjson --from '10 min' --to '11 min' -o storm.html";

/// Create an HTML report from a server recording
///
/// Prints update latencies and writes a self-contained HTML page with a timeline of activity,
/// messages, residuals and pending versions.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct ReportArguments {
    /// Recording from `weir serve --record`; the server may still be running
    #[arg(value_name = "FILE.ndjson")]
    recording: PathBuf,
    /// Output file [default: the recording's path with the extension .html]
    #[arg(short, long, value_name = "OUT.html")]
    output: Option<PathBuf>,
    /// Start of the time range, measured from the start of the recording
    #[arg(long, value_name = "TIME", default_value = "0 s")]
    from: ScenarioDuration,
    /// End of the time range, measured from the start of the recording
    #[arg(long, value_name = "TIME")]
    to: Option<ScenarioDuration>,
}

/// Reads the recording, writes the HTML report and prints the latencies. Exits with code 2 if the
/// recording cannot be read or the report cannot be written.
pub fn run(arguments: &ReportArguments) -> ExitCode {
    match write_report(arguments) {
        Ok(()) => ExitCode::SUCCESS,
        Err(message) => {
            errln!("error: {message}");
            ExitCode::from(2)
        }
    }
}

/// Metadata of a recording of server activity: when it started, whether it reached its size limit,
/// its sessions, and the time of its last event.
#[derive(Default)]
struct Summary {
    started_at: String,
    is_full: bool,
    sessions: BTreeMap<SessionId, String>,
    last: Moment,
}

fn write_report(arguments: &ReportArguments) -> Result<(), String> {
    let path = &arguments.recording;
    let output = arguments.output.clone().unwrap_or_else(|| path.with_extension("html"));
    if output == *path {
        return Err(format!(
            "the report would overwrite the recording {}; choose another path with --output",
            output.display()
        ));
    }
    let (summary, data) = read_recording(arguments)?;
    let elapsed = summary.last.since(Moment::default());
    let page = report::fill_template(&json!({
        "name": path.file_name().map(|name| name.to_string_lossy()),
        "recorded": summary.started_at,
        "is_full": summary.is_full,
        "sessions": summary.sessions.len(),
        "from": arguments.from.0.min(elapsed).as_secs_f64() * 1e6,
        "elapsed": elapsed.as_secs_f64() * 1e6,
        "violations": [],
        "invariants": [],
        "data": data,
    }));
    fs::write(&output, page).map_err(|error| {
        format!("cannot write {}: {error}; choose another path with --output", output.display())
    })?;
    let sessions = match summary.sessions.len() {
        1 => "1 session".to_owned(),
        count => format!("{} sessions", format_count(count)),
    };
    let text = format!(
        "{sessions} in {}, starting at {}{}\n{}report: {}\n",
        format_duration(elapsed),
        summary.started_at,
        if summary.is_full { " (truncated at the recording's size limit)" } else { "" },
        latency_table(&data),
        output.display(),
    );
    write_output(&text, None)
}

fn read_recording(arguments: &ReportArguments) -> Result<(Summary, ReportData), String> {
    let path = &arguments.recording;
    let with_path = |error: &dyn std::fmt::Display| format!("{}: {error}", path.display());
    let unreadable = |error: std::io::Error| {
        with_path(&format!("{error}; pass a readable file written by `weir serve --record`"))
    };
    let mut lines = BufReader::new(File::open(path).map_err(unreadable)?);
    let (mut builder, mut summary) = (ReportBuilder::default(), Summary::default());
    let mut text = String::new();
    for number in 1.. {
        text.clear();
        let bytes_read = lines.read_line(&mut text).map_err(unreadable)?;
        // Skip an incomplete last line: the server may still be writing it.
        if bytes_read == 0 || !text.ends_with('\n') {
            break;
        }
        let line: RecordedLine = serde_json::from_str(&text).map_err(|error| {
            line_error(
                path,
                number,
                &format!("invalid line: {error}; expected a file written by `weir serve --record`"),
            )
        })?;
        let offset = line.at().since(Moment::default());
        match &line.event {
            RecordedEvent::RecordingStarted { wall, .. } => summary.started_at.clone_from(wall),
            _ if number == 1 => {
                return Err(line_error(
                    path,
                    1,
                    "the header is missing; expected a file written by `weir serve --record`",
                ));
            }
            _ if arguments.to.as_ref().is_some_and(|to| offset > to.0) => break,
            RecordedEvent::RecordingFull => summary.is_full = true,
            RecordedEvent::SessionOpened { session, .. } => {
                let name = session.to_string()[..8].to_owned();
                summary.sessions.insert(*session, name);
            }
            // Session starts and ends are processed even before `--from`, so that their spans are
            // correct.
            RecordedEvent::SessionEnded { .. } => {}
            _ if offset < arguments.from.0 => continue,
            _ => {}
        }
        summary.last = summary.last.max(line.at());
        builder.record_line(&line);
    }
    if summary.started_at.is_empty() {
        return Err(with_path(&"the recording is empty; create one with `weir serve --record`"));
    }
    let from = Moment::default().after(arguments.from.0).min(summary.last);
    let data = builder.build(from, summary.last, &summary.sessions);
    Ok((summary, data))
}

fn line_error(path: &Path, line: usize, message: &str) -> String {
    format!("{}:{line}: {message}", path.display())
}

/// Formats a table with one row per kind of server operation: its count, its median, p99 and
/// maximum latency, its latency limit, and the percentage within that limit.
fn latency_table(data: &ReportData) -> String {
    if data.latencies.is_empty() {
        return String::new();
    }
    let mut table = table(["", "count", "median", "p99", "max", "limit", "within limit"]);
    let time = |microseconds: f64| format_duration(Duration::from_secs_f64(microseconds / 1e6));
    for latency in &data.latencies {
        let quantile = |percentile| latency.percentile(percentile).map_or_else(String::new, time);
        table.add_row([
            latency.operation.to_owned(),
            format_count(latency.count as usize),
            quantile(50.0),
            quantile(99.0),
            quantile(100.0),
            time(latency.maximum),
            format!("{:.1} %", latency.achieved_percent),
        ]);
    }
    format!("{table}\n")
}
