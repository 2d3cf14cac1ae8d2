//! `weir report`: turns server recordings and histogram logs into an HTML report and a latency
//! table.

mod input;
pub(super) mod latencies;
pub(super) mod page;
pub(super) mod swarm;
pub(super) mod timeline;
pub(super) mod traffic;

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use input::{Contents, Input};
use latencies::Latencies;
use page::Page;
use timeline::{Timeline, microseconds};
use traffic::Traffic;
use weir_protocol::values::timestamp::Timestamp;
use weir_simulation::scenario::duration::ScenarioDuration;

use crate::cli::output::{check_distinct, write_file, write_output};
use crate::cli::text::{format_duration, plural};

const EXAMPLES: &str = "\
Examples:
  weir serve --record today.ndjson
  weir report today.ndjson
  weir report today.ndjson --from '10 min' --to '11 min' -o storm.html
  weir report node-1.ndjson node-2.ndjson -o cluster.html --histograms cluster.hlog";

/// Create an HTML report from recordings or histogram logs
///
/// Merges the latencies of all files, prints them beside their targets, and writes a self-contained
/// HTML page. Its timeline has one lane per recording, named after the file.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct ReportArguments {
    /// Recordings from `weir serve --record`, whose servers may still be running, or from the load
    /// test's client, or logs from `--histograms`
    #[arg(value_name = "FILE", required = true)]
    files: Vec<PathBuf>,
    /// Output file [default: the first file's path with the extension .html]
    #[arg(short, long, value_name = "OUT.html")]
    output: Option<PathBuf>,
    /// Output file for the merged latencies, in the HdrHistogram log format
    #[arg(long, value_name = "OUT.hlog")]
    histograms: Option<PathBuf>,
    /// Start of the time range, measured from the start of the first recording. Latencies are selected
    /// in whole intervals of one second
    #[arg(long, value_name = "TIME")]
    from: Option<ScenarioDuration>,
    /// End of the time range, measured from the start of the first recording
    #[arg(long, value_name = "TIME")]
    to: Option<ScenarioDuration>,
}

/// Writes the report and prints the latencies. Exits with code 2 if a file is not a recording or a
/// histogram log, or if an output cannot be written.
pub(crate) fn run(arguments: &ReportArguments) -> ExitCode {
    match write_report(arguments) {
        Ok(()) => ExitCode::SUCCESS,
        Err(message) => {
            errln!("error: {message}");
            ExitCode::from(2)
        }
    }
}

fn write_report(arguments: &ReportArguments) -> Result<(), String> {
    let ReportArguments { files, histograms, .. } = arguments;
    let output = arguments.output.clone().unwrap_or_else(|| files[0].with_extension("html"));
    check_distinct(files.iter().chain([&output]).chain(histograms))?;

    let (contents, coverage) = read(arguments)?;
    let Contents { range, timeline, requests, latencies, warnings, end } = contents;
    if let Some(path) = histograms {
        write_file(path, latencies.to_bytes(end - *range.start()))?;
    }
    for warning in &warnings {
        errln!("warning: {warning}");
    }

    let traffic = Traffic::new(&requests, *range.start(), end);
    let account = traffic.as_ref().map(|traffic| traffic.account.to_text());
    let names = Vec::from_iter(files.iter().map(|path| file_name(path)));
    let page = Page {
        title: names.join(", "),
        summary: coverage.into_iter().chain(account).chain(timeline.summary()).collect(),
        warnings,
        from: microseconds(*range.start()),
        to: microseconds(end),
        timeline,
        traffic,
        latencies: Latencies::new(&latencies),
        simulation: None,
    };
    page.write(&output)?;

    let summary = page.summary.join("\n");
    let table = page.latencies.to_text();
    write_output(&format!("{summary}\n{table}report: {}\n", output.display()), None)
}

/// Reads all files. Also returns sentences that say what they cover.
fn read(arguments: &ReportArguments) -> Result<(Contents, Vec<String>), String> {
    let ReportArguments { files, from, to, .. } = arguments;
    let inputs = files.iter().map(|path| Input::open(path)).collect::<Result<Vec<_>, _>>()?;
    let first_start = inputs.iter().filter_map(|input| input.started).min();
    let log_count = inputs.iter().filter(|input| input.started.is_none()).count();
    if log_count > 0 && (from.is_some() || to.is_some()) {
        return Err("--from and --to apply only to recordings, not to histogram logs".to_owned());
    }

    let from = from.unwrap_or_default().0;
    let to = to.map_or(Duration::MAX, |to| to.0);
    let mut contents = Contents::new(from..=to);
    for input in inputs {
        if let Some((started, first_start)) = input.started.zip(first_start) {
            let name = lane_name(input.path, files);
            contents.read_recording(input, name, started.duration_since(first_start));
        } else {
            contents.read_log(input)?;
        }
    }
    let Some(duration) = contents.end.checked_sub(from) else {
        let end = format_duration(contents.end);
        return Err(format!("the range is empty, because it ends at {end}; choose a lower --from"));
    };

    let mut coverage = vec![];
    if let Some(began) = first_start {
        coverage.push(describe_recordings(&contents.timeline, duration, began));
    }
    if log_count > 0 {
        coverage.push(format!("The latencies include {}.", plural(log_count, "histogram log")));
    }
    Ok((contents, coverage))
}

/// Returns the stem of `path`, or the whole path if another of `files` has the same stem.
fn lane_name(path: &Path, files: &[PathBuf]) -> String {
    let stem = path.file_stem();
    let is_unique = files.iter().filter(|other| other.file_stem() == stem).count() == 1;
    if is_unique {
        stem.unwrap_or_default().display().to_string()
    } else {
        path.display().to_string()
    }
}

fn describe_recordings(timeline: &Timeline, duration: Duration, began: Timestamp) -> String {
    let duration = format_duration(duration);
    if timeline.lane_count() == 0 {
        return format!("The clients were recorded for {duration}, from {began}.");
    }

    let nodes = plural(timeline.lane_count(), "node");
    let sessions = plural(timeline.sessions(), "session");
    format!("The recordings of {nodes} show {sessions} in {duration}. Recording began at {began}.")
}

fn file_name(path: &Path) -> String {
    path.file_name().unwrap_or_default().display().to_string()
}
