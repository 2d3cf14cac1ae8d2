//! `weir report`: turns server recordings and histogram logs into an HTML report and a latency
//! table.

mod input;
pub(super) mod page;
pub(super) mod timeline;

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use input::{Contents, Input};
use page::{Page, latency_table};
use timeline::microseconds;
use weir_simulation::duration::ScenarioDuration;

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
    /// Recordings from `weir serve --record`, whose servers may still be running, or logs from
    /// `--histograms`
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
    let (Contents { range, timeline, latencies, warnings, end }, opening) = read(arguments)?;
    if let Some(path) = histograms {
        write_file(path, latencies.to_log(end - *range.start()))?;
    }
    for warning in &warnings {
        errln!("warning: {warning}");
    }
    let names = Vec::from_iter(files.iter().map(|path| file_name(path)));
    let page = Page {
        title: names.join(", "),
        summary: [opening].into_iter().chain(timeline.summary()).collect(),
        warnings,
        from: microseconds(*range.start()),
        to: microseconds(end),
        timeline,
        latencies: latencies.summarize().into(),
        simulation: None,
    };
    page.write(&output)?;
    let (summary, table) = (page.summary.join("\n"), latency_table(&latencies));
    write_output(&format!("{summary}\n{table}report: {}\n", output.display()), None)
}

/// Reads all files. Also returns a sentence that says what they cover.
fn read(arguments: &ReportArguments) -> Result<(Contents, String), String> {
    let ReportArguments { files, from, to, .. } = arguments;
    let inputs = files.iter().map(|path| Input::open(path)).collect::<Result<Vec<_>, _>>()?;
    let first = inputs.iter().filter_map(|input| input.started).min();
    let logs = inputs.iter().filter(|input| input.started.is_none()).count();
    if logs > 0 && from.or(*to).is_some() {
        return Err("--from and --to apply only to recordings, not to histogram logs".to_owned());
    }
    let (from, to) = (from.unwrap_or_default().0, to.map_or(Duration::MAX, |to| to.0));
    let mut contents = Contents::new(from..=to);
    for input in inputs {
        let Some(offset) = input.started.zip(first).map(|(it, first)| it.duration_since(first))
        else {
            contents.read_log(input)?;
            continue;
        };
        let stem = input.path.file_stem();
        let name = match files.iter().filter(|other| other.file_stem() == stem).count() {
            1 => stem.unwrap_or_default().display().to_string(),
            _ => input.path.display().to_string(),
        };
        contents.read_recording(input, name, offset);
    }
    let Some(duration) = contents.end.checked_sub(from) else {
        let end = format_duration(contents.end);
        return Err(format!("the range is empty, because it ends at {end}; choose a lower --from"));
    };
    let recorded = first.map(|first| {
        let (nodes, sessions) = (files.len() - logs, contents.timeline.sessions());
        let [nodes, sessions] = [plural(nodes, "node"), plural(sessions, "session")];
        let duration = format_duration(duration);
        format!(
            "The recordings of {nodes} show {sessions} in {duration}. Recording began at {first}."
        )
    });
    let logs = (logs > 0).then(|| {
        let logs = plural(logs, "histogram log");
        format!(
            "The latencies include {logs}, whose times are simulated if a simulation wrote them."
        )
    });
    Ok((contents, Vec::from_iter(recorded.into_iter().chain(logs)).join(" ")))
}

fn file_name(path: &Path) -> String {
    path.file_name().unwrap_or_default().display().to_string()
}
