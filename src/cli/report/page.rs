//! The HTML report of a simulation or of recordings: a single file that works offline. Times are in
//! microseconds.

use std::path::Path;

use serde::Serialize;

use crate::cli::output::write_file;
use crate::cli::report::latencies::Latencies;
use crate::cli::report::swarm::Swarm;
use crate::cli::report::timeline::Timeline;
use crate::cli::report::traffic::Traffic;

const TEMPLATE: &str = include_str!("../../../dashboards/report.html");
const STYLES: [&str; 3] = [
    include_str!("../../../dashboards/start/style.css"),
    include_str!("../../../dashboards/report/style.css"),
    include_str!("../../../dashboards/report/player.css"),
];
const HELPERS: &str = include_str!("../../../dashboards/report/dom.js");

/// The body of the page's function `showReport`.
const VIEWS: [&str; 9] = [
    include_str!("../../../dashboards/report/setup.js"),
    include_str!("../../../dashboards/report/traffic.js"),
    include_str!("../../../dashboards/report/timeline.js"),
    include_str!("../../../dashboards/report/messages.js"),
    include_str!("../../../dashboards/report/charts.js"),
    include_str!("../../../dashboards/report/stage.js"),
    include_str!("../../../dashboards/report/cards.js"),
    include_str!("../../../dashboards/report/player.js"),
    include_str!("../../../dashboards/report/main.js"),
];

#[derive(Debug, Serialize)]
pub(crate) struct Page {
    pub title: String,
    /// What happened, in a few sentences.
    pub summary: Vec<String>,
    /// Why the report is incomplete.
    pub warnings: Vec<String>,
    pub from: f64,
    pub to: f64,
    pub timeline: Timeline,
    /// Absent if no client was measured.
    pub traffic: Option<Traffic>,
    pub latencies: Latencies,
    /// Absent for recordings.
    pub simulation: Option<Simulation>,
}

#[derive(Debug, Serialize)]
pub(crate) struct Simulation {
    /// The command that reproduces the run.
    pub command: String,
    /// The scenario as YAML, or the minimized one.
    pub scenario: String,
    /// The fingerprint of the trace.
    pub trace: String,
    pub swarm: Swarm,
    /// The invariants that were checked or violated.
    pub invariants: Vec<InvariantRow>,
    pub failure: Option<Failure>,
    /// Absent if no acknowledged data was lost or missed.
    pub losses: Option<Losses>,
    /// Why the scenario itself may have caused the failure.
    pub exceeded_tolerances: Vec<String>,
    /// The scenario's objectives that the run has missed.
    pub missed_objectives: Vec<String>,
    pub messages: Vec<MessageRow>,
    pub omitted_messages: usize,
}

#[derive(Debug, Serialize)]
pub(crate) struct InvariantRow {
    pub code: &'static str,
    pub description: &'static str,
    pub checks: u64,
    pub violations: usize,
}

/// The acknowledged data that a run has lost.
#[derive(Debug, Serialize)]
pub(crate) struct Losses {
    pub updates: usize,
    pub sessions: usize,
    /// The longest time from an acknowledgement to its loss.
    pub max_age: f64,
    /// A clause such as `the run lost 2 acknowledged updates`.
    pub summary: String,
}

/// The first violation of a run.
#[derive(Debug, Serialize)]
pub(crate) struct Failure {
    pub invariant: &'static str,
    pub description: &'static str,
    pub source: String,
    pub detail: String,
    pub at: f64,
    /// How the scenario was reduced, if it was minimized.
    pub reduction: Option<String>,
}

#[derive(Debug, Serialize)]
pub(crate) struct MessageRow {
    pub at: f64,
    pub from: String,
    /// Absent for a note.
    pub to: Option<String>,
    pub text: String,
    pub values: String,
}

impl Page {
    pub(crate) fn write(&self, path: &Path) -> Result<(), String> {
        write_file(path, render("", &format!("showReport({});", to_script(self))))
    }
}

/// Returns a value as JavaScript that cannot close its script element.
pub(crate) fn to_script(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("a page is JSON").replace('<', "\\u003c")
}

/// Returns the HTML of a report with further markup. `script` runs last, and may call
/// `showReport(report, settings)`, which `dashboards/report/setup.js` describes.
pub(crate) fn render(markup: &str, script: &str) -> String {
    let views = VIEWS.concat();
    let script = format!(
        "{HELPERS}\nfunction showReport(report, settings = {{}}) {{\n{views}return player;\n}}\n{script}"
    );

    let html = TEMPLATE.replacen("/*STYLE*/", &STYLES.concat(), 1);
    html.replacen("<!--MARKUP-->", markup, 1).replacen("/*SCRIPT*/", &script, 1)
}
