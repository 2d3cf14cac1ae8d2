//! The HTML report of a simulation or of recordings: a single file that works offline. Times are in
//! microseconds.

use std::path::Path;

use serde::Serialize;

use crate::cli::output::write_file;
use crate::cli::report::latencies::Latencies;
use crate::cli::report::timeline::Timeline;
use crate::cli::report::traffic::Traffic;

const TEMPLATE: &str = include_str!("../../../dashboards/report.html");
const STYLES: [&str; 2] = [
    include_str!("../../../dashboards/start/style.css"),
    include_str!("../../../dashboards/report/style.css"),
];
const SCRIPTS: [&str; 6] = [
    include_str!("../../../dashboards/report/dom.js"),
    include_str!("../../../dashboards/report/traffic.js"),
    include_str!("../../../dashboards/report/timeline.js"),
    include_str!("../../../dashboards/report/messages.js"),
    include_str!("../../../dashboards/report/charts.js"),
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
    /// The invariants that were checked or violated.
    pub invariants: Vec<InvariantRow>,
    pub failure: Option<Failure>,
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

/// The first violation of a run, after minimization.
#[derive(Debug, Serialize)]
pub(crate) struct Failure {
    pub invariant: &'static str,
    pub description: &'static str,
    pub source: String,
    pub detail: String,
    pub at: f64,
    /// How the scenario was reduced.
    pub reduction: String,
    /// The minimized scenario, as YAML.
    pub scenario: String,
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
        // Escape `<`, so that the data cannot close the script element.
        let data = serde_json::to_string(self).expect("a page is JSON").replace('<', "\\u003c");
        let script = format!("const report = {data};\n{}", SCRIPTS.concat());
        let html = TEMPLATE.replacen("/*STYLE*/", &STYLES.concat(), 1);
        write_file(path, html.replacen("/*SCRIPT*/", &script, 1))
    }
}
